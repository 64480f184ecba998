"""RealCluster: the KubeCluster of one test on a real cluster. Methods that need the fake cluster skip the test."""

from __future__ import annotations

import copy
import json
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, NoReturn

from apiserver.client import Client
from apiserver.testing.kube import AwaitableKubeCluster, Backend, KubeCluster
from apiserver.testing.real.cleanup import delete_created
from apiserver.testing.real.commands import ScopedCommands
from apiserver.testing.real.transport import NAMESPACES, KubeconfigTransport, Scope, ScopedTransport
from apiserver.testing.sync import LocalCluster
from kvcluster.kubeconfig import ContextDocument
from kvcluster.process.loop_thread import LoopThread, blocking
from kvcluster.process.private_dir import PrivateDir, write_private_file

USER_AGENT = "kvcluster-pytest"
LABELS = {"app.kubernetes.io/managed-by": "kvcluster"}
"""The labels of a test's namespace, which let users find namespaces left over from a killed run."""
SERVICE_ACCOUNT_S = 10.0
"""How long to wait for the ServiceAccount "default" of a new namespace, without which pods are rejected.

A controller creates it at once. On a cluster without controllers, each test waits this long and then goes on.
"""


def format_skip_reason(need: str) -> str:
    return f"needs {need}, which only the fake cluster has"


class AsyncRealCluster(Backend):
    """The namespace of a test or session in a real cluster. `stop` deletes it, and everything else that was created."""

    def __init__(self, kubeconfig: ContextDocument, scope: Scope, is_session: bool) -> None:
        self.scope = scope
        self._is_session = is_session
        self._kubeconfig = copy.deepcopy(kubeconfig)
        self._kubeconfig["contexts"][0]["context"]["namespace"] = scope.namespace
        self._directory = PrivateDir()
        write_private_file(self.kubeconfig_path, json.dumps(self._kubeconfig, default=str))
        self._transport = ScopedTransport(self.kubeconfig_path, scope)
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
        return Path(self._directory.name) / "kubeconfig"

    @property
    def objects(self) -> ScopedCommands:
        return self._objects

    async def start(self) -> None:
        await self._client.create(NAMESPACES, {"metadata": {"name": self.scope.namespace, "labels": LABELS}})
        with suppress(TimeoutError):  # the cluster may have no controllers
            await self.objects.wait("serviceaccount/default", timeout_s=SERVICE_ACCOUNT_S)

    async def stop(self) -> None:
        """Deletes the created objects. A test does not wait for its namespace; the session waits for all of them."""
        inventory = self.scope.inventory
        try:
            await self._transport.close()
            objects = list(inventory.values()) if self._is_session else self.scope.list_created()
            in_background = "" if self._is_session else self.scope.namespace
            async with Client(KubeconfigTransport(self.kubeconfig_path), user_agent=USER_AGENT) as client:
                await delete_created(client, inventory, objects, in_background=in_background)
        finally:
            self._directory.cleanup()

    async def version(self) -> str:
        """Returns the server's version, such as "1.34"."""
        info = await self._client.raw("/version")
        return f"{info['major']}.{info['minor'].rstrip('+')}"

    def kubeconfig(self, user: str = "", groups: Sequence[str] = ()) -> dict[str, Any]:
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

    def client(self, *, user_agent: str = "") -> Client:
        return Client(ScopedTransport(self.kubeconfig_path, self._inner.scope), user_agent=user_agent)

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


def build_real_cluster(kubeconfig: ContextDocument, scope: Scope, *, is_session: bool = False) -> RealCluster:
    """Returns a cluster that is not yet started.

    Args:
        kubeconfig: A kubeconfig with one context.
        scope: The namespace to create, and where to record the objects that are created.
        is_session: Whether `stop` also deletes the objects that the session's tests left behind.
    """
    return RealCluster(LoopThread("the cluster"), AsyncRealCluster(kubeconfig, scope, is_session))
