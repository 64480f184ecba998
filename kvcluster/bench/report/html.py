"""The HTML report of a result: metrics, plots, errors and settings, in one file without scripts."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from html import escape
from typing import Any

from kvcluster.bench.doubts import explain_doubts
from kvcluster.bench.report.metrics import METRICS, describe_backlog, describe_environment, format_number, metrics_of
from kvcluster.bench.report.plots import draw_svgs
from kvcluster.bench.report.scenario import describe_scenario, watch_warnings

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


def build_html(result: Mapping[str, Any]) -> str:
    """Renders the HTML report. Raises PlotsMissingError."""
    plan = result.get("plan", {})
    servers = ", ".join(plan.get("endpoints", [])) or str(plan.get("kubeconfig", ""))
    fragments = [
        f'<p class="when">{escape(servers)} · {escape(str(result.get("started_at", "")))} '
        f"· {escape(str(result.get('tool', '')))}</p>",
    ]
    if result.get("interrupted"):
        fragments.append(
            f'<p class="bad">Interrupted: {escape(result["interrupted"])}. The results below are partial.</p>'
        )
    fragments += [f'<p class="bad">{escape(warning)}</p>' for warning in explain_doubts(result)]
    fragments += ['<div class="cards">', *(_card(*card) for card in _cards(result)), "</div>"]
    generator = result.get("generator", {})
    notes = [*describe_backlog(result), *_watch_notes(result.get("watch") or {}), *describe_environment(result)]
    if "longest_delay_ms" in generator:
        delay = f"{format_number(generator['longest_delay_ms'])} ms"
        notes.append(f"Longest delay of the load generator itself: {delay}. The latencies include it.")
    fragments += [f'<p class="note">{escape(note)}</p>' for note in notes]
    fragments += ['<h2>Over time</h2><div class="plots">', *draw_svgs(result), "</div>"]
    fragments += ["<h2>Metrics</h2>", _metrics(result)]
    if watch := result.get("watch"):
        fragments += ["<h2>Deliveries</h2>", _deliveries(watch)]
    if result["errors"]:
        rows = sorted(result.get("error_messages", {}).items(), key=lambda item: -item[1])
        fragments += ["<h2>Errors</h2>", _table([(escape(text), f"{count:,}") for text, count in rows])]
    if plan:
        fragments += ["<h2>Plan</h2>", _table([(escape(name), escape(_value(value))) for name, value in plan.items()])]
    return build_page(f"kvcluster bench {result['workload']}", fragments)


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


def _watch_notes(watch: Mapping[str, Any]) -> list[str]:
    return ([describe_scenario(watch["scenario"])] if watch.get("scenario") else []) + watch_warnings(watch)


def _cards(result: Mapping[str, Any]) -> list[tuple[str, str]]:
    latency = result["latency_ms"]
    cards = [
        (f"{result['throughput']:,.0f}/s", result["unit"]),
        (f"{format_number(latency['p50'])} ms", "p50"),
        (f"{format_number(latency['p99'])} ms", "p99"),
        (f"{format_number(latency['max'])} ms", "slowest"),
        (f"{result['errors']:,}", "errors"),
    ]
    if watch := result.get("watch"):
        cards.append(
            (f"{watch['lost'] + watch['duplicates'] + watch['out_of_order']:,}", "lost, duplicate or out of order")
        )
        if watch.get("compacted"):
            cards.append((f"{watch['compacted']:,}", METRICS["compacted"].title))
        if "catch_up_ms" in (watch.get("scenario") or {}):
            cards.append((f"{format_number(watch['scenario']['catch_up_ms'])} ms", "catch-up time"))
    return cards


def _card(value: str, name: str) -> str:
    return f'<div class="card"><b>{escape(value)}</b><span>{escape(name)}</span></div>'


def _metrics(result: Mapping[str, Any]) -> str:
    rows = [("operations", f"{result.get('operations', 0):,}"), ("measured for", f"{result['duration_s']:,.3f} s")]
    for name, value in metrics_of(result).items():
        metric = METRICS[name]
        rows.append((escape(metric.title), escape(f"{format_number(value)} {metric.unit}".rstrip())))
    return _table(rows)


def _deliveries(watch: Mapping[str, Any]) -> str:
    rows = [(name, f"{watch[name]:,}") for name in ("watchers", "streams", "puts", "expected", "delivered")]
    for name, unit in (("skew_ms", "ms"), ("lag_revisions", "revisions")):
        for percentile, value in watch.get(name, {}).items():
            rows.append((f"{name.split('_')[0]} {percentile}", f"{format_number(value)} {unit}"))
    return _table(rows)


def _table(rows: list[tuple[str, str]]) -> str:
    return (
        "<table>" + "".join(f'<tr><td>{name}</td><td class="n">{value}</td></tr>' for name, value in rows) + "</table>"
    )


def _value(value: Any) -> str:
    return ", ".join(map(str, value)) if isinstance(value, list) else str(value)
