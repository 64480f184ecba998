"""The HTML page of a comparison: the gate's outcome, the table with a dot for each run, and the settings."""

from __future__ import annotations

from collections.abc import Sequence
from html import escape

from kvcluster.bench.claims import explain_claim, merge_claims
from kvcluster.bench.report.compare import IGNORED_FIELDS, Comparison, Row, Side
from kvcluster.bench.report.html import build_page
from kvcluster.bench.report.notes import describe_environment
from kvcluster.bench.report.plots import BLUE, GRAY, ORANGE
from kvcluster.harness.claims import Claim, Outcome

STRIP_WIDTH = 160
"""The width of a row's strip plot in pixels, from 0 to the highest value."""


def compare_html(comparison: Comparison, gate: Sequence[Claim]) -> str:
    """Renders the page. `gate` has the claims of the --fail-if conditions."""
    a, b = comparison.a, comparison.b
    fragments = [f'<p class="bad">{escape(warning)}</p>' for warning in comparison.warnings()]
    for claim in merge_claims(gate):
        style = "" if claim.outcome is Outcome.PASSED else ' class="bad"'
        fragments.append(f"<p{style}>{claim.outcome.capitalize()}: {escape(explain_claim(claim))}.</p>")
    fragments += [
        f'<table><tr><th>metric</th><th style="color: {BLUE}; text-align: right">{escape(a.name)}</th>',
        f'<th style="color: {ORANGE}; text-align: right">{escape(b.name)}</th>',
        "<th>ratio</th><th></th><th>each run, from 0</th></tr>",
        *map(_table_row, comparison.list_shown_rows()),
        "</table>",
        *(f'<p class="note">{escape(note)}</p>' for note in comparison.notes()),
        *_describe_side(a),
        *_describe_side(b),
    ]
    return build_page(f"kvcluster bench {a.runs[0].workload}: {a.name} and {b.name}", fragments)


def _table_row(row: Row) -> str:
    title, *numbers, verdict = map(escape, row.cells())
    cells = "".join(f'<td class="n">{number}</td>' for number in numbers)
    verdict = verdict if verdict in ("same", "inconclusive") else f"<b>{verdict}</b>"
    return f"<tr><td>{title}</td>{cells}<td>{verdict}</td><td>{_strip_plot(row)}</td></tr>"


def _strip_plot(row: Row) -> str:
    highest = max(*row.a.values, *row.b.values) or 1
    dots = "".join(
        f'<circle cx="{value / highest * STRIP_WIDTH:.1f}" cy="{y}" r="3" fill="{color}" fill-opacity=".7"/>'
        for spread, y, color in ((row.a, 5, BLUE), (row.b, 13, ORANGE))
        for value in spread.values
    )
    axis = f'<path d="M0 0V18" stroke="{GRAY}"/>'
    return f'<svg width="{STRIP_WIDTH + 8}" height="18" viewBox="-4 0 {STRIP_WIDTH + 8} 18">{axis}{dots}</svg>'


def _describe_side(side: Side) -> list[str]:
    """Returns the section with the server, the host and the settings of a side's first run."""
    run = side.runs[0]
    plan = run.plan.to_json()
    origin = " · ".join(filter(None, (", ".join(run.plan.endpoints), run.started_at, run.tool)))
    settings = ", ".join(f"{name}={value}" for name, value in plan.items() if name not in IGNORED_FIELDS)
    return [
        f"<h2>{escape(side.name)}</h2>",
        *(f'<p class="note">{escape(line)}</p>' for line in (origin, *describe_environment(run))),
        f'<details class="note"><summary>Plan</summary>{escape(settings)}</details>',
    ]
