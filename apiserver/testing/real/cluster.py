"""RealCluster: the KubeCluster of one test on a real cluster. Methods that need the fake cluster skip the test."""

from __future__ import annotations

import copy
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, NoReturn

from apiserver.client import Client
from apiserver.testing.kube import AwaitableKubeCluster, Backend, KubeCluster
from apiserver.testing.real.cleanup import release_scope
from apiserver.testing.real.commands import ScopedCommands
from apiserver.testing.real.run import NAMESPACES, Scope
from apiserver.testing.real.transport import USER_AGENT, KubeconfigTransport, ScopedTransport, save_kubeconfig
from apiserver.testing.sync import LocalCluster
from kvcluster.support.kubeconfig import ContextDocument
from kvcluster.support.process.loop_thread import LoopThread, blocking
from kvcluster.support.process.private_dir import PrivateDir

LABELS = {"app.kubernetes.io/managed-by": "kvcluster"}
"""The labels of a test's namespace, in addition to that of the run."""
SERVICE_ACCOUNT_S = 10.0
"""How long to wait for the ServiceAccount "default" of a new namespace, without which pods are rejected.

A controller creates it at once. On a cluster without controllers, each test waits this long and then goes on.
"""


def format_skip_reason(need: str) -> str:
    return f"needs {need}, which only the fake cluster has"


class AsyncRealCluster(Backend):
    """The namespace of a test or session in a real cluster. `stop` deletes it, and everything else that was created."""

    def __init__(self, kubeconfig: ContextDocument, scope: Scope) -> None:
        self.scope = scope
        self._kubeconfig = copy.deepcopy(kubeconfig)
        self._kubeconfig["contexts"][0]["context"]["namespace"] = scope.namespace
        self._directory = PrivateDir()
        self._kubeconfig_path = save_kubeconfig(self._kubeconfig, self._directory.name)
        self._transport = self.connect(self._kubeconfig_path)
        self._client = Client(self._transport, user_agent=USER_AGENT)
        self._objects = ScopedCommands(self._client, scope)

    @property
    def url(self) -> str:
        return str(self._kubeconfig["clusters"][0]["cluster"].get("server", ""))

    @property
    def namespace(self) -> str:
        return self.scope.namespace

    @property
    def kubeconfig_path(self) -> Path:
        return self._kubeconfig_path

    def connect(self, kubeconfig: Path) -> ScopedTransport:
        return ScopedTransport(kubeconfig, self._kubeconfig_path, self.scope)

    @property
    def objects(self) -> ScopedCommands:
        return self._objects

    async def start(self) -> None:
        await self._client.create(NAMESPACES, {"metadata": {"name": self.scope.namespace, "labels": LABELS}})
        with suppress(TimeoutError):  # the cluster may have no controllers
            await self.objects.wait("serviceaccount/default", timeout_s=SERVICE_ACCOUNT_S)

    async def stop(self) -> None:
        """Deletes the created objects. It does not wait for the namespace; the end of the run waits for all of them."""
        try:
            await self._transport.close()
            async with Client(KubeconfigTransport(self.kubeconfig_path), user_agent=USER_AGENT) as client:
                await release_scope(client, self.scope)
        finally:
            self._remove_account_kubeconfigs()
            self._directory.cleanup()

    async def version(self) -> str:
        """Returns the server's version, such as "1.34"."""
        info = await self._client.raw("/version")
        return f"{info['major']}.{info['minor'].rstrip('+')}"

    def _build_kubeconfig(self, user: str = "", groups: Sequence[str] = ()) -> dict[str, Any]:
        if user:
            self.scope.skip(format_skip_reason("certificates for other users"))
        return copy.deepcopy(dict(self._kubeconfig))

    def now_s(self) -> float:
        return time.time()

    def end_faults(self) -> None:
        """Does nothing, so that a fixture can call it after each test."""


class RealCluster(KubeCluster):
    """A namespace of a real cluster. A test that uses anything that only `LocalCluster` has is skipped there."""

    _inner: AsyncRealCluster
    _token_s = 6 * 3600
    """A real credential should expire soon after the tests. Six hours is the limit of a job on GitHub's runners."""

    def _connect(self, kubeconfig: Path, user_agent: str) -> Client:
        return Client(self._inner.connect(kubeconfig), user_agent=user_agent)

    version = blocking(AsyncRealCluster.version)
    apply_outside_default = blocking(ScopedCommands.apply_outside_default, of="objects")
    end_faults = blocking(AsyncRealCluster.end_faults)

    @property
    def aio(self) -> AwaitableRealCluster:
        return AwaitableRealCluster(self._thread, self._inner)

    def __getattr__(self, name: str) -> Callable[..., NoReturn]:
        """Returns a method that skips the test, in place of one of the fake cluster. A property skips it at once."""
        if name.startswith("_") or not hasattr(LocalCluster, name):
            raise AttributeError(f"{type(self).__name__!r} object has no attribute {name!r}")

        def skip(*_: object, **__: object) -> NoReturn:
            self._inner.scope.skip(format_skip_reason(f"kube.{name}"))

        return skip if callable(getattr(LocalCluster, name)) else skip()


class AwaitableRealCluster(RealCluster, AwaitableKubeCluster):
    """A view of a `RealCluster` whose methods are coroutines."""


def build_real_cluster(kubeconfig: ContextDocument, scope: Scope) -> RealCluster:
    """Returns a cluster that is not yet started.

    Args:
        kubeconfig: A kubeconfig with one context.
        scope: The namespace to create, and where to record the objects that are created.
    """
    return RealCluster(LoopThread("the cluster"), AsyncRealCluster(kubeconfig, scope))
