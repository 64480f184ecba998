"""A run: writers and informers work while faults are injected; then the writers stop, and everything is checked."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import AbstractAsyncContextManager, suppress
from dataclasses import dataclass, field
from itertools import pairwise
from random import Random

import kvcluster
from apiserver import AccessConfig, ApiServerConfig
from tests.histories.faults import ControlPlane, wait_until
from tests.histories.history import Problem, Violation
from tests.histories.in_process import Server, run_in_process
from tests.histories.reads.checker import Case, check_final_state, check_session, find_cases
from tests.histories.reads.faults import ALL_FAULTS, AnyFault, Injector
from tests.histories.reads.history import RESOURCES, ListKind, Resource
from tests.histories.reads.informers import Informer
from tests.histories.reads.oracle import Oracle
from tests.histories.reads.rights import check_rights, reverse_rights, set_up_rights
from tests.histories.reads.writers import Writers
from tests.histories.run import RECOVERY_S

CONFIG = ApiServerConfig(
    access=AccessConfig(authorization_modes=("Node", "RBAC")),
    service_networks=("10.96.0.0/16", "fd00:10:96::/112"),
    disabled_admission=("NodeRestriction",),  # with it, Leases are not renewed in batches
    # Events that expire together share a revision, also in Kubernetes. So none may expire during a run.
    event_ttl_s=365 * 86_400,
)
INFORMERS_PER_RESOURCE = 3
BEATS_S = (0.5, 0.05, 0.15)
"""The mean pause of a writer in successive rounds of all faults. The first round is the cheapest, because CI needs only one."""
AUTHORIZER_DELAY_S = 2.0
"""The time for a change to reach the authorizers of a server that serves writes: four attempts to reopen the store's watch."""
INFORMER_DELAY_S = 60.0
"""The time for an informer to catch up at the end: twenty of its longest pauses."""
MAX_EXTRA_FAULTS = 100
"""How many more faults a run injects while a case has not occurred. Then it fails. Most runs need none."""


@dataclass
class ReadReport:
    """What a run did and found. It passed if it has no violations.

    Attributes:
        faults: How often each fault had its effect. The authorizers were checked after each.
        cases: How often each case occurred.
        resumes: The number of resumed watches that delivered an event or got an error, by resource.
        has_shared_revisions: Whether a transaction changed two objects of one resource.
        crd_changes: See `Writers`, also for `batches`.
    """

    violations: list[Violation] = field(default_factory=list)
    faults: Counter[AnyFault] = field(default_factory=Counter)
    cases: Counter[Case | ListKind] = field(default_factory=Counter)
    resumes: Counter[Resource] = field(default_factory=Counter)
    changes: int = 0
    lists: int = 0
    events: int = 0
    has_shared_revisions: bool = False
    crd_changes: int = 0
    batches: int = 0

    def __str__(self) -> str:
        problems = Counter(violation.problem for violation in self.violations)
        lines = [
            *map(str, self.violations),
            f"{self.faults.total()} faults: " + ", ".join(f"{n} × {fault.value}" for fault, n in self.faults.items()),
            f"{self.changes:,} changes, {self.lists:,} lists, {self.events:,} events, {self.resumes.total():,} resumes",
            *(f"    {self.cases[case]:,} × {case.value}" for case in (*ListKind, *Case)),
            f"{len(self.violations)} violations",
            *(f"    {count} × {problem.value}" for problem, count in problems.items()),
        ]
        return "\n".join(lines)


def find_missing_evidence(report: ReadReport, faults: Sequence[AnyFault]) -> list[Violation]:
    """Reports each reason why a run without violations would prove too little."""
    cases: list[Case | ListKind] = [*ListKind, *Case]
    if not report.has_shared_revisions:
        cases.remove(Case.WITHIN_REVISION)
    missing = [fault.value for fault in faults if not report.faults[fault]]
    missing += [case.value for case in cases if not report.cases[case]]
    missing += [f"a resume of {resource.plural}" for resource in RESOURCES if not report.resumes[resource]]
    if not report.crd_changes:
        missing.append("a change of the CRD")
    if not report.batches:
        missing.append("a renewal of several Leases")
    return [Violation(Problem.NO_EVIDENCE, (f"it did not reach: {what}",)) for what in missing]


def run_control_plane(seed: int) -> AbstractAsyncContextManager[ControlPlane]:
    """Runs the control plane for `run_reads`. Use it in virtual time."""
    return run_in_process(2, seed, CONFIG, controllers=())


