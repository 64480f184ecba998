"""Backend: what a cluster class needs of the fake cluster or of a real one. It runs in the cluster's event loop.

The fake backend is `LocalBackend` (local_backend/), and the real one is `RealNamespace` (real/namespace.py).
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any, Protocol

from apiserver.client import TimerClock, Transport
from apiserver.testing.client_env.service_accounts import AccountUse
from apiserver.testing.commands.objects import ObjectCommands
from kvcluster.support.concurrency.lifecycle import Lifecycle


class Endpoint(Protocol):
    """How clients reach a cluster."""

    @property
    def url(self) -> str:
        """The URL of the API server."""

    @property
    def direct_urls(self) -> list[str]:
        """The URLs that clients must reach without a proxy. A real cluster has none."""

    @property
    def kubeconfig_path(self) -> Path:
        """The path of the administrator's kubeconfig."""

    def prepare_kubeconfig(self) -> Path:
        """Returns `kubeconfig_path`, without the preparations for a client that is about to connect."""

    def find_unchanged_kubeconfig(self) -> dict[str, Any] | None:
        """Returns the content of `kubeconfig_path` if it is known without parsing the file, and has no credential plugin."""

    def kubeconfig(self) -> dict[str, Any]:
        """Builds the kubeconfig of the administrator."""

    async def kubeconfig_over_tls(self, user: str = "", groups: Sequence[str] = ()) -> dict[str, Any]:
        """Builds a kubeconfig for a port that accepts credentials. Without `user`, the caller replaces its credentials."""

    def connect(self, kubeconfig: Path) -> Transport:
        """Returns a transport that reaches the API server over HTTP, with the credentials in a kubeconfig file."""

    def remove_files(self) -> None:
        """Removes the kubeconfig. The stop does that too; this method is for another thread, if the loop is blocked."""


class Accounts(Protocol):
    """How a cluster treats the ServiceAccounts of the clients under test."""

    token_s: int
    """The lifetime of the token that `KubeCluster.env` requests for a ServiceAccount."""

    def write_kubeconfig(self, path: Path, kubeconfig: dict[str, Any]) -> None:
        """Writes the kubeconfig of a ServiceAccount into a directory of its own. The fake cluster renews its token."""

    def expect_use(self, service_account: str) -> AccountUse | None:
        """Begins to check that clients use a ServiceAccount. Returns None if the cluster does not show their requests."""


class Backend(Protocol):
    """What differs between the fake cluster and a real one."""

    lifecycle: Lifecycle
    """Starts and stops the backend. Its stop removes everything that the test has created."""

    async def start_for_test(self) -> None:
        """Starts the backend, and returns when a test can begin. `lifecycle.start` calls it."""

    @property
    def summary(self) -> str:
        """A description for `repr`, without credentials. It can be read from any thread, and in any state."""

    @property
    def endpoint(self) -> Endpoint:
        """The URL and the kubeconfigs."""

    @property
    def accounts(self) -> Accounts:
        """The ServiceAccounts of the clients under test."""

    @property
    def timers(self) -> TimerClock:
        """The cluster's time."""

    @property
    def namespace(self) -> str:
        """The namespace of objects that do not specify one."""

    @property
    def objects(self) -> ObjectCommands:
        """The kubectl-like commands."""


def check_user(user: str, groups: Sequence[str]) -> None:
    """Raises ValueError if the arguments of `kubeconfig` have groups, but no user."""
    if groups and not user:
        raise ValueError("groups need a user; without one, the kubeconfig would be the administrator's")
