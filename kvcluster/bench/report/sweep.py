"""The report of a sweep as text, CSV and HTML: a table of the steps of each curve, and its knee.

A SweepReport has the curves of all servers, and `--json` writes it.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass, replace
from html import escape
from typing import Any

from kvcluster.bench.advice import describe_remedies, explain_doubts
from kvcluster.bench.doubts import find_doubts
from kvcluster.bench.metrics import format_number
from kvcluster.bench.plan import CLIENT_WORKLOAD, WATCH_WORKLOADS, Plan
from kvcluster.bench.report.csv_rows import format_csv
from kvcluster.bench.report.html import build_page
from kvcluster.bench.report.notes import describe_host
from kvcluster.bench.report.scenario import describe_violations
from kvcluster.bench.result import Result
from kvcluster.bench.sweep import Curve, Step
from kvcluster.harness.claims import Claim, Outcome, derive_outcome
from kvcluster.support.terminal import sanitize_line
from kvcluster.support.wording import pluralize

COLUMN_WIDTH = 11


@dataclass(frozen=True, kw_only=True)
class SweepReport:
    """The sweeps of one or several servers. `curves` has the name and the curve of each."""

    workload: str
    vary: str
    slo: Sequence[str]
    curves: Sequence[tuple[str, Curve]] = ()

    def results(self) -> list[Result]:
        return [step.result for _, curve in self.curves for step in curve.steps]

    @property
    def claims(self) -> list[Claim]:
        """The claims of all curves. Each statement begins with the name of its curve."""
        return [
            claim._replace(statement=f"{name}: {claim.statement}")
            for name, curve in self.curves
            for claim in curve.claims
        ]

    @property
    def outcome(self) -> Outcome:
        """The outcome of the command."""
        has_error = any(curve.outcome is Outcome.ERROR for _, curve in self.curves)
        return derive_outcome(self.claims, has_error=has_error)

    def to_json(self) -> dict[str, Any]:
        curves = [{"name": name, **curve.to_json()} for name, curve in self.curves]
        return {
            "workload": self.workload,
            "outcome": self.outcome.value,
            "claims": [claim.to_json() for claim in self.claims],
            "vary": self.vary,
            "slo": list(self.slo),
            "curves": curves,
        }


def load_unit(report: SweepReport) -> str:
    """Returns the unit of the varied load, such as "writes/s"."""
    if report.workload == CLIENT_WORKLOAD:
        return "changes/s"
    if report.vary == "rate":
        return "writes/s" if report.workload in WATCH_WORKLOADS else "requests/s"
    return {"watchers": "watchers", "val-size": "bytes", "load": "times this load"}[report.vary]


def format_load(load: float) -> str:
    """Formats a rate, a count or a factor, as in "12,800" and "3.5"."""
    return f"{load:,.12g}"


def describe_workload(report: SweepReport) -> str:
    """Describes what all steps have in common, such as "watch: 1,000 watchers, values of 256 bytes"."""
    results = report.results()
    if not results:
        return report.workload
    plan, watch = results[0].plan, results[0].watch
    fixed = {
        "watchers": pluralize(watch.watchers, "watcher") if watch else "",
        "rate": f"{format_number(plan.rate)} {load_unit(replace(report, vary='rate'))}",
        "val-size": f"values of {pluralize(plan.val_size, 'byte')}" if report.workload != "lease" else "",
    }
    if plan.model is not None and plan.model.parts:
        fixed["val-size"] = pluralize(len(plan.model.parts), "part")
    if report.workload == CLIENT_WORKLOAD:
        fixed["val-size"] = f"{plan.objects:,} {plan.resource} of {plan.val_size:,} bytes"
    phrases = [phrase for name, phrase in fixed.items() if phrase and name != report.vary]
    phrases += _describe_connections(plan, is_varying_watchers=report.vary == "watchers")
    phrases.append(f"steps of {plan.duration_s:g} s")
    if report.vary == "load":
        first = next(step for _, curve in report.curves for step in curve.steps)
        if first.load != 1:
            return f"{report.workload}, at {format_load(first.load)} times this load: {', '.join(phrases)}"
    return f"{report.workload}: {', '.join(phrases)}"


def _describe_connections(plan: Plan, *, is_varying_watchers: bool) -> list[str]:
    """Names the streams and connections of the watchers; without watchers, the connections of the requests."""
    if plan.workload == CLIENT_WORKLOAD:  # the client under test chooses its connections
        return []
    if plan.workload not in WATCH_WORKLOADS:
        return [pluralize(plan.conns, "connection")]
    model = plan.build_model()
    if not model.watchers:
        connections = [writers.conns for writers in model.writers] + [readers.conns for readers in model.readers]
        return [pluralize(sum(connections), "connection")] if all(connections) else []

    varied = model.watchers[0]
    streams = pluralize(sum(group.streams for group in model.watchers), "stream")
    if model.protocol == "kubernetes":
        if is_varying_watchers:
            return [f"{pluralize(varied.per_connection, 'stream')} per connection"]
        count = sum(math.ceil(group.count / group.per_connection) for group in model.watchers)
        return [streams, pluralize(count, "connection")]
    if is_varying_watchers:
        streams = f"{pluralize(varied.per_stream, 'watcher')} per stream"
    return [streams, pluralize(sum(group.conns for group in model.watchers), "connection")]


def format_knee(report: SweepReport, curve: Curve) -> str:
    """Returns the highest sustained load of a curve, such as "at least 800 writes/s"."""
    if curve.knee is None:
        return "no step was sustained"
    knee = f"{'at least ' if curve.is_lower_bound else ''}{format_load(curve.knee)} {load_unit(report)}"
    return f"sustains {knee}" if report.vary == "load" else knee


def describe_curve_doubts(curve: Curve) -> list[str]:
    """Returns a sentence for each doubt about the steps that decide a curve."""
    return [f"Doubtful: {doubt} in some steps." for doubt in curve.doubts]


def _explain_knee(report: SweepReport, curve: Curve) -> list[str]:
    """Returns the lines that explain why the search ended at this load."""
    results = {step.load: step.result for step in curve.steps}
    lines = []
    if curve.knee is not None and (result := results[curve.knee]).watch:
        lines.append(f"That is {result.throughput:,.0f} events/s.")
    if (violating := curve.first_violating_step) is not None:
        violations = " ".join(describe_violations(violating.result.watch))
        lines.append(f"At {format_load(violating.load)} {load_unit(report)}: {violations}")
    lines += describe_curve_doubts(curve)
    if curve.interrupted:
        return [*lines, f"The sweep was interrupted: {curve.interrupted}."]
    limit = curve.limit
    if limit is None:
        return [*lines, "The sweep reached its highest load. Raise --max."]
    outcome = "failed" if limit.verdict == "failed" else "is inconclusive"
    lines.append(f"{format_load(limit.load)} {load_unit(report)} {outcome}: {'; '.join(limit.reasons)}.")
    return [*lines, *explain_doubts(results[limit.load])]


def _header(report: SweepReport) -> list[str]:
    return [
        "factor" if report.vary == "load" else load_unit(report),
        "achieved/s",
        "p50 ms",
        "p99 ms",
        "max ms",
        "generator",
        "verdict",
    ]


def _cells(step: Step) -> list[str]:
    result = step.result
    latencies = [f"{result.latency_ms[name]:,.1f}" if result.operations else "–" for name in ("p50", "p99", "max")]
    verdict = f"{step.verdict}: {'; '.join(step.reasons)}" if step.reasons else step.verdict
    if step.verdict != "inconclusive" and (doubts := find_doubts(result)):
        verdict += f" ({'; '.join(doubts)})"
    generator = f"{result.generator.cpu_share:.0%} CPU"
    return [format_load(step.load), f"{step.achieved_rate:,.0f}", *latencies, generator, verdict]


def _align(cells: Sequence[str]) -> str:
    return "".join(cell.rjust(COLUMN_WIDTH) for cell in cells[:-1]) + f"  {cells[-1]}"


def format_step_header(report: SweepReport) -> str:
    """Formats the header of the table that `format_step` continues."""
    return _align(_header(report))


def format_step(step: Step) -> str:
    return _align(_cells(step))


def describe_sweep_host(report: SweepReport) -> list[str]:
    """Returns the report line on the generator's host, if it is known."""
    hosts = [result.host for result in report.results() if result.host is not None]
    if not hosts:
        return []
    return [describe_host(replace(hosts[0], load=hosts[0].load[:1] + hosts[-1].load[-1:]))]


