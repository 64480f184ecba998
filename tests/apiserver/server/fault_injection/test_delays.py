"""Faults that delay requests, let them hang, or cut their responses, over HTTP and in the server's process."""

from __future__ import annotations

import asyncio
from typing import Any

import aiohttp
import pytest

from apiserver.client import Client, ServerUnreachableError
from apiserver.errors import StatusError
from apiserver.server import ApiServer
from apiserver.server.fault_injection import ApiFaults, RequestLog
from tests.helpers.clocks import ManualTimerClock

CONFIG_MAP = {"metadata": {"name": "a", "namespace": "default"}, "data": {"k": "v" * 1000}}


async def test_a_delay_is_measured_by_the_clock(
    client: Client, faults: ApiFaults, clock: ManualTimerClock, requests: RequestLog
):
    rule = faults.delay(300, verb="list")
    listing = asyncio.create_task(client.list("pods"))
    await rule.wait()
    clock.advance(299)
    await client.get("namespaces", "default")
    assert not listing.done()
    clock.advance(1)
    assert (await listing)["items"] == []
    (logged,) = requests.filter(verb="list")
    assert logged.duration_s == 300


async def test_delays_end_with_their_rule(client: Client, faults: ApiFaults):
    with faults.delay(3600) as rule:
        listing = asyncio.create_task(client.list("pods"))
        await rule.wait()
    assert (await listing)["items"] == []


async def test_a_request_hangs_until_the_rule_ends(client: Client, faults: ApiFaults):
    with faults.hang(verb="create", times=1) as rule:
        creating = asyncio.create_task(client.create("configmaps", CONFIG_MAP))
        await rule.wait()
        assert (await client.list("configmaps", "default"))["items"] == []
    await creating
    assert await client.get("configmaps", "a", "default")


async def test_a_request_that_its_client_cancels_is_logged_without_a_status(
    server: ApiServer, faults: ApiFaults, requests: RequestLog
):
    with faults.hang(resource="configmaps") as rule:
        async with aiohttp.ClientSession() as session:
            posting = asyncio.create_task(
                session.post(f"{server.url}/api/v1/namespaces/default/configmaps", json=CONFIG_MAP)
            )
            await rule.wait()
            posting.cancel()
        (logged,) = await requests.wait(resource="configmaps")
    assert logged.status == 0
    assert "no response" in repr(logged)


async def test_a_request_can_be_delayed_and_then_fail(client: Client, faults: ApiFaults, clock: ManualTimerClock):
    rule = faults.delay(5)
    faults.fail(status=503)
    listing = asyncio.create_task(client.list("pods"))
    await rule.wait()
    clock.advance(5)
    with pytest.raises(StatusError) as rejected:
        await listing
    assert rejected.value.code == 503


async def test_the_write_is_done_although_its_response_is_cut(server: ApiServer, client: Client, faults: ApiFaults):
    url = f"{server.url}/api/v1/namespaces/default/configmaps"
    faults.cut(verb="create", times=1)
    async with aiohttp.ClientSession() as session, session.post(url, json=CONFIG_MAP) as response:
        assert response.status == 201
        with pytest.raises(aiohttp.ClientPayloadError):
            await response.read()
    assert await client.get("configmaps", "a", "default")


@pytest.mark.parametrize("is_in_process", [False, True])
async def test_the_client_reports_a_cut_response_as_an_unreachable_server(
    server: ApiServer, client: Client, faults: ApiFaults, is_in_process: bool
):
    reader = Client(server.in_process_transport()) if is_in_process else client
    with faults.cut(), pytest.raises(ServerUnreachableError):
        await reader.list("pods")


@pytest.mark.parametrize("seconds", [float("nan"), -1])
async def test_a_delay_must_not_be_negative(faults: ApiFaults, seconds: Any):
    with pytest.raises(ValueError, match="the delay must not be negative"):
        faults.delay(seconds)


async def test_a_server_can_stop_while_a_request_hangs(server: ApiServer, client: Client, faults: ApiFaults):
    rule = faults.hang()
    listing = asyncio.create_task(client.list("pods"))
    await rule.wait()
    await server.stop()
    with pytest.raises(ServerUnreachableError):
        await listing


async def test_waiting_for_a_rule_without_hits_times_out(faults: ApiFaults):
    with pytest.raises(
        TimeoutError, match=r"fail 500\(verb='create'\): active, 0 hits> did not reach 1 hits within 0 s"
    ):
        await faults.fail(verb="create").wait(timeout_s=0)
