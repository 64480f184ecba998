"""AsyncLocalCluster: the fake cluster in the caller's event loop.

It shares its backend (aio.py) and the declarations of its methods (kube.py and sync.py) with `LocalCluster`.
"""

# ruff: noqa: PLC0415 - the handles of nodes import the whole simulation, which a cluster without pods never uses

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any, Self

from apiserver.client import Client
from apiserver.server import Credentials
from apiserver.server.auth import LOOPBACK_USER, User
from apiserver.testing.aio import LocalBackend
from apiserver.testing.backend import AsyncKubeCluster
from apiserver.testing.handles import AsyncRequests
from apiserver.testing.sync import FakeMethods
from kvcluster.client import TlsConfig
from kvcluster.support.configuration.argument_types import checked
from kvcluster.support.configuration.arguments import with_arguments_of
from kvcluster.support.process.loop_thread import DirectCaller, blocking
from kvcluster.support.reprs import format_repr

if TYPE_CHECKING:
    from apiserver.testing.node_handles import AsyncNode, AsyncPods
    from kvcluster import AsyncCluster


class AsyncLocalCluster(DirectCaller, FakeMethods):
    """A fake Kubernetes cluster that runs in the caller's event loop.

    Use it in asyncio applications, or to call the API server in process, without sockets. `async with` starts the cluster,
    waits until its nodes are Ready, and stops it on exit. An instance can be started only once.

    It has the arguments of `LocalCluster`, and its methods as coroutines. These are the exceptions:

    - `node`, `pods` and `client` only return an object, so they need no `await`. Neither does `end` of a fault or a rule.
    - `client` calls the API server in process, and takes a user.
    - `advance` and `settle` need a cluster that controls its event loop. Use `LocalCluster`, and await its `aio`.
    - `env`, `run_operator` and `explore` are missing, because they need a cluster with a thread of its own.

    Example:

        async with AsyncLocalCluster(nodes=3) as cluster:
            print(cluster.url)  # http://127.0.0.1:PORT, for any Kubernetes client
            await cluster.node("node-0").cordon()
            print(await cluster.list("nodes"))
    """

    @with_arguments_of(LocalBackend)
    def __init__(self, **options: Any) -> None:
        self._backend = LocalBackend(**options)
        self._inner = AsyncKubeCluster(self._backend)

    def __repr__(self) -> str:
        return format_repr(self, lambda: self._backend.summary)

    async def __aenter__(self) -> Self:
        await self.start()
        return self

    async def __aexit__(self, error_type: object, *_: object) -> None:
        try:
            # After an exception, a fault is probably unused only because the block has ended early.
            if error_type is None and self._backend.fault_rules is not None:
                self._backend.fault_rules.check()
        finally:
            await self.stop()

    async def start(self) -> None:
        """Starts the cluster and waits until it is ready. If the start fails, everything is stopped again.

        Raises:
            RuntimeError: It was started before.
        """
        if self._backend.failed is not None:
            raise RuntimeError("the cluster can be started only once; create another one")
        try:
            await self._start()
        except BaseException:
            await self.stop()
            raise

    async def stop(self) -> None:
        """Stops the components, then the API server, then the store, and removes the kubeconfig file. Idempotent."""
        await self._inner.stop()

    @property
    def failed(self) -> asyncio.Future[None] | None:
        """A future, created by `start`, that receives the error of a component that has failed permanently."""
        return self._backend.failed

    @property
    def limitations(self) -> str:
        """The features that real nodes lack on this host, such as Services; "" if none."""
        return self._backend.limitations

    # -- addresses and clients ------------------------------------------------------------------------------------------

    @property
    def url(self) -> str:
        """The URL of the API server, such as "http://127.0.0.1:41234"."""
        return self._backend.url

    @property
    def namespace(self) -> str:
        """The namespace of objects that do not specify one."""
        return self._backend.namespace

    @property
    def kubeconfig_path(self) -> Path:
        """The path of an administrator's kubeconfig, for kubectl and client libraries. It exists until `stop`."""
        return self._backend.kubeconfig_path

    @property
    def credentials(self) -> Credentials:
        """An administrator's credentials for the API server."""
        return self._backend.credentials

    @property
    def store_url(self) -> str:
        """The URL of the store, for etcd clients. Raises RuntimeError if the store has no port; pass `store_port=0`."""
        return self._backend.store_url

    @property
    def store_tls(self) -> TlsConfig:
        """The client certificate files for `store_url`; empty if it requires none."""
        return self._backend.store_tls

    @property
    def store(self) -> AsyncCluster:
        """The embedded store, for example for fault injection. Not available with `etcd_servers`."""
        return self._backend.store

    def client(self, user: User = LOOPBACK_USER, *, user_agent: str = "") -> Client:
        """Creates a client that calls the API server in process, without sockets.

        Args:
            user: The user that requests are authenticated as. The default is allowed to do everything.
            user_agent: The client's User-Agent, which becomes its field manager in managedFields.

        Returns:
            A client for the cluster's event loop. It keeps working after a restore.
        """
        return self._backend.client(user, user_agent=user_agent)

    dashboard = blocking(LocalBackend.dashboard, of="backend")

    # -- handles --------------------------------------------------------------------------------------------------------

    @property
    def requests(self) -> AsyncRequests:
        """The request log since the start or the last `reset`. Requests of the built-in components are excluded."""
        return AsyncRequests(self._backend)

    @checked
    def node(self, name: str) -> AsyncNode:
        """Returns a handle to fail, recover or drain a node. Raises ValueError if the cluster has no such node."""
        from apiserver.testing.node_handles import AsyncNode

        return AsyncNode(self._backend.node_commands.node(name))

    @checked
    def pods(self, selector: str = "", *, namespace: str = "", name: str = "", container: str = "") -> AsyncPods:
        """Selects existing and future pods for fault injection. `LocalCluster.pods` describes the arguments."""
        from apiserver.testing.node_handles import AsyncPods

        return AsyncPods(
            self._backend.node_commands.pods(selector, namespace=namespace, name=name, container=container)
        )

    @checked
    async def add_node(
        self, name: str, *, labels: Mapping[str, str] | None = None, capacity: Mapping[str, str] | None = None
    ) -> AsyncNode:
        """Registers another node, and returns its handle. `LocalCluster.add_node` describes the arguments."""
        await self._backend.node_commands.add_node(name, labels=labels, capacity=capacity)
        return self.node(name)
