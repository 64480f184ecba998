"""Lazy exports of packages (PEP 562), so that importing a package is cheap.

A package lists them once, in the stub `_lazy_exports.pyi`, with one `from MODULE import NAME as NAME` for each name.
Type checkers, editors and the API reference follow an import of that stub, and `lazy_getattr` reads it at run time.

The library lazy_loader has the same idea. But it cannot read a stub in a zip file or export a name of another package,
and its `__init__.pyi` would have to repeat everything else that an `__init__.py` defines.
"""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Callable
from importlib import import_module
from typing import Any

STUB = "_lazy_exports.pyi"


def read_exports(package: str) -> dict[str, str]:
    """Returns the module of each name in the stub of an imported package."""
    module: Any = sys.modules[package]
    # Unlike `open`, the loader also reads from a zip file, and the mocks of a user's test do not reach it.
    stub = module.__spec__.loader.get_data(os.sep.join([module.__path__[0], STUB])).decode()
    imports = re.findall(r"^from (\S+) import [(\s]*(\w+) as ", stub, re.MULTILINE)
    return {name: source for source, name in imports}


def lazy_getattr(package: str) -> Callable[[str], Any]:
    """Returns the `__getattr__` of a package, which imports each name of its stub when the name is first used.

    Args:
        package: The package's `__name__`. A name that the stub imports from the package itself is a submodule.
    """
    modules = read_exports(package)

    def load(name: str) -> Any:
        module = modules.get(name)
        if module is None:
            raise AttributeError(f"module {package!r} has no attribute {name!r}")
        return import_module(f"{package}.{name}") if module == package else getattr(import_module(module), name)

    return load
