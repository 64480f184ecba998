"""Shows that a follower catches up with a store near the default quota, and measures memory and silence meanwhile.

    python -m benchmarks.large_store                              # 1.8 GiB; needs 7 GB of memory and 12 GB of disk
    python -m benchmarks.large_store --mib 300 --value-bytes 256  # a million cold keys

    two of three members start ──▶ the keys are written ──▶ the third starts empty, and catches up ──▶ a backup is
    downloaded ──▶ the third restarts, from the snapshot that it has received

The second member is restarted before the third one starts, so that it also replays its log. Memory is the peak resident size
from /proc (Linux), relative to that of the idle leader. Silence is the longest time that a member takes to respond to Status.
It exits with 1 if a peak exceeds MAX_RATIO, the term changes during the transfer, or the follower's data differs.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import sys
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from pathlib import Path

from benchmarks.catch_up import SNAPSHOTS_METRIC, read_counter
from benchmarks.servers import disk_dir, member_flags, rss_mb, spawn, stop
from kvcluster import PutOp, connect
from kvcluster.client import RemoteClient
from kvcluster.errors import KvClusterError

MAX_RATIO = 1.25
POLL_S = 0.01
SETTLE_S = 3.0
"""The time for a member's background work after a phase, such as demotions and snapshots."""
TIMEOUT_S = 600.0
RECORD_OVERHEAD_BYTES = 80
"""A key of 16 bytes, and what the quota adds for each version."""


class _Member:
    """A member's process, and a client of it."""

    def __init__(self, command: list[str], port: int, stack: AsyncExitStack) -> None:
        self.endpoint = f"127.0.0.1:{port}"
        self._command = command
        self._stack = stack

    async def start(self) -> None:
        """Starts the process, and returns when it responds."""
        self.process = spawn(self._command)
        self._stack.callback(stop, [self.process])
        while self.process.poll() is None:
            with suppress(OSError, KvClusterError):
                self.client = await self._stack.enter_async_context(await connect(self.endpoint, timeout_s=TIMEOUT_S))
                await self.client.status()
                return
            await asyncio.sleep(POLL_S)
        raise RuntimeError(f"a member exited with code {self.process.returncode}")

    async def wait_current(self) -> None:
        """Returns when the member serves a linearizable read."""
        while True:
            with suppress(KvClusterError):
                await self.client.get(b"any")
                return
            await asyncio.sleep(POLL_S)

    async def restart(self) -> None:
        """Restarts the member, and prints how long it takes until it is current."""
        stop([self.process])
        started_s = time.monotonic()
        await self.start()
        await self.wait_current()
        print(f"restarted in {time.monotonic() - started_s:.1f} s")
        await asyncio.sleep(SETTLE_S)

    def reset_peak(self) -> None:
        Path(f"/proc/{self.process.pid}/clear_refs").write_text("5")  # see proc(5)

    def peak_mb(self) -> float:
        status = Path(f"/proc/{self.process.pid}/status").read_text()
        return int(status.partition("VmHWM:")[2].split()[0]) * 1024 / 1e6


@asynccontextmanager
async def _report_silence(name: str, member: _Member) -> AsyncIterator[None]:
    """Polls a member during the block, and prints the longest time that a response has taken."""
    is_done = False

    async def poll(client: RemoteClient) -> None:
        longest_s = 0.0
        while not is_done:
            started_s = time.monotonic()
            await client.status()
            longest_s = max(longest_s, time.monotonic() - started_s)
            await asyncio.sleep(POLL_S)
        print(f"{name}: longest silence {longest_s * 1e3:.0f} ms")

    async with await connect(member.endpoint, timeout_s=TIMEOUT_S) as client, asyncio.TaskGroup() as tasks:
        tasks.create_task(poll(client))
        yield
        is_done = True


