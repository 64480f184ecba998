"""The conditions of `kvcluster bench compare --fail-if`, which make a comparison a gate for CI.

throughput < -10%   the change of the median from the first side to the second
p99_ms > 20         the value in any run of the second side
"""

from __future__ import annotations

from typing import NamedTuple

from kvcluster.bench.report.compare import Comparison, Row
from kvcluster.bench.report.metrics import FailCondition, Verdict, format_number, judge, parse_condition


class GateCondition(NamedTuple):
    """A condition on a comparison. Create it with `parse_gate_condition`."""

    condition: FailCondition
    is_relative: bool

    def verdict(self, comparison: Comparison) -> Verdict:
        """An absolute condition reads only the second side, so doubts about the first do not affect it."""
        failure, metric = self._find_failure(comparison), self.condition.metric
        # A version that loses events may well be faster, and must not pass a gate for that.
        violations = max(run.watch.violations if run.watch else 0 for run in comparison.b.runs)
        if violations and not failure:
            events = f"{violations:,} lost, duplicate, reordered, wrong or undelivered events"
            return Verdict("Failed", f"{self} is false, but a run of {comparison.b.name} has {events}")
        if self.is_relative:
            return judge(str(self), metric, failure, [*comparison.a.runs, *comparison.b.runs])
        is_sure = self.condition.verdict(comparison.b.runs).outcome == "Failed"
        return (
            Verdict("Failed", failure) if failure and is_sure else judge(str(self), metric, failure, comparison.b.runs)
        )

    def _find_failure(self, comparison: Comparison) -> str | None:
        """Returns why the gate fails: the condition is true, or a run does not have the metric. Otherwise None."""
        row = next((row for row in comparison.rows if row.name == self.condition.metric), None)
        if row is None:
            return f"{self}: not all runs have {self.condition.metric}"
        if self.is_relative:
            return self._describe_change(row) if self.condition.is_true(row.change_percent) else None
        for value in row.b.values:
            if self.condition.is_true(value):
                return f"{self}: it is {format_number(value)} in a run of {comparison.b.name}"
        return None

    def _describe_change(self, row: Row) -> str:
        medians = f"from {format_number(row.a.median)} to {format_number(row.b.median)}"
        change = "" if row.ratio is None else f" by {row.change_percent:+.1f}%,"
        noise = "; the spreads overlap, so this may be noise" if row.a.overlaps(row.b) else ""
        return f"{self}: the median changed{change} {medians}{noise}"

    def __str__(self) -> str:
        return f"{self.condition}%" if self.is_relative else str(self.condition)


def parse_gate_condition(expression: str) -> GateCondition:
    """Parses a condition such as "throughput < -10%" or "p99_ms > 20". Raises FailConditionError."""
    is_relative = expression.strip().endswith("%")
    return GateCondition(parse_condition(expression, is_relative=is_relative), is_relative)
