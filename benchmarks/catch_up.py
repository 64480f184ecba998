"""Measures how long a follower needs to fetch 1,000,000 keys while its leader is under load: a row of `make bench NAME=store`.

    once        three members start ──▶ one is stopped ──▶ the keys are written ──▶ the others are stopped
    each run    two members start from a copy of that data ──▶ the highest rate of puts is measured ──▶ puts at half of it
                ──▶ the follower's process starts ──timed──▶ it serves a recent write ──▶ the checks

Both servers get the same flags and clients. Both have data directories on tmpfs, and skip the fsync.
"""

from __future__ import annotations

import asyncio
import shutil
import sys
import time
import urllib.request
from collections import deque
from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from prometheus_client.parser import text_string_to_metric_families

from benchmarks.servers import etcd_binary, member_flags, memory_dir, running, spawn, stop
from benchmarks.workloads import UNARY
from kvcluster import PutOp, connect, prefix_end
from kvcluster.bench import Plan, Result, run_plan
from kvcluster.bench.doubts import BUSY_HOST
from kvcluster.client import RemoteClient
from kvcluster.errors import KvClusterError

KEY_COUNT = 1_000_000
KEYS_PER_TXN = 100
PREFIX, MARKER = b"stored/", b"marker"
PUTS = replace(UNARY, clients=128, total=0, duration_s=3.0)
"""Updates of 1,000 other keys, as fast as the leader takes them."""
AGING_PUTS = 20_000
"""Puts after the keys. They are twice etcd's --snapshot-count, so that neither server keeps the keys in its log."""
MAX_LAG_S = 0.1
"""The follower has caught up when it serves a write that the leader acknowledged at most this long ago."""
MIN_LOAD = 0.9
"""A run is doubtful if the leader takes less than this fraction of the planned puts while the follower catches up."""
POLL_S = 0.02
TIMEOUT_S = 120.0
SNAPSHOTS_METRIC = "etcd_network_snapshot_receive_success"


class CatchUp(NamedTuple):
    """The time from the start of the follower's process until it has caught up, and the leader's load meanwhile."""

    ms: float
    puts_per_s: float
    doubts: list[str]


class _Cluster:
    """Three members of one server. The last is the follower that lags."""

    def __init__(self, name: str, command: list[str], directory: Path, key_count: int) -> None:
        self._name = name
        self._key_count = key_count
        self._data_dir, self._prepared_dir = directory / "data", directory / "prepared"
        self._ports, flags = member_flags(3)
        self._endpoints = [f"127.0.0.1:{port}" for port in self._ports]
        shared = ["--unsafe-no-fsync", "--quota-backend-bytes", str(8 * 1024**3), "--log-level", "error"]
        self._commands = [
            [*command, *own, *shared, "--data-dir", str(self._data_dir / str(number))]
            for number, own in enumerate(flags)
        ]

    def prepare(self) -> None:
        """Creates the data that each run starts from: two members have the keys, and the follower has none."""
        with running(self._name, self._commands, self._ports):
            pass
        with self._run_quorum():
            asyncio.run(self._fill())
        self._data_dir.rename(self._prepared_dir)

    def measure(self) -> CatchUp:
        """Does one run. Raises RuntimeError if a check fails, or TimeoutError."""
        shutil.copytree(self._prepared_dir, self._data_dir)
        try:
            with self._run_quorum():
                return asyncio.run(self._measure())
        finally:
            shutil.rmtree(self._data_dir)

    @contextmanager
    def _run_quorum(self) -> Iterator[None]:
        with running(self._name, self._commands[:2], self._ports[:2]):
            yield

    async def _find_leader(self) -> str:
        async with await connect(self._endpoints[0]) as client:
            status = await client.status()
        return self._endpoints[0 if status.leader == status.member_id else 1]

    async def _fill(self) -> None:
        endpoint = await self._find_leader()
        firsts, value = iter(range(0, self._key_count, KEYS_PER_TXN)), bytes(PUTS.val_size)

        async def write(client: RemoteClient) -> None:
            for first in firsts:
                await client.txn([], [PutOp(_key(number), value) for number in range(first, first + KEYS_PER_TXN)])

        async with await connect(endpoint, timeout_s=TIMEOUT_S) as client:
            await asyncio.gather(*(write(client) for _ in range(8)))
        await _run_puts(replace(PUTS, endpoints=[endpoint], duration_s=0.0, total=AGING_PUTS))

    async def _measure(self) -> CatchUp:
        endpoint = await self._find_leader()
        puts = replace(PUTS, endpoints=[endpoint])
        highest = await _run_puts(puts)
        rate = highest.to_json()["throughput"] / 2
        async with asyncio.timeout(TIMEOUT_S), AsyncExitStack() as stack:
            leader = await stack.enter_async_context(await connect(endpoint, timeout_s=TIMEOUT_S))
            async with _under_load(leader, replace(puts, rate=rate, duration_s=TIMEOUT_S)) as load:
                before = await leader.status()
                started_s = time.monotonic()
                stack.callback(stop, [spawn(self._commands[2])])
                await _wait_caught_up(leader, self._endpoints[2])
                duration_s = time.monotonic() - started_s
                after = await leader.status()
            if (after.leader, after.raft_term) != (before.member_id, before.raft_term):
                raise RuntimeError(f"{self._name}: the leader has changed")
            await self._check_follower()
        # The follower starts after the load tester, which therefore takes it for another process on a busy host.
        doubts = [*highest.doubts, *(doubt for doubt in load.result().doubts if doubt != BUSY_HOST)]
        puts_per_s = (after.revision - before.revision) / duration_s
        if puts_per_s < MIN_LOAD * rate:
            doubts.append(f"{self._name} took less than {MIN_LOAD:.0%} of the puts")
        if load.result().errors:
            doubts.append(f"{self._name} failed some puts")
        return CatchUp(duration_s * 1e3, puts_per_s, doubts)

    async def _check_follower(self) -> None:
        """Raises RuntimeError unless the follower has all keys, and has received exactly one snapshot."""
        async with await connect(self._endpoints[2], timeout_s=TIMEOUT_S) as follower:
            await follower.get(MARKER)  # linearizable, so that a second snapshot would have arrived
            stored = await follower.range(PREFIX, prefix_end(PREFIX), count_only=True, serializable=True)
        snapshots = read_counter(self._endpoints[2], SNAPSHOTS_METRIC)
        if (stored.count, snapshots) != (self._key_count, 1):
            raise RuntimeError(f"{self._name}: the follower has {stored.count:,} keys, after {snapshots:g} snapshots")


