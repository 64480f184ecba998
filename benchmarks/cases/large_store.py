"""Maintenance of three members with a million keys, on disk, with the default timeouts, while a client writes.

The case fails if the term changes, if a write fails, or if the members' hashes differ.
"""

from __future__ import annotations

import asyncio
import os
import re
import subprocess
import sys
from contextlib import AsyncExitStack
from pathlib import Path
from urllib.request import urlopen

from benchmarks.case import Case, Figures, Row, Side
from benchmarks.load import PUTS, STRIDE, call_all
from benchmarks.meters import CPU_TIME
from benchmarks.servers import disk_dir, member_flags, memory_dir, peak_rss_mb, python_with, rss_mb, stop, wait_healthy
from kvcluster import PutOp, connect
from kvcluster.client import RemoteClient

MEMBER = Path(__file__).with_name("large_store_process.py")
MEMBERS = 3
KEYS = 1_000_000
PUTS_PER_TXN = 100
CATCH_UP_ENTRIES = 5_000
"""The default of --snapshot-catchup-entries. A follower that misses three times as many entries needs a snapshot."""
WRITE_PAUSE_S = 0.02
TIMEOUT_S = 600.0
"""The client's limit for a request or a catch-up. It leaves room for a busy host."""

PHASES = {
    "fill": "the keys are created",
    "snapshot": "a snapshot on each member (`defrag`)",
    "compaction": "a physical compaction",
    "catch-up": "a follower catches up from a snapshot",
    "backup": "`snapshot save`",
    "delete": "all keys are deleted and compacted",
}


class MemberProcess:
    """One member, which can be started again."""

    def __init__(self, packages: Path, directory: Path, turns_dir: Path, port: int, flags: list[str]) -> None:
        self.url = f"http://127.0.0.1:{port}"
        self._port = port
        self._turns = turns_dir / str(port)
        data_flag = f"--data-dir={directory / str(port)}"
        self._command = [*python_with(packages), str(MEMBER), str(self._turns), "serve", data_flag, *flags]
        self.start()

    def start(self) -> None:
        self.process = subprocess.Popen(self._command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    async def wait_healthy(self) -> None:
        await asyncio.to_thread(wait_healthy, self.url, self._port, self.process, timeout_s=TIMEOUT_S)

    def take_longest_turn_ms(self) -> tuple[int, int]:
        """Returns the highest CPU time and the highest wall time of a turn since the last call."""
        times_ms = [int(word) for word in self._turns.read_text().split()]
        self._turns.write_text("")
        return max(times_ms[0::2], default=0), max(times_ms[1::2], default=0)

    def has_received_snapshot(self) -> bool:
        with urlopen(f"{self.url}/metrics", timeout=TIMEOUT_S) as response:
            return re.search(rb"\netcd_network_snapshot_receive_success\S* [1-9]", response.read()) is not None


async def write_until(client: RemoteClient, finished: asyncio.Event) -> None:
    while not finished.is_set():
        await client.put(b"/load", os.urandom(PUTS.val_size))
        await asyncio.sleep(WRITE_PAUSE_S)


async def run_phases(clients: dict[MemberProcess, RemoteClient], keys: int) -> Figures:
    """Runs the phases. The first member must be the leader."""
    leader, follower, _ = clients
    client = clients[leader]
    terms = {"start": (await client.status()).raft_term}
    value = os.urandom(PUTS.val_size)
    figures: Figures = {}

    def build_key(number: int) -> bytes:
        return b"/large/%08d" % (number * STRIDE % keys)

    async def fill(first: int) -> None:
        await client.txn(success=[PutOp(build_key(first + offset), value) for offset in range(PUTS_PER_TXN)])

    async def compact() -> None:
        await client.compact((await client.status()).revision, physical=True)

    async def end_phase(name: str) -> None:
        for member in clients:
            await member.wait_healthy()
        cpu_ms, wall_ms = zip(*(member.take_longest_turn_ms() for member in clients), strict=True)
        figures[name] = max(cpu_ms)
        terms[name] = (await client.status()).raft_term
        # A wall time far above the CPU time means that the member waited for a core or for the disk.
        print(f"  {name}: term {terms[name]}; longest turns in ms: CPU {cpu_ms}, wall {wall_ms}", file=sys.stderr)

    await call_all(fill, range(0, keys, PUTS_PER_TXN), ())
    await end_phase("fill")
    figures["memory"] = rss_mb([leader.process.pid])

    await asyncio.gather(*(member_client.defragment() for member_client in clients.values()))
    await end_phase("snapshot")

    follower.kill()
    follower.start()
    await follower.wait_healthy()
    figures["restart"] = CPU_TIME.read([follower.process.pid])

    await compact()
    await end_phase("compaction")

    # The follower loads its own keys first, so it has to free them after the leader's snapshot.
    follower.kill()
    await call_all(lambda number: client.put(build_key(number), value), range(3 * CATCH_UP_ENTRIES), ())
    follower.start()
    await follower.wait_healthy()
    if not follower.has_received_snapshot():
        raise RuntimeError("the follower caught up without a snapshot")
    revision = (await clients[follower].get(b"/load")).revision
    if await client.hash_kv(revision) != await clients[follower].hash_kv(revision):
        raise RuntimeError("the follower's hash differs from the leader's")
    await end_phase("catch-up")
    figures["peak"] = peak_rss_mb([follower.process.pid])

    async for _chunk in client.snapshot():
        pass
    await end_phase("backup")

    deletion = await client.delete(b"/large/", b"/large0")
    assert deletion.deleted == keys
    await client.put(b"/load", value)  # a compaction keeps the tombstones of its own revision
    await compact()
    await end_phase("delete")

    if terms["delete"] != terms["start"]:
        raise RuntimeError(f"the leader was unseated; the terms after the phases: {terms}; the figures: {figures}")
    return figures


async def measure_members(members: list[MemberProcess], keys: int) -> Figures:
    async with AsyncExitStack() as stack:
        leaders: dict[MemberProcess, RemoteClient] = {}
        followers: dict[MemberProcess, RemoteClient] = {}
        for member in members:
            await member.wait_healthy()
            client = await connect(member.url, timeout_s=TIMEOUT_S, write_timeout_s=TIMEOUT_S)
            await stack.enter_async_context(client)
            status = await client.status()
            if status.leader == status.member_id:
                leaders[member] = client
            else:
                followers[member] = client
        (leader_client,) = leaders.values()

        finished = asyncio.Event()
        async with asyncio.TaskGroup() as group:
            group.create_task(write_until(leader_client, finished))
            figures = await run_phases(leaders | followers, keys)
            finished.set()
    return figures


def measure(side: Side) -> Figures:
    assert side.packages is not None
    keys = PUTS_PER_TXN if side.is_quick else KEYS
    members: list[MemberProcess] = []
    with disk_dir() as directory, memory_dir() as turns_dir:
        try:
            for port, flags in zip(*member_flags(MEMBERS), strict=True):
                members.append(MemberProcess(side.packages, directory, turns_dir, port, flags))
            return asyncio.run(measure_members(members, keys))
        finally:
            stop([member.process for member in members])


CASE = Case(
    "large-store",
    "Does a store with a million keys keep its leader?",
    measure,
    None,
    rows=[
        Row("memory", "memory of a member", "MB"),
        Row("peak", "peak memory of a follower that replaces its keys by a snapshot", "MB"),
        Row("restart", "CPU time of a restart from a snapshot", "s"),
        *(Row(name, f"longest turn: {title}", "ms") for name, title in PHASES.items()),
    ],
    pairs=1,
)
