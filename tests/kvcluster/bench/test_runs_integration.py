"""Complete load tests with worker processes, on our server and a real etcd, and their failure handling."""

from __future__ import annotations

import asyncio
import json
import multiprocessing
import os
import socket
import tracemalloc
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AbstractContextManager, asynccontextmanager
from dataclasses import replace
from functools import partial
from unittest import mock

import psutil
import pytest

from kvcluster import AsyncCluster
from kvcluster.bench import LoadError, Plan, Sweep, run_plan, run_sweep
from kvcluster.bench.channels.connections import open_channels
from kvcluster.bench.leader import target_leader
from kvcluster.bench.recorder import Recorder
from kvcluster.bench.workers import BenchRun, Worker
from kvcluster.bench.workload import WorkerContext
from kvcluster.bench.workloads import import_workload
from tests.helpers.waiting import WAIT_S

SMALL = Plan(
    workload="put", conns=2, clients=4, total=400, warm_up_s=0.0, key_space_size=50, val_size=32, timeout_s=WAIT_S
)


@pytest.fixture
async def url() -> AsyncIterator[str]:
    async with AsyncCluster(members=1) as cluster:
        yield await cluster.listen()


@pytest.mark.parametrize(
    ("unit", "plan"),
    [
        ("puts", SMALL),
        ("puts", replace(SMALL, sequential_keys=True, workers=2, total=401)),
        ("puts", replace(SMALL, rate=2000.0, warm_up_s=0.05)),
        ("ranges", replace(SMALL, workload="range")),
        ("ranges", replace(SMALL, workload="range", consistency="s", range_keys=10, range_limit=5)),
        ("txns", replace(SMALL, workload="txn")),
        ("txns", replace(SMALL, workload="txn", mode="cas")),
        ("requests", replace(SMALL, workload="mixed")),
        ("keep-alives", replace(SMALL, workload="lease", leases=5)),
    ],
)
async def test_result_has_the_metrics_of_the_run(url: str, unit: str, plan: Plan):
    result = (await run_plan(replace(plan, endpoints=[url], server_pids=[os.getpid()]))).to_json()
    assert result["error_messages"] == {} and result["interrupted"] is None
    assert result["unit"] == unit and result["operations"] == plan.total
    assert result["throughput"] == pytest.approx(plan.total / result["duration_s"], rel=1e-3)
    latency = result["latency_ms"]
    assert 0 < latency["p50"] <= latency["p90"] <= latency["p99"] <= latency["p99.9"] <= latency["max"]
    assert sum(row["ops"] for row in result["timeline"]) == plan.total
    assert result["generator"]["workers"] == plan.workers and result["generator"]["cpu_s"] > 0
    (server,) = result["servers"]
    assert server["pid"] == os.getpid() and server["rss_mb"] > 1
    assert Plan(**json.loads(json.dumps(result["plan"]))) == replace(plan, endpoints=[url], server_pids=[os.getpid()])


async def test_operations_of_the_warm_up_do_not_count_toward_the_total():
    async with AsyncCluster(members=1) as cluster:
        plan = replace(SMALL, endpoints=[await cluster.listen()], clients=1, total=5, warm_up_s=0.3)
        result = await run_plan(plan)
        puts = (await cluster.client().get(b"x")).revision - 1
    assert result.operations == 5
    assert puts > 5 + 2, "puts of the warm-up were counted"  # 2: a put may be in flight at the end of each phase


@pytest.mark.parametrize("workload", ["put", "mixed"])
def test_requests_with_large_values_are_not_built_in_advance(workload: str):
    plan = Plan(workload=workload, total=200, val_size=1_000_000)
    context = WorkerContext(plan, 0, 1, Recorder(), lambda data: None)
    module = import_workload(workload)
    tracemalloc.start()
    try:
        module.make(context)
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak_bytes < 20 * plan.val_size


@pytest.mark.parametrize("workload", ["put", "range", "mixed"])
def test_random_keys_come_from_the_whole_key_space(workload: str):
    plan = replace(SMALL, workload=workload, key_space_size=10_000_000)
    source = import_workload(workload).make(WorkerContext(plan, 0, 1, Recorder(), lambda data: None))._source
    assert len({source(0) for _ in range(20_000)}) > 19_900


async def test_sequential_keys_and_sizes_are_as_planned():
    async with AsyncCluster(members=1) as cluster:
        plan = replace(
            SMALL, endpoints=[await cluster.listen()], sequential_keys=True, total=50, key_size=12, clients=1
        )
        await run_plan(plan)
        found = await cluster.client().range(b"\0", b"\0")
    assert [kv.key for kv in found.kvs] == [b"bench/%06d" % number for number in range(50)]
    assert {len(kv.value) for kv in found.kvs} == {32}


async def test_leases_are_revoked_at_the_end():
    async with AsyncCluster(members=1) as cluster:
        await run_plan(replace(SMALL, endpoints=[await cluster.listen()], workload="lease", leases=7))
        assert await cluster.client().leases() == []


