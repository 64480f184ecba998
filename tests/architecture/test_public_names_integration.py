"""Each public name has a docstring, and is in a guide, an example or a test: the version policy promises to keep it."""

from __future__ import annotations

import inspect
import re
from collections.abc import Iterator
from functools import cached_property
from importlib import import_module
from pathlib import Path
from types import ModuleType

ROOT = Path(__file__).resolve().parents[2]
SOURCES = ("README.md", "docs/*.md", "docs/reference/*.md", "examples/**/*.md", "examples/**/*.py", "tests/**/*.py")
"""The reference in docs/api is left out, because it is generated from the public names."""


def read_words() -> set[str]:
    words: set[str] = set()
    for pattern in SOURCES:
        for path in ROOT.glob(pattern):
            if path != Path(__file__).resolve():
                words.update(re.findall(r"\w+", path.read_text()))
    return words


def is_error_class(export: object) -> bool:
    """A caller must be able to catch any error by its class, even a rare one."""
    return inspect.isclass(export) and issubclass(export, BaseException)


def import_public_modules() -> list[ModuleType]:
    reference = "".join(path.read_text() for path in sorted(ROOT.glob("docs/api/*.md")))
    modules = [import_module(name) for name in re.findall(r"^::: (\S+)", reference, re.MULTILINE)]
    assert modules
    return modules


def list_methods_and_properties(cls: type) -> Iterator[str]:
    """Yields the public names that a class, or one of its bases in this project, defines as a method or a property."""
    for base in cls.__mro__:
        if base.__module__.startswith(("kvcluster", "apiserver")):
            for name, member in vars(base).items():
                is_property = isinstance(member, property | cached_property)
                if not name.startswith("_") and (is_property or inspect.isroutine(member)):
                    yield name


def test_help_shows_a_docstring_for_each_public_class_function_method_and_property():
    """`make lint` reads the source. But a wrapper, such as a blocking form, can lose a docstring at run time."""
    undocumented = set()
    for module in import_public_modules():
        for name in module.__all__:
            export = getattr(module, name)
            # help() shows the inherited docstring of a method, but not that of a class.
            if (inspect.isclass(export) or inspect.isroutine(export)) and not export.__doc__:
                undocumented.add(name)
            if inspect.isclass(export):
                for member in list_methods_and_properties(export):
                    if not inspect.getdoc(getattr(export, member)):
                        undocumented.add(f"{name}.{member}")
    assert sorted(undocumented) == []


def test_each_public_name_is_in_a_guide_an_example_or_a_test():
    words = read_words()
    unused = []
    for module in import_public_modules():
        if module.__name__ == "apiserver.objects.api":
            continue  # Kubernetes decides which names it has; tests/apiserver/objects/test_api.py checks them
        for name in module.__all__:
            if name not in words and not is_error_class(getattr(module, name)):
                unused.append(f"{module.__name__}.{name}")
    assert not unused, f"show these names in a guide, or remove them from __all__: {', '.join(unused)}"
