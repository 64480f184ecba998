"""Drives an exploration: the checks of properties, the references, the plan, the runs with a fault, and the conclusion."""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping, Sequence
from math import inf
from typing import Any

from apiserver.client import Object
from apiserver.explore.cluster_copy import ClusterCopy
from apiserver.explore.planning.selection import Plan, Selection, order_for_execution
from apiserver.explore.properties.checker import Checker
from apiserver.explore.properties.samples import Sample
from apiserver.explore.reporting.accepted import read_accepted
from apiserver.explore.reporting.artifacts import Artifacts
from apiserver.explore.reporting.conclusion import conclude, conclude_plan
from apiserver.explore.reporting.layout import pluralize
from apiserver.explore.reporting.progress import Progress, show_progress
from apiserver.explore.reporting.slow_timers import suggest_faster_clock
from apiserver.explore.results import Exploration, ExplorationError, LeftOut, Omission, PlannedFault, Run
from apiserver.explore.running.baseline import REFERENCES, Baseline, Reference
from apiserver.explore.running.pool import ClusterPool
from apiserver.explore.running.runs import ReferenceRun, Subject
from apiserver.explore.running.schedule import Schedule
from apiserver.explore.steps import build_scenario
from apiserver.explore.tolerances import Tolerances
from apiserver.testing.operator.pod.operator_pod import describe_limitations
from apiserver.testing.operator.supervisor import build_command
from kvcluster.support.timing.unpatched import monotonic


def explore(
    create_copy: Callable[[], ClusterCopy],
    selection: Selection,
    *,
    scenario: Callable[[Any], object] | None,
    samples: Sequence[Sample],
    all_fields: bool,
    operator: Sequence[str | os.PathLike[str]],
    env: Mapping[str, str] | None,
    deployment: Object | None,
    notes: Sequence[str],
    masks: Sequence[str],
    jobs: int | None,
    patience_s: float,
    budget_s: float | None,
    clock_rate: float,
    list_only: bool,
    accepted: str | os.PathLike[str] | None,
    strict: bool,
    artifacts: str | os.PathLike[str] | None,
    check: bool,
) -> Exploration:
    """Runs an exploration on clusters from `create_copy`. `LocalCluster.explore` documents the arguments and errors."""
    __tracebackhide__ = True  # pytest shows the report without this source
    began_s = monotonic()
    command, checked_masks, entries = (
        build_command(operator, env or {}, clock_rate)._replace(deployment=deployment),
        Tolerances(masks),
        read_accepted(accepted),
    )
    _check_limits(jobs, patience_s, budget_s)
    subject = Subject(command, patience_s, Artifacts(artifacts))
    # All arguments are checked by now: the references take seconds, and a typo should not cost them.
    pool = ClusterPool(create_copy, jobs)
    deadline_s = inf if budget_s is None or selection.is_replay else began_s + budget_s
    checker = Checker(pool, subject, samples, checked_masks, selection, all_fields=all_fields, deadline_s=deadline_s)
    faults = _Faults(pool, checked_masks, selection, has_budget=budget_s is not None)
    exploration, obstacle = Exploration([], [], 0.0, notes, clock_rate=clock_rate), ""
    try:
        with show_progress() as progress, pool:
            if samples and (selection.has_checks or scenario is None):
                checker.plan(will_run=selection.has_checks and not list_only)
            if checker.planned and not list_only:
                checker.run(progress)
            if selection.has_faults:  # even after the budget, so that the report names each fault that was left out
                try:
                    subject = subject._replace(
                        scenario=scenario or build_scenario(checker.write_scenario()), is_derived=scenario is None
                    )
                    faults.prepare(subject, checker.pause_s)
                except ExplorationError as error:
                    if list_only or not checker.planned:
                        raise
                    obstacle = f"no fault could be tried: {error}"  # the results of the checks must not get lost
            if list_only:
                listed = exploration._replace(
                    references=faults.references,
                    planned=[*checker.planned, *faults.order],
                    left_out=[*checker.left_out, *faults.plan.left_out],
                    notes=[*notes, *checker.list_gaps(), *faults.notes],
                    duration_s=monotonic() - began_s,
                )
                return conclude_plan(listed, check=check)
            faults.run(subject, deadline_s, progress)
    except KeyboardInterrupt:
        exploration = exploration._replace(interrupted=True)
    exploration = checker.add_results(faults.add_results(exploration))._replace(duration_s=monotonic() - began_s)
    hints = [
        describe_limitations(deployment, command.arguments[0]),
        *pool.list_notes(),
        *checked_masks.list_notes(),
        None if command.clock else suggest_faster_clock(exploration.runs, exploration.duration_s, command.arguments),
    ]
    exploration = exploration._replace(notes=[*exploration.notes, *filter(None, hints)])
    return conclude(
        exploration,
        accepted=entries,
        strict=strict,
        check=check,
        only=selection.exact_ids,
        obstacle=obstacle,
        artifacts=subject.artifacts,
    )


