"""Minimizes the requests that lead to a difference, by removing requests, fields and items while it remains.

Hypothesis' shrinker does not fit here: it would replay a whole scenario for each attempt.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from copy import deepcopy
from typing import Any

from tests.apiserver.differential.crds.comparison import Comparison, Finding
from tests.apiserver.differential.crds.differences import Difference
from tests.apiserver.differential.crds.scenarios import Request

Path = tuple[Any, ...]
_BODY = Request._fields.index("body")
_ESSENTIAL = ("type", "rule")


def size_of(finding: Finding) -> int:
    return len(json.dumps(finding.requests))


async def replay(comparison: Comparison, requests: list[Request]) -> Difference | None:
    """Sends the requests in a new API group. Returns the difference of the last one, if no earlier one differs."""
    async with comparison.pair() as pair:
        for request in requests[:-1]:
            outcome = await pair.send(request)
            if outcome.difference or outcome.real.content is None:
                return None
        return (await pair.send(requests[-1])).difference


async def minimize(comparison: Comparison, finding: Finding, attempts: int) -> Finding:
    """Returns a smaller finding with the same signature. The largest parts are tried first."""
    needed: set[Path] = set()
    for _ in range(attempts):
        requests = [list(request) for request in deepcopy(finding.requests)]
        parts = [(size, path) for size, path in _removable(requests) if path not in needed]
        if not parts:
            break
        path = max(parts, key=lambda part: part[0])[1]
        parent: Any = requests
        for key in path[:-1]:
            parent = parent[key]
        del parent[path[-1]]
        smaller = [Request(*request) for request in requests]
        difference = await replay(comparison, smaller)
        if difference and difference.signature == finding.difference.signature:
            finding = Finding(smaller, difference)
            needed = {_after_removal(each, path) for each in needed if each[: len(path)] != path}
        else:
            needed.add(path)
    return finding


def _removable(requests: list[list[Any]]) -> Iterator[tuple[int, Path]]:
    """Yields the size and the path of each part that can be removed."""
    for at, fields in enumerate(requests):
        request = Request(*fields)
        if 0 < at < len(requests) - 1:
            yield 2 * len(json.dumps(requests)), (at,)
        if request.name:
            yield from _parts(request.body, (at, _BODY))
            continue
        versions, path = request.body["spec"]["versions"], (at, _BODY, "spec", "versions")
        for index, version in enumerate(versions):
            if not version["storage"]:
                yield len(json.dumps(version)), (*path, index)
            yield from _parts(version["schema"]["openAPIV3Schema"], (*path, index, "schema", "openAPIV3Schema"))


def _parts(value: Any, path: Path) -> Iterator[tuple[int, Path]]:
    if isinstance(value, dict | list):
        for key, inner in value.items() if isinstance(value, dict) else enumerate(value):
            if key not in _ESSENTIAL:
                yield len(json.dumps(inner)), (*path, key)
                yield from _parts(inner, (*path, key))


def _after_removal(path: Path, removed: Path) -> Path:
    """Returns the new path of a part: the items after a removed one move up."""
    *parent, index = removed
    at = len(parent)
    if isinstance(index, int) and len(path) > at and list(path[:at]) == parent and path[at] > index:
        return (*parent, path[at] - 1, *path[at + 1 :])
    return path
