"""KubeCluster: what a test can do with any cluster, fake or real. It is the synchronous wrapper of AsyncKubeCluster.

    KubeCluster ──▶ AsyncKubeCluster ──▶ Backend: LocalBackend (aio.py) or RealNamespace (real/namespace.py)
    the test's thread    the event loop of the cluster's thread (backend.py)

The subclasses of KubeCluster are further views of the same two objects. They exist so that a type checker knows which
methods a test may call, and whether it must await them:

                        methods block    methods are coroutines
    any cluster         KubeCluster      AwaitableKubeCluster
    the fake cluster    LocalCluster     AwaitableLocalCluster      (sync.py; FakeCluster has what these two share)

A new command is a method of `ObjectCommands`, and one line in `KubeMethods`. The awaitable views, `AsyncLocalCluster`
(embedded.py), real clusters, the test API and `explore` all get the command from that line.
"""

from __future__ import annotations

import os
from collections.abc import Coroutine, Iterator, MutableMapping
from contextlib import AbstractContextManager, ExitStack, contextmanager
from pathlib import Path
from types import MethodType
from typing import TYPE_CHECKING, Any, Protocol, TypeVar, overload

from apiserver.client import Client, Object
from apiserver.cluster.kubeconfig import build_client_variables
from apiserver.testing.backend import AsyncKubeCluster, Backend
from apiserver.testing.client_defaults import list_default_kubeconfigs, list_default_servers, redirecting_defaults
from apiserver.testing.connection_guard import forbidding_connections, list_user_servers
from apiserver.testing.env_blocks import EnvBlock, end_env_blocks, list_unentered_blocks
from apiserver.testing.objects import ObjectCommands
from apiserver.testing.states import Until
from kvcluster.support.faults.handles import check_faults_and_stop
from kvcluster.support.kubeconfig import list_servers
from kvcluster.support.process.loop_thread import AsyncFacade, DirectCaller, Effect, LoopCaller, SyncFacade, blocking
from kvcluster.support.reprs import format_repr

OBJECTS = "backend.objects"
"""The path from the AsyncKubeCluster to its ObjectCommands."""

One = TypeVar("One", covariant=True)
Many = TypeVar("Many", covariant=True)


class _Wait(Protocol[One, Many]):
    @overload
    def __call__(self, reference: str, until: Until = ..., *, namespace: str = ..., timeout_s: float = ...) -> One: ...
    @overload
    def __call__(
        self, reference: str, until: Until = ..., *, label_selector: str, count: int = ..., namespace: str = ...,
        timeout_s: float = ...,
    ) -> Many: ...  # fmt: skip


class _WaitMethod(Protocol):
    """The static type of `KubeCluster.wait`. The type of `blocking` would keep only the first of its overloads."""

    @overload
    def __get__(
        self, instance: AsyncFacade | DirectCaller, owner: Any
    ) -> _Wait[Coroutine[Any, Any, Object], Coroutine[Any, Any, list[Object]]]: ...
    @overload
    def __get__(self, instance: LoopCaller, owner: Any) -> _Wait[Object, list[Object]]: ...


@contextmanager
def _override(names: MutableMapping[str, Any], name: str, value: str | None) -> Iterator[None]:
    """Sets a key of a mapping inside the block, and restores it afterwards. The value None removes the key."""
    before = names.pop(name, None)
    if value is not None:
        names[name] = value
    try:
        yield
    finally:
        names.pop(name, None)
        if before is not None:
            names[name] = before


