"""The markers `integration` and `slow`, and the name of its file, decide which target runs a test."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

import pytest

from tests.helpers.processes import RUN_PYTEST


@pytest.mark.integration
def test_make_test_and_make_integration_divide_the_tests_between_them(tmp_path: Path):
    (tmp_path / "test_mixed.py").write_text(
        "import pytest\n"
        "from tests.helpers.repetitions import integration_after\n"
        "@pytest.mark.parametrize('seed', integration_after(1, range(2)))\n"
        "def test_seed(seed): pass\n"
    )
    (tmp_path / "test_whole_integration.py").write_text(
        "import pathlib\npathlib.Path('imported').touch()\ndef test_browser(): pass\n"
    )
    (tmp_path / "test_plain.py").write_text("def test_cheap(): pass\n")

    def collect(*options: str) -> list[str]:
        command = [
            *RUN_PYTEST,
            "--disable-plugin-autoload",
            "--collect-only",
            "-p",
            "tests.plugins.integration_files",
            *options,
        ]
        return re.findall(r"\.py::(\S+)", subprocess.check_output(command, cwd=tmp_path, text=True))

    assert collect("-p", "tests.plugins.without_integration") == ["test_seed[0]", "test_cheap"]
    assert not (tmp_path / "imported").exists()
    assert collect("-m", "integration") == ["test_seed[1]", "test_browser"]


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
