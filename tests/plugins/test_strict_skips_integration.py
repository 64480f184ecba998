"""CI is not green if something that its tests need is missing."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
import yaml

ROOT = Path(__file__).resolve().parents[2]
TARGETS = ("test", "integration", "lint", "dist")
"""What .ci/run makes if it has no arguments."""


@pytest.mark.parametrize(
    ("code", "workers", "exit_code"),
    [
        ("def test(): pytest.skip('the kernel has no IPv6')", "0", 0),
        ("def test(): pytest.skip('nginx is not installed')", "1", 1),
        ("pytest.importorskip('a_missing_library')", "1", 1),
        ("def test(): pytest.xfail('nginx is not installed')", "0", 1),
        ("@pytest.mark.xfail\ndef test(): import a_missing_library", "0", 1),
        ("@pytest.mark.xfail(strict=True, run=False)\ndef test(): pass", "0", 1),
        ("@pytest.mark.xfail(strict=True)\ndef test(): assert False", "0", 0),
    ],
)
def test_only_a_listed_reason_may_skip_a_test(tmp_path: Path, code: str, workers: str, exit_code: int):
    (tmp_path / "test_passing.py").write_text("def test(): pass")
    (tmp_path / "test_skipping.py").write_text(f"import pytest\n{code}")
    plugins = ["--disable-plugin-autoload", "-p", "xdist.plugin", "-p", "tests.plugins.strict_skips"]
    command = [sys.executable, "-m", "pytest", *plugins, "-n", workers]
    run = subprocess.run(command, cwd=tmp_path, env={"PYTHONPATH": str(ROOT)}, capture_output=True, text=True)
    assert run.returncode == exit_code, run.stdout + run.stderr
    assert ("CI must not skip" in run.stdout) is bool(exit_code)


def run_ci(
    tmp_path: Path, *targets: str, missing: str = "nothing", failing: str = "nothing"
) -> subprocess.CompletedProcess[str]:
    """Runs .ci/run with stubs, with which make only prints its commands.

    The package `missing` cannot be installed, and the target `failing` fails.
    """
    shutil.copytree(ROOT / ".ci", tmp_path / ".ci")
    stubs = {
        "apt-get": "exit 100",
        "dpkg-query": f'case "$*" in *{missing}) exit 1;; *) printf installed;; esac',
        "git": "true",
        "make": f"""
            printf 'argument of make: %s\\n' "$@"
            case " $* " in *" {failing} "*) exit 2;; esac
            case "$1" in --keep-going) exec {shutil.which("make")} --dry-run --directory "{ROOT}" "$@";; esac
        """,
    }
    for name, script in stubs.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)
    environment = {"PATH": f"{tmp_path}:{os.environ['PATH']}"}
    return subprocess.run([tmp_path / ".ci/run", *targets], env=environment, capture_output=True, text=True)


@pytest.mark.parametrize("targets", [(), ("slow",)])
def test_ci_fails_if_a_debian_package_is_missing(tmp_path: Path, targets: tuple[str, ...]):
    run = run_ci(tmp_path, *targets, missing="faketime")
    assert run.returncode == 1
    assert "CI needs these Debian packages: faketime\n" in run.stderr


@pytest.mark.parametrize("failing", ["nothing", *TARGETS])
def test_ci_runs_all_targets_and_fails_if_any_of_them_fails(tmp_path: Path, failing: str):
    run = run_ci(tmp_path, failing=failing)
    assert (run.returncode == 0) == (failing == "nothing"), run.stderr
    for target in TARGETS:
        assert f"argument of make: {target}\n" in run.stdout


def test_only_the_third_party_tests_need_java(tmp_path: Path):
    for target, exit_code in (("slow", 0), ("third-party", 1)):
        (tmp_path / target).mkdir()
        assert run_ci(tmp_path / target, target, missing="default-jre-headless").returncode == exit_code


@pytest.mark.parametrize("targets", [(), ("slow", "third-party", "test-fast")])
def test_each_run_of_the_tests_in_ci_fails_on_a_skip(tmp_path: Path, targets: tuple[str, ...]):
    commands = [line for line in run_ci(tmp_path, *targets).stdout.splitlines() if "-m pytest" in line]
    assert len(commands) == (len(targets) or 2)
    assert all("-p tests.plugins.strict_skips" in command for command in commands)


@pytest.mark.parametrize("workflow", sorted(ROOT.glob(".github/workflows/*.yml")), ids=lambda path: path.name)
def test_each_job_on_linux_calls_the_script(workflow: Path):
    for job in yaml.safe_load(workflow.read_text())["jobs"].values():
        if not job["runs-on"].startswith("macos"):
            assert job["steps"][-1]["run"].startswith(".ci/run")
            # Debian 13 is the first release whose glibc is new enough for the wheel of orjson.
            assert job["container"]["image"] == f"python:{(ROOT / '.python-version').read_text().strip()}-trixie"
