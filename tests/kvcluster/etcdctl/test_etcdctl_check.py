"""`etcdctl check`, which puts load on our server and rates the results."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from tests.kvcluster.etcdctl.conftest import find_etcdctls
from tests.kvcluster.etcdctl.sides import environment, serving, wait_ready
from tests.waiting import WAIT_S

pytestmark = pytest.mark.integration

BINARIES = find_etcdctls()
PERF_S = 60
"""How long `etcdctl check perf` sends requests. No flag changes that."""


def check(binary: str, directory: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Runs a check on a new member."""
    with serving("ours", 1, directory) as side:
        wait_ready(binary, side)
        command = [binary, "--endpoints", side.urls[0], "check", *arguments]
        return subprocess.run(command, env=environment(), capture_output=True, text=True, timeout=PERF_S + WAIT_S)


def test_check_datascale_passes(tmp_path: Path) -> None:
    run = check(BINARIES["bundled"], tmp_path, "datascale", "--load", "s")
    assert run.returncode == 0, run.stdout + run.stderr
    assert "PASS: Approximate system memory used" in run.stdout


@pytest.mark.parametrize(
    "label", [pytest.param(label, marks=() if label == "bundled" else pytest.mark.slow) for label in BINARIES]
)
def test_check_perf_gets_no_errors(label: str, tmp_path: Path) -> None:
    """etcdctl also rates the speed, which depends on what else the host runs."""
    run = check(BINARIES[label], tmp_path, "perf", "--load", "s")
    assert "Throughput" in run.stdout and "Slowest request took" in run.stdout, run.stdout + run.stderr
    assert "too many errors" not in run.stdout and "Error" not in run.stderr, run.stdout + run.stderr
