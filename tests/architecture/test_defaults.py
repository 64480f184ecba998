"""No field has a mutable default, which all instances would share. Ruff does not check this for NamedTuple."""

from __future__ import annotations

import ast
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]


@pytest.mark.integration
def test_no_named_tuple_has_a_mutable_default():
    sources = {path: path.read_text() for name in ("kvcluster", "apiserver") for path in (ROOT / name).rglob("*.py")}
    found = [
        f"{path.relative_to(ROOT)}:{field.lineno}"
        for path, source in sources.items()
        if "(NamedTuple" in source
        for node in ast.parse(source).body
        if isinstance(node, ast.ClassDef) and "NamedTuple" in map(ast.unparse, node.bases)
        for field in node.body
        if isinstance(field, ast.AnnAssign) and isinstance(field.value, ast.List | ast.Dict | ast.Set)
    ]
    assert not found, "use () or frozendict():\n" + "\n".join(found)