def _key(number: int) -> bytes:
    return b"%s%09d" % (PREFIX, number)


async def _run_puts(plan: Plan) -> Result:
    """Runs the load tester. Raises RuntimeError if a put fails."""
    result = await run_plan(plan)
    if problem := result.interrupted or result.error_messages:
        raise RuntimeError(f"put: {problem}")
    return result


@asynccontextmanager
async def _under_load(leader: RemoteClient, plan: Plan) -> AsyncIterator[asyncio.Task[Result]]:
    """Runs the load tester in the background. It yields after the puts of the first second; the result is ready on exit."""
    first = (await leader.status()).revision
    done = asyncio.Event()
    load = asyncio.create_task(run_plan(plan, stop=done))
    try:
        while not load.done() and (await leader.status()).revision < first + plan.rate:  # noqa: ASYNC110 - polls a server
            await asyncio.sleep(POLL_S)
        yield load
        if load.done():
            raise RuntimeError(f"the load ended too early: {load.result().interrupted}")
        done.set()
        await load
    finally:
        load.cancel()
        await asyncio.gather(load, return_exceptions=True)


async def _wait_caught_up(leader: RemoteClient, endpoint: str) -> None:
    """Writes markers to the leader, until a serializable read from the follower returns a recent one."""
    acknowledged: deque[tuple[float, int]] = deque()  # the time and the revision of each marker

    async def write_markers() -> None:
        while True:
            revision = (await leader.put(MARKER, b"")).revision
            acknowledged.append((time.monotonic(), revision))
            await asyncio.sleep(POLL_S)

    async with asyncio.TaskGroup() as tasks:
        writer = tasks.create_task(write_markers())
        while True:
            served = await _read_marker(endpoint)
            while acknowledged and acknowledged[0][0] < time.monotonic() - MAX_LAG_S:
                acknowledged.popleft()
            if acknowledged and served >= acknowledged[0][1]:
                break
            await asyncio.sleep(POLL_S)
        writer.cancel()


async def _read_marker(endpoint: str) -> int:
    """Returns the revision of the marker on a member, or 0. It connects each time, because a client would back off."""
    host, port = endpoint.split(":")
    with suppress(OSError, KvClusterError):
        (await asyncio.open_connection(host, port))[1].close()
        async with await connect(endpoint) as client:
            marker = (await client.get(MARKER, serializable=True)).kv
            return marker.mod_revision if marker else 0
    return 0


def read_counter(endpoint: str, name: str) -> float:
    """Returns the sum of a member's counter over its labels."""
    with urllib.request.urlopen(f"http://{endpoint}/metrics", timeout=TIMEOUT_S) as response:
        families = text_string_to_metric_families(response.read().decode())
    return sum(sample.value for family in families if family.name == name for sample in family.samples)


def measure_pairs(pairs: int, key_count: int = KEY_COUNT) -> Iterator[tuple[CatchUp, CatchUp]]:
    """Writes the keys to each server once, and yields the runs of kvcluster and etcd."""
    with memory_dir() as directory:
        ours = _Cluster("kvcluster", [sys.executable, "-m", "kvcluster", "serve"], directory / "ours", key_count)
        etcd = _Cluster("etcd", [etcd_binary()], directory / "etcd", key_count)
        ours.prepare()
        etcd.prepare()
        for _ in range(pairs):
            yield ours.measure(), etcd.measure()