def _check_limits(jobs: int | None, patience_s: float, budget_s: float | None) -> None:
    if jobs is not None and (not isinstance(jobs, int) or jobs < 1):
        raise ValueError(f"jobs {jobs!r}: it must be a whole number, at least 1")
    durations = {"patience_s": patience_s} | ({} if budget_s is None else {"budget_s": budget_s})
    for name, seconds in durations.items():
        if not isinstance(seconds, int | float) or not 0 < seconds < inf:
            raise ValueError(f"{name} {seconds!r}: it must be a number of seconds above 0")


def _run_references(pool: ClusterPool, subject: Subject, pause_s: float) -> list[Reference]:
    """Gives each reference a copy of its own, so that even what is derived from a cluster's address or CA varies."""
    references: list[Reference] = []
    running = 0
    while len(references) < REFERENCES:
        while len(references) + running < REFERENCES and pool.has_room:
            pool.start(ReferenceRun(subject, None, pause_s), on_new_copy=True)
            running += 1
        for _, reference in pool.collect():
            running -= 1
            references += filter(None, [reference])
    return references


class _Faults:
    """The second half of an exploration: the runs with a fault.

    Attributes:
        references: The runs without a fault.
        plan: The faults to inject, and those that are left out.
        order: The former, in the order in which they start.
        notes: Remarks about the plan and the references.
    """

    def __init__(self, pool: ClusterPool, masks: Tolerances, selection: Selection, *, has_budget: bool) -> None:
        self.references: list[Run] = []
        self.plan = Plan([], [], [])
        self.order: list[PlannedFault] = []
        self.notes: list[str] = []
        self._pool = pool
        self._masks = masks
        self._selection = selection
        self._has_budget = has_budget
        self._schedule: Schedule | None = None

    def prepare(self, subject: Subject, pause_s: float) -> None:
        """Runs the references, and plans the faults. Raises ExplorationError if there can be none."""
        # libfaketime can break a timer, and what the operator then omits must not become the expected state.
        references = _run_references(self._pool, subject.at_normal_speed(), pause_s)
        self._baseline = Baseline(references, self._masks)
        self.plan = self._selection.choose([reference.trace for reference in references])
        self.references = [reference.run for reference in references]
        self.notes = [*self.plan.notes, *self._baseline.list_notes()]
        self.order = order_for_execution(self.plan.faults, has_budget=self._has_budget)

    def run(self, subject: Subject, deadline_s: float, progress: Progress) -> None:
        """Injects the planned faults. None begins after `time.monotonic` has reached the deadline."""
        if self.order:
            count = pluralize(len(self.order), "fault")
            progress.say(f"{REFERENCES} runs without a fault have finished; the plan has {count}")
            self._schedule = Schedule(self._pool, subject, self._baseline)
            self._schedule.run(self.order, deadline_s, progress)

    def add_results(self, exploration: Exploration) -> Exploration:
        """Adds all that is known, even if the schedule was stopped."""
        plan, schedule = self.plan, self._schedule
        results = {} if schedule is None else schedule.sum_up()
        reason: Omission = "interrupted" if exploration.interrupted else "over budget"
        return exploration._replace(
            references=self.references,
            runs=[results[fault] for fault in plan.faults if fault in results],
            left_out=[*plan.left_out, *(LeftOut(fault, reason) for fault in plan.faults if fault not in results)],
            not_compared=() if schedule is None else schedule.baseline.list_not_compared(),
            notes=[*exploration.notes, *self.notes],
        )
