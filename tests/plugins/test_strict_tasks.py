"""The plugin that fails our tests for unexpected ERROR records and leftover tasks."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

import pytest

from tests.helpers.processes import PYTEST

TESTS = """
import asyncio, logging, pytest
from tests.plugins import strict_tasks

strict_tasks.LAST_TASKS_S = 0

def test_unexpected(): logging.getLogger("any").error("broken")

@pytest.mark.logs_errors("broken")
def test_expected(): logging.getLogger("any").error("broken")

@pytest.mark.logs_errors("something else")
def test_another(): logging.getLogger("any").error("broken")

async def test_leftover(): asyncio.create_task(asyncio.sleep(1000))

async def test_awaited(): await asyncio.create_task(asyncio.sleep(0))
"""
GARBAGE = """
import gc, logging, pytest

gc.disable()

class Cycle:
    def __init__(self): self.itself = self
    def __del__(self): {finalizer}

@pytest.fixture(scope="module")
def cycle(): return Cycle()

def test_leaves_garbage(cycle): pass

def test_last(): pass
"""


def run_tests(directory: Path, tests: str, *options: str) -> str:
    """Runs a module of tests with the settings of this project, and returns pytest's report."""
    (directory / "test_examples.py").write_text(tests)
    root = Path(__file__).parents[2]
    command = [*PYTEST, "-c", root / "pyproject.toml", "--rootdir", directory, *options, directory]
    return subprocess.run(command, cwd=root, capture_output=True, text=True, check=False).stdout


def test_unexpected_errors_and_leftover_tasks_fail_their_tests(tmp_path: Path):
    output = run_tests(tmp_path, TESTS)
    assert re.findall(r"ERROR at teardown of test_(\w+)", output) == ["unexpected", "another", "leftover"], output


@pytest.mark.integration
@pytest.mark.parametrize("finalizer", ["logging.error('broken')", "raise ValueError('broken')"])
def test_an_error_in_the_finalizer_of_uncollected_garbage_fails_the_last_test(tmp_path: Path, finalizer: str):
    output = run_tests(tmp_path, GARBAGE.format(finalizer=finalizer), "-n", "1")
    assert "ERROR at teardown of test_last" in output and "broken" in output, output
