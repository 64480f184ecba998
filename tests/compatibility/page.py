"""Generates the tables of supported Kubernetes APIs and feature gates in docs/compatibility.md.

`python -m tests.compatibility.page` updates the page. A test compares the page with a new result.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from importlib.resources import files
from pathlib import Path
from typing import Any

import orjson

from apiserver.features.support import IMPLEMENTED, INVISIBLE, MISSING
from tests.compatibility.options import probe_options
from tests.compatibility.probes import NO, YES, Prober, Resource, run_server

PAGE = Path(__file__).resolve().parents[2] / "docs" / "compatibility.md"
BEGIN, END = "<!-- {}: begin -->", "<!-- {}: end -->"

ITEM_VERBS = ("create", "get", "list", "watch", "update", "patch", "delete", "deletecollection")
FORMATS = ("table", "metadata", "protobuf")

REASONS = {
    "pods/exec": "except for simple commands, or if a test provides a function for it",
    "pods/attach": "nothing runs in simulated nodes",
    "pods/portforward": "nothing listens in simulated nodes",
    "shardSelector (alpha)": "off by default in Kubernetes, and ignored there, too",
    "application/cbor (alpha)": "off by default in Kubernetes, rejected there, too",
}
"""Why something is not supported."""


def _cell(results: dict[str, str], names: tuple[str, ...]) -> str:
    """Summarizes the results with these names: YES, NO or what is missing."""
    missing = [name if results[name] == NO else f"{name} {results[name]}" for name in names if results[name] != YES]
    if not names:
        return ""
    if not missing:
        return YES
    return NO if all(results[name] == NO for name in names) else f"partly: not {', '.join(missing)}"


def _with_reason(result: str, name: str) -> str:
    reason = REASONS.get(name)
    return f"{result} ({reason})" if reason and result != YES else result


async def render() -> str:
    """Tries everything on a new API server, and returns the tables."""
    async with run_server() as prober:
        return "\n".join([*await _render_resources(prober), "", *await _render_options(prober)])


async def _render_resources(prober: Prober) -> list[str]:
    """Returns a table of the resources of each API group, and a table of everything that they do not fully support."""
    groups: dict[str, list[str]] = {}
    gaps = []
    table = orjson.loads(files("apiserver.objects.kinds").joinpath("resources.json").read_bytes())
    for name, entry in table["resources"].items():
        resource = Resource(name, entry)
        verbs = await prober.verbs(resource)
        formats = await prober.formats(resource)
        cells = {name: _cell(verbs, tuple(verb for verb in ITEM_VERBS if verb in resource.verbs))}
        if formats:
            cells[f"{name} as table, metadata and protobuf"] = _cell(formats, FORMATS)
        supported = []
        for subresource, subresource_verbs in _list_subresources(entry):
            results = await prober.subresource(resource, subresource, subresource_verbs)
            cell = _with_reason(_cell(results, subresource_verbs), f"{resource.plural}/{subresource}")
            cells[f"{name}/{subresource}"] = cell
            if cell == YES:
                supported.append(subresource)
        gaps += [f"| {title} | {cell} |" for title, cell in cells.items() if cell != YES]
        group_version, plural = name.split()
        groups.setdefault(group_version, []).append(f"{plural} ({', '.join(supported)})" if supported else plural)
    lines = ["| API group | resources, and their subresources that work |", "|---|---|"]
    lines += [f"| {group_version} | {', '.join(resources)} |" for group_version, resources in groups.items()]
    return [*lines, "", "| exception | supported |", "|---|---|", *gaps]


def _list_subresources(entry: Any) -> list[tuple[str, tuple[str, ...]]]:
    """The names and verbs of a resource's subresources. For streams and proxies, which allow every method, `get` is enough."""
    streams = ("proxy", "exec", "attach", "portforward")
    found = entry.get("subresources", {}).items()
    return [(name, ("get",) if name in streams else tuple(subresource[1])) for name, subresource in found]


async def _render_options(prober: Prober) -> list[str]:
    lines = ["| options | supported |", "|---|---|"]
    for group, results in (await probe_options(prober)).items():
        lines.append(f"| {group} | {'; '.join(name for name, result in results.items() if result == YES)} |")
        for name, result in results.items():
            if result != YES:
                lines.append(f"| {group}: {name} | {_with_reason(result, name)} |")
    return lines


def render_gates() -> str:
    """Returns the tables of the feature gates that some version enables by default."""
    gates_by_gap: dict[str, list[str]] = {}
    for name, gap in MISSING.items():
        gates_by_gap.setdefault(gap.what, []).append(name)
    lines = ["| missing gate | what is absent |", "|---|---|"]
    lines += [f"| {_list_gates(names)} | {what} |" for what, names in gates_by_gap.items()]
    lines += ["", "| state | gates |", "|---|---|"]
    lines += [f"| implemented | {_list_gates(IMPLEMENTED)} |", f"| invisible to clients | {_list_gates(INVISIBLE)} |"]
    return "\n".join(lines)


def _list_gates(names: Iterable[str]) -> str:
    return ", ".join(f"`{name}`" for name in sorted(names, key=str.lower))


def read_page(section: str = "probes") -> str:
    """The generated tables that a section of the page contains now."""
    return PAGE.read_text().partition(BEGIN.format(section))[2].partition(END.format(section))[0].strip()


def write_page(section: str, text: str) -> None:
    begin, end = BEGIN.format(section), END.format(section)
    head, _, rest = PAGE.read_text().partition(begin)
    PAGE.write_text(f"{head}{begin}\n{text}\n{end}{rest.partition(end)[2]}")


if __name__ == "__main__":
    write_page("probes", asyncio.run(render()))
    write_page("gates", render_gates())
