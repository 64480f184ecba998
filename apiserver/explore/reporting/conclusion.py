"""Finds the alarms and the warnings in the runs of an exploration, and raises the error for its outcome."""

from __future__ import annotations

import sys
import warnings
from collections import defaultdict
from collections.abc import Sequence

from apiserver.explore.active_tolerances import Tolerances
from apiserver.explore.reporting.accepted import Acceptance, find_reason
from apiserver.explore.reporting.artifacts import Artifacts
from apiserver.explore.reporting.causes import group_by_cause
from apiserver.explore.reporting.claims import explain_outcome, find_outcome
from apiserver.explore.reporting.denials import blame_missing_rules
from apiserver.explore.reporting.report import format_plan, format_report
from apiserver.explore.results import (
    FAILURES,
    Alarm,
    Exploration,
    ExplorationError,
    ExplorationInterrupted,
    ExplorationWarning,
    Run,
)
from apiserver.explore.tolerances import DENIED_READ, TOLERANCES, UNUSED_ENTRY, Effect
from apiserver.testing.processes.permissions import list_missing_rules
from kvcluster.harness.claims import Outcome
from kvcluster.support.concurrency.user_code import find_user_level
from kvcluster.support.terminal import echo


def conclude(
    exploration: Exploration,
    *,
    tolerances: Tolerances | None = None,
    accepted: Sequence[Acceptance] = (),
    strict: bool = False,
    check: bool = False,
    artifacts: Artifacts | None = None,
) -> Exploration:
    """Returns the exploration with its alarms and warnings. `LocalCluster.explore` documents the arguments.

    Raises:
        ExplorationInterrupted: It was interrupted, whatever `check` is.
        ExplorationError: It could not run to its end, or is inconclusive, whatever `check` is.
        AssertionError: It has alarms, and `check` is true.
    """
    __tracebackhide__ = True  # pytest shows the report without this source
    exploration = _find_alarms(exploration, tolerances or Tolerances(), accepted, strict)
    if exploration.interrupted:
        exploration = exploration._replace(error=exploration.error or "the exploration was interrupted")
    if exploration.obstacle and exploration.alarms:  # they probably have the same cause
        sentence = exploration.obstacle.splitlines()[0]
        exploration = exploration._replace(notes=[*exploration.notes, f"{sentence[0].upper()}{sentence[1:]}."])
    if artifacts is not None:
        exploration = artifacts.save_result(exploration)
    report = format_report(exploration)
    if exploration.interrupted:
        raise ExplorationInterrupted(f"{exploration.error}\n\n{report}", exploration)
    if find_outcome(exploration) in (Outcome.ERROR, Outcome.INCONCLUSIVE):
        raise ExplorationError(f"{explain_outcome(exploration)}\n\n{report}", exploration)
    if check and exploration.alarms:
        failed_runs = [run for alarm in exploration.alarms for run in alarm.runs]
        if any(run.check for run in failed_runs):
            raise AssertionError(f"the operator violates a property\n\n{report}")
        if failed_runs:
            raise AssertionError(f"the operator fails under faults\n\n{report}")
        raise AssertionError(f"the operator fails without a fault\n\n{report}")
    if check and exploration.warnings:
        warning = ExplorationWarning(f"the exploration has warnings\n\n{report}")
        warnings.warn(warning, stacklevel=find_user_level())
    elif check:
        echo(report, file=sys.stderr)  # even a pass has something to say: what was left out, and what was not compared
    return exploration


def conclude_plan(exploration: Exploration, *, check: bool) -> Exploration:
    """Returns the result of `list_only`, which lists the faults and injects none.

    Raises ExplorationError if `check` is true, so that a forgotten `list_only` cannot leave a test that passes.
    """
    __tracebackhide__ = True  # pytest shows the list without this source
    if check:  # a forgotten `list_only` must not leave a test that passes
        raise ExplorationError(f"list_only injects no fault\n\n{format_plan(exploration)}", exploration)
    return exploration


def _find_alarms(
    exploration: Exploration, tolerances: Tolerances, entries: Sequence[Acceptance], strict: bool
) -> Exploration:
    """Sorts all findings into alarms, warnings and accepted alarms. `exploration.warnings` has findings without a run."""
    unfaulted = [*exploration.references, *(run for run in exploration.runs if run.check)]
    usual_denials = list_missing_rules(request for run in unfaulted for request in run.requests)
    runs = [blame_missing_rules(run, usual_denials) for run in exploration.runs]

    # Group the runs that went wrong.
    groups: defaultdict[tuple[str, str], list[Run]] = defaultdict(list)
    for run in runs:
        if run.verdict in (*FAILURES, "warning"):
            groups[run.tolerance, find_reason(run, entries)].append(run)
    findings = []
    for (_, reason), group in groups.items():
        findings += [alarm._replace(reason=reason) for alarm in group_by_cause(group)]

    # Add the findings that need no fault or check.
    without_runs = list(exploration.warnings)
    for missing in usual_denials:
        without_runs.append(
            Alarm("permission denied", [str(missing)], tolerance=DENIED_READ.id if DENIED_READ.holds(missing) else "")
        )
    for finding in without_runs:
        reason = next((entry.reason for entry in entries if entry.covers(finding.symptoms[0])), "")
        findings.append(_tolerate(finding._replace(reason=reason), tolerances))

    # Report the accepted alarms that have not occurred.
    notes = list(exploration.notes)
    for entry in entries:
        has_matched = any(entry.covers(finding.symptoms[0]) for finding in without_runs) or any(
            map(entry.find_symptoms, runs)
        )
        sentence = f"{entry.place} matches no run ({entry.reason})"
        if UNUSED_ENTRY.holds(has_matched=has_matched, has_untried_faults=_has_untried_faults(entry, exploration)):
            findings.append(_tolerate(Alarm("not checked", [sentence], tolerance=UNUSED_ENTRY.id), tolerances))
        elif not has_matched:
            notes.append(f"{sentence}, but not all of its faults were tried.")

    alarms = [finding for finding in findings if not finding.reason and finding.verdict != "warning"]
    warned = [finding for finding in findings if not finding.reason and finding.verdict == "warning"]
    if strict:
        alarms, warned = [*alarms, *warned], []
    # A tolerance that warns has also been applied to states that became right later. Only its findings count.
    applied = {finding.tolerance for finding in findings}
    applied.update(tolerance.id for tolerance in tolerances.list_applied() if tolerance.effect is Effect.IGNORE)
    return exploration._replace(
        runs=runs,
        alarms=alarms,
        warnings=warned,
        accepted=[finding for finding in findings if finding.reason],
        notes=notes,
        tolerances=[tolerance_id for tolerance_id in TOLERANCES if tolerance_id in applied],
    )


def _tolerate(finding: Alarm, tolerances: Tolerances) -> Alarm:
    """Returns a finding as a warning if it names a tolerance that is not turned off, and otherwise as an alarm."""
    if finding.tolerance and tolerances.apply(TOLERANCES[finding.tolerance]):
        return finding._replace(verdict="warning")
    return finding._replace(tolerance="")


def _has_untried_faults(entry: Acceptance, exploration: Exploration) -> bool:
    """Returns whether some fault that an accepted alarm names was left out, for example because it is in another shard.

    Faults at redundant writes do not count. Every exploration leaves them out, so the entry would never be reported as
    unused.
    """
    return any(entry.applies_to(fault) for fault, reason in exploration.left_out if reason != "equal write")
