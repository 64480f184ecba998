"""Decides the outcome of an exploration from its runs: the alarms, the warnings, and whether it can pass at all."""

from __future__ import annotations

import inspect
import sys
import warnings
from collections import defaultdict
from collections.abc import Collection, Sequence

from apiserver.explore.reporting.accepted import Acceptance, find_reason
from apiserver.explore.reporting.artifacts import Artifacts
from apiserver.explore.reporting.causes import group_by_cause
from apiserver.explore.reporting.denials import blame_missing_rules
from apiserver.explore.reporting.report import format_plan, format_report
from apiserver.explore.results import (
    FAILURES,
    WARNINGS,
    Alarm,
    Check,
    Exploration,
    ExplorationError,
    ExplorationInterrupted,
    ExplorationWarning,
    Run,
)
from apiserver.testing.operator.permissions import list_missing_rules
from kvcluster.support.terminal import echo


def conclude(
    exploration: Exploration,
    *,
    accepted: Sequence[Acceptance] = (),
    strict: bool = False,
    check: bool = False,
    only: Collection[str] = (),
    obstacle: str = "",
    artifacts: Artifacts | None = None,
) -> Exploration:
    """Returns the exploration with its alarms and warnings. `LocalCluster.explore` documents the arguments.

    `obstacle` says why no fault could be tried. Beside an alarm, which probably has the same cause, it is only a note.

    Raises:
        ExplorationInterrupted: It was interrupted, whatever `check` is.
        ExplorationError: It has injected no fault, or not one whose id is in `only`, whatever `check` is.
        AssertionError: It has alarms, and `check` is true.
    """
    __tracebackhide__ = True  # pytest shows the report without this source
    exploration = _find_alarms(exploration, accepted, strict)._replace(error=_find_error(exploration, only))
    if obstacle and exploration.alarms:
        sentence = obstacle.splitlines()[0]
        exploration = exploration._replace(notes=[*exploration.notes, f"{sentence[0].upper()}{sentence[1:]}."])
    elif obstacle:
        exploration = exploration._replace(error=exploration.error or obstacle)
    if artifacts is not None:
        exploration = artifacts.save_result(exploration)
    report = format_report(exploration)
    if exploration.interrupted:
        raise ExplorationInterrupted(f"{exploration.error}\n\n{report}", exploration)
    if exploration.error:
        raise ExplorationError(f"{exploration.error}\n\n{report}", exploration)
    if check and exploration.alarms:
        is_violation = any(run.check for alarm in exploration.alarms for run in alarm.runs)
        raise AssertionError(
            f"the operator {'violates a property' if is_violation else 'fails under faults'}\n\n{report}"
        )
    if check and exploration.warnings:
        warning = ExplorationWarning(f"the exploration has warnings\n\n{report}")
        warnings.warn(warning, stacklevel=_find_callers_level())
    elif check:
        echo(report, file=sys.stderr)  # even a pass has something to say: what was left out, and what was not compared
    return exploration


def conclude_plan(exploration: Exploration, *, check: bool) -> Exploration:
    """Returns an exploration that has only listed its faults. Raises ExplorationError if `check` is true."""
    __tracebackhide__ = True  # pytest shows the list without this source
    if check:  # a forgotten `list_only` must not leave a test that passes
        raise ExplorationError(f"list_only injects no fault\n\n{format_plan(exploration)}", exploration)
    return exploration


def _find_alarms(exploration: Exploration, entries: Sequence[Acceptance], strict: bool) -> Exploration:
    unfaulted = [*exploration.references, *(run for run in exploration.runs if run.check)]
    usual = list_missing_rules(request for run in unfaulted for request in run.requests)
    exploration = exploration._replace(runs=[blame_missing_rules(run, usual) for run in exploration.runs])
    by_reason: defaultdict[str, list[Run]] = defaultdict(list)
    for run in exploration.runs:
        if run.verdict in (*FAILURES, *WARNINGS):
            by_reason[find_reason(run, entries)].append(run)
    open_runs = by_reason.pop("", [])
    alarms = group_by_cause([run for run in open_runs if run.verdict in FAILURES])
    doubts = [
        warning
        for verdict in WARNINGS
        for warning in group_by_cause([run for run in open_runs if run.verdict == verdict])
    ]
    accepted = [alarm._replace(reason=reason) for reason, runs in by_reason.items() for alarm in group_by_cause(runs)]
    without_runs = [
        *exploration.warnings,
        *(Alarm("denied read" if missing.is_read else "permission denied", [str(missing)]) for missing in usual),
    ]
    for alarm in without_runs:
        reason = next((entry.reason for entry in entries if entry.covers(alarm.symptoms[0])), "")
        (accepted if reason else alarms if alarm.verdict in FAILURES else doubts).append(alarm._replace(reason=reason))
    notes = list(exploration.notes)
    for entry in entries:
        is_used = any(entry.covers(alarm.symptoms[0]) for alarm in without_runs)
        if is_used or any(map(entry.find_symptoms, exploration.runs)):
            continue
        sentence = f"{entry.place} matches no run ({entry.reason})"
        if _has_untried_faults(entry, exploration):
            notes.append(f"{sentence}, but not all of its faults were tried.")
        else:
            doubts.append(Alarm("unused entry", [sentence]))
    if strict:
        alarms, doubts = [*alarms, *doubts], []
    return exploration._replace(alarms=alarms, warnings=doubts, accepted=accepted, notes=notes)


def _has_untried_faults(entry: Acceptance, exploration: Exploration) -> bool:
    """Equal writes do not count: every exploration leaves them out, so the entry would never be called unused."""
    return any(entry.applies_to(fault) for fault, reason in exploration.left_out if reason != "equal write")


def _find_error(exploration: Exploration, only: Collection[str]) -> str:
    if exploration.interrupted:
        return "the exploration was interrupted"
    missed = [run.fault.id for run in exploration.runs if run.fault and run.verdict == "not reached"]
    if wanted := [run_id for run_id in missed if run_id in only]:
        return f"the fault {', '.join(wanted)} was not injected, because the run did not reach its point"
    if wanted := [fault.id for fault, _ in exploration.left_out if fault.id in only]:
        return f"the fault {', '.join(wanted)} got no result within the budget"
    unchecked = [run for run in exploration.runs if run.verdict == "not checked"]
    for run in unchecked:
        if run.check and run.check.id in only:
            return f"{run.check.id} could not be checked: {run.remark}"
    if unchecked and len(unchecked) == len(exploration.runs):
        return f"no property could be checked: {unchecked[0].remark}"
    if not exploration.runs and any(isinstance(left_out.fault, Check) for left_out in exploration.left_out):
        return "no property was checked, and no fault was injected: all were left out"
    if not exploration.runs:
        reasons = ", ".join(sorted({left_out.reason for left_out in exploration.left_out}))
        why = f"all were left out ({reasons})" if reasons else "none of these kinds can happen in this scenario"
        return f"no fault was injected: {why}"
    return (
        "no fault was injected: no run reached its point"
        if len(missed) + len(unchecked) == len(exploration.runs)
        else ""
    )


def _find_callers_level() -> int:
    """Returns the `stacklevel` that attributes a warning to the test. `skip_file_prefixes` needs Python 3.12."""
    level, frame = 0, inspect.currentframe()
    while frame is not None and frame.f_globals.get("__name__", "").startswith(("apiserver.", "kvcluster.")):
        level, frame = level + 1, frame.f_back
    return level
