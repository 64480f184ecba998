"""The helpers that all tests share: ports, the timeout and the marker `process`."""

from __future__ import annotations

import runpy
import subprocess
import sys
from pathlib import Path

import pytest

from tests import waiting
from tests.ports import free_ports
from tests.processes import RUN_PYTEST


@pytest.mark.process
def test_no_other_process_gets_a_port_on_which_nobody_listens_yet():
    (port,) = free_ports(1)
    code = f"from tests.ports import reserve; print(reserve({port}))"
    assert subprocess.check_output([sys.executable, "-c", code], text=True) == "False\n"


def test_a_variable_shortens_the_timeout(monkeypatch):
    monkeypatch.setenv("KVCLUSTER_TEST_WAIT_S", "7")
    assert runpy.run_path(waiting.__file__)["WAIT_S"] == 7


@pytest.mark.parametrize("setting", ["0", "-1", "1.5", "10s"])
def test_a_bad_timeout_is_rejected(monkeypatch, setting):
    monkeypatch.setenv("KVCLUSTER_TEST_WAIT_S", setting)
    with pytest.raises(ValueError, match=f"KVCLUSTER_TEST_WAIT_S must be a positive .*, not '{setting}'"):
        runpy.run_path(waiting.__file__)


@pytest.mark.process
def test_a_test_that_starts_a_process_needs_the_marker(tmp_path: Path):
    (tmp_path / "test_it.py").write_text(
        "import os, pytest, subprocess\n"
        "def test_unmarked(): subprocess.run(['true'])\n"
        "def test_fork(): os.waitpid(os.fork() or os._exit(0), 0)\n"
        "@pytest.mark.process\n"
        "def test_marked(): subprocess.run(['true'])\n"
        "def test_in_process(): pass\n"
    )
    command = [*RUN_PYTEST, "--disable-plugin-autoload", "-p", "tests.process_marker"]
    report = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True).stdout
    assert "2 failed, 2 passed" in report and "needs @pytest.mark.process, because it starts ['true']" in report, report
