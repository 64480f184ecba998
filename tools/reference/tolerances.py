"""Builds the list of the tolerances of `explore` from their table, apiserver/explore/tolerances.py."""

from __future__ import annotations

from apiserver.explore.tolerances import TOLERANCES, Effect, Tolerance
from tools.reference.pages import format_page, format_text

PAGE = "explore-tolerance-list.md"
INTRODUCTION = """\
A [tolerance](explore-tolerances.md#tolerances) is a built-in rule of explore for a difference that is usually harmless. Each
heading below is the id of one tolerance, which the report prints and `--disable-tolerance` takes.
[Terms in the report](explore-reference.md#terms-in-the-report) explains words such as *reference run* and *property check*."""
HEADINGS = {Effect.IGNORE: "Differences that are ignored", Effect.WARN: "Differences that are warnings"}


def build_pages() -> dict[str, str]:
    blocks = [INTRODUCTION]
    for effect, heading in HEADINGS.items():
        blocks.append(f"## {heading}")
        blocks += [_format_entry(tolerance) for tolerance in TOLERANCES.values() if tolerance.effect is effect]
    return {PAGE: format_page("Explore: the list of tolerances", *blocks)}


def _format_entry(tolerance: Tolerance) -> str:
    fields = {
        "Condition": tolerance.condition,
        "Reason": tolerance.reason,
        "Example": tolerance.example,
        "Details": tolerance.details,
        "Not covered": tolerance.not_covered,
    }
    items = [f"- {label}: {format_text(text)}" for label, text in fields.items() if text]
    return "\n".join([f"### `{tolerance.id}`", "", *items])