async def _fill(client: RemoteClient, options: argparse.Namespace) -> None:
    """Writes the keys, then so many entries that the leader's log no longer begins at its start."""
    count = (options.mib << 20) // (options.value_bytes + RECORD_OVERHEAD_BYTES)
    key_count = count // options.versions
    batch = max(1, min(100, key_count, 1_000_000 // options.value_bytes))
    new_value = bytes if options.zeros else os.urandom
    lease = (await client.grant(3600)).id if options.lease else 0
    for first in range(0, count, batch):
        keys = [b"stored/%09d" % (number % key_count) for number in range(first, first + batch)]
        await client.txn([], [PutOp(key, new_value(options.value_bytes), lease=lease) for key in keys])
    for _ in range(60):
        await asyncio.gather(*(client.put(b"aging", b"") for _ in range(100)))


async def _find_leader(first: _Member, second: _Member) -> tuple[_Member, _Member]:
    """Returns the leader and the other member."""
    await first.wait_current()
    status = await first.client.status()
    return (first, second) if status.leader == status.member_id else (second, first)


async def measure(options: argparse.Namespace, stack: AsyncExitStack) -> list[str]:
    """Runs all phases and prints their figures. Returns the checks that have failed."""
    directory = stack.enter_context(disk_dir())
    members = []
    for port, flags in zip(*member_flags(3), strict=True):
        command = [sys.executable, "-m", "kvcluster", "serve", *flags, "--data-dir", str(directory / str(port))]
        members.append(_Member(command, port, stack))
    first, second, late = members
    await asyncio.gather(first.start(), second.start())
    leader, other = await _find_leader(first, second)
    await _fill(leader.client, options)
    await asyncio.sleep(SETTLE_S)
    running_mb = rss_mb(leader.process.pid)
    print(f"store: {(await leader.client.status()).db_size_bytes / 2**30:.2f} GiB; running member: {running_mb:.0f} MB")
    failures = []

    def report_peak(name: str, member: _Member) -> None:
        ratio = member.peak_mb() / running_mb
        print(f"{name}: peak {member.peak_mb():.0f} MB, {ratio:.2f} times the running member")
        if ratio > MAX_RATIO:
            failures.append(f"{name} needs too much memory")

    await other.restart()
    report_peak("restart with the log", other)

    leader, _ = await _find_leader(first, second)
    before = await leader.client.status()
    leader.reset_peak()
    started_s = time.monotonic()
    async with _report_silence("sender", leader):
        await late.start()
        async with _report_silence("receiver", late):
            await late.wait_current()
            print(f"caught up in {time.monotonic() - started_s:.1f} s")
            await asyncio.sleep(SETTLE_S)
    report_peak("sender", leader)
    report_peak("receiver", late)
    if (await leader.client.status()).raft_term != before.raft_term:
        failures.append("there was an election")
    if (snapshots := read_counter(late.endpoint, SNAPSHOTS_METRIC)) != 1:
        failures.append(f"the follower has received {snapshots:g} snapshots")

    leader.reset_peak()
    started_s = time.monotonic()
    async with _report_silence("backup", leader):
        async for _chunk in leader.client.snapshot():
            pass
    print(f"downloaded a backup in {time.monotonic() - started_s:.1f} s")
    report_peak("backup", leader)

    await late.restart()
    report_peak("restart from the snapshot", late)
    if await late.client.hash_kv() != await leader.client.hash_kv():
        failures.append("the follower's data differs")
    return failures


async def _run(options: argparse.Namespace) -> list[str]:
    async with asyncio.timeout(TIMEOUT_S), AsyncExitStack() as stack:
        return await measure(options, stack)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--mib", type=int, default=1844, help="size of the store, as the quota counts it")
    parser.add_argument("--value-bytes", type=int, default=10_000, help="size of each value")
    parser.add_argument("--versions", type=int, default=1, help="writes of each key; with more than one, keys are hot")
    parser.add_argument("--zeros", action="store_true", help="write values that compress well")
    parser.add_argument("--lease", action="store_true", help="attach all keys to one lease")
    failures = asyncio.run(_run(parser.parse_args()))
    if failures:
        sys.exit("; ".join(failures))


if __name__ == "__main__":
    main()
