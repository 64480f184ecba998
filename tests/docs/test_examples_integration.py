"""The Python tests in examples/ pass when a reader runs them."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from tests.helpers.processes import RUN_PYTEST

EXAMPLES = Path(__file__).resolve().parents[2] / "examples"
NEED_EXPLORE = ["faulty_operators", "website_operator"]
"""The examples that tests/apiserver/explore/test_examples_integration.py runs."""


def list_files_with(text: str) -> list[str]:
    return sorted(str(path.relative_to(EXAMPLES)) for path in EXAMPLES.rglob("test_*.py") if text in path.read_text())


def run_examples(*arguments: str) -> None:
    run = subprocess.run(
        [*RUN_PYTEST, "-p", "tests.plugins.strict_skips", *arguments], cwd=EXAMPLES, capture_output=True, text=True
    )
    assert run.returncode == 0, run.stdout + run.stderr


@pytest.mark.timeout(900)  # a whole suite in one test: with 16 workers on two cores, it takes more than 300 s
@pytest.mark.parametrize("options", [[], ["-m", "alone", *list_files_with("mark.alone")]])
def test_the_examples_pass(options: list[str]):
    run_examples(*options, *(f"--ignore={directory}" for directory in NEED_EXPLORE))
