"""The HTML report of a result: metrics, plots, errors and settings, in one file without scripts."""

from __future__ import annotations

from collections.abc import Sequence
from html import escape
from typing import Any

from kvcluster.bench.advice import explain_doubts
from kvcluster.bench.measurements import WatchResult
from kvcluster.bench.metrics import METRICS, format_number, metrics_of
from kvcluster.bench.report.notes import (
    describe_backlog,
    describe_elections,
    describe_environment,
    describe_server_metrics,
)
from kvcluster.bench.report.plots import draw_svgs
from kvcluster.bench.report.scenario import describe_scenario, describe_violations, watch_warnings
from kvcluster.bench.report.tables import Table, explain_untimed_events, group_table, series_table
from kvcluster.bench.result import Result
from kvcluster.harness.claims import Outcome

_STYLE = """
:root { color-scheme: light dark; --ink: #1c2026; --soft: #5d6570; --line: #d9dde3; --page: #fff; --card: #f6f7f9; }
@media (prefers-color-scheme: dark) {
  :root { --ink: #e8eaed; --soft: #a2a9b4; --line: #3a404a; --page: #16191d; --card: #1f2329; }
  svg text { fill: #e8eaed !important; }
  svg path[style*="stroke: #000000"], svg use[style*="stroke: #000000"] { stroke: #a2a9b4 !important; }
}
body { font: 15px/1.5 system-ui, sans-serif; color: var(--ink); background: var(--page); max-width: 1100px; margin: 2rem auto;
       padding: 0 1rem; }
h1 { font-size: 1.5rem; margin-bottom: .2rem; } h2 { font-size: 1.1rem; margin-top: 2rem; }
p.when { color: var(--soft); margin-top: 0; }
.cards { display: flex; flex-wrap: wrap; gap: .8rem; margin-bottom: .8rem; }
.card { background: var(--card); border-radius: 8px; padding: .6rem 1rem; }
.card b { display: block; font-size: 1.35rem; font-variant-numeric: tabular-nums; } .card span { color: var(--soft); }
.plots { display: flex; flex-wrap: wrap; gap: 1rem; } .plots svg { max-width: 100%; height: auto; width: 520px; }
.plots.wide svg { width: 860px; } pre { white-space: pre-wrap; }
table { border-collapse: collapse; }
td, th { border-bottom: 1px solid var(--line); padding: .25rem .9rem .25rem 0; text-align: left; }
td.n { text-align: right; font-variant-numeric: tabular-nums; }
.bad { background: #b4372f; color: #fff; border-radius: 8px; padding: .7rem 1rem; } .note { color: var(--soft); margin: .3rem 0; }
"""


def build_html(result: Result) -> str:
    """Renders the HTML report. Raises PlotsMissingError."""
    plan = result.plan
    servers = ", ".join(plan.endpoints) or plan.kubeconfig
    origin = " · ".join((servers, result.started_at, result.tool))
    fragments = [f'<p class="when">{escape(origin)}</p>']
    if result.interrupted:
        fragments.append(
            f'<p class="bad">Interrupted: {escape(result.interrupted)}. The results below are partial.</p>'
        )
    fragments += [
        f'<p class="bad">{escape(warning)}</p>'
        for warning in [*describe_violations(result.watch), *explain_doubts(result)]
    ]
    fragments += [
        f'<p class="bad">{escape(str(claim))}</p>' for claim in result.claims if claim.outcome is not Outcome.PASSED
    ]
    fragments += ['<div class="cards">', *(_card(*card) for card in _cards(result)), "</div>"]
    notes = [*describe_elections(result), *describe_backlog(result), *result.notes, *_watch_notes(result.watch)]
    notes += describe_environment(result)
    for server in result.server_metrics:
        notes += describe_server_metrics(server)
    delay = f"{format_number(result.generator.longest_delay_ms)} ms"
    notes.append(f"Longest delay of the load generator itself: {delay}. The latencies include it.")
    fragments += [f'<p class="note">{escape(note)}</p>' for note in notes]
    fragments.append(_table_with_header(series_table(result)))
    fragments += [f'<p class="note">{escape(note)}</p>' for note in explain_untimed_events(result)]
    fragments += ['<h2>Over time</h2><div class="plots">', *draw_svgs(result), "</div>"]
    fragments += ["<h2>Metrics</h2>", _metrics(result)]
    if watch := result.watch:
        fragments += ["<h2>Deliveries</h2>", _deliveries(watch), _table_with_header(group_table(watch))]
    if result.errors:
        rows = sorted(result.error_messages.items(), key=lambda item: -item[1])
        fragments += ["<h2>Errors</h2>", _table([(escape(text), f"{count:,}") for text, count in rows])]
    settings = [(escape(name), escape(_value(value))) for name, value in plan.to_json().items()]
    fragments += ["<h2>Plan</h2>", _table(settings)]
    return build_page(f"kvcluster bench {result.workload}", fragments)


