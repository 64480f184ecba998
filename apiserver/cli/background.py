"""The state directory of a background cluster, and `apiserver down`, which stops that cluster.

`apiserver up --detach` (detached.py) runs an ordinary `apiserver up --json` in the background. The state directory has
the same format as that of `kvcluster up` (kvcluster/cluster/processes/state.py).
"""

from __future__ import annotations

from pathlib import Path

from kvcluster.cli.running import run_command
from kvcluster.cluster import StateDir, default_state_dir, terminate_cluster
from kvcluster.support.errors import KvClusterError
from kvcluster.support.terminal import echo

STOP_S = 30.0
"""The shutdown timeout. A multi-process cluster needs several seconds.

It is Kubernetes' default grace period, which pods on real nodes may use up.
"""


def open_dir(state_dir: Path | None) -> StateDir:
    return StateDir(state_dir or default_state_dir() / "apiserver", "apiserver up --detach", "apiserver down")


def run_down(state_dir: Path | None) -> int:
    """Stops the cluster and returns the exit code."""

    async def command() -> int:
        await terminate_cluster(open_dir(state_dir), STOP_S)
        echo("stopped the cluster")
        return 0

    return run_command(command, KvClusterError, OSError, prog="apiserver")
