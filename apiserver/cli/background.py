"""The state directory of a background cluster, and `apiserver down`, which stops that cluster.

`apiserver up --detach` (detached.py) runs an ordinary `apiserver up --json` in the background. The state directory has
the same format as that of `kvcluster up` (kvcluster/cluster/processes/state.py).
"""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

from kvcluster.cli.running import run_command
from kvcluster.cluster import MemberProcess, StateDir, default_state_dir, process_start_time, terminate_cluster
from kvcluster.support.errors import KvClusterError
from kvcluster.support.terminal import echo

LOG_NAME = "apiserver.log"
RUN_DIR_VARIABLE = "KVCLUSTER_RUN_DIR"
"""`apiserver run` sets it to a temporary directory that has the file `kubeconfig` of its cluster.

Our commands then target that cluster, and not one that the developer runs in the background.
"""
STOP_S = 30.0
"""The shutdown timeout. A multi-process cluster needs several seconds.

It is Kubernetes' default grace period, which pods on real nodes may use up.
"""


def find_run_dir() -> Path | None:
    """Returns the directory of the `apiserver run` under which this process runs, if there is one."""
    path = os.environ.get(RUN_DIR_VARIABLE)
    return Path(path) if path else None


def open_dir(state_dir: Path | None) -> StateDir:
    """Returns a state directory, by default that of the user's background cluster. `apiserver run` has one of its own."""
    if state_dir is None:
        state_dir = (find_run_dir() or default_state_dir()) / "apiserver"
    return StateDir(state_dir, "apiserver up --detach", "apiserver down")


def spawn(directory: StateDir, arguments: Sequence[str]) -> tuple[subprocess.Popen[str], Path]:
    """Starts Python with these arguments in the background, and records it in a directory that this process has claimed.

    Returns the process, whose stdout is a pipe, and the path of its log.
    """
    log = directory.path / LOG_NAME
    with log.open("wb") as out:
        process = subprocess.Popen(
            [sys.executable, *arguments],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=out,
            start_new_session=True,
            text=True,
        )
    record_process(directory, process.pid, log)
    return process, log


def record_process(directory: StateDir, pid: int, log: Path) -> None:
    directory.write([MemberProcess("apiserver", pid, process_start_time(pid), "", "", str(log))])


def run_down(state_dir: Path | None) -> int:
    """Stops the cluster and returns the exit code."""

    async def command() -> int:
        await terminate_cluster(open_dir(state_dir), STOP_S)
        echo("stopped the cluster")
        return 0

    return run_command(command, KvClusterError, OSError, prog="apiserver")
