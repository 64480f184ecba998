"""Computes the ratios of paired samples, and formats figures. A ratio above 1 is in kvcluster's favor."""

from __future__ import annotations

import math
import statistics
from collections.abc import Sequence

from benchmarks.runner import NOW, Samples

THROUGHPUT = "/s"


def compute_ratios(samples: Samples, other: str, unit: str) -> tuple[float, list[float]]:
    """Returns the median ratio and the ratio of each pair. A ratio is above 1 if kvcluster is better than the side `other`."""
    ratios = [_divide(ours, theirs) for ours, theirs in zip(samples[NOW], samples[other], strict=True)]
    median = statistics.median(ratios)
    if unit == THROUGHPUT:
        return median, ratios
    # With an even number of pairs, the median of the inverted ratios would be kinder to kvcluster than the inverted median.
    return _divide(1, median), [_divide(1, ratio) for ratio in ratios]


def _divide(dividend: float, divisor: float) -> float:
    """A divisor can be 0, for example if a server needed no more memory."""
    return dividend / divisor if divisor else math.inf


def format_median(values: Sequence[float], unit: str = "") -> str:
    median = statistics.median(values)
    number = f"{median:,.0f}" if median >= 100 else f"{median:.3g}"
    if unit in ("", THROUGHPUT):
        return number + unit
    return f"{number} {unit}"


def format_line(cells: Sequence[str]) -> str:
    return f"| {' | '.join(cells)} |"
