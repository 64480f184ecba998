"""Finds the running cluster that a command targets.

Without --kubeconfig, this is the background cluster of `apiserver up --detach`, or else the cluster of `apiserver up`
in the current directory. The user's own kubeconfig is never read, because it may point to a production cluster.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from pathlib import Path

from apiserver.cli.addresses import Addresses, parse_addresses
from apiserver.cli.background import open_dir
from apiserver.cli.clients import KNOWN_ERRORS, connect
from apiserver.client import Client
from kvcluster.cli.running import run_command
from kvcluster.cluster import ClusterError, is_alive
from kvcluster.process.private_dir import is_locked

KUBECONFIG = Path(".kvcluster/kubeconfig")
"""The default kubeconfig path of `apiserver up`. If it is in use, the next cluster gets kubeconfig-2, and so on."""


def find_kubeconfig(explicit: Path | None = None) -> Path:
    """Returns `explicit`, or else the kubeconfig of the local running cluster. Raises ClusterError if there is none."""
    if explicit is not None:
        return explicit
    if any(is_alive(process.pid, process.started) for process in open_dir(None).members()):
        return Path(find_addresses(None).kubeconfig)
    found = [path for path in sorted(KUBECONFIG.parent.glob(f"{KUBECONFIG.name}*")) if is_locked(path)]
    if len(found) > 1:
        raise ClusterError(
            f"{len(found)} clusters run in this directory; name one with --kubeconfig: {', '.join(map(str, found))}"
        )
    if not found:
        raise ClusterError("no cluster is running here; start one with `apiserver up`, or name one with --kubeconfig")
    return found[0].absolute()


def run_on_cluster(kubeconfig: Path | None, command: Callable[[Client], Awaitable[int]]) -> int:
    """Runs a command with a client of the target cluster. Returns the exit code."""

    async def run() -> int:
        async with connect(find_kubeconfig(kubeconfig)) as client:
            return await command(client)

    return run_command(run, *KNOWN_ERRORS, ValueError, prog="apiserver")


def find_addresses(state_dir: Path | None) -> Addresses:
    """Returns the addresses of the background cluster. Raises ClusterError if there is none, or if it is not ready."""
    directory = open_dir(state_dir)
    (process,) = directory.require_members()
    if not is_alive(process.pid, process.started):
        raise ClusterError(f"the cluster has exited unexpectedly; its log: {process.log}")
    if not directory.ready_file.exists():
        raise ClusterError("the cluster is starting")
    return parse_addresses(directory.ready_file.read_text())
