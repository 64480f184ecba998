"""Drives an exploration: the references, the plan, the runs with a fault, and the conclusion."""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping, Sequence
from math import inf
from time import monotonic

from apiserver.client import Object
from apiserver.explore.cluster_copy import ClusterCopy
from apiserver.explore.comparing.masks import Masks
from apiserver.explore.planning.selection import Plan, Selection, order_for_execution
from apiserver.explore.reporting.accepted import read_accepted
from apiserver.explore.reporting.artifacts import Artifacts
from apiserver.explore.reporting.conclusion import conclude, conclude_plan
from apiserver.explore.reporting.layout import pluralize
from apiserver.explore.reporting.progress import show_progress
from apiserver.explore.results import Exploration, LeftOut, Omission
from apiserver.explore.running.baseline import Baseline, Reference
from apiserver.explore.running.faster_clock import find_faster_clock, suggest_faster_clock
from apiserver.explore.running.pod.operator_pod import describe_limitations
from apiserver.explore.running.pool import ClusterPool
from apiserver.explore.running.runs import ReferenceRun, Subject
from apiserver.explore.running.schedule import Schedule
from apiserver.explore.running.supervisor import Command
from kvcluster.security.pki import make_kubeconfig_key

REFERENCES = 3
"""The number of runs that define what is right.

Two could agree on a varying value by chance, which only the controls would reveal; each further one costs a run.
"""


def explore(
    create_copy: Callable[[], ClusterCopy],
    selection: Selection,
    *,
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
        Masks(masks),
        read_accepted(accepted),
    )
    _check_limits(jobs, patience_s, budget_s)
    subject = Subject(command, patience_s, Artifacts(artifacts))
    # All arguments are checked by now: the references take seconds, and a typo should not cost them.
    pool = ClusterPool(create_copy, jobs)
    exploration, plan, schedule = Exploration([], [], 0.0, clock_rate=clock_rate), Plan([], [], [], []), None
    try:
        with show_progress() as progress, pool:
            # libfaketime can break a timer, and what the operator then omits must not become the expected state.
            references = _run_references(pool, subject.at_normal_speed())
            baseline = Baseline(references, checked_masks)
            plan = selection.choose([reference.trace for reference in references])
            exploration = exploration._replace(
                references=[reference.run for reference in references],
                notes=[*notes, *plan.notes, *baseline.list_notes()],
                left_out=plan.left_out,
            )
            order = order_for_execution(plan.faults, has_budget=budget_s is not None)
            if list_only:
                return conclude_plan(exploration._replace(planned=order, duration_s=monotonic() - began_s), check=check)
            progress.say(
                f"{REFERENCES} runs without a fault have finished; the plan has {pluralize(len(order), 'fault')}"
            )
            is_replay = all(fault.id in plan.exact_ids for fault in order)
            schedule = Schedule(pool, subject, baseline)
            schedule.run(order, inf if budget_s is None or is_replay else began_s + budget_s, progress)
    except KeyboardInterrupt:
        exploration = exploration._replace(interrupted=True)
    exploration = _add_results(exploration, plan, schedule)._replace(duration_s=monotonic() - began_s)
    hints = [
        describe_limitations(deployment),
        *pool.list_notes(),
        None if command.clock else suggest_faster_clock(exploration.runs, exploration.duration_s, command.arguments),
    ]
    exploration = exploration._replace(notes=[*exploration.notes, *filter(None, hints)])
    return conclude(
        exploration, accepted=entries, strict=strict, check=check, only=plan.exact_ids, artifacts=subject.artifacts
    )


def build_command(
    operator: Sequence[str | os.PathLike[str]], env: Mapping[str, str], clock_rate: float = 1.0
) -> Command:
    """Returns how to start an operator. Raises TypeError or ValueError."""
    if not isinstance(operator, list | tuple) or not operator:
        raise TypeError(
            f'operator {operator!r}: expected an executable and its arguments, such as ["python", "main.py"]'
        )
    arguments, variables = [*map(str, operator)], {name: str(value) for name, value in env.items()}
    return Command(arguments, variables, make_kubeconfig_key(), find_faster_clock(clock_rate, arguments))


def _check_limits(jobs: int | None, patience_s: float, budget_s: float | None) -> None:
    if jobs is not None and (not isinstance(jobs, int) or jobs < 1):
        raise ValueError(f"jobs {jobs!r}: it must be a whole number, at least 1")
    durations = {"patience_s": patience_s} | ({} if budget_s is None else {"budget_s": budget_s})
    for name, seconds in durations.items():
        if not isinstance(seconds, int | float) or not 0 < seconds < inf:
            raise ValueError(f"{name} {seconds!r}: it must be a number of seconds above 0")


def _run_references(pool: ClusterPool, subject: Subject) -> list[Reference]:
    """Gives each reference a copy of its own, so that even what is derived from a cluster's address or CA varies."""
    references: list[Reference] = []
    running = 0
    while len(references) < REFERENCES:
        while len(references) + running < REFERENCES and pool.has_room:
            pool.start(ReferenceRun(subject), on_new_copy=True)
            running += 1
        for _, reference in pool.collect():
            running -= 1
            references += filter(None, [reference])
    return references


def _add_results(exploration: Exploration, plan: Plan, schedule: Schedule | None) -> Exploration:
    """Adds all that is known, even if the schedule was stopped."""
    results = {} if schedule is None else schedule.sum_up()
    reason: Omission = "interrupted" if exploration.interrupted else "over budget"
    return exploration._replace(
        runs=[results[fault] for fault in plan.faults if fault in results],
        left_out=[*plan.left_out, *(LeftOut(fault, reason) for fault in plan.faults if fault not in results)],
        not_compared=() if schedule is None else schedule.baseline.list_not_compared(),
    )
