"""Checks that no request stops a member: three members, 1,000,000 keys and a mix of large requests. `make bench NAME=large`

    python -m benchmarks.large_requests [--keys N] [--seconds S] [--only TEXT] [--on-disk] [--etcd]

A large read, a large write and small puts run at the same time (large_mix.py). The mix lasts for two minutes, and then
until every kind has run on the leader and on a follower. Finally one request deletes all keys.

A probe calls Status on each member. A *silence* is the time between two of its responses. The member's CPU time in a
silence tells its own work from a busy host. The command exits with 1 if a member has seen an election or has lost its
leader, if a request has failed, or if a kind has never succeeded. It needs Linux.
"""

from __future__ import annotations

import argparse
import asyncio
import itertools
import multiprocessing
import sys
import time
from collections.abc import Awaitable, Sequence
from concurrent.futures import ProcessPoolExecutor
from contextlib import closing
from threading import Event
from typing import NamedTuple

from benchmarks.large_mix import Kinds, Mix, call
from benchmarks.pairs import describe_run
from benchmarks.servers import Server, etcd_server, kvcluster_server, peak_rss_mb, precise_cpu_s
from kvcluster import pb
from kvcluster.client.channel import Channel, open_channel
from kvcluster.client.endpoints import parse_endpoints

PROBE_INTERVAL_S = 0.02
"""A fifth of the heartbeat interval. It is the shortest silence that can be reported."""
PUT_INTERVAL_S = 0.05
TIMEOUT_S = 300.0
"""After this time a kind counts as failed, so that a request that hangs does not hang the command."""
SETTLE_S = 2.5
"""The probe continues for this long after the last request: more than the longest election timeout, 2 s."""
ROLES = ("leader", "follower")


class Silence(NamedTuple):
    """The time between two responses of a member, in `time.monotonic`; with the term and the leader of the second."""

    begin_s: float
    end_s: float
    cpu_s: float
    term: int
    leader: int


class Attempt(NamedTuple):
    """One run of a kind of request. `error` is empty if it has succeeded."""

    kind: str
    role: str
    begin_s: float
    end_s: float
    error: str


async def _connect(endpoint: str) -> closing[Channel]:
    return closing(await open_channel(parse_endpoints(endpoint, is_tls=False)[0], timeout_s=TIMEOUT_S))


def probe(endpoint: str, pid: int, started: Event, stopped: Event) -> list[Silence]:
    """Calls Status until `stopped` is set. It runs in a process of its own, because large responses block their client."""

    async def run() -> list[Silence]:
        silences: list[Silence] = []
        with await _connect(endpoint) as channel:
            begin_s, begin_cpu_s = time.monotonic(), precise_cpu_s(pid)
            while not stopped.is_set():
                status = await call(channel, "Maintenance/Status", pb.StatusRequest())
                end_s, end_cpu_s = time.monotonic(), precise_cpu_s(pid)
                if not silences:
                    started.set()
                silences.append(Silence(begin_s, end_s, end_cpu_s - begin_cpu_s, status.raftTerm, status.leader))
                begin_s, begin_cpu_s = end_s, end_cpu_s
                await asyncio.sleep(PROBE_INTERVAL_S)
        return silences

    return asyncio.run(run())


