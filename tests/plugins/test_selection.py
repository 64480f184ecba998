"""The helpers that all tests share: ports, the timeout, and the markers `integration` and `slow`."""

from __future__ import annotations

import re
import runpy
import subprocess
import sys
from pathlib import Path

import pytest

from tests.helpers import waiting
from tests.helpers.ports import free_ports
from tests.helpers.processes import RUN_PYTEST


@pytest.mark.integration
def test_no_other_process_gets_a_port_on_which_nobody_listens_yet():
    (port,) = free_ports(1)
    code = f"from tests.helpers.ports import reserve; print(reserve({port}))"
    assert subprocess.check_output([sys.executable, "-c", code], text=True) == "False\n"


def test_a_variable_shortens_the_timeout(monkeypatch):
    monkeypatch.setenv("KVCLUSTER_TEST_WAIT_S", "7")
    assert runpy.run_path(waiting.__file__)["WAIT_S"] == 7


@pytest.mark.parametrize("setting", ["0", "-1", "1.5", "10s"])
def test_a_bad_timeout_is_rejected(monkeypatch, setting):
    monkeypatch.setenv("KVCLUSTER_TEST_WAIT_S", setting)
    with pytest.raises(ValueError, match=f"KVCLUSTER_TEST_WAIT_S must be a positive .*, not '{setting}'"):
        runpy.run_path(waiting.__file__)


@pytest.mark.integration
def test_make_test_and_make_integration_divide_the_tests_between_them(tmp_path: Path):
    (tmp_path / "test_mixed.py").write_text(
        "import pytest\n"
        "from tests.helpers.repetitions import integration_after\n"
        "@pytest.mark.parametrize('seed', integration_after(1, range(2)))\n"
        "def test_seed(seed): pass\n"
    )
    (tmp_path / "test_whole.py").write_text(
        "import pathlib, pytest\n"
        "pytestmark = pytest.mark.integration\n"
        "pathlib.Path('imported').touch()\n"
        "def test_browser(): pass\n"
    )
    (tmp_path / "test_plain.py").write_text("def test_cheap(): pass\n")

    def collect(*options: str) -> list[str]:
        command = [*RUN_PYTEST, "--disable-plugin-autoload", "--collect-only", *options]
        return re.findall(r"\.py::(\S+)", subprocess.check_output(command, cwd=tmp_path, text=True))

    assert collect("-p", "tests.plugins.without_integration") == ["test_seed[0]", "test_cheap"]
    assert not (tmp_path / "imported").exists()
    (tmp_path / "test_plain.py").write_text("raise AssertionError('imported')\n")
    assert collect("-p", "tests.plugins.only_integration", "-m", "integration") == ["test_seed[1]", "test_browser"]


@pytest.mark.integration
@pytest.mark.parametrize(
    ("markers", "plugin", "message"),
    [
        ("from marks import pytestmark", "tests.plugins.without_integration", "`make integration` ignores this file"),
        (
            "pytestmark = pytest.mark.integration\npytestmark = []",
            "tests.plugins.only_integration",
            "`make test` ignores this file",
        ),
    ],
)
def test_each_target_fails_for_a_test_that_the_other_would_miss(
    tmp_path: Path, markers: str, plugin: str, message: str
):
    (tmp_path / "marks.py").write_text("import pytest\npytestmark = pytest.mark.integration\n")
    (tmp_path / "test_hidden.py").write_text(f"import pytest\n{markers}\ndef test_hidden(): pass\n")
    command = [*RUN_PYTEST, "--disable-plugin-autoload", "--collect-only", "-p", plugin]
    collected = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True)
    assert collected.returncode != 0
    assert message in collected.stdout


@pytest.mark.integration
def test_a_slow_test_needs_a_smaller_form_that_ci_runs(tmp_path: Path):
    (tmp_path / "test_other.py").write_text("def test_elsewhere(): pass\n")
    (tmp_path / "test_sizes.py").write_text(
        "import pytest\n"
        "slow = pytest.mark.slow\n"
        "def test_small(): pass\n"
        "@pytest.mark.third_party\ndef test_spark(): pass\n"
        "@pytest.mark.parametrize('seed', [0, pytest.param(1, marks=slow)])\ndef test_seeds(seed): pass\n"
        "@slow(of='test_small')\ndef test_large(): pass\n"
        "@slow(of='test_other.py::test_elsewhere')\ndef test_large_here(): pass\n"
        "@slow\ndef test_alone(): pass\n"
        "@slow(of='test_large')\ndef test_of_a_slow_one(): pass\n"
        "@slow(of='test_spark')\ndef test_of_a_third_party_one(): pass\n"
        "@slow(of='test_other.py::test_small')\ndef test_of_nothing(): pass\n"
    )
    command = [*RUN_PYTEST, "--disable-plugin-autoload", "--collect-only", "-p", "tests.plugins.slow_tests"]
    report = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True).stdout
    assert "): test_alone, test_of_a_slow_one, test_of_a_third_party_one, test_of_nothing\n" in report, report
