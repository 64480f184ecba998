"""What a case of the benchmarks declares. A case only measures; pairs, ratios and files are the work of the runner."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from benchmarks.meters import CPU_TIME, Meter

ROOT = Path(__file__).parent.parent

Figures = dict[str, float]
"""The result of one run, by the names of the figures."""


class Side(NamedTuple):
    """What one run measures.

    Attributes:
        packages: The directory with the packages `kvcluster` and `apiserver` of one commit. None means the peer.
        is_quick: Whether to use a tiny size, which only shows that the case works.
        meter: How to measure the work of the servers. It is always `CPU_TIME` in a case without `metered_rows`.
    """

    packages: Path | None
    is_quick: bool = False
    meter: Meter = CPU_TIME


class Row(NamedTuple):
    """A row of a table.

    Attributes:
        figure: The name of its figure in `Figures`.
        title: The operation, or what else was measured.
        unit: The unit of the figure. "/s" is a throughput. With any other unit the figure is a cost, and less is better.
        cpu_figure: The name of the figure with the server's CPU time per operation in microseconds, if there is one.
        is_common: Whether the summary shows the row even if kvcluster wins it.
    """

    figure: str
    title: str
    unit: str
    cpu_figure: str | None = None
    is_common: bool = False


class Curve(NamedTuple):
    """A plot of one cost over a growing size.

    Attributes:
        title: The operation, or what else was measured.
        unit: The unit of the cost.
        axis: What the sizes count, such as "keys".
        sizes: The sizes at which the cost is measured.
    """

    title: str
    unit: str
    axis: str
    sizes: Sequence[int]

    def figure(self, size: int) -> str:
        """Returns the name in `Figures` of the cost at one size."""
        return f"{self.title}, {self.axis}: {size:,}"


@dataclass(frozen=True)
class Case:
    """A measurement with one table, or with one picture.

    Attributes:
        name: Its name on the command line, in results/ and in README.md. "growth" selects all names like "growth-store".
        question: The user's question that it answers.
        measure: Starts the servers of one side, measures them once, and stops them. It raises an error if a request fails.
        describe_peer: Returns the name and the version of the peer, and raises RuntimeError if the peer is missing. None if
            the case has no peer.
        rows: The rows of its table.
        metered_rows: The rows of its table with `--lockstep` or `--instructions`: the figures that `measure` reads with
            `Side.meter`. Their unit is the one that they have as CPU times: "s", "ms" or "µs".
        curves: The plots of its picture.
        pairs: The default number of pairs.
        headlines: The figures of the rows that the project's README.md shows.
        is_peer_ours: Whether the peer is another part of this project. The summary counts the rows of such a case apart.
    """

    name: str
    question: str
    measure: Callable[[Side], Figures]
    describe_peer: Callable[[], str] | None
    rows: Sequence[Row] = ()
    metered_rows: Sequence[Row] = ()
    curves: Sequence[Curve] = ()
    pairs: int = 3
    headlines: Collection[str] = ()
    is_peer_ours: bool = False
