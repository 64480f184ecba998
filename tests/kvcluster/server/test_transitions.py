"""The calls of clients at a member's start and stop, through each transport."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any
from unittest import mock

import aiohttp
import grpc
import pytest

from kvcluster import pb
from kvcluster.client import TlsConfig, open_channel, parse_endpoints
from kvcluster.cluster.status import members
from kvcluster.errors import ConnectionLostError
from kvcluster.server import MemberServer, transitions
from tests.helpers.ports import free_ports
from tests.helpers.waiting import WAIT_S

from .conftest import StartServer, Stubs, build_member_config, grpc_channel


@asynccontextmanager
async def start_one_of_two(**changes: Any) -> AsyncIterator[tuple[MemberServer, MemberServer]]:
    urls = {name: f"http://127.0.0.1:{port}" for name, port in zip("ab", free_ports(2), strict=True)}
    # A long election timeout keeps the leader on a busy host. A new cluster does not wait for it.
    first, second = (MemberServer(build_member_config(name, urls, election_timeout=5000, **changes)) for name in urls)
    try:
        async with asyncio.timeout(WAIT_S):
            await first.start()
            yield first, second
    finally:
        await first.stop()
        await second.stop()


@pytest.mark.parametrize("changes", [{}, {"transport": "grpcio"}], ids=["own", "grpcio"])
async def test_a_watch_that_requires_a_leader_waits_for_the_first_one(changes: dict[str, str]):
    async with start_one_of_two(**changes) as (first, second), grpc_channel(first) as channel:
        must_reconnect = changes.get("transport") == "grpcio"  # docs/limits-etcd.md
        watch = channel.stream_stream("/etcdserverpb.Watch/Watch")(
            metadata=[("hasleader", "true")], wait_for_ready=must_reconnect
        )
        with pytest.raises(ConnectionLostError, match="did not respond"):
            await open_channel(*parse_endpoints(first.client_url), timeout_s=0.05)
        await second.start()
        await watch.write(pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"a")).SerializeToString())
        assert pb.WatchResponse.FromString(await watch.read()).created


async def test_the_gateway_holds_calls_but_probes_and_metrics_respond(session: aiohttp.ClientSession):
    async with start_one_of_two() as (first, _):
        headers = {"Grpc-Metadata-Hasleader": "true", "Grpc-Timeout": "20m"}
        for path in ("kv/range", "watch", "election/observe"):
            async with session.post(f"{first.client_url}/v3/{path}", json={}, headers=headers) as response:
                assert response.status == 504
        for path, status in {"/livez": 200, "/readyz": 503, "/health": 503, "/metrics": 200}.items():
            async with session.get(first.client_url + path) as response:
                assert response.status == status


async def test_the_status_describes_a_member_that_waits(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(members, "QUERY_TIMEOUT_S", WAIT_S)
    monkeypatch.setattr(members, "GRPC_HEAD_START_S", 0)
    async with start_one_of_two() as (first, _):
        base = members.MemberStatus("a", 0, first.client_url, True, "no response")
        row, _ = await members._query_url(first.client_url, TlsConfig(), base)
        assert (row.state, row.id, row.revision) == ("no leader", first.member.id, 1)


async def test_a_member_with_a_full_disk_holds_no_calls():
    async with start_one_of_two() as (first, _), grpc_channel(first) as channel:
        first.member.disk.write_problem = "No space left on device"
        assert (await Stubs(channel).Range(key=b"a", serializable=True)).count == 0


@pytest.mark.parametrize("end", [MemberServer.drain, MemberServer.stop])
@pytest.mark.parametrize("transport", ["native", "grpcio"])
async def test_a_stop_fails_the_clients_that_wait(end: Any, transport: str):
    async with start_one_of_two(transport=transport) as (first, _), grpc_channel(first) as channel:
        watch = Stubs(channel).watch()
        await end(first)
        assert await watch.code() == grpc.StatusCode.UNAVAILABLE


async def test_a_member_that_was_never_ready_creates_no_grpcio_server():
    with mock.patch("grpc.aio.server", side_effect=AssertionError) as create_server:
        async with start_one_of_two(transport="grpcio"):
            pass
    assert not create_server.called


@pytest.mark.parametrize(("is_stopped", "status"), [(False, 200), (True, 503)])
async def test_a_gateway_call_waits_for_the_start_or_the_stop(
    session: aiohttp.ClientSession, is_stopped: bool, status: int
):
    async with start_one_of_two() as (first, second):
        request = session.post(
            f"{first.client_url}/v3/kv/put", json={"key": "YQ=="}, headers={"Grpc-Metadata-Hasleader": "true"}
        )
        with mock.patch.object(first.driver.gate, "wait", wraps=first.driver.gate.wait) as wait:
            put = asyncio.create_task(request)
            await first.driver.until(lambda: wait.called)
        await (first.stop() if is_stopped else second.start())
        async with await put as response:
            assert response.status == status


@pytest.mark.parametrize("path", ["lock/lock", "election/campaign"])
async def test_a_stop_deletes_the_key_of_a_waiter_and_keeps_that_of_the_holder(
    start: StartServer, session: aiohttp.ClientSession, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, path: str
):
    monkeypatch.setattr(transitions, "LEAVE_QUEUES_S", WAIT_S)
    server = await start(data_dir=tmp_path, unsafe_no_fsync=True)

    async def enter() -> int:
        async with session.post(f"{server.client_url}/v3/{path}", json={"name": "YQ=="}) as response:
            return response.status

    assert await enter() == 200
    waiter = asyncio.create_task(enter())
    await server.driver.until(lambda: server.member.store.revision == 3)
    await server.stop()
    assert await waiter == 503

    restarted = await start(data_dir=tmp_path, unsafe_no_fsync=True, heartbeat_interval=10, election_timeout=100)
    assert [kv.create_revision for kv in restarted.member.store.range(b"a/", b"a0").kvs] == [2]
