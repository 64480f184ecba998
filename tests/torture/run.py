"""Runs the chaos test: starts three members and the clients, injects one fault per round, and checks the history.

Upstream: etcd's tests/robustness/main_test.go.
"""

from __future__ import annotations

import asyncio
import http.client
import re
import time
from collections.abc import Callable, Coroutine, Mapping
from contextlib import closing, suppress
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from typing import Any, NamedTuple

from kvcluster.client import connect
from kvcluster.cluster import ClusterError
from kvcluster.errors import CompactedError
from tests.simulation import CatchUp, ChangeHistory, Linearizability, SnapshotCount, Violation
from tests.torture.cluster import FaultyCluster
from tests.torture.faults import DISK_FAULTS, FAULTS, Fault, TortureCluster
from tests.torture.leases import ExpiryTracker, LeaseHolder
from tests.torture.lists import BALLAST_BYTES, BALLAST_KEY, Lister
from tests.torture.load import RETRY_S, TIMEOUT_S, Compactor, LoadClient, LoadProgress, Observer

CLIENTS_PER_MEMBER = 2
HOLDERS_PER_MEMBER = 5
REPLAY_REVISIONS = 500
"""The number of revisions after which a replaying observer restarts its watch."""
ROUND_S = 60.0
"""The timeout of a round. Exceeding it is a violation: the cluster has stopped responding."""
MAX_LAG_S = 1.0
"""How far members and watches may lag behind the load once they have caught up. It is less than a slow snapshot takes."""


class TortureReport(NamedTuple):
    """The statistics of a run without a violation."""

    rounds: int
    acknowledged: int
    unknown: int
    revisions: int
    events: int
    leases: int
    paged_lists: int
    streamed_lists: int
    """Both count only lists during which a write was acknowledged, and which a watch has followed."""
    compactions: int
    compacted_lists: int
    """The lists, or their watches, that a compaction has ended."""
    snapshots: int
    """The snapshots that were sent by a leader."""
    power_cuts: int
    torn_writes: int
    """The power cuts that destroyed unsynced data."""
    failed_writes: int
    """The writes that failed on a full disk."""
    slowest_catch_up_s: float

    def __str__(self) -> str:
        return (
            f"{self.rounds} rounds without a violation: {self.acknowledged:,} acknowledged calls, {self.unknown:,} of unknown "
            f"outcome, {self.revisions:,} revisions, {self.events:,} watch events, {self.leases:,} leases that expired, "
            f"{self.paged_lists:,} paged and {self.streamed_lists:,} streamed lists during writes, "
            f"{self.compactions:,} compactions that ended {self.compacted_lists:,} more, "
            f"{self.snapshots:,} snapshots, {self.power_cuts:,} power cuts with "
            f"{self.torn_writes:,} torn writes, {self.failed_writes:,} writes to a full disk; the longest liveness check took "
            f"{self.slowest_catch_up_s:.1f} s"
        )


async def torture(
    rounds: int, seed: int = 0, log: Callable[[str], object] = lambda line: None, *, disks: bool = False
) -> TortureReport:
    """Runs the chaos test and returns its report.

    Args:
        rounds: The number of faults to inject.
        seed: The seed for the order of faults and calls. Timing depends on the host.
        log: A callback that gets one line per round.
        disks: Whether the members keep their data on disk, which adds power cuts and full disks to the faults.

    Raises:
        Violation: A guarantee was broken. The message has the last lines of the members' logs.
    """
    with TemporaryDirectory(prefix="kvcluster-torture-") as directory:
        cluster = FaultyCluster(Path(directory), disks=disks)
        async with cluster:
            try:
                return await _Run(cluster, Random(seed), DISK_FAULTS if disks else FAULTS).run_rounds(rounds, log)
            except* Violation as group:
                logs = "".join(f"\n{member.name}: {_log_tail(cluster, member.name)}" for member in cluster.members)
                raise Violation(f"{_first_leaf_exception(group)}{logs}") from group


def _first_leaf_exception(group: BaseExceptionGroup[Any]) -> BaseException:
    """Returns one leaf exception of a nested exception group."""
    error: BaseException = group
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    return error


