"""The pytest plugin with which `make integration` does not import the files that have no integration test.

These are half of all files, and each worker would collect them. tests/without_integration.py, which does import them, fails if
one of them has an integration test after all.
"""

from __future__ import annotations

import re
from pathlib import Path

MAY_MARK = re.compile(r"integration|divide_seeds|each_protocol")
"""The marker, and the helpers that apply it."""


def may_have_integration_tests(path: Path) -> bool:
    """Looks at a test file, and at the fixtures in the conftest.py beside it."""
    files = [path, path.with_name("conftest.py")]
    return any(file.exists() and MAY_MARK.search(file.read_text(encoding="utf-8")) for file in files)


def pytest_ignore_collect(collection_path: Path) -> bool | None:
    if collection_path.match("test_*.py") and not may_have_integration_tests(collection_path):
        return True
    return None  # pytest's own rules decide