class KubeMethods(LoopCaller):
    """Declares the methods that any cluster has. The subclass decides whether they block, or are coroutines."""

    kubeconfig = blocking(AsyncKubeCluster.kubeconfig)
    now_s = blocking(AsyncKubeCluster.now_s)

    apply = blocking(ObjectCommands.apply, of=OBJECTS, effect=Effect.WRITES)
    install = blocking(ObjectCommands.install, of=OBJECTS, effect=Effect.WRITES)
    create = blocking(ObjectCommands.create, of=OBJECTS, effect=Effect.WRITES)
    patch = blocking(ObjectCommands.patch, of=OBJECTS, effect=Effect.WRITES)
    set_status = blocking(ObjectCommands.set_status, of=OBJECTS, effect=Effect.WRITES)
    scale = blocking(ObjectCommands.scale, of=OBJECTS, effect=Effect.WRITES)
    wait: _WaitMethod = blocking(ObjectCommands.wait, of=OBJECTS, effect=Effect.WAITS)  # type: ignore[assignment]
    get = blocking(ObjectCommands.get, of=OBJECTS, effect=Effect.READS)
    list = blocking(ObjectCommands.list, of=OBJECTS, effect=Effect.READS)
    logs = blocking(ObjectCommands.logs, of=OBJECTS, effect=Effect.READS)
    events = blocking(ObjectCommands.events, of=OBJECTS, effect=Effect.READS)
    delete = blocking(ObjectCommands.delete, of=OBJECTS, effect=Effect.WRITES | Effect.WAITS)
    dump = blocking(ObjectCommands.dump, of=OBJECTS, effect=Effect.READS)
    why = blocking(ObjectCommands.why, of=OBJECTS, effect=Effect.READS)
    install_webhooks = blocking(ObjectCommands.install_webhooks, of=OBJECTS)


