"""Decides how a budget is spent: first one experiment for each property and each kind of fault, and then the rest."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Hashable, Sequence
from itertools import chain, zip_longest
from math import ceil

from apiserver.explore.results import Check, PlannedFault

FAULTS_SHARE = 2 / 3
"""The share of a budget in which faults go before checks.

On nine public operators, all five alarms from faults were bugs, but only one of 13 alarms from checks was.
"""

Planned = PlannedFault | Check


def choose_candidates(waiting: Sequence[Planned], tried: Collection[Planned], spent_share: float) -> list[Planned]:
    """Returns the faults and checks that may be in the next run. The first one will be, and the others may share its run.

    Args:
        waiting: Those that have no run yet, the most promising first.
        tried: Those that are running, or have checked something.
        spent_share: How much of the budget is spent, from 0 to 1.
    """
    # Each kind gets one experiment first. Faults and checks take turns, so that even a small budget has both.
    tried_kinds = {planned.kind for planned in tried}
    first_of_kind: dict[str, Planned] = {}
    for planned in waiting:
        if planned.kind not in tried_kinds:
            first_of_kind.setdefault(planned.kind, planned)
    if first_of_kind:
        faults, checks = _split(list(first_of_kind.values()))
        tried_faults, tried_checks = _split(list(tried))
        turns = zip_longest(faults, checks) if len(tried_faults) <= len(tried_checks) else zip_longest(checks, faults)
        return [planned for planned in chain.from_iterable(turns) if planned is not None]

    # The kinds of faults already take turns in `waiting`. A sample has dozens of checks of drift, which must not use up
    # the time of the others.
    faults, checks = _split(waiting)
    counts: Counter[Hashable] = Counter((trial.kind, trial.sample) for trial in tried if isinstance(trial, Check))
    turn_of = {}
    for check in checks:
        counts[check.kind, check.sample] += 1
        turn_of[check] = counts[check.kind, check.sample]
    checks.sort(key=turn_of.__getitem__)
    return [*faults, *checks] if spent_share < FAULTS_SHARE else [*checks, *faults]


def estimate_sufficient_budget_s(budget_s: float, untried_kinds: int, longest_run_s: float) -> int:
    """Returns a budget, in whole tens of seconds, that would also have had time for the kinds that were left out.

    The estimate errs on the long side: it assumes that their runs do not overlap, and that each is as long as the longest.
    """
    return ceil((budget_s + (untried_kinds + 1) * longest_run_s) / 10) * 10


def _split(planned: Sequence[Planned]) -> tuple[list[PlannedFault], list[Check]]:
    faults = [trial for trial in planned if isinstance(trial, PlannedFault)]
    return faults, [trial for trial in planned if isinstance(trial, Check)]
