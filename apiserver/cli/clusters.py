"""Finds the running cluster that a command targets.

Without --kubeconfig, this is the cluster of an enclosing `apiserver run`, or else the background cluster of
`apiserver up --detach`, or else the cluster of `apiserver up` in the current directory. The user's own kubeconfig is never
read, because it may point to a production cluster.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Awaitable, Callable
from pathlib import Path

from apiserver.cli.addresses import Addresses, parse_addresses
from apiserver.cli.background import find_run_dir, open_dir
from apiserver.cli.clients import KNOWN_ERRORS, OWN_AGENT, connect
from apiserver.cli.paused_server import find_paused_server
from apiserver.client import Client, load_kubeconfig
from apiserver.diagnosis.health import GRACE_S, Health, check_health, confirm_health
from kvcluster.cli.running import run_command
from kvcluster.cluster import ClusterError
from kvcluster.support.files.own_dir import check_own_dir, read_own_file
from kvcluster.support.files.reserved_files import is_reserved
from kvcluster.support.process.daemon import is_running
from kvcluster.support.terminal import echo

KUBECONFIG = Path(".kvcluster/kubeconfig")
"""The default kubeconfig path of `apiserver up`. If it is in use, the next cluster gets kubeconfig-2, and so on."""
SLOW_COMMAND_S = 0.5
"""After this time, a command prints the members that are down, because it may be waiting for a failover.

A healthy cluster responds much sooner, and an election takes about a second.
"""


def find_kubeconfig(explicit: Path | None = None) -> Path:
    """Returns `explicit`, or else the kubeconfig of the local running cluster. Raises ClusterError if there is none."""
    if explicit is not None:
        return explicit
    if run_dir := find_run_dir():
        return run_dir / "kubeconfig"
    background = open_dir(None)
    if background.list_running():
        return Path(find_addresses(None).kubeconfig)
    # A kubeconfig can name a command to run.
    check_own_dir(KUBECONFIG.parent, way_out="name a kubeconfig with --kubeconfig")
    running = [path for path in sorted(KUBECONFIG.parent.glob(f"{KUBECONFIG.name}*")) if is_reserved(path)]
    if len(running) > 1:
        raise ClusterError(
            f"{len(running)} clusters run in this directory; name one with --kubeconfig: {', '.join(map(str, running))}"
        )
    if not running and background.members():
        return Path(find_addresses(None).kubeconfig)  # reports that it has exited
    if not running:
        raise ClusterError("no cluster is running here; start one with `apiserver up`, or name one with --kubeconfig")
    return running[0].absolute()


async def wait_for_health(client: Client, url: str, *, needs_store: bool = True) -> Health:
    """Checks the control plane at `url`. A suspected outage is reported at once, and gets GRACE_S to end."""
    if (pid := find_paused_server(url)) is not None:
        return Health({}, f"the API server is paused; `kill -CONT {pid}` resumes it", has_responded=False)
    health = await check_health(client)
    if not health.suspicion or (health.has_responded and not needs_store):
        return health
    _print_notices([f"{health.suspicion}; waiting {GRACE_S:g} s more"])
    return await confirm_health(client, health, GRACE_S)


def run_on_cluster(
    kubeconfig: Path | None, command: Callable[[Client], Awaitable[int]], *, needs_store: bool = True
) -> int:
    """Runs a command with a client of the target cluster. Returns the exit code.

    The command fails with the cause if the API server is down, or if it `needs_store` and the store has no quorum.
    """

    async def run() -> int:
        path = find_kubeconfig(kubeconfig)
        async with connect(path, OWN_AGENT) as client:
            health = await wait_for_health(client, load_kubeconfig(path).server, needs_store=needs_store)
            if health.outage and (needs_store or not health.has_responded):
                raise ClusterError(health.outage)
            notice = asyncio.get_running_loop().call_later(
                SLOW_COMMAND_S, _print_notices, health.down_members if needs_store else []
            )
            try:
                return await command(client)
            finally:
                notice.cancel()

    return run_command(run, *KNOWN_ERRORS, ValueError, prog="apiserver")


def _print_notices(lines: list[str]) -> None:
    for line in lines:
        echo(f"apiserver: {line}", file=sys.stderr, flush=True)


def find_addresses(state_dir: Path | None) -> Addresses:
    """Returns the addresses of the background cluster. Raises ClusterError if there is none, or if it is not ready."""
    directory = open_dir(state_dir)
    (process,) = directory.require_members()
    if not is_running(process):
        raise ClusterError(f"the cluster exited unexpectedly; its log: {process.log}")
    if not directory.ready_file.exists():
        raise ClusterError("the cluster is starting or stopping")
    return parse_addresses(read_own_file(directory.ready_file).decode())
