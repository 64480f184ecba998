"""Runs the scheduler, the controllers or nodes as clients of the API server that a kubeconfig points to."""

from __future__ import annotations

import asyncio
import logging
import socket
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any
from uuid import uuid4

from apiserver.cli.running import run_command, usage_errors
from apiserver.client import Client, KubeconfigError, LeaderElector, ServerUnreachableError, load_kubeconfig
from apiserver.errors import StatusError
from apiserver.features import DEFAULT_VERSION, FeatureSet, find_features, nearest_version, parse_gates
from kvcluster.cli.running import STOP_S
from kvcluster.support.configuration.settings import split_list
from kvcluster.support.errors import KvClusterError
lazy from apiserver.client import HttpTransport

log = logging.getLogger(__name__)

RETRY_S = 1.0
"""The delay before an unreachable server is asked again. A server needs about that long to start."""
OWN_AGENT = "apiserver/kvcluster"
"""The user agent of commands such as `apiserver why`, so that they do not count as the client under test."""
KNOWN_ERRORS = (KvClusterError, StatusError, ServerUnreachableError, KubeconfigError, OSError, TimeoutError)


def connect(kubeconfig: str | Path, user_agent: str = "") -> Client:
    """Returns a client, to be closed with `async with`. Raises KubeconfigError."""
    return Client(HttpTransport.from_kubeconfig(load_kubeconfig(kubeconfig)), user_agent=user_agent)


def run_client(
    kubeconfig: Path,
    log_level: str,
    user_agent: str,
    start: Callable[[Client], Awaitable[Any]],
    *errors: type[Exception],
    stop_s: float = STOP_S,
) -> int:
    async def command() -> None:
        async with connect(kubeconfig, user_agent) as client:
            await start(client)

    return run_command(command, log_level, *KNOWN_ERRORS, *errors, stop_s=stop_s)


async def read_server_features(client: Client, feature_gates: str) -> FeatureSet:
    """Returns the features of the API server's version of Kubernetes.

    Waits for a server that is still starting. If the client may not read the version, the default version applies.
    `feature_gates` is the value of --feature-gates. Raises UsageError if it is invalid.
    """
    with usage_errors():
        gates = parse_gates(split_list(feature_gates))
    version = await _find_version(client)
    with usage_errors():
        return find_features(version, gates)


async def _find_version(client: Client) -> str:
    while True:
        try:
            info = await client.raw("/version")
        except (ServerUnreachableError, StatusError) as error:
            log.warning("/version: %s", error)
            if isinstance(error, StatusError) and error.reason in ("Unauthorized", "Forbidden", "NotFound"):
                return DEFAULT_VERSION
            await asyncio.sleep(RETRY_S)
        else:
            if version := nearest_version(info):
                return version
            log.warning("/version has no minor version; assuming Kubernetes %s", DEFAULT_VERSION)
            return DEFAULT_VERSION


class LostLeadershipError(Exception):
    """Another process has become the leader. This process exits, as kube-controller-manager does."""


async def run_with_leader_election(
    client: Client, name: str, elect: bool, run: Callable[[], Awaitable[None]], namespace: str = "kube-system"
) -> None:
    """Runs a component; with `elect`, only while it holds the Lease NAMESPACE/NAME.

    The upstream component uses the same Lease, so either can take over from the other.
    """
    if not elect:
        await run()
        return
    await LeaderElector(client, name, f"{socket.gethostname()}_{uuid4()}", namespace=namespace).run(run)
    raise LostLeadershipError(f"{name}: leader election lost")
