"""The state directory of a cluster in the background, and `apiserver down`, which ends the cluster.

`apiserver up --detach` (detached.py) runs an ordinary `apiserver up --json` in the background. The state directory has the same
format as that of `kvcluster up` (kvcluster/cluster/state.py).
"""

from __future__ import annotations

from pathlib import Path

from kvcluster.cli.running import run_command
from kvcluster.cluster import StateDir, default_state_dir, end_cluster
from kvcluster.errors import KvClusterError
from kvcluster.terminal import say

STOP_S = 30.0
"""A cluster of several processes needs some seconds to end."""


def open_dir(state_dir: Path | None) -> StateDir:
    return StateDir(state_dir or default_state_dir() / "apiserver", "apiserver up --detach", "apiserver down")


def run_down(state_dir: Path | None) -> int:
    """Ends the cluster and returns the exit code."""

    async def command() -> int:
        await end_cluster(open_dir(state_dir), STOP_S)
        say("ended the cluster")
        return 0

    return run_command(command, KvClusterError, OSError, program="apiserver")