def build_sweep_text(report: SweepReport) -> str:
    """Formats the knee of each curve, with a trailing newline."""
    lines = [f"Highest sustainable load with {' and '.join(report.slo)} ({describe_workload(report)}):"]
    for name, curve in report.curves:
        group = curve.failing_group if report.vary == "load" else None
        blame = f"; the group {sanitize_line(group)} fails first" if group else ""
        lines.append(f"  {name}: {format_knee(report, curve)}{blame}")
        lines += [f"    {line}" for line in _explain_knee(report, curve)]
        lines += [f"    {claim}" for claim in curve.claims]
    return "\n".join([*lines, *describe_sweep_host(report)]) + "\n"


def build_sweep_csv(report: SweepReport) -> str:
    """Returns a row for each step. A sweep that was interrupted during its first step has a row without numbers."""
    columns = (
        "name",
        "load",
        "achieved_rate",
        "throughput",
        "p50_ms",
        "p99_ms",
        "max_ms",
        "verdict",
        "reasons",
        "doubts",
    )
    rows: list[tuple[object, ...]] = [columns]
    for name, curve in report.curves:
        interrupted = [f"interrupted: {curve.interrupted}"] if curve.interrupted else []
        for step in curve.steps:
            result = step.result
            rates = (step.achieved_rate, result.throughput)
            latencies = (result.latency_ms.p50, result.latency_ms.p99, result.latency_ms.max)
            remarks = (
                "; ".join(step.reasons),
                "; ".join([*interrupted, *find_doubts(result), *describe_remedies([result])]),
            )
            rows.append((name, step.load, *rates, *latencies, step.verdict, *remarks))
        if interrupted and not curve.steps:
            rows.append((name, *("" for _ in columns[1:-1]), *interrupted))
    return format_csv(rows)


def build_sweep_html(report: SweepReport, svg: str) -> str:
    """Renders the HTML report around the plot `svg`."""
    fragments = [f"<pre>{escape(build_sweep_text(report))}</pre>", f'<div class="plots wide">{svg}</div>']
    for name, curve in report.curves:
        steps = sorted(curve.steps, key=lambda step: step.load)
        rows = [_html_row(cells) for cells in (_header(report), *map(_cells, steps))]
        fragments += [f"<h2>{escape(name)}</h2>", "<table>", *rows, "</table>"]
    return build_page(f"kvcluster bench sweep {report.workload}", fragments)


def _html_row(cells: Sequence[str]) -> str:
    numbers = "".join(f'<td class="n">{escape(cell)}</td>' for cell in cells[:-1])
    return f"<tr>{numbers}<td>{escape(cells[-1])}</td></tr>"
