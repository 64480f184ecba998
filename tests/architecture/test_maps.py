"""If the docstring of a package has a list of its modules, the list is complete."""

from __future__ import annotations

import ast
import re
from pathlib import Path

ROOT = Path(__file__).parents[2]
NAME = r"\w+(?:\.py|/)?"
COLUMN = re.compile(rf"(?:^ *|  )({NAME}(?:, {NAME})*)(?=  |$)", re.M)
"""An entry of a list: one or more names, with at least two spaces or the end of a line on both sides."""


def find_omitted(init: Path) -> set[str]:
    """Returns the modules and packages that a docstring does not name; none if it has no list."""
    docstring = ast.get_docstring(ast.parse(init.read_text())) or ""
    names = {path.stem for path in init.parent.glob("*.py") if not path.stem.startswith("__")}
    names |= {path.parent.name for path in init.parent.glob("*/__init__.py")}
    listed = names & set(re.findall(r"\w+", " ".join(COLUMN.findall(docstring))))
    # A longer name may leave only one space before its description. A sentence names a module as a file.
    mentioned = re.findall(r"^(\w+) |\b(\w+)(?:\.py|/)", docstring, re.M)
    return names - listed - {name for groups in mentioned for name in groups} if len(listed) > 1 else set()


def test_the_map_of_a_package_names_all_its_modules():
    inits = [init for package in ("apiserver", "kvcluster") for init in (ROOT / package).rglob("__init__.py")]
    assert {str(init.parent.relative_to(ROOT)): omitted for init in inits if (omitted := find_omitted(init))} == {}


def test_an_omitted_module_is_found(tmp_path: Path):
    for name in "abcde":
        (tmp_path / f"{name}.py").touch()
    (tmp_path / "__init__.py").write_text('"""Title.\n\na, b  the first two\nc     uses d and e.py\n"""')
    assert find_omitted(tmp_path / "__init__.py") == {"d"}
