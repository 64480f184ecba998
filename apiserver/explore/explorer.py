"""Drives an exploration: the reference runs, the plan, one run for each fault, and a rerun to confirm each failure."""

from __future__ import annotations

import os
from collections import deque
from collections.abc import Callable, Collection, Mapping, Sequence
from concurrent.futures import Future
from math import inf
from time import monotonic

from apiserver.explore.cluster_copy import ClusterCopy
from apiserver.explore.comparison import ExpectedState, ReferencesDisagreeError
from apiserver.explore.masks import Masks
from apiserver.explore.pool import ClusterPool
from apiserver.explore.progress import Progress, show_progress
from apiserver.explore.report import format_report
from apiserver.explore.results import (
    FAILURES,
    Exploration,
    ExplorationError,
    FaultKind,
    PlannedFault,
    Run,
)
from apiserver.explore.runs import BaseRun, FaultRun, OperatorProfile, Reference, ReferenceRun, Subject
from apiserver.explore.selection import Selection, order_for_execution
from apiserver.explore.supervisor import PortConflictError
from apiserver.explore.tracker import is_write
from kvcluster.security.pki import make_kubeconfig_key

REFERENCES = 3
"""The number of runs without a fault.

Two could agree on a varying value by chance, which would cause a false alarm; each further one costs a run.
"""
SUSPECT_S = 5.0
"""Once a run has waited this long, its confirmation run starts in parallel, so that their `patience` timeouts overlap.

It is twice BRIEF_S. An earlier start wastes runs on operators that recover after a short backoff.
"""
PORT_NOTE = (
    "The operator listens on a fixed port, so runs had to wait sequentially. "
    "Write {port} in its command to let them wait in parallel."
)


def explore(
    create_copy: Callable[[], ClusterCopy],
    *,
    operator: Sequence[str | os.PathLike[str]],
    env: Mapping[str, str] | None,
    faults: Collection[FaultKind] | None,
    masks: Sequence[str],
    only: str | Sequence[str],
    jobs: int,
    patience: float,
    check: bool,
) -> Exploration:
    """Runs an exploration on clusters from `create_copy`. `LocalCluster.explore` documents the arguments and errors."""
    __tracebackhide__ = True  # pytest shows the report without this source
    began_s = monotonic()
    subject = _check_subject(operator, env or {}, patience)
    selection, checked_masks = Selection(faults=faults, only=only), Masks(masks)
    if not isinstance(jobs, int) or jobs < 1:
        raise ValueError(f"jobs {jobs!r}: it must be a whole number, at least 1")
    # All arguments are checked by now: the reference runs take seconds, and a typo should not cost them.
    with show_progress() as on_progress, ClusterPool(create_copy, jobs) as pool:
        references = _run_references(pool, subject)
        try:
            expected = ExpectedState([reference.state for reference in references], checked_masks)
            expected.check_agreement()
        except ReferencesDisagreeError as error:
            raise ExplorationError(str(error)) from None
        plan = selection.choose([reference.trace for reference in references]).faults
        profile = OperatorProfile.merge([reference.profile for reference in references])
        schedule = _Schedule(pool, lambda fault: FaultRun(pool.find_cluster(), subject, fault, expected, profile), jobs)
        runs = schedule.run(plan, on_progress)
    exploration = Exploration([reference.run for reference in references], runs, monotonic() - began_s, schedule.notes)
    if check and exploration.alarms:
        raise AssertionError(f"the operator fails under faults\n\n{format_report(exploration)}")
    return exploration


def _check_subject(operator: Sequence[str | os.PathLike[str]], env: Mapping[str, str], patience: float) -> Subject:
    if not isinstance(operator, list | tuple) or not operator:
        raise TypeError(
            f'operator {operator!r}: expected an executable and its arguments, such as ["python", "main.py"]'
        )
    if not isinstance(patience, int | float) or not 0 < patience < inf:
        raise ValueError(f"patience {patience!r}: it must be a number of seconds above 0")
    variables = {name: str(value) for name, value in env.items()}
    return Subject([*map(str, operator)], variables, patience, make_kubeconfig_key())


def _run_references(pool: ClusterPool, subject: Subject) -> list[Reference]:
    references: list[Reference] = []
    started = 0
    while len(references) < REFERENCES:
        while started < REFERENCES and pool.has_capacity:
            pool.start(ReferenceRun(pool.find_cluster(), subject))
            started += 1
        references += [future.result() for _, future in pool.collect()]
    if not any(is_write(request) for reference in references for request in reference.run.requests):
        raise ExplorationError(
            "the operator wrote nothing in the reference runs; the scenario must change objects that it manages, "
            "through the cluster that it receives as its argument"
        )
    return references


class _Case:
    """The runs of one fault: the first, and the one that confirms its failure."""

    def __init__(self, fault: PlannedFault) -> None:
        self.fault = fault
        self.running: list[BaseRun] = []
        self.results: list[Run] = []

    @property
    def outcome(self) -> Run | None:
        """The final result; None while a run is still needed."""
        failures = [run for run in self.results if run.verdict in FAILURES]
        if len(failures) == len(self.results):
            return failures[0] if len(failures) > 1 else None
        return failures[0]._replace(verdict="unconfirmed") if failures else self.results[0]

    @property
    def needs_run(self) -> bool:
        """Whether a run should start now."""
        if not self.running:
            return True
        waiting_since_s = self.running[0].waiting_since_s or inf
        return len(self.running) + len(self.results) == 1 and monotonic() - waiting_since_s > SUSPECT_S


class _Schedule:
    """Distributes the runs with a fault over the jobs."""

    def __init__(self, pool: ClusterPool, build_run: Callable[[PlannedFault], FaultRun], jobs: int) -> None:
        self.notes: list[str] = []
        self._pool = pool
        self._build_run = build_run
        self._jobs = jobs
        self._begun: list[_Case] = []
        self._alone: set[BaseRun] = set()

    def run(self, plan: Sequence[PlannedFault], on_progress: Progress) -> list[Run]:
        """Returns the final result for each fault, in the order of the plan."""
        new = deque(map(_Case, order_for_execution(plan)))
        outcomes: dict[PlannedFault, Run] = {}
        while new or self._begun:
            while self._pool.has_capacity and (case := self._choose(new)):
                case.running.append(run := self._build_run(case.fault))
                if not self._pool.max_waiting:
                    self._alone.add(run)
                self._pool.start(run)
            for finished, future in self._pool.collect():
                self._record(finished, future)
            for case in list(self._begun):
                if outcome := case.outcome:
                    for unneeded in case.running:
                        self._pool.cancel(unneeded)
                    self._begun.remove(case)
                    outcomes[case.fault] = outcome
            waiting = sum(any(run.waiting_since_s for run in case.running) for case in self._begun)
            on_progress(outcomes.values(), len(plan), waiting)
        return [outcomes[fault] for fault in plan]

    def _choose(self, new: deque[_Case]) -> _Case | None:
        """Returns the next case to run. New ones go first, since a run that is waiting may still pass meanwhile."""
        if new:
            self._begun.append(new.popleft())
            return self._begun[-1]
        return next((case for case in self._begun if case.needs_run), None)

    def _record(self, run: BaseRun, future: Future[Run]) -> None:
        case = next(case for case in self._begun if run in case.running)
        case.running.remove(run)
        try:
            case.results.append(future.result())
        except PortConflictError:
            if self._jobs > 1 or run in self._alone:
                raise
            self._pool.max_waiting = 0  # a waiting operator holds the port; this case runs again later
            self.notes = [PORT_NOTE]
