"""The state directory of a background cluster, and `apiserver down`, which stops that cluster.

`apiserver up --detach` (detached.py) runs an ordinary `apiserver up --json` in the background. The state directory has
the same format as that of `kvcluster up` (kvcluster/cluster/processes/state.py).
"""

from __future__ import annotations

import os
from pathlib import Path

from kvcluster.cli.running import run_command
from kvcluster.cluster import MemberProcess
from kvcluster.cluster.processes.state import StateDir, default_state_dir, terminate_cluster
from kvcluster.support.errors import KvClusterError
from kvcluster.support.process.child import Child
from kvcluster.support.process.inspection import find_identity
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


def record_process(directory: StateDir, child: Child) -> None:
    """Records the process of a cluster in a directory that this process has claimed. Its log is LOG_NAME there."""
    log = directory.path / LOG_NAME
    directory.write([MemberProcess("apiserver", child.pid, find_identity(child.pid), "", "", str(log))])


def run_down(state_dir: Path | None) -> int:
    """Stops the cluster and returns the exit code."""

    async def command() -> int:
        await terminate_cluster(open_dir(state_dir), STOP_S)
        echo("stopped the cluster")
        return 0

    return run_command(command, KvClusterError, OSError, prog="apiserver")
