"""The plugin that fails our tests for unexpected ERROR records and leftover tasks."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

TESTS = """
import asyncio, logging, pytest
from tests import strict_tasks

strict_tasks.LAST_TASKS_S = 0

def test_unexpected(): logging.getLogger("any").error("broken")

@pytest.mark.logs_errors("broken")
def test_expected(): logging.getLogger("any").error("broken")

@pytest.mark.logs_errors("something else")
def test_another(): logging.getLogger("any").error("broken")

async def test_leftover(): asyncio.create_task(asyncio.sleep(1000))

async def test_awaited(): await asyncio.create_task(asyncio.sleep(0))
"""


def test_unexpected_errors_and_leftover_tasks_fail_their_tests(tmp_path: Path):
    (tmp_path / "test_examples.py").write_text(TESTS)
    root = Path(__file__).parents[1]
    command = [sys.executable, "-m", "pytest", "-c", root / "pyproject.toml", "--rootdir", tmp_path, tmp_path]
    output = subprocess.run(command, cwd=root, capture_output=True, text=True, check=False).stdout
    assert re.findall(r"ERROR at teardown of test_(\w+)", output) == ["unexpected", "another", "leftover"], output
