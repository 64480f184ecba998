"""The helpers that all tests share: ports, the timeout and the marker `integration`."""

from __future__ import annotations

import re
import runpy
import subprocess
import sys
from pathlib import Path

import pytest

from tests import waiting
from tests.ports import free_ports
from tests.processes import RUN_PYTEST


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


def test_make_test_and_make_integration_divide_the_tests_between_them(tmp_path: Path):
    (tmp_path / "test_mixed.py").write_text(
        "import pytest\n"
        "from tests.repetitions import integration_after\n"
        "@pytest.mark.parametrize('seed', integration_after(1, range(2)))\n"
        "def test_seed(seed): pass\n"
    )
    (tmp_path / "test_whole.py").write_text(
        "import pathlib, pytest\n"
        "pytestmark = pytest.mark.integration\n"
        "pathlib.Path('imported').touch()\n"
        "def test_browser(): pass\n"
    )

    def collect(*options: str) -> list[str]:
        command = [*RUN_PYTEST, "--disable-plugin-autoload", "--collect-only", *options]
        return re.findall(r"\.py::(\S+)", subprocess.check_output(command, cwd=tmp_path, text=True))

    assert collect("-p", "tests.without_integration") == ["test_seed[0]"]
    assert not (tmp_path / "imported").exists()
    assert collect("-m", "integration") == ["test_seed[1]", "test_browser"]