def _log_tail(cluster: FaultyCluster, name: str) -> str:
    return "\n    ".join(Path(cluster.process(name).log).read_text(errors="replace").splitlines()[-5:])


class _Run:
    def __init__(self, cluster: FaultyCluster, random: Random, faults: Mapping[str, Fault]) -> None:
        self._cluster = cluster
        self._faults = faults
        self._random = random
        self._history = ChangeHistory()
        self._checker = Linearizability(self._history)
        self._urls = {member.name: member.client_url for member in cluster.members}
        self._progress = LoadProgress(self._urls)
        self._slowest_catch_up_s = 0.0
        expiries = ExpiryTracker()
        self._clients, self._observers, self._holders = [], [], []
        self._compactor = Compactor()
        self._listers = []
        for index, (name, url) in enumerate(self._urls.items()):
            self._listers.append(
                Lister(name, url, self._history, self._checker, self._compactor, Random(random.random()))
            )
            for number in range(CLIENTS_PER_MEMBER):
                id = CLIENTS_PER_MEMBER * index + number
                self._clients.append(LoadClient(id, name, url, Random(random.random()), self._checker, self._progress))
            for replay_after in (0, REPLAY_REVISIONS):
                observer = Observer(name, url, self._history, self._compactor, Random(random.random()), replay_after)
                observer.on_delete = expiries.observe_delete
                self._observers.append(observer)
            for number in range(HOLDERS_PER_MEMBER):
                id = HOLDERS_PER_MEMBER * index + number
                self._holders.append(LeaseHolder(id, url, Random(random.random()), expiries))

    async def run_rounds(self, count: int, log: Callable[[str], object]) -> TortureReport:
        target = TortureCluster(self._cluster, self._progress, self._random)
        urls = list(self._urls.values())
        async with await connect(urls) as client:
            await client.put(BALLAST_KEY, bytes(BALLAST_BYTES))
        async with asyncio.TaskGroup() as group:
            observing = _start(group, [observer.run() for observer in self._observers])
            calling = _start(group, [client.run() for client in self._clients])
            calling += _start(group, [holder.run() for holder in self._holders])
            calling += _start(group, [lister.run() for lister in self._listers])
            recorders = [observer for observer in self._observers if not observer.is_replaying]
            calling += _start(group, [self._compactor.run(urls, recorders, Random(self._random.random()))])
            names: list[str] = []
            for number in range(1, count + 1):
                names = names or self._random.sample(list(self._faults), len(self._faults))
                await self._run_round(target, number, names.pop(), log)
            await self._wait_for_lists()
            _cancel(calling)
            await self._finish()
            _cancel(observing)
        power_cuts = self._cluster.events("power cut")
        return TortureReport(
            rounds=count,
            acknowledged=sum(self._progress.acknowledged.values()),
            unknown=self._progress.unknown,
            revisions=self._history.last_revision,
            events=sum(observer.events for observer in self._observers),
            leases=sum(holder.expired for holder in self._holders),
            paged_lists=sum(lister.checked["paged"] for lister in self._listers),
            streamed_lists=sum(lister.checked["streamed"] for lister in self._listers),
            compactions=self._compactor.compactions,
            compacted_lists=sum(lister.compacted for lister in self._listers),
            snapshots=len(self._cluster.events("snapshot")),
            power_cuts=len(power_cuts),
            torn_writes=sum(event["lost_bytes"] > 0 for event in power_cuts),
            failed_writes=len(self._cluster.events("no space")),
            slowest_catch_up_s=self._slowest_catch_up_s,
        )

    async def _wait_for_lists(self) -> None:
        """Waits until there was a compaction, and each member has passed both forms of list. Raises Violation."""
        deadline_s = time.monotonic() + ROUND_S
        for name, lister in zip(self._urls, self._listers, strict=True):
            while not (lister.checked["paged"] and lister.checked["streamed"] and self._compactor.compactions):
                if time.monotonic() > deadline_s:
                    raise Violation(f"only {self._compactor.compactions} compactions, and on {name} {lister.checked}")
                await asyncio.sleep(RETRY_S)

    async def _run_round(self, target: TortureCluster, number: int, name: str, log: Callable[[str], object]) -> None:
        """Injects one fault. Returns when the liveness check has passed, and every member serves its clients again."""
        begin_s = time.monotonic()
        check: CatchUp | None = None
        target.on_healing()
        try:
            async with asyncio.timeout(ROUND_S):
                await self._faults[name](target)
                check = CatchUp(MAX_LAG_S, time.monotonic(), self._history.last_revision)
                await self._catch_up(target, check)
                check = None
                await self._progress.wait_for_calls(self._urls)
        except (TimeoutError, ClusterError) as error:
            _check_snapshots(target)
            problem = str(error) or ("some members are unresponsive" if check is None else check.problem)
            raise Violation(f"round {number} ({name}), after {time.monotonic() - begin_s:.0f} s: {problem}") from None
        _check_snapshots(target)
        self._cluster.set_slow_links(False)
        self._checker.check()
        log(f"round {number}: {name}: all members recovered after {time.monotonic() - begin_s:.1f} s")

    async def _catch_up(self, target: TortureCluster, check: CatchUp) -> None:
        """Returns when all members and watches keep up with the load. Raises Violation for a second snapshot."""
        begin_s = time.monotonic()
        while True:
            _check_snapshots(target)
            revisions = await self._read_revisions()
            if check.observe(time.monotonic(), self._history.last_revision, revisions):
                break
            await asyncio.sleep(RETRY_S)
        self._slowest_catch_up_s = max(self._slowest_catch_up_s, time.monotonic() - begin_s)

    async def _read_revisions(self) -> dict[str, int]:
        """Returns the revision of each member and of its watches, for `CatchUp`."""
        observers = [observer for observer in self._observers if not observer.is_replaying]
        revisions = {}
        for (name, url), observer in zip(self._urls.items(), observers, strict=True):
            revisions[name], unsynced = await asyncio.to_thread(_read_metrics, url)
            revisions[f"the watches of {name}"] = 0 if unsynced else observer.last_revision
        return revisions

    async def _finish(self) -> None:
        """Waits until every observer has the whole history, and checks that all members have the same data."""
        async with await connect(list(self._urls.values())) as client:
            # A compaction of unknown outcome could otherwise take effect between the hashes of two members.
            with suppress(CompactedError):
                await client.compact(self._compactor.revision)
            last = (await client.put(b"last", b"last")).revision
        for observer in self._observers:
            if not observer.is_replaying:
                await observer.wait_for_revision(last)
        self._checker.finish()
        hashes = {}
        for name, url in self._urls.items():
            async with await connect(url) as client:
                hashes[name] = await client.hash_kv(last)
        if len(set(hashes.values())) != 1:
            raise Violation(f"members hold different data at revision {last}: {hashes}")


def _check_snapshots(target: TortureCluster) -> None:
    """Raises Violation if a snapshot was sent twice since the last fault ended."""
    snapshots = SnapshotCount()
    for event in target.snapshots_since_healing():
        snapshots.observe(event["term"], event["to"], event["index"])


def _read_metrics(url: str) -> tuple[int, int]:
    """Returns a member's revision and the number of its unsynced watchers. Both are 0 if it does not respond."""
    try:
        with closing(http.client.HTTPConnection(url.removeprefix("http://"), timeout=TIMEOUT_S)) as connection:
            connection.request("GET", "/metrics")
            metrics = dict(
                re.findall(r"(?m)^etcd_debugging_mvcc_(\w+) (\S+)$", connection.getresponse().read().decode())
            )
    except OSError, http.client.HTTPException:
        return 0, 0
    return int(float(metrics["current_revision"])), int(float(metrics["slow_watcher_total"]))


def _start(group: asyncio.TaskGroup, runs: list[Coroutine[Any, Any, None]]) -> list[asyncio.Task[None]]:
    return [group.create_task(run) for run in runs]


def _cancel(tasks: list[asyncio.Task[None]]) -> None:
    for task in tasks:
        task.cancel()
