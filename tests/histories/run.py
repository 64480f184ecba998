"""A run: the clients work while faults are injected; then the cluster gets time to clean up, and everything is checked."""

from __future__ import annotations

import asyncio
import itertools
from collections import Counter
from collections.abc import AsyncIterator, Callable, Collection, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from random import Random

import kvcluster
from apiserver.client import Transport
from kvcluster.client import Client
from tests.histories.checker import check_history
from tests.histories.faults import ControlPlane, Fault, inject, wait_until
from tests.histories.history import Problem, Verb, Violation
from tests.histories.leftovers import find_leftovers, find_shared_allocations
from tests.histories.recorder import Recorder, read_contents
from tests.histories.workload import KEYS, Workload

RECOVERY_S = 200.0
"""The time for one fault and the requests after it. A busy host needs up to a minute to start kube-apiserver."""
REPAIR_S = 300.0
"""The time for our control plane to clean up. Its repair loop has a grace period of a minute, and controllers back off."""
LEFTOVER_POLL_S = 10.0
DEPENDENTS = ("endpointslices", "replicasets", "pods")
"""What only controllers create and delete. Without them, nothing could outlive its owner."""
MAX_RESPONSES_BETWEEN_FAULTS = 200
"""About a second of undisturbed work, so that a long run spends most of its time in faults."""


@dataclass
class Report:
    """What a run has done and found. It has passed if it has no violations.

    Attributes:
        faults: How often each fault was injected.
        checked: The number of requests with a definite response.
        unknown: The number of other requests.
        acknowledged: The number of successful requests, by resource and verb.
        deletions: See `Recorder`.
        applied_unknown: See `Verdict`, also for `applied_late`.
        cleanup_s: The time from the last request until nothing was left behind.
        last_leftovers: What took longest to be cleaned up.
    """

    violations: list[Violation] = field(default_factory=list)
    faults: Counter[Fault] = field(default_factory=Counter)
    checked: int = 0
    unknown: int = 0
    acknowledged: Counter[tuple[str, Verb]] = field(default_factory=Counter)
    deletions: Counter[str] = field(default_factory=Counter)
    changes: int = 0
    applied_unknown: int = 0
    applied_late: int = 0
    cleanup_s: float = 0.0
    last_leftovers: list[Violation] = field(default_factory=list)

    def __str__(self) -> str:
        problems = Counter(violation.problem for violation in self.violations)
        lines = [
            *map(str, self.violations),
            f"{self.faults.total()} faults: " + ", ".join(f"{n} × {fault.value}" for fault, n in self.faults.items()),
            f"{self.checked:,} requests with a definite response, and {self.unknown:,} with an unknown outcome",
            f"{self.changes:,} changes, {self.applied_unknown} of them by requests with an unknown outcome, "
            f"{self.applied_late} of those after the request had ended",
            f"waited {self.cleanup_s:.0f} s for the cleanup",
            *(f"    the last to be repaired: {leftover.evidence[0]}" for leftover in self.last_leftovers),
            f"{len(self.violations)} violations",
            *(f"    {count} × {problem.value}" for problem, count in problems.items()),
        ]
        return "\n".join(lines)


def find_missing_evidence(report: Report, faults: Collection[Fault], requests: int) -> list[Violation]:
    """Reports each reason why a run without violations would prove too little."""
    gaps = [f"it did not reach the fault: {fault.value}" for fault in faults if not report.faults[fault]]
    if report.checked < requests:
        gaps.append(f"only {report.checked} of {requests} requests had a definite response")
    for resource, verb in itertools.product(sorted({key.resource for key in KEYS}), Verb):
        if not report.acknowledged[resource, verb]:
            gaps.append(f"no {verb.value} of {resource} succeeded")
    for resource in DEPENDENTS:
        if not report.deletions[resource]:
            gaps.append(f"the controllers created and deleted no {resource}")
    if Fault.LOSE_RESPONSES in faults and not report.applied_unknown:
        gaps.append("no write with an unknown outcome was applied")
    return [Violation(Problem.NO_EVIDENCE, (gap,)) for gap in gaps]


