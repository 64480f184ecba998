"""The search for the knee. It is pure: it chooses the next load from the verdicts so far.

    double the load until a step is not sustained ─▶ bisect between the highest sustained load and the lowest other one

If the first step is not sustained, the load is halved until one is. An inconclusive step is retried once, because the host
may have been busy for a moment. If it stays inconclusive, the search continues below it, and the knee is only a lower bound.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Literal, NamedTuple

Verdict = Literal["sustained", "failed", "inconclusive"]
History = Sequence[tuple[float, Verdict]]
"""The load and the verdict of each step, in the order in which they ran."""


class Bracket(NamedTuple):
    """The highest sustained load, and the lowest load that was not sustained. None: there is no such step."""

    sustained: float | None
    not_sustained: float | None


def find_bracket(history: History) -> Bracket:
    """Returns the loads between which the knee lies. The last verdict on a load counts."""
    verdicts = dict(history)
    return Bracket(
        max((load for load, verdict in verdicts.items() if verdict == "sustained"), default=None),
        min((load for load, verdict in verdicts.items() if verdict != "sustained"), default=None),
    )


def round_down(load: float, granularity: float) -> float:
    """Returns the highest multiple of `granularity` up to `load`, without the noise of binary fractions, as in 0.29 / 0.01."""
    return round(math.floor(round(load / granularity, 6)) * granularity, 6)


class Search(NamedTuple):
    """The limits of a search.

    Attributes:
        start: The first load.
        maximum: The highest load to try.
        precision: The search stops when the bracket's width is at most this fraction of its lower bound.
        granularity: All loads are multiples of it, including `start` and `maximum`. If it is an int, so is each load.
    """

    start: float
    maximum: float
    precision: float
    granularity: float = 1

    def next_load(self, history: History) -> float | None:
        """Returns the load of the next step, or None if the search is finished."""
        if not history:
            return self.start
        last_load, last_verdict = history[-1]
        if last_verdict == "inconclusive" and history.count(history[-1]) == 1:
            return last_load
        low, high = find_bracket(history)
        if high is None:
            return min(2 * last_load, self.maximum) if last_load < self.maximum else None
        low = low or 0
        middle = round_down((low + high) / 2, self.granularity)
        return middle if middle > low and high - low > self.precision * low else None
