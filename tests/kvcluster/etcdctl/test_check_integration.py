"""`etcdctl check`, which puts load on our server and rates the results."""

from __future__ import annotations

import asyncio
import signal
import subprocess
from pathlib import Path

import pytest

from kvcluster import connect
from tests.helpers.processes import run_process
from tests.helpers.waiting import WAIT_S
from tests.kvcluster.etcdctl.conftest import find_etcdctls
from tests.kvcluster.etcdctl.sides import environment, serving, wait_ready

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


async def test_an_interrupted_check_perf_gets_no_errors(tmp_path: Path) -> None:
    """On Ctrl-C, etcdctl 3.5 reports the results so far."""
    with serving("ours", 1, tmp_path) as side:
        async with await connect(side.urls, timeout_s=WAIT_S) as client:
            watcher = await client.watch(b"\0", b"\0")
            command = [BINARIES["bundled"], "--endpoints", side.urls[0], "check", "perf", "--load", "s"]
            pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
            with run_process(command, env=environment(), text=True, **pipes) as process:
                async with asyncio.timeout(WAIT_S):
                    while (await anext(watcher)).events[-1].kv.mod_revision < 300:
                        pass
                process.send_signal(signal.SIGINT)
                check_no_errors(*process.communicate(timeout=WAIT_S))


@pytest.mark.slow(of="test_an_interrupted_check_perf_gets_no_errors")
@pytest.mark.parametrize("label", BINARIES)
def test_check_perf_gets_no_errors(label: str, tmp_path: Path) -> None:
    run = check(BINARIES[label], tmp_path, "perf", "--load", "s")
    check_no_errors(run.stdout, run.stderr)


def check_no_errors(out: str, err: str) -> None:
    """etcdctl also rates the speed, which depends on what else the host runs."""
    assert "Throughput" in out and "Slowest request took" in out, out + err
    assert "too many errors" not in out and "Error" not in err, out + err
