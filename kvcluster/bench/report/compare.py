"""A/B comparison of load test results, by the median and spread of each metric over several runs.

A difference counts only if it exceeds the spread, that is, if the worst run of one side is better than the other side's
best run. There is no verdict without a spread, for different workloads, or for incomplete runs. If any run is doubtful
(doubts.py), `find_doubts_about_limit` decides which metrics keep their verdict.
"""

from __future__ import annotations

import math
import statistics
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from kvcluster.bench.advice import describe_remedies
from kvcluster.bench.claims import find_claims
from kvcluster.bench.doubts import find_doubts
from kvcluster.bench.metrics import METRICS, find_doubts_about_limit, format_number, metrics_of
from kvcluster.bench.plan import Plan
from kvcluster.bench.report.files import read_runs
from kvcluster.bench.result import Result
from kvcluster.errors import ConfigError
from kvcluster.harness.claims import Outcome, derive_outcome
from kvcluster.support.terminal import align

SAME = 0.02
"""The tolerance within which a ratio counts as 1: runs of the same server differ by more than that."""
MIN_RUNS = 2
"""One run has no spread, so the comparison is reported as invalid."""
IGNORED_FIELDS = frozenset({
    "endpoints", "ca_file", "cert_file", "key_file", "insecure_skip_verify", "kubeconfig", "token_file", "server_pids",
    "target_leader", "prefix", "namespace", "seed", "workers", "clock", "timeout_s", "server_metrics", "yes",
})  # fmt: skip
"""The fields of Plan that do not change the load. All others must be equal for a verdict."""

Runs = Sequence[Result]


class Side(NamedTuple):
    """The results of at least one run, and their name in reports."""

    name: str
    runs: Runs


def reject_same_file(a: Path, b: Path) -> None:
    """Raises ConfigError if two existing paths name the same file or directory, whose comparison would show no change."""
    if a.samefile(b):
        raise ConfigError(f"both sides are {a}; give the results of two different tests")


def read_sides(a: Path, b: Path) -> tuple[Side, Side]:
    """Reads two files or directories of results. Raises ConfigError, also if a run occurs twice.

    A copy of a run would pass for a second run without any spread, and a run that is compared with itself passes every gate.
    """
    name_a, name_b = (a.name, b.name) if a.name != b.name else (str(a), str(b))
    sides = Side(name_a, read_runs(a)), Side(name_b, read_runs(b))
    reject_same_file(a, b)
    first_seen_in: dict[tuple[str, float, float, str], str] = {}
    for side in sides:
        for run in side.runs:
            identity = (run.started_at, run.duration_s, run.throughput, run.histogram)
            if run.started_at and identity in first_seen_in:
                other = first_seen_in[identity]
                place = f"twice in {other}" if other == side.name else f"in both {other} and {side.name}"
                raise ConfigError(f"the run of {run.started_at} is {place}; remove the copy")
            first_seen_in[identity] = side.name
    return sides


class Spread(NamedTuple):
    """One metric over all runs of a side."""

    values: tuple[float, ...]

    @property
    def median(self) -> float:
        return statistics.median(self.values)

    def overlaps(self, other: Spread) -> bool:
        return min(self.values) <= max(other.values) and min(other.values) <= max(self.values)

    def __str__(self) -> str:
        lowest, highest = min(self.values), max(self.values)
        if lowest == highest:
            return format_number(self.median)
        return f"{format_number(self.median)} ({format_number(lowest)} – {format_number(highest)})"


class Row(NamedTuple):
    """One compared metric.

    Attributes:
        ratio: Median b / median a, or None if only a is 0.
        verdict: "better", "worse", "same", "inconclusive" or empty.
    """

    name: str
    a: Spread
    b: Spread
    ratio: float | None
    verdict: str

    @property
    def change_percent(self) -> float:
        """The change of the median from a to b. It is infinite if only a is 0."""
        return math.inf if self.ratio is None else round((self.ratio - 1) * 100, 9)

    def cells(self) -> tuple[str, ...]:
        """Returns the title, the two spreads, the ratio and the verdict, as tables show them."""
        ratio = "–" if self.ratio is None else f"{self.ratio:.2f}"
        return _title(self.name), str(self.a), str(self.b), ratio, self.verdict


class Comparison(NamedTuple):
    """Two compared sides.

    Attributes:
        validity_errors: The reasons why the rows have no verdict.
        paired_rule: For sides that ran at the same time, the sentence that explains their verdict. Otherwise "".
    """

    a: Side
    b: Side
    rows: list[Row]
    validity_errors: list[str]
    paired_rule: str = ""

    def list_shown_rows(self) -> list[Row]:
        """Leaves out the rows that are 0 on both sides."""
        return [row for row in self.rows if any(row.a.values) or any(row.b.values)]

    def notes(self) -> list[str]:
        """Returns the sentences that explain the table."""
        notes = [self.paired_rule] if self.paired_rule else []
        if len(self.a.runs) + len(self.b.runs) > 2:
            legend = (
                ""
                if self.validity_errors or self.paired_rule
                else f"; same: the spreads overlap, or the medians are within {SAME:.0%}"
            )
            notes.append(f"Median (lowest – highest) of {len(self.a.runs)} and {len(self.b.runs)} runs{legend}.")
        return notes

    def warnings(self) -> list[str]:
        """Returns a sentence for each reason why rows have no verdict."""
        errors = [f"No verdict: {error}." for error in self.validity_errors]
        if self.paired_rule:  # the doubts are about timings, which have no verdict then
            return errors
        doubts = [f"{side.name}: {doubt}" for side in (self.a, self.b) for doubt in _count_doubts(side.runs)]
        return [
            *errors,
            *(f"Doubtful: {doubt}." for doubt in doubts),
            *describe_remedies([*self.a.runs, *self.b.runs]),
        ]