class KubeCluster(KubeMethods, SyncFacade):
    """What a test can do with any cluster: the fake one, or a namespace of a real one (`pytest --kvcluster-kubeconfig=FILE`).

    Use this class in the annotations of tests, fixtures and helpers that must work on both kinds of cluster. A type
    checker then rejects the methods that only `LocalCluster` has, such as `advance`. On a real cluster, a call of such a
    method skips the test.

    Its methods block until they are done and can be called from any thread; `aio` offers them as coroutines. Objects are
    named as in kubectl, such as "deployment/blog" or "sites.example.com/blue".

    Example:

        from apiserver import KubeCluster, LocalCluster

        def deploy(kube: KubeCluster) -> None:
            kube.apply("site.yaml")
            kube.wait("deployment/blog", "Available")

        with LocalCluster() as kube:
            deploy(kube)
    """

    _inner: AsyncKubeCluster[Backend]

    def __repr__(self) -> str:
        return format_repr(self, lambda: self._inner.backend.summary)

    def __exit__(self, *error: object) -> None:
        check_faults_and_stop(self, error[1])

    def stop(self) -> None:
        """Stops the cluster, and ends each `env()` that has no `with` block.

        Does nothing if the cluster is not running, or in a process that was forked after its start. Unlike the end of a
        `with` block, it does not check whether each fault has had an effect.

        Raises:
            AssertionError: A check has failed in a callback. The cluster has stopped nevertheless.
        """
        try:
            if self._thread.is_running:
                end_env_blocks(list_unentered_blocks(self._thread))
        finally:
            super().stop()

    if not TYPE_CHECKING:  # a type checker would accept every name, and no longer reject the methods of LocalCluster

        def __getattr__(self, name: str) -> Any:
            """Lets a real cluster skip the test at a method that only the fake cluster has."""
            if not name.startswith("_"):
                substitute = self._inner.backend.find_substitute(name)
                if substitute is not None:
                    return MethodType(substitute, self)
            return object.__getattribute__(self, name)  # raises Python's own AttributeError

    # -- addresses and clients ------------------------------------------------------------------------------------------

    @property
    def url(self) -> str:
        """The URL of the API server, such as "http://127.0.0.1:41234"."""
        self._check_started()
        return self._inner.backend.url

    @property
    def namespace(self) -> str:
        """The test's namespace, for other clients: "default" on the fake cluster, and a new one on a real cluster."""
        return self._inner.backend.namespace

    @property
    def kubeconfig_path(self) -> Path:
        """The path of a kubeconfig, for kubectl and client libraries.

        The file has the administrator's credentials, and exists until `stop`. Inside `env(service_account=…)`, this is
        the path of a kubeconfig for that ServiceAccount.
        """
        self._check_started()
        return self._inner.kubeconfig_path

    def env(self, *, service_account: str | None = None) -> AbstractContextManager[Path]:
        """Points KUBECONFIG at this cluster, from now until the end of a `with` block.

        Without a block, it lasts until the cluster stops. If a test calls it on the fake cluster of `kube_session`, it
        lasts until that test ends.

        Use it for subprocesses and client libraries that load their configuration from the environment. It sets the same
        variables as `apiserver run`: also those of Terraform and Ansible, and KUBECACHEDIR, so that kubectl keeps a separate
        cache for this cluster. It unsets the variables that would lead clients to another cluster, such as
        KUBERNETES_SERVICE_HOST and HELM_KUBEAPISERVER.

        The defaults that the Python client libraries keep name this cluster too, even if `load_kube_config()` was called
        before the block. A client object that was built before the block cannot be redirected: if it opens a connection to
        a cluster of your own kubeconfig, it gets a RuntimeError. A connection that is already open is not covered
        (docs/testing-reference.md). The end of the block restores everything.

        Args:
            service_account: An existing ServiceAccount, as "NAMESPACE/NAME". Clients then use its token and its
                namespace, so an operator runs with its own RBAC rules. `kubeconfig_path`, `kubeconfig()`, `client()` and
                a nested `env()` also use the ServiceAccount inside the block, but commands such as `apply` still act as the
                administrator. The default is the administrator.

        Returns:
            A context manager that yields the path of the kubeconfig. The file exists until `stop`, so a process may
            outlive the block.

        Raises:
            RuntimeError: The cluster would not enforce the ServiceAccount's permissions. Pass `authorization="RBAC"`.
            StatusError: The ServiceAccount does not exist.
            ValueError: `service_account` is malformed.
        """
        cluster = self._inner

        def redirect(undo: ExitStack) -> Path:
            file = self.kubeconfig_path
            if service_account is not None:
                file = self._thread.run(cluster.write_account_kubeconfig, service_account)
                # The blocks can be nested, so the end of this block selects the account of the outer one again.
                outer_file = cluster.account_kubeconfig_path
                undo.callback(setattr, cluster, "account_kubeconfig_path", outer_file)
                cluster.account_kubeconfig_path = file

            # Libraries keep defaults, and the code under test may keep clients. Both may name the user's own cluster.
            servers = [*list_user_servers(list_default_kubeconfigs()), *list_default_servers()]
            undo.enter_context(forbidding_connections(servers, under_test=[self.url, *list_servers(file)]))
            undo.enter_context(redirecting_defaults(file, self._thread.run))

            cache = cluster.backend.kubeconfig_path.with_name("kubectl-cache")
            for name, value in build_client_variables(file, cache).items():
                undo.enter_context(_override(os.environ, name, value))
            return file

        return EnvBlock(self._thread, redirect)

    def client(self, *, user_agent: str = "") -> Client:
        """Creates an asyncio client that connects over HTTP, for use in the caller's event loop.

        Args:
            user_agent: Identifies the client in the request log, and is its field manager.

        Returns:
            A client that the caller must close, usually with `async with kube.client() as client`.
        """
        return Client(self._inner.backend.connect(self.kubeconfig_path), user_agent=user_agent)

    @property
    def aio(self) -> AwaitableKubeCluster:
        """The same methods as coroutines: `await kube.aio.wait(…)` does not block the caller's event loop."""
        return AwaitableKubeCluster(self._thread, self._inner)


class AwaitableKubeCluster(AsyncFacade, KubeCluster):
    """A view of a `KubeCluster` whose methods are coroutines, as returned by `kube.aio`.

    Example:

        from apiserver import KubeCluster, LocalCluster

        async def deploy(kube: KubeCluster) -> None:
            await kube.aio.apply("site.yaml")

        async with LocalCluster() as kube:
            await deploy(kube)
    """
