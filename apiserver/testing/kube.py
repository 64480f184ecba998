"""KubeCluster: what a test can do with any cluster, fake or real.

    KubeCluster                    objects, addresses and clients; its Backend runs in the event loop of a thread
    ├── FakeCluster                adds faults, time and simulated nodes (sync.py)
    │   ├── LocalCluster           adds the constructor and `explore`
    │   └── _ScenarioView          reports each call to a run of `explore`
    └── RealCluster                skips the test at a method of the fake cluster (real/cluster.py)

A new command is a method of `ObjectCommands`, and one line here. The awaitable forms, real clusters, the test API and
`explore` all get it from that line.
"""

from __future__ import annotations

import json
import os
import sys
import tempfile
from abc import ABC, abstractmethod
from collections.abc import Coroutine, Iterator, MutableMapping, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, Protocol, TypeVar, overload

from apiserver.client import Client, Object
from apiserver.cluster.kubeconfig import IN_CLUSTER_VARIABLES
from apiserver.testing.objects import ObjectCommands
from apiserver.testing.service_accounts import build_account_kubeconfig
from apiserver.testing.states import Until
from kvcluster.support.configuration.argument_types import checked
from kvcluster.support.process.loop_thread import AsyncFacade, Effect, LoopCaller, SyncFacade, blocking
from kvcluster.support.process.private_dir import PrivateDir, write_private_file
from kvcluster.support.process.user_files import read_file

READ_AT_IMPORT = [
    f"{package}.config{module}"
    for package in ("kubernetes", "kubernetes.aio", "kubernetes_asyncio")
    for module in ("", ".kube_config")
]
"""Client modules that read KUBECONFIG at import time, and would otherwise keep using the user's own cluster."""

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
        self, instance: AsyncFacade, owner: Any
    ) -> _Wait[Coroutine[Any, Any, Object], Coroutine[Any, Any, list[Object]]]: ...
    @overload
    def __get__(self, instance: LoopCaller, owner: Any) -> _Wait[Object, list[Object]]: ...


@contextmanager
def _override(names: MutableMapping[str, Any], name: str, value: str | None) -> Iterator[None]:
    """Sets a key inside the block; None removes it."""
    before = names.pop(name, None)
    if value is not None:
        names[name] = value
    try:
        yield
    finally:
        names.pop(name, None)
        if before is not None:
            names[name] = before


class Backend(ABC):
    """The side of a cluster that runs in the event loop."""

    account_kubeconfig_path: Path | None = None
    """The kubeconfig of the ServiceAccount that `KubeCluster.env` has selected, while its block runs."""
    _account_dir: PrivateDir | None = None

    async def _save_account_kubeconfig(self, content: str) -> Path:
        """Writes a file that outlasts the block of `env`, because a process started there may read it afterwards."""
        if self._account_dir is None:
            self._account_dir = PrivateDir()
        file = Path(tempfile.mkdtemp(dir=self._account_dir.name), "kubeconfig")
        write_private_file(file, content)
        return file

    def _remove_account_kubeconfigs(self) -> None:
        """A step of `stop`."""
        if self._account_dir is not None:
            self._account_dir.cleanup()
            self._account_dir = None

    @abstractmethod
    async def start(self) -> None: ...

    @abstractmethod
    async def stop(self) -> None: ...

    @property
    @abstractmethod
    def url(self) -> str: ...

    @property
    @abstractmethod
    def namespace(self) -> str: ...

    @property
    @abstractmethod
    def kubeconfig_path(self) -> Path: ...

    @property
    @abstractmethod
    def objects(self) -> ObjectCommands: ...

    @abstractmethod
    def _build_kubeconfig(self, user: str = "", groups: Sequence[str] = ()) -> dict[str, Any]:
        """Builds the kubeconfig of a user; "" means the administrator."""

    @checked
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
        if groups and not user:
            raise ValueError("groups need a user; without one, the kubeconfig would be the administrator's")
        if not user and self.account_kubeconfig_path is not None:
            return dict(json.loads(read_file(self.account_kubeconfig_path)))
        return self._build_kubeconfig(user, groups)

    @abstractmethod
    def now_s(self) -> float:
        """Returns the time of the cluster's clock, in seconds since the epoch."""