class _Run:
    def __init__(self, plane: ControlPlane, oracle: Oracle, seed: int, log: Callable[[str], object]) -> None:
        self._plane = plane
        self._oracle = oracle
        self._log = log
        self._random = Random(seed)
        self._servers = [server for server in plane.servers if isinstance(server, Server)]
        self._injector = Injector(plane, self._servers, oracle, self._random)
        self._writers = Writers(self._servers, Random(f"{seed}-writers"), BEATS_S[0])
        self._informers = [
            Informer(resource, plane.transports, self._newest_revision, Random(f"{seed}-informer-{number}"))
            for number, resource in enumerate(RESOURCES * INFORMERS_PER_RESOURCE)
        ]
        self._faults: Counter[AnyFault] = Counter()
        self._violations: list[Violation] = []

    def _newest_revision(self) -> int:
        return max(self._oracle.revision, self._writers.revision)

    async def run(self, changes: int, faults: Sequence[AnyFault]) -> ReadReport:
        await self._writers.set_up()
        await set_up_rights(self._servers[0])
        async with asyncio.TaskGroup() as tasks:
            readers = [tasks.create_task(self._oracle.run())]
            readers += [tasks.create_task(informer.run()) for informer in self._informers]
            writing = tasks.create_task(self._writers.run())
            await self._check_authorizers()
            has_recovered = await self._inject_faults(changes, faults)

            for informer in self._informers:
                informer.is_restless = False
            self._writers.stop()
            await writing
            if has_recovered:
                await self._check_final_states()
            for reader in readers:
                reader.cancel()
        report = self._report()
        report.violations += find_missing_evidence(report, faults)
        return report

    async def _inject_faults(self, changes: int, faults: Sequence[AnyFault]) -> bool:
        """Injects faults until the run proves enough. Returns whether the cluster recovered from each."""
        schedule: list[AnyFault] = []
        extra_faults = 0
        while extra_faults < MAX_EXTRA_FAULTS:
            schedule = schedule or self._random.sample(faults, len(faults))
            fault = schedule.pop()
            if self._oracle.count_changes() < changes:
                rounds = self._faults.total() // len(faults)
                self._writers.beat_s = BEATS_S[rounds % len(BEATS_S)]
            self._log(f"{self._oracle.count_changes():,} changes, revision {self._oracle.revision}: {fault.value}")
            try:
                async with asyncio.timeout(RECOVERY_S):
                    await self._injector.inject(fault)
                    await self._check_authorizers()
                    await self._oracle.catch_up()
            except TimeoutError:
                self._violations.append(Violation(Problem.NO_RECOVERY, (f"or this had no effect: {fault.value}",)))
                return False
            self._faults[fault] += 1
            if len(self._faults) == len(faults) and self._oracle.count_changes() >= changes:
                if not find_missing_evidence(self._report(), faults):
                    break
                extra_faults += 1
        return True

    async def _check_authorizers(self) -> None:
        """Waits until each server serves writes, changes the rights through one of them, and asks all."""
        acknowledged = self._writers.acknowledged
        before = acknowledged.copy()
        async with asyncio.timeout(RECOVERY_S):
            await wait_until(lambda: all(acknowledged[server] > before[server] for server in self._servers))
            await reverse_rights(self._random.choice(self._servers), self._oracle.store)
        await asyncio.sleep(AUTHORIZER_DELAY_S)
        self._violations += await check_rights(self._servers, self._oracle.store)

    async def _check_final_states(self) -> None:
        """Checks that each informer comes to equal the store and to watch it, without a further write."""
        await asyncio.gather(*(proxy.flush() for proxy in self._plane.proxies))
        await self._oracle.catch_up()
        await asyncio.gather(*map(self._check_final_state, self._informers))
        self._violations += await check_rights(self._servers, self._oracle.store)
        await self._oracle.catch_up()

    async def _check_final_state(self, informer: Informer) -> None:
        def check() -> Violation | None:
            if not informer.is_watching:
                return Violation(Problem.STALE_INFORMER, (f"it has no watch of {informer.resource.plural}",))
            return check_final_state(informer.sessions[-1], self._oracle.changes[informer.resource])

        with suppress(TimeoutError):
            async with asyncio.timeout(INFORMER_DELAY_S):
                await wait_until(lambda: check() is None)
        if (violation := check()) is not None:
            self._violations.append(violation)

    def _report(self) -> ReadReport:
        report = ReadReport(list(self._violations), self._faults, changes=self._oracle.count_changes())
        report.crd_changes, report.batches = self._writers.crd_changes, self._writers.batches
        for informer in self._informers:
            changes = self._oracle.changes[informer.resource]
            report.has_shared_revisions |= any(one.revision == other.revision for one, other in pairwise(changes))
            report.violations += informer.violations
            for session in informer.sessions:
                report.violations += check_session(session, changes)
                report.cases.update(find_cases(session, changes))
                report.lists += 1
                report.events += sum(len(watch.events) for watch in session.watches)
                for previous, watch in pairwise(session.watches):
                    if previous.has_changes and (watch.has_changes or watch.error):
                        report.resumes[session.resource] += 1
        return report


async def run_reads(
    plane: ControlPlane, changes: int, seed: int, log: Callable[[str], object], faults: Sequence[AnyFault] = ALL_FAULTS
) -> ReadReport:
    """Injects each fault, again and again in a random order, until there were `changes` changes and each case occurred."""
    async with await kvcluster.connect(plane.store_urls) as store:
        return await _Run(plane, Oracle(store), seed, log).run(changes, faults)
