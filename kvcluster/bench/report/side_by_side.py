"""Compares the CPU time of two servers that have had the same load at the same time.

A busy host slows both servers alike, so this comparison needs no idle host. Latencies get no verdict, because the two sides
compete with each other for the CPUs.
"""

from __future__ import annotations

import statistics
from collections.abc import Iterator

from kvcluster.bench.claims import BenchStatement
from kvcluster.bench.metrics import format_number, metrics_of
from kvcluster.bench.offered_load import has_kept_rate
from kvcluster.bench.report.compare import Comparison, Side, compare_spreads, find_unusable_runs, spreads_of
from kvcluster.bench.report.gate import GateCondition
from kvcluster.errors import ConfigError
from kvcluster.harness.claims import Claim

CPU = "cpu_us_per_op"
RESOLUTION = 1.25
"""The smallest ratio that counts as a difference. docs/reference/load-test-results.md has the ratios that equal servers gave."""
MIN_CPU_S = 0.25
"""The CPU time that each server needs in a run. The system counts it in steps of 10 ms."""


def compare_side_by_side(a: Side, b: Side) -> Comparison:
    """Compares two sides whose runs took place in pairs. Only the row of the CPU time has a verdict."""
    problems = [*find_unusable_runs(a), *find_unusable_runs(b)] or list(dict.fromkeys(_find_problems(a, b)))
    spreads_a, spreads_b = spreads_of(a.runs), spreads_of(b.runs)
    rows = []
    for name in spreads_a:
        if name not in spreads_b:
            continue
        row = compare_spreads(name, spreads_a[name], spreads_b[name])._replace(verdict="")
        if name == CPU and not problems:
            pairs = zip(a.runs, b.runs, strict=True)
            ratio = statistics.median(metrics_of(second)[CPU] / metrics_of(first)[CPU] for first, second in pairs)
            verdict = "worse" if ratio >= RESOLUTION else "better" if ratio <= 1 / RESOLUTION else "same"
            row = row._replace(ratio=ratio, verdict=verdict)

            # A server that falls behind handles its requests in larger batches, which costs less for each one.
            for side, costs_more in ((a, verdict == "better"), (b, verdict == "worse")):
                if not costs_more and not all(map(has_kept_rate, side.runs)):
                    problems.append(f"{side.name} did not keep the rate; lower --rate")
                    row = row._replace(verdict="inconclusive")
        rows.append(row)
    rule = (
        f"The sides ran at the same time. Only the CPU time has a verdict; same: the ratio is between {1 / RESOLUTION:.2f} "
        f"and {RESOLUTION:.2f}."
    )
    return Comparison(a, b, rows, problems, paired_rule=rule)


def _find_problems(a: Side, b: Side) -> Iterator[str]:
    """Yields each reason why the CPU times of the sides cannot be compared."""
    for first, second in zip(a.runs, b.runs, strict=True):
        if not first.servers or not second.servers:
            yield "the processes of a server were not found on this host; give --server-pid once for each side"
            return
        if {server.pid for server in first.servers} & {server.pid for server in second.servers}:
            yield f"{a.name} and {b.name} seem to share a process; give --server-pid once for each side"
            return
        for side, run in ((a, first), (b, second)):
            if run.errors:
                yield f"operations of {side.name} failed"
            if sum(server.cpu_s for server in run.servers) < MIN_CPU_S:
                yield f"{side.name} used less than {MIN_CPU_S} s of CPU time; raise --rate or --duration"


def check_gate_condition(gate: GateCondition) -> None:
    """Raises ConfigError for a relative condition that such a comparison cannot decide."""
    condition, percent = gate.condition, (RESOLUTION - 1) * 100
    if gate.is_relative and not (
        condition.metric == CPU and ">" in condition.comparison and condition.number >= percent
    ):
        raise ConfigError(
            f"--fail-if '{gate}': servers that run at the same time differ measurably only in their CPU time, and by "
            f"{percent:g}% or more; use '{CPU} > +{percent:g}%'"
        )


def judge_cpu(gate: GateCondition, comparison: Comparison) -> Claim:
    """Returns the claim that a relative condition, which has passed `check_gate_condition`, is false."""
    if comparison.validity_errors:
        return BenchStatement.CONDITION_IS_FALSE.claim(gate, undecided=1, gap=comparison.validity_errors[0])
    row = next(row for row in comparison.rows if row.name == CPU)
    if not gate.condition.is_true(row.change_percent):
        return BenchStatement.CONDITION_IS_FALSE.claim(gate, right=1)
    medians = f"from {format_number(row.a.median)} to {format_number(row.b.median)}"
    detail = f"{gate}: it changed by {row.change_percent:+.1f}% in {comparison.b.name}, {medians}"
    return BenchStatement.CONDITION_IS_FALSE.claim(gate, wrong=1, detail=detail)
