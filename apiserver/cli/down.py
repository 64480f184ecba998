"""`apiserver down`: stops a background cluster, and says what became of its data."""

from __future__ import annotations

from apiserver.cli.background import STOP_S, open_dir
from apiserver.cli.lookup import find_target
from apiserver.cli.options import ClusterFlags
from apiserver.cli.targets import describe_stop, explain_how_to_stop
from kvcluster.cli.running import run_command
from kvcluster.cluster.processes.state import terminate_cluster
from kvcluster.support.errors import ClusterError, KvClusterError
from kvcluster.support.terminal import echo


def run_down(flags: ClusterFlags) -> int:
    """Stops the cluster and returns the exit code."""

    async def command() -> int:
        target = find_target(flags)
        if target.state_dir is None:
            raise ClusterError(explain_how_to_stop(target))
        directory = open_dir(target.state_dir)
        data = directory.locate_data()
        stopped_count = await terminate_cluster(directory, STOP_S)
        echo(describe_stop(target, data, was_running=stopped_count > 0))
        return 0

    return run_command(command, KvClusterError, OSError, prog="apiserver")
