"""Lazy exports of packages (PEP 562), and lazy base classes, so that importing a package is cheap."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from importlib import import_module
from typing import Any


def lazy_getattr(package: str, exports: Mapping[str, Sequence[str]]) -> Callable[[str], Any]:
    """Returns the `__getattr__` of a package, which imports each exported name when it is first used.

    Type checkers and editors cannot follow this, so the package repeats its exports as imports under `if TYPE_CHECKING:`.
    tests/architecture/test_architecture_lazy.py keeps the two equal.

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


def lazy_mixin(module: str, name: str, methods: Sequence[str]) -> type:
    """Returns a stand-in for a base class, which imports the class when one of its methods is first looked up.

    Import the class itself under `if TYPE_CHECKING:`.

    Args:
        module: The module that defines the class.
        name: The name of the class.
        methods: The names of all of its methods.
    """

    class LazyMethod:
        def __init__(self, method: str) -> None:
            self._method = method

        def __get__(self, instance: object, owner: type | None = None) -> Any:
            return vars(getattr(import_module(module), name))[self._method].__get__(instance, owner)

    return type(name, (), {method: LazyMethod(method) for method in methods})