async def test_the_leader_is_found_from_any_endpoint():
    async with AsyncCluster(members=3) as cluster:
        urls = [await cluster.listen(member) for member in range(3)]
        leader = urls[cluster.leader()]
        for endpoints in (urls, urls[::-1], [url for url in urls if url != leader]):
            assert (await target_leader(replace(SMALL, endpoints=endpoints, target_leader=True))).endpoints == [leader]


async def test_all_workloads_run_on_a_real_etcd(etcd_url: str):
    for workload in ("put", "range", "txn", "mixed", "lease"):
        result = await run_plan(replace(SMALL, endpoints=[etcd_url], workload=workload, prefix="load/"))
        assert result.errors == 0 and result.operations == SMALL.total, workload


# -- failures ----------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("endpoint", "text"),
    [
        ("127.0.0.1:1", "127.0.0.1:1: Connection refused"),
        ("https://127.0.0.1:1", "https://127.0.0.1:1: Connection refused"),
        ("ftp://x", "expected http://host:port"),
    ],
)
async def test_invalid_endpoint_is_an_error(endpoint: str, text: str):
    with pytest.raises(LoadError, match=text):
        await run_plan(replace(SMALL, endpoints=[endpoint]))
    assert not multiprocessing.active_children()


@asynccontextmanager
async def serve_bytes(data: bytes) -> AsyncIterator[str]:
    """The address of a server that sends `data` on every connection and closes it."""

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.read(100)
        writer.write(data)
        await writer.drain()
        writer.close()

    server = await asyncio.start_server(serve, "127.0.0.1", 0)
    async with server:
        yield f"127.0.0.1:{server.sockets[0].getsockname()[1]}"


@pytest.mark.parametrize(
    ("data", "text"),
    [
        (b"HTTP/1.1 400 Bad Request\r\n\r\n", "does not speak gRPC"),
        (b"\x15\x03\x01\x00\x02\x02\x46", "speaks TLS"),
    ],
)
async def test_server_of_another_protocol_is_named_in_the_error(data: bytes, text: str):
    """The second response is the alert that a TLS server sends to a client without TLS."""
    async with serve_bytes(data) as endpoint:
        with pytest.raises(LoadError, match=text):
            await run_plan(replace(SMALL, endpoints=[endpoint]))


async def test_result_of_a_stopped_run_is_kept(url: str):
    stop = asyncio.Event()
    plan = replace(SMALL, endpoints=[url], total=0, duration_s=600.0, rate=50.0)
    result = await run_plan(plan, lambda progress: progress.operations and stop.set(), stop=stop)
    assert result.interrupted == "stopped by the user" and result.operations > 0
    assert not multiprocessing.active_children()


@pytest.mark.parametrize("run", [run_plan, partial(run_sweep, sweep=Sweep())], ids=["run_plan", "run_sweep"])
async def test_a_timeout_around_a_run_raises_and_the_run_cleans_up(run: Callable[[Plan], Awaitable[object]]):
    async with AsyncCluster(members=1) as cluster:
        plan = Plan(workload="lease", endpoints=[await cluster.listen()], leases=1, rate=10, duration_s=600)
        timeout = asyncio.timeout(WAIT_S)
        with pytest.raises(TimeoutError), when_measuring(lambda: timeout.reschedule(0)):
            async with timeout:
                await run(replace(plan, warm_up_s=0))
        assert await cluster.client().leases() == []
    assert not multiprocessing.active_children()


def when_measuring(callback: Callable[[], object]) -> AbstractContextManager[object]:
    on_message = BenchRun.on_message

    def intercept(run: BenchRun, worker: Worker, kind: str, data: object) -> None:
        on_message(run, worker, kind, data)
        if kind == "measuring":
            callback()

    return mock.patch.object(BenchRun, "on_message", intercept)


async def test_run_stops_if_a_worker_is_killed(url: str):
    seen = asyncio.Event()
    plan = replace(SMALL, endpoints=[url], total=0, duration_s=600.0, workers=2)
    running = asyncio.ensure_future(run_plan(plan, lambda progress: seen.set()))
    await seen.wait()
    (server,) = [child for child in psutil.Process().children() if "kvcluster.bench.workers" in child.cmdline()]
    server.children()[0].kill()
    result = await running
    assert result.interrupted is not None and "a worker of the load tester exited" in result.interrupted
    assert result.generator["workers"] == 1 and result.operations > 0


async def test_connecting_to_a_silent_server_times_out(monkeypatch: pytest.MonkeyPatch):
    """The server accepts the connection but never sends its HTTP/2 settings, so only the connect timeout aborts the attempt."""
    monkeypatch.setattr("kvcluster.bench.channels.connections.CONNECT_TIMEOUT_S", 0.01)
    with socket.socket() as silent:
        silent.bind(("127.0.0.1", 0))
        silent.listen()
        with pytest.raises(LoadError, match="did not respond within"):
            await open_channels(replace(SMALL, endpoints=[f"127.0.0.1:{silent.getsockname()[1]}"]), 1)


async def test_more_workers_than_connections_are_spread_over_all_endpoints():
    async with AsyncCluster(members=1) as cluster:
        endpoints = [await cluster.listen(), await cluster.listen(), "127.0.0.1:1"]
        with pytest.raises(LoadError, match="127.0.0.1:1"):
            await run_plan(replace(SMALL, endpoints=endpoints, conns=1, workers=3))
