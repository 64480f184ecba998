"""What an exploration claims, with its evidence. The outcome follows from the claims (kvcluster/support/claims.py)."""

from __future__ import annotations

from collections.abc import Sequence
from math import inf

from apiserver.explore.planning.budget import estimate_sufficient_budget_s
from apiserver.explore.planning.selection import Selection
from apiserver.explore.results import FAULT_KINDS, PROPERTIES, Check, Exploration, PlannedFault, Run
from kvcluster.support.claims import Claim, Outcome, Statement, derive_outcome

REFERENCES = "references"
"""The subject of the claim that the operator works without a fault."""


class ExploreStatement(Statement):
    """All that an exploration can claim."""

    WORKS = "the operator works without a fault", "runs"
    HAS_PROPERTY = "the operator has the property {subject}", "runs"
    RECOVERS = "the operator recovers from {subject}", "runs"


def list_claimed(planned: Sequence[PlannedFault | Check], runs: Sequence[Run], selection: Selection) -> list[str]:
    """Returns the subjects for `Exploration.claimed`. `planned` has the faults and checks that the user has selected.

    A property that says nothing about the samples is no subject, unless the user has asked for that property by name.
    An example is `recovery` for a sample without an image.
    """
    inapplicable = {run.trial for run in runs if not run.is_applicable}
    subjects = [REFERENCES]
    for each in planned:
        if each not in inapplicable or each.kind in selection.named_properties:
            subjects.append(each.kind)
        if each.id in selection.exact_ids:
            subjects.append(each.id)
    return list(dict.fromkeys(subjects))


def list_claims(exploration: Exploration) -> list[Claim]:
    """Returns a claim for the references, for each property and kind of fault, and for each id in `only`."""
    subjects = {*exploration.claimed}
    subjects.update(run.trial.kind for run in exploration.runs if run.trial and run.is_applicable)
    # Each alarm violates a claim. Even a run that had nothing to check may have shown a missing RBAC rule.
    subjects.update(run.trial.kind for alarm in exploration.alarms for run in alarm.runs if run.trial)
    subjects.update(fault.kind for fault, reason in exploration.left_out if reason in ("over budget", "interrupted"))
    kinds = [kind for kind in (*PROPERTIES, *FAULT_KINDS) if kind in subjects]
    run_ids = sorted(subjects - {REFERENCES, *kinds})

    claims = []
    alarms_without_runs = sum(not alarm.runs for alarm in exploration.alarms)
    if REFERENCES in subjects or alarms_without_runs:
        right = max(len(exploration.references) - alarms_without_runs, 0)
        claims.append(ExploreStatement.WORKS.claim(right=right, wrong=alarms_without_runs))
    claims += [_build_claim(subject, exploration) for subject in (*kinds, *run_ids)]
    if exploration.obstacle or not kinds:
        gap = exploration.obstacle or _explain_lack_of_runs(exploration)
        claims.append(ExploreStatement.RECOVERS.claim("faults", gap=gap.partition("\n")[0]))
    return claims


def find_outcome(exploration: Exploration) -> Outcome:
    """Returns the outcome. All formats and the exit code go by it, unless the exploration was interrupted."""
    return derive_outcome(list_claims(exploration), has_error=bool(exploration.error) or exploration.interrupted)


def explain_outcome(exploration: Exploration) -> str:
    """Returns why an exploration could not run or is inconclusive; "" if it has passed or failed."""
    if find_outcome(exploration) is not Outcome.INCONCLUSIVE:
        return exploration.error
    if exploration.obstacle:
        return exploration.obstacle
    unshown = [claim for claim in list_claims(exploration) if claim.outcome is Outcome.INCONCLUSIVE]
    untried = _list_kinds_over_budget(exploration)
    if untried:
        return f"the budget has ended before a run of {', '.join(untried)}; {_suggest_budget(exploration)}"
    further = " (further claims have no evidence either)" if len(unshown) > 1 else ""
    return (unshown[-1].gap or f"nothing shows that {unshown[-1].statement}") + further


def _build_claim(subject: str, exploration: Exploration) -> Claim:
    """Returns the claim for a property, a kind of fault or the id of a run."""

    def is_about(trial: PlannedFault | Check | None) -> bool:
        return trial is not None and subject in (trial.kind, trial.id)

    is_property = subject.partition(":")[0] in PROPERTIES
    statement = ExploreStatement.HAS_PROPERTY if is_property else ExploreStatement.RECOVERS
    runs = [run for run in exploration.runs if is_about(run.trial)]
    checked = sum(run.is_evidence for run in runs)
    violations = sum(is_about(run.trial) for alarm in exploration.alarms for run in alarm.runs)
    reasons = {reason for fault, reason in exploration.left_out if is_about(fault)}

    if checked:
        gap = ""
    elif "over budget" in reasons:
        gap = f"{subject} got no result within the budget"
        if ":" in subject:
            gap += "; replay that id without a pattern beside it, since a replay has no deadline"
    elif "interrupted" in reasons or not runs:
        gap = f"{subject} got no result"
    else:
        if is_property:
            gap = f"{subject} could not be checked: {runs[0].remark}"
        else:
            gap = f"the fault {subject} was not injected: {runs[0].remark or 'no run reached its point'}"
        if ":" not in subject:
            gap += f"; to do without it, skip '{subject}:*'"
    return statement.claim(subject, right=max(checked - violations, 0), wrong=violations, gap=gap)


def _list_kinds_over_budget(exploration: Exploration) -> list[str]:
    """Returns the properties and the kinds of faults that have no evidence because of the budget."""
    kinds = {fault.kind for fault, reason in exploration.left_out if reason == "over budget"}
    kinds -= {run.trial.kind for run in exploration.runs if run.trial and run.is_evidence}
    return [kind for kind in (*PROPERTIES, *FAULT_KINDS) if kind in kinds]


def _suggest_budget(exploration: Exploration) -> str:
    # A run that fails waits for the whole patience, but frees its core meanwhile.
    runs = [*exploration.references, *(run for run in exploration.runs if run.verdict == "passed" and not run.is_late)]
    longest_run_s = max((run.duration_s for run in runs), default=exploration.duration_s)
    budget_s = exploration.budget_s if exploration.budget_s < inf else exploration.duration_s
    sufficient_s = estimate_sufficient_budget_s(budget_s, len(_list_kinds_over_budget(exploration)), longest_run_s)
    return f"a budget of {sufficient_s}s would do (--budget {sufficient_s}s)"


def _explain_lack_of_runs(exploration: Exploration) -> str:
    if exploration.runs:
        parts = ["no property could be checked, and no fault was injected", exploration.runs[0].remark]
        return ": ".join(filter(None, parts))
    reasons = ", ".join(sorted({left_out.reason for left_out in exploration.left_out}))
    why = f"all were left out ({reasons})" if reasons else "none of these kinds can happen in this scenario"
    return f"no fault was injected: {why}"