def build_page(title: str, fragments: Sequence[str]) -> str:
    """Wraps HTML fragments in a page with the style of all reports."""
    head = [
        "<!doctype html>",
        '<html lang="en"><head><meta charset="utf-8">',
        '<meta name="viewport" content="width=device-width, initial-scale=1">',
        f"<title>{escape(title)}</title><style>{_STYLE}</style></head><body>",
        f"<h1>{escape(title)}</h1>",
    ]
    return "\n".join([*head, *fragments, "</body></html>"]) + "\n"


def _watch_notes(watch: WatchResult | None) -> list[str]:
    if watch is None:
        return []
    return ([describe_scenario(watch.scenario)] if watch.scenario else []) + watch_warnings(watch)


def _cards(result: Result) -> list[tuple[str, str]]:
    latency = result.latency_ms
    cards = [
        (f"{result.throughput:,.0f}/s", result.unit),
        (f"{format_number(latency.p50)} ms", "p50"),
        (f"{format_number(latency.p99)} ms", "p99"),
        (f"{format_number(latency.max)} ms", "slowest"),
        (f"{result.errors:,}", "errors"),
    ]
    if watch := result.watch:
        cards.append((f"{watch.violations:,}", "lost, duplicate, out of order, wrong or undelivered"))
        if watch.compacted:
            cards.append((f"{watch.compacted:,}", METRICS["compacted"].title))
        if watch.scenario is not None and watch.scenario.catch_up_ms is not None:
            cards.append((f"{format_number(watch.scenario.catch_up_ms)} ms", "catch-up time"))
    return cards


def _card(value: str, name: str) -> str:
    return f'<div class="card"><b>{escape(value)}</b><span>{escape(name)}</span></div>'


def _metrics(result: Result) -> str:
    rows = [("operations", f"{result.operations:,}"), ("measured for", f"{result.duration_s:,.3f} s")]
    for name, value in metrics_of(result).items():
        metric = METRICS[name]
        rows.append((escape(metric.title), escape(f"{format_number(value)} {metric.unit}".rstrip())))
    return _table(rows)


def _deliveries(watch: WatchResult) -> str:
    rows = [(name, f"{watch[name]:,}") for name in ("watchers", "streams", "puts", "expected", "delivered")]
    if watch.opening_ms is not None:
        rows.append((METRICS["opening_ms"].title, f"{format_number(watch.opening_ms)} ms"))
    for percentile, value in watch.skew_ms.to_json().items():
        rows.append((f"skew {percentile}", f"{format_number(value)} ms"))
    return _table(rows)


def _table(rows: list[tuple[str, str]]) -> str:
    return (
        "<table>" + "".join(f'<tr><td>{name}</td><td class="n">{value}</td></tr>' for name, value in rows) + "</table>"
    )


def _table_with_header(table: Table) -> str:
    rows = []
    for name, *numbers in table:
        cells = "".join(f'<td class="n">{escape(number)}</td>' for number in numbers)
        rows.append(f"<tr><td>{escape(name)}</td>{cells}</tr>")
    return f"<table>{''.join(rows)}</table>" if rows else ""


def _value(value: Any) -> str:
    return ", ".join(map(str, value)) if isinstance(value, list) else str(value)