@asynccontextmanager
async def checked_workload(
    store_urls: Sequence[str],
    transports: Sequence[Transport],
    report: Report,
    *,
    seed: int,
    beat_s: float,
    repair_s: float,
    may_leak: bool = False,
) -> AsyncIterator[Workload]:
    """Runs the clients during the block. Afterward it waits for the cleanup, and adds the results to the report."""
    moments = itertools.count(1)
    workload = Workload(transports, moments, Random(f"{seed}-clients"), beat_s)
    async with await kvcluster.connect(store_urls) as store, asyncio.TaskGroup() as tasks:
        recorder = Recorder(store, moments)
        recording = tasks.create_task(recorder.run())
        working = tasks.create_task(workload.run())
        yield workload
        workload.stop()
        await working
        await _wait_for_cleanup(store, repair_s, report)
        async with asyncio.timeout(RECOVERY_S):
            await recorder.catch_up()
        recording.cancel()

    changes = [change for change in recorder.changes if change.key in KEYS]
    verdict = check_history(workload.requests, changes, may_leak=may_leak)
    report.violations += verdict.violations + find_shared_allocations(recorder.changes)
    report.changes, report.deletions = len(changes), recorder.deletions
    report.applied_unknown, report.applied_late = verdict.applied_unknown, verdict.applied_late
    report.checked = workload.responses.total()
    report.unknown = len(workload.requests) - report.checked
    report.acknowledged.update((one.key.resource, one.verb) for one in workload.requests if one.is_acknowledged)


async def _wait_for_cleanup(store: Client, repair_s: float, report: Report) -> None:
    """Waits until nothing is left behind at two successive polls. At the first one, a controller may still be writing."""
    clean_polls = 0
    while clean_polls < 2:
        await asyncio.sleep(LEFTOVER_POLL_S)
        report.cleanup_s += LEFTOVER_POLL_S
        leftovers = find_leftovers(await read_contents(store))
        if not leftovers:
            clean_polls += 1
        elif report.cleanup_s < repair_s:
            clean_polls = 0
            report.last_leftovers = leftovers
        else:
            report.last_leftovers = []
            report.violations += leftovers
            return


async def wait_for_responses(workload: Workload, servers: int, count: int) -> None:
    """Waits until each API server has given its share of `count` more definite responses."""
    targets = [workload.responses[server] + count / servers for server in range(servers)]
    await wait_until(lambda: all(workload.responses[server] >= target for server, target in enumerate(targets)))


async def run_faults(
    plane: ControlPlane, requests: int, seed: int, log: Callable[[str], object], faults: Sequence[Fault] = tuple(Fault)
) -> Report:
    """Injects each fault, again and again in a random order, until `requests` requests have had a definite response."""
    random, report = Random(seed), Report()
    between_faults = min(requests // len(faults), MAX_RESPONSES_BETWEEN_FAULTS)
    load = checked_workload(
        plane.store_urls,
        plane.transports,
        report,
        seed=seed,
        beat_s=plane.beat_s,
        repair_s=plane.repair_s,
        may_leak=plane.may_leak,
    )
    async with load as workload:
        schedule: list[Fault] = []
        while len(report.faults) < len(faults) or workload.responses.total() < requests:
            schedule = schedule or random.sample(faults, len(faults))
            fault = schedule.pop()
            log(f"{workload.responses.total():,} requests: {fault.value}")
            try:
                async with asyncio.timeout(RECOVERY_S):
                    await inject(fault, plane, random)
                    await wait_for_responses(workload, len(plane.servers), between_faults)
            except TimeoutError:
                report.violations.append(Violation(Problem.NO_RECOVERY, (fault.value, *workload.requests[-3:])))
                break
            report.faults[fault] += 1
        await asyncio.gather(*(proxy.flush() for proxy in plane.proxies))
        log("waiting for the cleanup")
    report.violations += find_missing_evidence(report, faults, requests)
    return report
