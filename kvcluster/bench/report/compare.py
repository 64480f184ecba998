"""A/B comparison of load test results, by the median and spread of each metric over one or more runs.

A difference counts only if it exceeds the spread, that is, if the worst run of one side is better than the other side's
best run.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from statistics import median
from typing import Any, NamedTuple

from kvcluster.bench.report.metrics import METRICS, format_number, metrics_of

SAME = 0.02
"""The tolerance within which a ratio counts as 1: runs of the same server differ by more than that."""

Runs = Sequence[Mapping[str, Any]]


class Spread(NamedTuple):
    """One metric over all runs of a side."""

    lowest: float
    median: float
    highest: float

    def __str__(self) -> str:
        if self.lowest == self.highest:
            return format_number(self.median)
        return f"{format_number(self.median)} ({format_number(self.lowest)} – {format_number(self.highest)})"


class Row(NamedTuple):
    """One compared metric.

    Attributes:
        ratio: Median b / median a, or None if a is 0.
        verdict: "better", "worse", "same" or empty.
    """

    name: str
    a: Spread
    b: Spread
    ratio: float | None
    verdict: str


def compare(a: Runs, b: Runs) -> list[Row]:
    """Compares the runs of two sides, each with at least one run."""
    spreads_a, spreads_b = _spreads(a), _spreads(b)
    return [
        Row(name, spreads_a[name], spreads_b[name], *_compare_spreads(name, spreads_a[name], spreads_b[name]))
        for name in spreads_a
        if name in spreads_b
    ]


def _spreads(runs: Runs) -> dict[str, Spread]:
    metrics = [metrics_of(run) for run in runs]
    values = {name: [each[name] for each in metrics if name in each] for name in metrics[0]}
    return {name: Spread(min(found), median(found), max(found)) for name, found in values.items()}


def _compare_spreads(name: str, a: Spread, b: Spread) -> tuple[float | None, str]:
    better = METRICS[name].better
    ratio = b.median / a.median if a.median else (1.0 if not b.median else None)
    if not better:
        return ratio, ""
    is_disjoint = b.lowest > a.highest or b.highest < a.lowest
    if not is_disjoint or (ratio is not None and abs(ratio - 1) <= SAME):
        return ratio, "same"
    return ratio, "better" if (b.median > a.median) == (better == "more") else "worse"


def compare_text(a: Runs, b: Runs, name_a: str, name_b: str) -> str:
    """Formats the comparison as a table, with a trailing newline."""
    cells = [("metric", name_a, name_b, "ratio", "")]
    for row in compare(a, b):
        metric = METRICS[row.name]
        title = f"{metric.title} ({metric.unit})" if metric.unit else metric.title
        cells.append((title, str(row.a), str(row.b), "–" if row.ratio is None else f"{row.ratio:.2f}", row.verdict))
    widths = [max(len(cell[column]) for cell in cells) for column in range(5)]
    lines = [
        "  ".join(
            [cell[0].ljust(widths[0]), *(cell[column].rjust(widths[column]) for column in (1, 2, 3)), cell[4]]
        ).rstrip()
        for cell in cells
    ]
    workloads = dict.fromkeys(run["workload"] for run in (*a, *b))
    if len(workloads) > 1:
        lines.insert(0, f"Different workloads: {' and '.join(workloads)}.")
    if len(a) + len(b) > 2:
        lines.append(f"Median (lowest – highest) of {len(a)} and {len(b)} runs; same: the two spreads overlap.")
    for name, runs in ((name_a, a), (name_b, b)):
        for run in runs:
            if run.get("interrupted"):
                lines.insert(0, f"{name} was interrupted: {run['interrupted']}")
        if any(run.get("generator", {}).get("saturated") for run in runs):
            lines.append(f"{name}: the generator was saturated.")
    return "\n".join(lines) + "\n"
