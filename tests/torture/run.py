"""Runs the chaos test: starts three members and the clients, injects one fault per round, and checks the history.

Upstream: etcd's tests/robustness/main_test.go.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Coroutine, Mapping
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from typing import Any, NamedTuple

from kvcluster.client import connect
from kvcluster.cluster import ProcessCluster
from tests.simulation import ChangeHistory, Linearizability, Violation
from tests.torture.faults import DISK_FAULTS, FAULTS, Fault, TortureCluster
from tests.torture.leases import ExpiryTracker, LeaseHolder
from tests.torture.load import LoadClient, LoadProgress, Observer

CLIENTS_PER_MEMBER = 2
HOLDERS_PER_MEMBER = 5
REPLAY_REVISIONS = 500
"""The number of revisions after which a replaying observer restarts its watch."""
ROUND_S = 60.0
"""The timeout of a round. Exceeding it is a violation: the cluster has stopped responding."""
SERVE_ARGS = ("--heartbeat-interval", "30", "--election-timeout", "300", "--snapshot-count", "500")


class TortureReport(NamedTuple):
    """The statistics of a run without a violation."""

    rounds: int
    acknowledged: int
    unknown: int
    revisions: int
    events: int
    leases: int

    def __str__(self) -> str:
        return (
            f"{self.rounds} rounds without a violation: {self.acknowledged:,} acknowledged calls, {self.unknown:,} of unknown "
            f"outcome, {self.revisions:,} revisions, {self.events:,} watch events, {self.leases:,} leases that expired"
        )


async def torture(
    rounds: int, seed: int = 0, log: Callable[[str], object] = lambda line: None, *, disks: bool = False
) -> TortureReport:
    """Runs the chaos test and returns its report.

    Args:
        rounds: The number of faults to inject.
        seed: The seed for the order of faults and calls. Timing depends on the host.
        log: A callback that gets one line per round.
        disks: Whether the members keep their data on disk, so that all can be killed at once.

    Raises:
        Violation: A guarantee was broken. The message has the last lines of the members' logs.
    """
    with TemporaryDirectory(prefix="kvcluster-torture-") as directory:
        async with ProcessCluster(
            members=3,
            base_port=0,
            state_dir=Path(directory) / "state",
            data_dir=Path(directory) / "data" if disks else None,
            serve_args=SERVE_ARGS,
        ) as cluster:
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


def _log_tail(cluster: ProcessCluster, name: str) -> str:
    return "\n    ".join(Path(cluster.member(name).log).read_text(errors="replace").splitlines()[-5:])


class _Run:
    def __init__(self, cluster: ProcessCluster, random: Random, faults: Mapping[str, Fault]) -> None:
        self._cluster = cluster
        self._faults = faults
        self._random = random
        self._history = ChangeHistory()
        self._checker = Linearizability(self._history)
        self._urls = {member.name: member.client_url for member in cluster.members}
        self._progress = LoadProgress(self._urls)
        expiries = ExpiryTracker()
        self._clients, self._observers, self._holders = [], [], []
        for index, (name, url) in enumerate(self._urls.items()):
            for number in range(CLIENTS_PER_MEMBER):
                id = CLIENTS_PER_MEMBER * index + number
                self._clients.append(LoadClient(id, name, url, Random(random.random()), self._checker, self._progress))
            for replay_after in (0, REPLAY_REVISIONS):
                observer = Observer(name, url, self._history, Random(random.random()), replay_after)
                observer.on_delete = expiries.observe_delete
                self._observers.append(observer)
            for number in range(HOLDERS_PER_MEMBER):
                id = HOLDERS_PER_MEMBER * index + number
                self._holders.append(LeaseHolder(id, url, Random(random.random()), expiries))

    async def run_rounds(self, count: int, log: Callable[[str], object]) -> TortureReport:
        target = TortureCluster(self._cluster, self._progress, self._random)
        async with asyncio.TaskGroup() as group:
            observing = _start(group, [observer.run() for observer in self._observers])
            calling = _start(
                group, [*(client.run() for client in self._clients), *(holder.run() for holder in self._holders)]
            )
            names: list[str] = []
            for number in range(1, count + 1):
                names = names or self._random.sample(list(self._faults), len(self._faults))
                await self._run_round(target, number, names.pop(), log)
            _cancel(calling)
            await self._finish()
            _cancel(observing)
        return TortureReport(
            rounds=count,
            acknowledged=sum(self._progress.acknowledged.values()),
            unknown=self._progress.unknown,
            revisions=self._history.last_revision,
            events=sum(observer.events for observer in self._observers),
            leases=sum(holder.expired for holder in self._holders),
        )

    async def _run_round(self, target: TortureCluster, number: int, name: str, log: Callable[[str], object]) -> None:
        """Injects one fault. Returns when every member serves its clients again."""
        begin_s = time.monotonic()
        try:
            async with asyncio.timeout(ROUND_S):
                await self._faults[name](target)
                await self._progress.wait_for_calls(self._urls)
        except TimeoutError:
            raise Violation(
                f"round {number} ({name}): some members are still unresponsive after {ROUND_S:g} s"
            ) from None
        self._checker.check()
        log(f"round {number}: {name}: all members recovered after {time.monotonic() - begin_s:.1f} s")

    async def _finish(self) -> None:
        """Waits until every observer has the whole history, and checks that all members have the same data."""
        async with await connect(list(self._urls.values())) as client:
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


def _start(group: asyncio.TaskGroup, runs: list[Coroutine[Any, Any, None]]) -> list[asyncio.Task[None]]:
    return [group.create_task(run) for run in runs]


def _cancel(tasks: list[asyncio.Task[None]]) -> None:
    for task in tasks:
        task.cancel()
