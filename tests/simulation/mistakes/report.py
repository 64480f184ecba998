"""Counts the mistakes by what they have caused, which shows whether they have taken effect."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass
from enum import Enum


class Outcome(Enum):
    """What has become of something that the administrator was about to do."""

    STOPPED = "stopped"
    """A misconfigured member has stopped, or has not started."""
    REJECTED = "rejected"
    """No member has stopped, but a handshake has failed."""
    TOLERATED = "tolerated"
    """No member has objected, as is right for an ordinary operation."""
    EXCLUDED = "excluded"
    """It was not done, because it is a documented limit."""


@dataclass(frozen=True, kw_only=True)
class MistakeReport:
    """The statistics of a run without a violation. `outcomes` counts by the name of the mistake and its outcome."""

    seed: int
    steps: int
    faults: int
    acknowledged: int
    outcomes: Counter[tuple[str, Outcome]]
    trace_hash: str

    def __str__(self) -> str:
        totals = ", ".join(f"{_count(self.outcomes, outcome)} {outcome.value}" for outcome in Outcome)
        return (
            f"seed {self.seed}: {self.steps} steps, {self.faults} faults, mistakes and operations: {totals}, "
            f"calls {self.acknowledged} acknowledged, trace {self.trace_hash[:16]}"
        )


def format_outcomes(outcomes: Counter[tuple[str, Outcome]]) -> str:
    """Returns a table with a row for each mistake, and a column for each outcome."""
    rows = [("mistake or operation", [outcome.value for outcome in Outcome])]
    for name in sorted({name for name, _ in outcomes}):
        rows.append((name, [str(outcomes[name, outcome]) for outcome in Outcome]))
    rows.append(("total", [str(_count(outcomes, outcome)) for outcome in Outcome]))
    width = max(len(name) for name, _ in rows)
    return "\n".join(name.ljust(width) + "".join(cell.rjust(11) for cell in cells) for name, cells in rows)


def _count(outcomes: Counter[tuple[str, Outcome]], wanted: Outcome) -> int:
    return sum(count for (_, outcome), count in outcomes.items() if outcome is wanted)
