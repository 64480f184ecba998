"""Lazy exports of packages (PEP 562), so that importing a package is cheap."""

from __future__ import annotations

import re
import sys
from collections.abc import Callable
from functools import cache
from importlib import import_module
from typing import Any

_IMPORT = re.compile(r"^    from ([\w.]+) import (?:\(([^)]*)\)|(.*))", re.MULTILINE)


def lazy_getattr(package: str) -> Callable[[str], Any]:
    """Returns the `__getattr__` of a package, which imports each exported name when it is first used.

    The exports are listed once: as the imports under `if TYPE_CHECKING:` in the package's `__init__.py`. Type checkers and
    editors read them there, and so does this function.
    """

    def load(name: str) -> Any:
        module = _find_exports(package).get(name)
        if module is None:
            raise AttributeError(f"module {package!r} has no attribute {name!r}")
        return import_module(f"{package}.{name}") if module == package else getattr(import_module(module), name)

    return load


@cache
def _find_exports(package: str) -> dict[str, str]:
    """Maps each exported name to its module. Uses a regex, because importing `ast` would take longer than the package."""
    with open(str(sys.modules[package].__file__), encoding="utf-8") as file:
        block = file.read().partition("\nif TYPE_CHECKING:")[2]
    return {name: module for module, *lists in _IMPORT.findall(block) for name in re.findall(r"\w+", "".join(lists))}
