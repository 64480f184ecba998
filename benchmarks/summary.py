"""Writes the table of speed in the project's README.md, from the files in results/: `python -m benchmarks.summary`.

The table has a few common operations, and every operation in which kvcluster is slower than its peer.
ordinary.py, ordinary_kubernetes.py and watchers.py write it again after each run.
"""

from __future__ import annotations

import statistics
from collections.abc import Mapping
from typing import Any, NamedTuple

from benchmarks.pairs import read, write_table
from benchmarks.phases import list_ratios
from benchmarks.resets import ROOT

NAME = "speed"
COMMON_PHASES = {"put-one-caller", "txn-100-puts", "range-500", "create-pod", "list-all"}
"""The phases that the table shows even if kvcluster is faster."""


class Row(NamedTuple):
    """One operation, compared with a peer.

    Attributes:
        title: The operation.
        peer: The name and the version of the peer.
        ratio: The median of kvcluster's speed divided by the peer's. Below 1, kvcluster is slower.
        is_common: Whether the table shows the row even if kvcluster is faster.
    """

    title: str
    peer: str
    ratio: float
    is_common: bool


def list_phase_rows(figures: Mapping[str, Any], titles: Mapping[str, str], side: str, peer: str) -> list[Row]:
    """Returns a row for each phase in `titles`. `side` is the key of the peer's samples in `figures`."""
    rows = []
    for phase, title in titles.items():
        ratio = statistics.median(list_ratios(figures[f"{phase} per_s"], side))
        rows.append(Row(title, peer, ratio, is_common=phase in COMMON_PHASES))
    return rows


def build_summary(rows: list[Row]) -> str:
    """Builds the table from the common rows, followed by all other rows that kvcluster loses."""
    common = [row for row in rows if row.is_common]
    lost = [row for row in rows if not row.is_common and round(row.ratio, 2) < 1]
    lines = ["| operation | compared with | relative speed |", "|---|---|---|"]
    for row in common + lost:
        lines.append(f"| {row.title} | {row.peer} | {row.ratio:.2f} × |")
    return "\n".join(lines)


def read_rows() -> list[Row]:
    """Returns the rows of all three benchmarks, from their files in results/."""
    from benchmarks import ordinary, ordinary_kubernetes, watchers  # noqa: PLC0415 - they import this module

    rows = []
    for benchmark in (ordinary, watchers, ordinary_kubernetes):
        if results := read(benchmark.NAME):
            rows += benchmark.list_rows(results)
    return rows


def write_summary() -> None:
    write_table(NAME, build_summary(read_rows()), ROOT / "README.md")


if __name__ == "__main__":
    write_summary()
