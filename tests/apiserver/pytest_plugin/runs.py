"""Runs pytest with a small test suite, in the process of the calling test or in a new one."""

from __future__ import annotations

import io
import subprocess
import sys
from contextlib import redirect_stderr, redirect_stdout
from pathlib import Path

import pytest

from tests.helpers.processes import PYTEST

SETTINGS = """[pytest]
asyncio_mode = auto
asyncio_default_fixture_loop_scope = function
addopts = --import-mode=importlib --capture=sys -p no:unraisableexception
    --disable-plugin-autoload -p apiserver.pytest_plugin -p pytest_asyncio.plugin
"""
PRELUDE = """
import json
from urllib.request import Request, urlopen

import pytest

POD = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web"}, "spec": {"containers": [{"name": "a", "image": "b"}]}}

def create_as_another_client(kube):
    headers = {"Content-Type": "application/json", "User-Agent": "another-client"}
    urlopen(Request(kube.url + "/api/v1/namespaces/default/pods", json.dumps(POD).encode(), headers)).close()
"""


def _write_suite(directory: Path, suite: str) -> None:
    (directory / "test_suite.py").write_text(PRELUDE + suite)
    (directory / "pytest.ini").write_text(SETTINGS)


def run_pytest_process(directory: Path, suite: str, *options: str) -> str:
    """Like `run_pytest`, but in a new process, which has imported nothing of ours yet."""
    _write_suite(directory, suite)
    command = [*PYTEST, str(directory), *options]
    result = subprocess.run(command, cwd=Path(__file__).parents[3], capture_output=True, text=True, check=False)
    return f"{result.stdout}{result.stderr}\nexit code {result.returncode}"


def run_pytest(directory: Path, suite: str, *options: str) -> str:
    """Runs pytest with this module of tests, and returns its report and its exit code."""
    _write_suite(directory, suite)
    for name in ("test_suite", "conftest"):  # those of an earlier run
        sys.modules.pop(name, None)
    with redirect_stdout(io.StringIO()) as report, redirect_stderr(report):
        code = pytest.main([str(directory), *options])
    return f"{report.getvalue()}\nexit code {code:d}"