def _count_doubts(runs: Runs) -> list[str]:
    counts = Counter(doubt for run in runs for doubt in find_doubts(run))
    return [f"{doubt} in {count} of {len(runs)} runs" for doubt, count in counts.items()]


def compare(a: Side, b: Side) -> Comparison:
    """Compares the metrics that all runs of both sides have."""
    validity_errors = [
        *find_different_settings([run.plan for run in [*a.runs, *b.runs]]),
        *find_unusable_runs(a),
        *find_unusable_runs(b),
    ]
    if single_run_sides := [side.name for side in (a, b) if len(side.runs) < MIN_RUNS]:
        validity_errors.append(f"there is only one run in {' and in '.join(single_run_sides)}; measure with --runs 5")
    spreads_a, spreads_b = spreads_of(a.runs), spreads_of(b.runs)
    rows = [compare_spreads(name, spreads_a[name], spreads_b[name]) for name in spreads_a if name in spreads_b]
    for index, row in enumerate(rows):
        is_doubtful = any(
            find_doubts_about_limit(row.name, run, is_met_upper_limit=False) for run in [*a.runs, *b.runs]
        )
        if row.verdict and is_doubtful:
            rows[index] = row._replace(verdict="inconclusive")
    return Comparison(a, b, [row._replace(verdict="") for row in rows] if validity_errors else rows, validity_errors)


def find_different_settings(plans: Sequence[Plan]) -> Iterator[str]:
    """Yields a phrase for each setting that changes the load, and that is not the same in all plans."""
    workloads = dict.fromkeys(plan.workload for plan in plans)
    if len(workloads) > 1:
        yield f"the workloads differ: {' and '.join(workloads)}"
        return
    settings = [plan.to_json() for plan in plans]
    for name in dict.fromkeys(name for plan in settings for name in plan if name not in IGNORED_FIELDS):
        values = [plan[name] for plan in settings if name in plan]
        if other := [value for value in values if value != values[0]]:
            yield f"the workloads differ: {name} is {values[0]} and {other[0]}"


def find_unusable_runs(side: Side) -> Iterator[str]:
    if reasons := [run.interrupted for run in side.runs if run.interrupted]:
        yield f"a run of {side.name} was interrupted: {reasons[0]}"
    elif not all(run.throughput for run in side.runs):
        yield f"a run of {side.name} completed no operation"


def spreads_of(runs: Runs) -> dict[str, Spread]:
    metrics = [metrics_of(run) for run in runs]
    names = [name for name in metrics[0] if all(name in run_metrics for run_metrics in metrics)]
    return {name: Spread(tuple(run_metrics[name] for run_metrics in metrics)) for name in names}


def compare_spreads(name: str, a: Spread, b: Spread) -> Row:
    better = METRICS[name].better
    ratio = b.median / a.median if a.median else (1.0 if not b.median else None)
    if not better:
        return Row(name, a, b, ratio, "")
    if a.overlaps(b) or (ratio is not None and abs(ratio - 1) <= SAME):
        return Row(name, a, b, ratio, "same")
    return Row(name, a, b, ratio, "better" if (b.median > a.median) == (better == "more") else "worse")


def _title(name: str) -> str:
    metric = METRICS[name]
    return f"{metric.title} ({metric.unit})" if metric.unit else metric.title


def compare_text(comparison: Comparison) -> str:
    """Formats the comparison as a table, with a trailing newline."""
    cells = [
        ("metric", comparison.a.name, comparison.b.name, "ratio", ""),
        *map(Row.cells, comparison.list_shown_rows()),
    ]
    lines = align(cells, right=(1, 2, 3))
    lines += [*comparison.notes(), *comparison.warnings()]
    return "\n".join(lines) + "\n"


def median_run(runs: Runs) -> Result:
    """Returns the run that represents a side in reports: one that has not passed, or the one with the median throughput."""
    for run in runs:
        if derive_outcome(find_claims(run)) is not Outcome.PASSED:
            return run
    return sorted(runs, key=lambda run: run.throughput)[(len(runs) - 1) // 2]


def spread_text(runs: Runs) -> str:
    """Formats the median and the spread of each metric of one side, with a trailing newline."""
    lines = align([("", _title(name), str(spread)) for name, spread in spreads_of(runs).items()])
    lines += [f"Doubtful: {doubt}." for doubt in _count_doubts(runs)]
    lines += describe_remedies(runs)
    return "\n".join([f"Median (lowest – highest) of {len(runs)} runs:", *lines]) + "\n"
