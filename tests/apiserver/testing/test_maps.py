"""The docstring of `apiserver.testing`, and that of each of its packages, has a line for each module."""

from __future__ import annotations

import ast
from pathlib import Path

import pytest

TESTING = Path(__file__).parents[3] / "apiserver/testing"


@pytest.mark.parametrize("init", sorted(TESTING.rglob("__init__.py")), ids=lambda init: init.parent.name)
def test_the_map_of_a_package_names_all_its_modules(init: Path):
    docstring = ast.get_docstring(ast.parse(init.read_text())) or ""
    mapped = {line.split()[0] for line in docstring.splitlines() if line.strip()}
    modules = {path.stem for path in init.parent.glob("*.py") if path != init}
    packages = {f"{path.parent.name}/" for path in init.parent.glob("*/__init__.py")}
    assert not (modules | packages) - mapped
