"""Packages that serve all kinds alike contain no rules for single kinds: no string in them names a kind."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from apiserver.objects.kinds.builtin import BUILTIN

ROOT = Path(__file__).resolve().parents[2]
PLURALS = {resource.plural for resource in BUILTIN} - {"namespaces"}  # part of the path of every namespaced object
NAMED = re.compile(f"({'|'.join(sorted(PLURALS))})([./].*)?")
"""The plural name of a kind, alone or with its group or a subresource."""


def named_kinds(path: Path) -> Iterator[str]:
    for node in ast.walk(ast.parse(path.read_text(), str(path))):
        if isinstance(node, ast.Constant) and isinstance(node.value, str) and NAMED.fullmatch(node.value):
            yield f"{path.relative_to(ROOT)}:{node.lineno}: {node.value!r}"


@pytest.mark.parametrize("package", ["objects/meta", "server/http", "server/registry", "server/storage"])
def test_packages_for_all_kinds_name_no_kind(package: str):
    paths = sorted((ROOT / "apiserver" / package).rglob("*.py"))
    assert paths
    found = [each for path in paths for each in named_kinds(path)]
    assert not found, "\n".join(found)
