"""The packages that are grouped by subject stay so, and so do the targets of the Makefile."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
MAX_ENTRIES = 20
"""A listing of this length fits on one screen."""


@pytest.mark.parametrize("package", ["scheduler", "nodes/simulated", "server/http"])
def test_a_grouped_package_has_no_large_directory(package: str):
    directories = [path.parent for path in (ROOT / "apiserver" / package).rglob("__init__.py")]
    assert directories
    for directory in directories:
        entries = [*directory.glob("*.py"), *directory.glob("*.pyi"), *directory.glob("*/__init__.py")]
        assert len(entries) <= MAX_ENTRIES, f"group the modules of {directory} by subject"


def test_make_help_shows_each_target_once_and_the_daily_ones_first():
    output = subprocess.check_output(["make", "help"], cwd=ROOT, text=True)
    shown = re.findall(r"^  make (\S+)", output, re.MULTILINE)
    defined = set(re.findall(r"^([a-z-]+):", (ROOT / "Makefile").read_text(), re.MULTILINE))
    assert sorted(shown) == sorted(defined)
    assert shown[:5] == ["up", "test", "integration", "lint", "docs"]
