"""The calls of clients at a member's start and stop, through each transport."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import aiohttp
import grpc
import pytest

from kvcluster import connect, pb
from kvcluster.cli.snapshots import check_serving
from kvcluster.server import MemberServer, transitions
from kvcluster.support.errors import ClusterError
from tests.ports import free_ports
from tests.waiting import WAIT_S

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
        watch = channel.stream_stream("/etcdserverpb.Watch/Watch")(metadata=[("hasleader", "true")])
        await watch.write(pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"a")).SerializeToString())
        assert (await Stubs(channel).Status()).errors == ["etcdserver: no leader"]
        await second.start()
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


async def test_snapshot_save_does_not_wait_silently_for_the_first_leader():
    async with start_one_of_two() as (first, _), await connect(first.client_url) as client:
        client.timeout_s = 0.05
        with pytest.raises(ClusterError, match="until it has had a leader"):
            await check_serving(client)


async def test_a_member_with_a_full_disk_holds_no_calls():
    async with start_one_of_two() as (first, _), grpc_channel(first) as channel:
        first.member.disk.write_problem = "No space left on device"
        assert (await Stubs(channel).Range(key=b"a", serializable=True)).count == 0


@pytest.mark.parametrize("end", [MemberServer.drain, MemberServer.stop])
async def test_a_stop_fails_the_held_calls(end: Any):
    async with start_one_of_two() as (first, _), grpc_channel(first) as channel:
        watch = Stubs(channel).watch()
        await watch.write(pb.WatchRequest())
        await Stubs(channel).Status()
        await end(first)
        assert (await watch.code(), await watch.details()) == (
            grpc.StatusCode.UNAVAILABLE,
            "etcdserver: server stopped",
        )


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