class KubeCluster(SyncFacade[Backend], ABC):
    """What a test can do with any cluster: the fake one, or a namespace of a real one (`pytest --kvcluster-kubeconfig=FILE`).

    Annotate the tests, fixtures and helpers that must work on both with this class. A type checker then rejects the
    methods that only `LocalCluster` has, and at which a real cluster would skip the test.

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

    _token_s: int
    """The lifetime of the token that `env` requests for a ServiceAccount."""

    # -- addresses and clients ------------------------------------------------------------------------------------------

    @property
    def url(self) -> str:
        """The URL of the API server, such as "http://127.0.0.1:41234"."""
        self._check_started()
        return self._inner.url

    @property
    def namespace(self) -> str:
        """The test's namespace, for other clients: "default" on the fake cluster, and a new one on a real cluster."""
        return self._inner.namespace

    @property
    def kubeconfig_path(self) -> Path:
        """The path of a kubeconfig, for kubectl and client libraries.

        It is the administrator's, which exists until `stop`. Inside `env(service_account=…)`, it is that account's.
        """
        self._check_started()
        return self._inner.account_kubeconfig_path or self._inner.kubeconfig_path

    @contextmanager
    def env(self, *, service_account: str | None = None) -> Iterator[Path]:
        """Points KUBECONFIG at this cluster inside a `with` block.

        Use it for subprocesses and client libraries that load their configuration from the environment. It also unsets
        the in-cluster variables, which would lead clients to another cluster if this process runs in a pod. KUBECACHEDIR
        gives kubectl a cache of this cluster's own.

        Args:
            service_account: An existing ServiceAccount, as "NAMESPACE/NAME". Clients then use its token and its
                namespace, so an operator runs with its own RBAC rules. `kubeconfig_path`, `kubeconfig()`, `client()` and
                a nested `env()` follow the block; commands such as `apply` do not. The default is the administrator.

        Yields:
            The path of the kubeconfig. It exists until `stop`, so a process may outlive the block.

        Raises:
            RuntimeError: The cluster would not enforce the ServiceAccount's permissions. Pass `authorization="RBAC"`.
            StatusError: The ServiceAccount does not exist.
            ValueError: `service_account` is malformed.
        """
        file = self.kubeconfig_path
        with ExitStack() as changes:
            if service_account is not None:
                content = self._thread.run(self._build_account_kubeconfig, service_account)
                file = self._thread.run(self._inner._save_account_kubeconfig, content)
                changes.callback(setattr, self._inner, "account_kubeconfig_path", self._inner.account_kubeconfig_path)
                self._inner.account_kubeconfig_path = file
            path = str(file)
            # Some clients try the in-cluster configuration first, and would never read KUBECONFIG.
            for name in IN_CLUSTER_VARIABLES:
                changes.enter_context(_override(os.environ, name, None))
            changes.enter_context(_override(os.environ, "KUBECONFIG", path))
            # kubectl would keep the discovery documents in the home directory, where they outlive the cluster.
            cache = self._inner.kubeconfig_path.with_name("kubectl-cache")
            changes.enter_context(_override(os.environ, "KUBECACHEDIR", str(cache)))
            for module in filter(None, map(sys.modules.get, READ_AT_IMPORT)):
                changes.enter_context(_override(vars(module), "KUBE_CONFIG_DEFAULT_LOCATION", path))
            yield file

    async def _build_account_kubeconfig(self, service_account: str) -> str:
        async with self._connect(self._inner.kubeconfig_path, "test/kvcluster") as client:
            return await build_account_kubeconfig(
                client, self._inner._build_kubeconfig(), service_account, self._token_s
            )

    def client(self, *, user_agent: str = "") -> Client:
        """Creates an asyncio client that connects over HTTP, for use in the caller's event loop.

        Args:
            user_agent: Identifies the client in the request log, and is its field manager.

        Returns:
            A client that the caller must close, usually with `async with kube.client() as client`.
        """
        return self._connect(self.kubeconfig_path, user_agent)

    def _connect(self, kubeconfig: Path, user_agent: str) -> Client:
        from apiserver.client import HttpTransport, load_kubeconfig  # noqa: PLC0415 - aiohttp is slow to load

        transport = HttpTransport.from_kubeconfig(load_kubeconfig(kubeconfig))
        return Client(transport, user_agent=user_agent)

    kubeconfig = blocking(Backend.kubeconfig)
    now_s = blocking(Backend.now_s)

    # -- objects --------------------------------------------------------------------------------------------------------

    apply = blocking(ObjectCommands.apply, of="objects", effect=Effect.WRITES)
    create = blocking(ObjectCommands.create, of="objects", effect=Effect.WRITES)
    patch = blocking(ObjectCommands.patch, of="objects", effect=Effect.WRITES)
    set_status = blocking(ObjectCommands.set_status, of="objects", effect=Effect.WRITES)
    scale = blocking(ObjectCommands.scale, of="objects", effect=Effect.WRITES)
    wait: _WaitMethod = blocking(ObjectCommands.wait, of="objects", effect=Effect.WAITS)  # type: ignore[assignment]
    get = blocking(ObjectCommands.get, of="objects", effect=Effect.READS)
    list = blocking(ObjectCommands.list, of="objects", effect=Effect.READS)
    logs = blocking(ObjectCommands.logs, of="objects", effect=Effect.READS)
    events = blocking(ObjectCommands.events, of="objects", effect=Effect.READS)
    delete = blocking(ObjectCommands.delete, of="objects", effect=Effect.WRITES | Effect.WAITS)
    dump = blocking(ObjectCommands.dump, of="objects", effect=Effect.READS)
    why = blocking(ObjectCommands.why, of="objects", effect=Effect.READS)
    install_webhooks = blocking(ObjectCommands.install_webhooks, of="objects")

    @property
    @abstractmethod
    def aio(self) -> AwaitableKubeCluster:
        """The same methods as coroutines: `await kube.aio.wait(…)` does not block the caller's event loop."""


class AwaitableKubeCluster(AsyncFacade, KubeCluster):
    """A view of a `KubeCluster` whose methods are coroutines, as returned by `kube.aio`.

    Example:

        from apiserver import KubeCluster, LocalCluster

        async def deploy(kube: KubeCluster) -> None:
            await kube.aio.apply("site.yaml")

        async with LocalCluster() as kube:
            await deploy(kube)
    """
