"""Each public name is in a guide, an example or a test, because the version policy promises to keep every one of them."""

from __future__ import annotations

import inspect
import re
from importlib import import_module
from pathlib import Path

import pytest

pytestmark = pytest.mark.integration  # it imports the applications

ROOT = Path(__file__).resolve().parents[2]
SOURCES = ("README.md", "docs/*.md", "examples/**/*.md", "examples/**/*.py", "tests/**/*.py")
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


def test_each_public_name_is_in_a_guide_an_example_or_a_test():
    reference = "".join(path.read_text() for path in sorted(ROOT.glob("docs/api/*.md")))
    modules = [import_module(name) for name in re.findall(r"^::: (\S+)", reference, re.MULTILINE)]
    assert modules
    words = read_words()
    unused = []
    for module in modules:
        for name in module.__all__:
            if name not in words and not is_error_class(getattr(module, name)):
                unused.append(f"{module.__name__}.{name}")
    assert not unused, f"show these names in a guide, or remove them from __all__: {', '.join(unused)}"
