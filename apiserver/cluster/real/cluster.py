"""RealCluster: the methods of LocalCluster for one test on a real cluster. Those that need the fake cluster skip the test."""

from __future__ import annotations

import copy
import json
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, NoReturn

from apiserver.client import Client
from apiserver.cluster.real.cleanup import delete_created
from apiserver.cluster.real.commands import ScopedCommands
from apiserver.cluster.real.transport import NAMESPACES, KubeconfigTransport, Scope, ScopedTransport
from apiserver.cluster.sync import LocalCluster
from kvcluster.kubeconfig import ContextDocument
from kvcluster.process.loop_thread import AsyncFacade, LoopThread, SyncFacade, blocking
from kvcluster.process.private_dir import PrivateDir, write_private_file

USER_AGENT = "kvcluster-pytest"
LABELS = {"app.kubernetes.io/managed-by": "kvcluster"}
"""The labels of a test's namespace, which let users find namespaces left over from a killed run."""
SERVICE_ACCOUNT_S = 10.0
"""How long to wait for the ServiceAccount "default" of a new namespace, without which pods are rejected."""


def format_skip_reason(need: str) -> str:
    return f"needs {need}, which only the fake cluster has"


class AsyncRealCluster:
    """The namespace of a test or session in a real cluster. `stop` deletes it, and everything else that was created."""

    def __init__(self, kubeconfig: ContextDocument, scope: Scope, is_session: bool) -> None:
        self.scope = scope
        self._is_session = is_session
        self._kubeconfig = copy.deepcopy(kubeconfig)
        self._kubeconfig["contexts"][0]["context"]["namespace"] = scope.namespace
        self.url: str = kubeconfig["clusters"][0]["cluster"].get("server", "")
        self._directory = PrivateDir()
        self.kubeconfig_path = Path(self._directory.name) / "kubeconfig"
        write_private_file(self.kubeconfig_path, json.dumps(self._kubeconfig, default=str))
        self._transport = ScopedTransport(self.kubeconfig_path, scope)
        self._client = Client(self._transport, user_agent=USER_AGENT)
        self.objects = ScopedCommands(self._client, scope)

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


def _skipping_method(need: str) -> Any:
    """Creates a method that skips the test."""

    def skip(cluster: RealCluster, /, *_: object, **__: object) -> NoReturn:
        cluster._real.scope.skip(format_skip_reason(need))

    return skip


class RealCluster(LocalCluster):
    """A namespace of a real cluster, with the methods of `LocalCluster`.

    Args:
        kubeconfig: A kubeconfig with one context.
        scope: The namespace to create, and where to record the objects that are created.
        is_session: Whether `stop` also deletes the objects that the session's tests left behind.
    """

    _token_s = 6 * 3600  # a real credential should expire soon after the tests

    def __init__(self, kubeconfig: ContextDocument, scope: Scope, *, is_session: bool = False) -> None:
        self._real = AsyncRealCluster(kubeconfig, scope, is_session)
        inner: Any = self._real  # it implements the subset of AsyncLocalCluster that the inherited methods use
        SyncFacade.__init__(self, LoopThread("the cluster"), inner)
        self._directory = None

    async def _start(self) -> None:
        await self._real.start()

    @property
    def namespace(self) -> str:
        return self._real.scope.namespace

    @property
    def kubeconfig_path(self) -> Path:
        self._check_started()
        return self._real.kubeconfig_path

    def client(self, *, user_agent: str = "") -> Client:
        return Client(ScopedTransport(self.kubeconfig_path, self._real.scope), user_agent=user_agent)

    @property
    def aio(self) -> Any:
        return AwaitableRealCluster(self)

    version = blocking(AsyncRealCluster.version)
    apply_outside_default = blocking(ScopedCommands.apply_outside_default, of="objects")
    kubeconfig = blocking(AsyncRealCluster.kubeconfig)
    now_s = blocking(AsyncRealCluster.now_s)
    end_faults = blocking(AsyncRealCluster.end_faults)

    fail = delay = hang = cut = lose_response = fence = explore = _skipping_method("fault injection")
    drop_watches = expire_watches = delay_watches = hold_events = lag = _skipping_method("fault injection")
    advance = settle = _skipping_method("virtual time")
    node = add_node = pods = _skipping_method("simulated pods and nodes")
    snapshot = restore = set_baseline = reset = _skipping_method("snapshots")
    service = _skipping_method("routes from Services to the test")
    history = _skipping_method("the history of changes")
    dashboard = _skipping_method("the dashboard")
    requests = property(_skipping_method("the request log"))
    store_url = property(_skipping_method("access to the store"))


class AwaitableRealCluster(AsyncFacade, RealCluster):
    """A view of a `RealCluster` whose methods are coroutines."""
