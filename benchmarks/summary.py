"""Counts the wins, ties and losses of all rows, and words the summary of the benchmarks and the README's headline figures.

These tables have no bare ratios, because "0.64 ×" beside an amount of memory looks like a win.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from benchmarks.case import Case, Row
from benchmarks.ratios import THROUGHPUT, compute_ratios, format_line, format_median
from benchmarks.runner import NOW, PEER, Result, Samples

WIN_RATIO = 1.1
"""A smaller lead is a tie, because pairs differ by that much. Any ratio below 1 is a loss."""
MEMORY_UNITS = ("MB", "KB")


class Comparison(NamedTuple):
    """A row that has been measured on both sides.

    Attributes:
        peer: The name and the version of the other side.
        anchor: The anchor of the case's heading in benchmarks/README.md.
    """

    case: Case
    row: Row
    peer: str
    samples: Samples
    anchor: str

    @property
    def ratio(self) -> float:
        """The median ratio, rounded as in the table of the case."""
        median, _ = compute_ratios(self.samples, PEER, self.row.unit)
        return round(median, 2)


class Score(NamedTuple):
    """Numbers of rows. `clear_wins` are those among the wins that have a ratio of at least 2."""

    rows: int
    wins: int
    clear_wins: int
    ties: int
    losses: int


def list_comparisons(case: Case, result: Result, anchor: str) -> list[Comparison]:
    return [
        Comparison(case, row, result.versions[PEER], result.figures[row.figure], anchor)
        for row in case.rows
        if PEER in result.figures.get(row.figure, {})
    ]


def build_summary(comparisons: Sequence[Comparison]) -> str:
    """Builds the summary of benchmarks/README.md: the counts, the common rows, and all rows that kvcluster loses."""
    common = [each for each in comparisons if each.row.is_common]
    losses = [each for each in comparisons if each.ratio < 1]
    lines = [
        f"A row is a win if its ratio is at least {WIN_RATIO}, and a loss if it is below 1.",
        "Plots, and rows without a peer, are not counted.",
        "",
        "| compared with | rows | wins | of these, by a factor of two or more | ties | losses |",
        "|---|---|---|---|---|---|",
        format_line(["another product", *map(str, _count(comparisons, is_peer_ours=False))]),
        format_line(["our own real nodes", *map(str, _count(comparisons, is_peer_ours=True))]),
    ]
    parts = ["\n".join(lines), "### Common operations", _build_table(common), "### Losses", _build_table(losses)]
    return "\n\n".join(parts)


def build_headlines(comparisons: Sequence[Comparison]) -> str:
    """Builds the block of the project's README.md: the headline rows, and the counts that show how typical they are."""
    lines = ["| measurement | peer | kvcluster |", "|---|---|---|"]
    for each in comparisons:
        if each.row.figure in each.case.headlines:
            link = f"[{each.row.title}](benchmarks/README.md#{each.anchor})"
            lines.append(format_line([link, each.peer, _describe_result(each)]))
    score = _count(comparisons, is_peer_ours=False)
    return "\n".join(lines) + (
        "\n\n"
        f"Of all {score.rows} measurements beside another product, kvcluster wins {score.wins}, ties {score.ties} "
        f"and loses {score.losses}.\n[The summary](benchmarks/README.md#summary) lists every loss."
    )


def _count(comparisons: Sequence[Comparison], *, is_peer_ours: bool) -> Score:
    ratios = [each.ratio for each in comparisons if each.case.is_peer_ours == is_peer_ours]
    return Score(
        rows=len(ratios),
        wins=sum(ratio >= WIN_RATIO for ratio in ratios),
        clear_wins=sum(ratio >= 2 for ratio in ratios),
        ties=sum(1 <= ratio < WIN_RATIO for ratio in ratios),
        losses=sum(ratio < 1 for ratio in ratios),
    )


def _build_table(comparisons: Sequence[Comparison]) -> str:
    """Builds a table whose rows link to their cases."""
    lines = ["| measurement | peer | kvcluster | the peer | so kvcluster |", "|---|---|---|---|---|"]
    for each in comparisons:
        link = f"[{each.row.title}](#{each.anchor})"
        figures = [format_median(each.samples[side], each.row.unit) for side in (NOW, PEER)]
        lines.append(format_line([link, each.peer, *figures, _describe_result(each)]))
    return "\n".join(lines)


def _describe_result(comparison: Comparison) -> str:
    """Says in words how kvcluster's figure relates to the peer's, such as "needs 1.56 times as much memory"."""
    unit = comparison.row.unit
    # With the unit of a throughput, the ratio is kvcluster's figure divided by the peer's, also for a cost.
    factor, _ = compute_ratios(comparison.samples, PEER, THROUGHPUT)
    if unit == THROUGHPUT:
        return (
            f"has {factor:.3g} times the throughput"
            if factor >= 1
            else f"has {100 * (1 - factor):.0f} % less throughput"
        )
    cost = "memory" if unit in MEMORY_UNITS else "time"
    return (
        f"needs {factor:.3g} times as much {cost}" if factor >= 1 else f"needs {100 * (1 - factor):.0f} % less {cost}"
    )
