"""What a cluster expects from the applications that it loads through the hooks in apiserver/applications.py."""

from __future__ import annotations

import socket
from collections.abc import Sequence
from pathlib import Path
from typing import Protocol

from apiserver.client import Client, TimerClock
from apiserver.config import ExtraMount
from apiserver.features import FeatureSet
from apiserver.nodes.reports.assumptions import AssumptionRecord


class Dashboard(Protocol):
    """A web server that shows a cluster.

    Attributes:
        url: The address to open in a browser. It is valid after `start`.
    """

    url: str

    async def start(self) -> None:
        """Starts to listen."""

    async def stop(self) -> None:
        """Stops the server. This method is idempotent."""


class CreateDashboard(Protocol):
    """The hook "dashboard"."""

    def __call__(self, client: Client) -> Dashboard:
        """Returns a dashboard that is not started yet. It has the permissions of `client`."""


class RealNodes(Protocol):
    """Nodes that run pods as processes or containers.

    Attributes:
        limitations: The features that the nodes lack on this host, such as Services; "" if there are none.
        containerd_dir: The state directory of the containerd that the nodes have started; None if they have not.
        assumptions: What the nodes have assumed about containers.
    """

    limitations: str
    containerd_dir: Path | None
    assumptions: AssumptionRecord

    async def run(self) -> None:
        """Registers the nodes and runs their pods until it is cancelled."""

    async def forward_port(self, opened: socket.socket, name: str, port: int) -> None:
        """Forwards a listening TCP or UDP socket of the host to a port of the node `name`, until the nodes stop.

        Call it when the node is registered. Raises ValueError if the nodes have no network of their own.
        """

    def list_nodes(self) -> dict[str, bool]:
        """Returns for each node whether it runs. One that `kill` has stopped does not."""

    async def kill(self, name: str) -> None:
        """Kills a node's kubelet and pods at once, like a power failure. Raises ValueError if it is not running."""

    async def pause(self, name: str) -> None:
        """Stops only the kubelet; the pods keep running. Raises ValueError if it is not running."""

    def start(self, name: str) -> None:
        """Restarts a node after `kill`, or its kubelet after `pause`. Raises ValueError if it was not stopped."""


class CreateRealNodes(Protocol):
    """The hook "real_nodes"."""

    def __call__(
        self,
        client: Client,
        count: int,
        clock: TimerClock,
        *,
        runtime: str,
        features: FeatureSet,
        proxy_sync_s: float,
        names: Sequence[str],
        extra_mounts: Sequence[ExtraMount],
        allow_host_namespaces: bool,
        insecure: bool,
        is_restored: bool,
        assumptions: AssumptionRecord,
    ) -> RealNodes:
        """Returns `count` nodes that do not run yet.

        `runtime` is an internal runtime name (see runtimes.py). `is_restored` says that the cluster has had nodes before.
        """


class CheckHost(Protocol):
    """The hook "check_host"."""

    def __call__(self, runtime: str) -> None:
        """Raises ValueError if this host cannot run real nodes with that runtime."""