class Load:
    """Sends a mix to a cluster, and records each of its `attempts`."""

    def __init__(self, server: Server, mix: Mix) -> None:
        self.attempts: list[Attempt] = []
        self.leader = ""
        """The endpoint of the leader when the mix began."""
        self._server = server
        self._mix = mix

    async def prepare(self) -> None:
        """Fills the store, and finds the leader."""
        with await _connect(self._server.endpoint) as channel:
            await self._mix.fill(channel)
        for endpoint in self._server.endpoints:
            with await _connect(endpoint) as channel:
                await self._mix.change_key(channel)  # returns when this member has applied all keys
                status = await call(channel, "Maintenance/Status", pb.StatusRequest())
                if status.leader == status.header.member_id:
                    self.leader = endpoint

    async def run(self, lanes: list[Kinds], seconds: float) -> None:
        """Runs the lanes at the same time, each one kind after the other, and then deletes all keys."""
        deadline_s = time.monotonic() + seconds
        running = asyncio.gather(*(self._run_lane(kinds, deadline_s) for kinds in lanes))
        with await _connect(self.leader) as channel:
            while not running.done():
                await self._attempt("small put", "leader", self._mix.change_key(channel))
                await asyncio.sleep(PUT_INTERVAL_S)
            await running
            await self._attempt("delete all keys", "leader", self._mix.delete_stored(channel))
        for endpoint in self._server.endpoints:
            # A linearizable read waits until its member has applied the delete.
            with await _connect(endpoint) as channel:
                await self._attempt("last read", "any", call(channel, "KV/Range", pb.RangeRequest(key=b"last")))
        await asyncio.sleep(SETTLE_S)

    async def _run_lane(self, kinds: Kinds, deadline_s: float) -> None:
        followers = itertools.cycle(endpoint for endpoint in self._server.endpoints if endpoint != self.leader)
        steps = list(itertools.product(ROLES, kinds))
        for number, (role, kind) in enumerate(itertools.cycle(steps)):
            if number >= len(steps) and time.monotonic() >= deadline_s:
                return
            with await _connect(self.leader if role == "leader" else next(followers)) as channel:
                attempt = await self._attempt(kind, role, kinds[kind](channel))
            print(f"{kind} ({role}): {attempt.end_s - attempt.begin_s:.1f} s {attempt.error}", file=sys.stderr)

    async def _attempt(self, kind: str, role: str, request: Awaitable[object]) -> Attempt:
        begin_s = time.monotonic()
        error = ""
        try:
            await asyncio.wait_for(request, TIMEOUT_S)
        except* Exception as group:
            error = repr(group.exceptions[0])
        self.attempts.append(Attempt(kind, role, begin_s, time.monotonic(), error))
        return self.attempts[-1]


def run_with_probes(server: Server, load: Load, lanes: list[Kinds], seconds: float) -> list[list[Silence]]:
    """Runs the load, and returns the silences of each member. Raises the error of a probe that has failed."""
    context = multiprocessing.get_context("spawn")
    with context.Manager() as manager, ProcessPoolExecutor(len(server.pids), context) as pool:
        stopped = manager.Event()
        probes = []
        try:
            for endpoint, pid in zip(server.endpoints, server.pids, strict=True):
                started = manager.Event()
                probes.append(pool.submit(probe, endpoint, pid, started, stopped))
                if not started.wait(TIMEOUT_S):
                    raise TimeoutError(f"the probe of {endpoint} has not started")
            asyncio.run(load.run(lanes, seconds))
        finally:
            stopped.set()
        return [running.result() for running in probes]


def count_elections(silences: list[Silence]) -> int:
    terms = [silence.term for silence in silences]
    return max(terms) - min(terms)


def list_problems(kinds: list[str], attempts: list[Attempt], silences: list[Silence]) -> list[str]:
    """Returns the reasons why a run has failed. `silences` are those of all members."""
    problems = []
    if count_elections(silences):
        problems.append("there was an election")
    elif any(silence.leader == 0 for silence in silences):
        problems.append("a member lost its leader, and only pre-vote prevented an election")
    succeeded = set()
    for attempt in attempts:
        if attempt.error:
            problems.append(f"{attempt.kind} ({attempt.role}): {attempt.error}")
        else:
            succeeded.add((attempt.kind, attempt.role))
    for kind, role in itertools.product(kinds, ROLES):
        if (kind, role) not in succeeded:
            problems.append(f"{kind} ({role}): never succeeded")
    return list(dict.fromkeys(problems))


