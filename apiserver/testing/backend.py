"""AsyncKubeCluster: the side of a `KubeCluster` that runs in the event loop, with a fake or a real backend.

It implements what is the same for a fake and a real cluster, such as the kubeconfigs of ServiceAccounts, and delegates
the rest to its Backend. The fake backend is `LocalBackend` (aio.py), and the real one is `RealNamespace`
(real/namespace.py).
"""

from __future__ import annotations

import json
import tempfile
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Generic, Protocol, TypeVar

from apiserver.client import Client, Transport
from apiserver.testing.objects import ObjectCommands
from apiserver.testing.service_accounts import build_account_kubeconfig
from kvcluster.support.faults.rules import FaultRules
from kvcluster.support.process.private_dir import PrivateDir, write_private_file
from kvcluster.support.process.user_files import read_file


class Backend(Protocol):
    """What differs between the fake cluster and a real one."""

    account_token_s: int
    """The lifetime of the token that `KubeCluster.env` requests for a ServiceAccount."""

    async def start(self) -> None:
        """Prepares the cluster for a test."""

    async def stop(self) -> None:
        """Removes everything that the test has created."""

    @property
    def summary(self) -> str:
        """A description for `repr`, without credentials. It can be read from any thread, and in any state."""

    @property
    def url(self) -> str:
        """The URL of the API server."""

    @property
    def namespace(self) -> str:
        """The namespace of objects that do not specify one."""

    @property
    def kubeconfig_path(self) -> Path:
        """The path of the administrator's kubeconfig."""

    @property
    def objects(self) -> ObjectCommands:
        """The kubectl-like commands."""

    @property
    def fault_rules(self) -> FaultRules | None:
        """The rules of the injected faults; None if the cluster has no fault injector."""

    def kubeconfig(self, user: str = "", groups: Sequence[str] = ()) -> dict[str, Any]:
        """Builds the kubeconfig of a user; "" means the administrator."""

    def connect(self, kubeconfig: Path) -> Transport:
        """Returns a transport that reaches the API server over HTTP, with the credentials in a kubeconfig file."""

    def now_s(self) -> float:
        """Returns the time of the cluster's clock, in seconds since the epoch."""

    def find_substitute(self, name: str) -> Callable[..., object] | None:
        """Returns what a test gets for a method that its `KubeCluster` lacks, such as `advance` on a real cluster.

        The result is called as a method of that KubeCluster. None means that the name is unknown.
        """


B = TypeVar("B", bound=Backend, covariant=True)


def check_user(user: str, groups: Sequence[str]) -> None:
    """Raises ValueError if the arguments of `kubeconfig` have groups, but no user."""
    if groups and not user:
        raise ValueError("groups need a user; without one, the kubeconfig would be the administrator's")


class AsyncKubeCluster(Generic[B]):
    """A cluster as a test uses it: a backend, and the ServiceAccount as which the test's clients currently act.

    Attributes:
        backend: The fake or the real cluster.
        account_kubeconfig_path: The kubeconfig of the ServiceAccount that `KubeCluster.env` has selected, while its block
            runs. Otherwise it is None, and clients act as the administrator.
    """

    def __init__(self, backend: B) -> None:
        self.backend = backend
        self.account_kubeconfig_path: Path | None = None
        self._account_dir: PrivateDir | None = None

    async def start(self) -> None:
        await self.backend.start()

    async def stop(self) -> None:
        """Stops the backend, and removes the kubeconfigs of ServiceAccounts."""
        try:
            await self.backend.stop()
        finally:
            if self._account_dir is not None:
                self._account_dir.cleanup()
                self._account_dir = None

    @property
    def _fault_rules(self) -> FaultRules | None:
        """The rules that are checked for unused faults at the end of a test."""
        return self.backend.fault_rules

    @property
    def kubeconfig_path(self) -> Path:
        """The kubeconfig of the selected ServiceAccount, or else that of the administrator."""
        return self.account_kubeconfig_path or self.backend.kubeconfig_path

    def kubeconfig(self, user: str = "", groups: Sequence[str] = ()) -> dict[str, Any]:
        """Builds a kubeconfig for the administrator or for another user. Use it to test RBAC rules.

        Another user gets a client certificate. If the server has no access control, the kubeconfig impersonates the
        user instead (`as`), which Go clients support.

        Args:
            user: The user name; "" means the administrator, or the ServiceAccount inside `env(service_account=…)`.
            groups: The groups of that user.

        Returns:
            The kubeconfig as a dictionary.

        Raises:
            ValueError: There are groups, but no user.
        """
        check_user(user, groups)
        if not user and self.account_kubeconfig_path is not None:
            return dict(json.loads(read_file(self.account_kubeconfig_path)))
        return self.backend.kubeconfig(user, groups)

    def now_s(self) -> float:
        """Returns the time of the cluster's clock, in seconds since the epoch."""
        return self.backend.now_s()

    async def write_account_kubeconfig(self, service_account: str) -> Path:
        """Writes a kubeconfig with a new token of a ServiceAccount. `KubeCluster.env` lists the errors.

        The file exists until `stop`, because a process that was started in the block of `env` may read it afterwards.
        """
        backend = self.backend
        async with Client(backend.connect(backend.kubeconfig_path), user_agent="test/kvcluster") as administrator:
            content = await build_account_kubeconfig(
                administrator, backend.kubeconfig(), service_account, backend.account_token_s
            )
        if self._account_dir is None:
            self._account_dir = PrivateDir()
        file = Path(tempfile.mkdtemp(dir=self._account_dir.name), "kubeconfig")
        write_private_file(file, content)
        return file
