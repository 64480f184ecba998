"""Lazy exports of packages (PEP 562), so that importing a package is cheap."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from importlib import import_module
from typing import Any


def lazy_getattr(package: str, exports: Mapping[str, Sequence[str]]) -> Callable[[str], Any]:
    """Returns the `__getattr__` of a package, which imports each exported name when it is first used.

    Type checkers and editors cannot follow this, so the package repeats its exports as imports under `if TYPE_CHECKING:`.
    tests/architecture/test_lazy.py keeps the two equal.

    Args:
        package: The package's `__name__`.
        exports: The exported names, by the module that defines them. The package itself exports submodules.
    """
    modules = {name: module for module, names in exports.items() for name in names}

    def load(name: str) -> Any:
        module = modules.get(name)
        if module is None:
            raise AttributeError(f"module {package!r} has no attribute {name!r}")
        return import_module(f"{package}.{name}") if module == package else getattr(import_module(module), name)

    return load