def _format_longest(silences: list[Silence]) -> str:
    wall_s = max((silence.end_s - silence.begin_s for silence in silences), default=0)
    cpu_s = max((silence.cpu_s for silence in silences), default=0)
    return f"{wall_s:.2f} | {cpu_s:.2f}"


def print_kinds(attempts: list[Attempt], silences: list[Silence]) -> None:
    """Prints a row for each kind. A silence counts for all kinds that ran during it; `--only` tells them apart."""
    print("| kind | runs | slowest, s | longest silence meanwhile, s | most CPU in a silence, s |")
    print("|---|---|---|---|---|")
    for kind in sorted({attempt.kind for attempt in attempts}):
        runs = [attempt for attempt in attempts if attempt.kind == kind]
        meanwhile = []
        for run in runs:
            meanwhile += [
                silence for silence in silences if silence.begin_s < run.end_s and run.begin_s < silence.end_s
            ]
        slowest_s = max(run.end_s - run.begin_s for run in runs)
        print(f"| {kind} | {len(runs)} | {slowest_s:.1f} | {_format_longest(meanwhile)} |")


def main(argv: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--write-keys", type=int, help="the keys of each large write (default: a quarter of --keys)")
    parser.add_argument("--value-bytes", type=int, default=100)
    parser.add_argument("--seconds", type=float, default=120, help="the shortest duration of the mix (%(default)s)")
    parser.add_argument("--only", default="", metavar="TEXT", help="run only the kinds whose name contains this")
    parser.add_argument("--on-disk", action="store_true", help="give the members data directories")
    parser.add_argument("--etcd", action="store_true", help="check $ETCD instead, which must be 3.7 or later")
    arguments = parser.parse_args(argv)
    write_keys = arguments.keys // 4 if arguments.write_keys is None else arguments.write_keys
    if arguments.keys < 1000 or write_keys < 1 or arguments.value_bytes < 1:
        parser.error("--keys must be at least 1000, and --write-keys and --value-bytes at least 1")
    mix = Mix(arguments.keys, write_keys, arguments.value_bytes)
    lanes = []
    for kinds in (mix.list_reads(), mix.list_writes()):
        lanes.append({name: send for name, send in kinds.items() if arguments.only in name})
    if not any(lanes):
        parser.error(f"--only matches none of these kinds: {'; '.join(mix.list_reads() | mix.list_writes())}")

    start = etcd_server if arguments.etcd else kvcluster_server
    with start(3, on_disk=arguments.on_disk) as server:
        load = Load(server, mix)
        print(f"writing {arguments.keys:,} keys", file=sys.stderr)
        asyncio.run(load.prepare())
        filled_mb = [peak_rss_mb(pid) for pid in server.pids]
        of_members = run_with_probes(server, load, lanes, arguments.seconds)
        peak_mb = [peak_rss_mb(pid) for pid in server.pids]

    silences = list(itertools.chain(*of_members))
    duration_s = load.attempts[-1].end_s - load.attempts[0].begin_s
    print(f"{describe_run()}; {server.name}.")
    print(
        f"{arguments.keys:,} keys of {arguments.value_bytes} bytes, writes of {write_keys:,} keys, {duration_s:.0f} s.\n"
    )
    print_kinds(load.attempts, silences)
    print(
        "\n| member | longest silence, s | most CPU in a silence, s | peak memory before the mix, MB | peak memory, MB |"
    )
    print("|---|---|---|---|---|")
    for index, endpoint in enumerate(server.endpoints):
        role = "leader" if endpoint == load.leader else "follower"
        print(f"| {role} | {_format_longest(of_members[index])} | {filled_mb[index]:,.0f} | {peak_mb[index]:,.0f} |")
    print(f"\nElections: {count_elections(silences)}")
    problems = list_problems(list(itertools.chain(*lanes)), load.attempts, silences)
    for problem in problems:
        print(f"failed: {problem}")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
