"""Tells from the text of a test file whether `make test` or `make integration` can leave it out without importing it.

The text can mislead. So the target that does import such a file checks that the other one has missed no test.
"""

from __future__ import annotations

import re
from pathlib import Path

MARKS_WHOLE_FILE = re.compile(r"^pytestmark = (\[\s*)?pytest\.mark\.integration\b", re.MULTILINE)
"""In a list of several markers, `integration` must be the first. Otherwise the file is imported, and then deselected."""
MAY_MARK = re.compile(r"integration|divide_seeds|each_protocol")
"""The marker, and the helpers that apply it."""


def has_only_integration_tests(path: Path) -> bool:
    return MARKS_WHOLE_FILE.search(path.read_text(encoding="utf-8")) is not None


def may_have_integration_tests(path: Path) -> bool:
    """Looks at a test file, and at the fixtures in the conftest.py beside it."""
    files = [path, path.with_name("conftest.py")]
    return any(file.exists() and MAY_MARK.search(file.read_text(encoding="utf-8")) for file in files)
