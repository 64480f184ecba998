"""LocalCluster: a fake Kubernetes cluster for tests and scripts, which runs in a background thread.

It is the synchronous facade of AsyncLocalCluster (aio.py). Its role resembles that of controller-runtime's envtest, but
it also has a scheduler, controllers and nodes.
"""

from __future__ import annotations

import asyncio
import os
import sys
import threading
from collections.abc import Callable, Collection, Coroutine, Iterator, Mapping, MutableMapping, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any, Protocol, TypeVar, overload

from apiserver.client import Client, Object
from apiserver.cluster.aio import AsyncLocalCluster
from apiserver.cluster.handles import Fault, Node, Pods, Requests
from apiserver.cluster.kubeconfig import IN_CLUSTER_VARIABLES, write_kubeconfig
from apiserver.cluster.objects import ObjectCommands
from apiserver.cluster.service_accounts import build_account_kubeconfig
from apiserver.cluster.states import Until
from apiserver.config import PATIENCE_S
from apiserver.nodes.simulated import Fleet
from apiserver.server.fault_injection import ApiFaults
from kvcluster.configuration.arguments import with_arguments_of
from kvcluster.process.loop_thread import AsyncFacade, LoopCaller, LoopThread, SyncFacade, blocking
from kvcluster.process.private_dir import PrivateDir, write_private_file
from kvcluster.timing.virtual_clock import Time, VirtualClock, build_clock

if TYPE_CHECKING:
    from apiserver.cluster.explore.results import Exploration, FaultKind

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
    """The static type of `LocalCluster.wait`. The type of `blocking` would keep only the first of its overloads."""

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


async def _open_dashboard(cluster: AsyncLocalCluster) -> str:
    import webbrowser  # noqa: PLC0415 - clusters start faster without it

    url = await cluster.dashboard()
    await asyncio.to_thread(webbrowser.open, url)
    return url


class LocalCluster(SyncFacade[AsyncLocalCluster]):
    """A fake Kubernetes cluster for tests and scripts: a store, API server, scheduler, controllers and nodes.

    Use it to test operators, controllers and manifests against the Kubernetes API, with fault injection and a virtual
    clock. Any client can connect through `url` or `kubeconfig_path`. In pytest, the `kube` fixture provides a cluster
    and resets it between tests.

    `with` or `async with` starts the cluster, waits until its nodes are Ready, and stops it on exit. An instance can be
    started only once. The cluster runs in a background thread and keeps its data in memory. Its methods block until
    they are done and can be called from any thread; `aio` offers them as coroutines.

    Objects are named as in kubectl, such as "deployment/blog" or "sites.example.com/blue". Arguments called `seconds`
    refer to the cluster's clock. Arguments called `timeout_s` are in seconds of real time, and raise `TimeoutError`
    when they expire.

    Example:

        with LocalCluster(nodes=1) as kube:
            kube.apply("site.yaml")
            kube.wait("deployment/blog", "Available")
            kube.fail(verb="create", resource="jobs", status=500, times=2)
            kube.node("node-0").fail()
            kube.advance(minutes=6)
            print(kube.why())  # what is not ready, and why
            print(kube.history("deployment/blog"))  # the changes, with their times and authors
            kube.reset()
    """

    _token_s = 365 * 86_400
    """The lifetime of a ServiceAccount's token. It is long, because a test may advance the clock by months."""

    @with_arguments_of(AsyncLocalCluster)
    def __init__(self, *, time: Time = "real", **options: Any) -> None:
        clock = build_clock(time)
        super().__init__(LoopThread("the cluster", clock.new_event_loop), AsyncLocalCluster(time=clock, **options))
        self._directory: PrivateDir | None = None
        self._options = options

    async def _start(self) -> None:
        await self._inner.start()
        await self._inner.wait_ready()
        await self._inner.set_baseline()

    def stop(self) -> None:
        """Stops the cluster and removes its kubeconfig file. Does nothing if it is not running."""
        super().stop()
        if self._directory is not None:
            self._directory.cleanup()
            self._directory = None

    # -- addresses and clients ------------------------------------------------------------------------------------------

    @property
    def url(self) -> str:
        """The URL of the API server, such as "http://127.0.0.1:41234"."""
        self._check_started()
        return self._inner.url

    @property
    def namespace(self) -> str:
        """The test's namespace, for other clients: "default", unless pytest runs on a real cluster (`--kubeconfig`)."""
        return "default"

    @property
    def store_url(self) -> str:
        """The URL of the store, for etcd clients.

        Raises:
            RuntimeError: The store has neither a port nor a socket. Pass `store_port=0`.
        """
        self._check_started()
        return self._inner.store_url

    @property
    def kubeconfig_path(self) -> Path:
        """The path of an administrator's kubeconfig, for kubectl and client libraries. It exists until `stop`."""
        self._check_started()
        if self._directory is None:
            self._directory = PrivateDir()
            write_kubeconfig(Path(self._directory.name) / "kubeconfig", self.url, self._inner.credentials)
        return Path(self._directory.name) / "kubeconfig"

    @contextmanager
    def env(self, *, service_account: str | None = None) -> Iterator[Path]:
        """Points KUBECONFIG at this cluster inside a `with` block.

        Use it for subprocesses and client libraries that load their configuration from the environment. It also unsets
        the in-cluster variables, which would lead clients to another cluster if this process runs in a pod.

        Args:
            service_account: An existing ServiceAccount, as "NAMESPACE/NAME". Clients then use its token and its
                namespace, so an operator runs with its own RBAC rules. The default is the administrator.

        Yields:
            The path of the kubeconfig. That of a ServiceAccount exists only inside the block.

        Raises:
            RuntimeError: The cluster would not enforce the ServiceAccount's permissions. Pass `authorization="RBAC"`.
            StatusError: The ServiceAccount does not exist.
            ValueError: `service_account` is malformed.
        """
        file = self.kubeconfig_path
        with ExitStack() as changes:
            if service_account is not None:
                content = self._thread.run(self._build_account_kubeconfig, service_account)
                directory = PrivateDir()
                changes.callback(directory.cleanup)
                file = Path(directory.name) / "kubeconfig"
                write_private_file(file, content)
            path = str(file)
            for name in IN_CLUSTER_VARIABLES:
                changes.enter_context(_override(os.environ, name, None))
            changes.enter_context(_override(os.environ, "KUBECONFIG", path))
            for module in filter(None, map(sys.modules.get, READ_AT_IMPORT)):
                changes.enter_context(_override(vars(module), "KUBE_CONFIG_DEFAULT_LOCATION", path))
            yield file

    async def _build_account_kubeconfig(self, service_account: str) -> str:
        async with self.client(user_agent="test/kvcluster") as client:
            return await build_account_kubeconfig(client, self._inner.kubeconfig(), service_account, self._token_s)

    def client(self, *, user_agent: str = "") -> Client:
        """Creates an asyncio client that connects over HTTP, for use in the caller's event loop.

        Args:
            user_agent: Identifies the client in the request log, and is its field manager.

        Returns:
            A client that the caller must close, usually with `async with kube.client() as client`.
        """
        from apiserver.client import HttpTransport, load_kubeconfig  # noqa: PLC0415 - aiohttp is slow to load

        transport = HttpTransport.from_kubeconfig(load_kubeconfig(self.kubeconfig_path))
        return Client(transport, user_agent=user_agent)

    kubeconfig = blocking(AsyncLocalCluster.kubeconfig)

    def dashboard(self) -> str:
        """Opens the dashboard in a web browser.

        Use it to inspect the cluster while a test waits, for example at a breakpoint. It runs until the cluster stops.

        Returns:
            The dashboard's URL. It contains a secret token, so keep it private.
        """
        url: str = self._call(_open_dashboard, self._inner)
        return url

    # -- objects --------------------------------------------------------------------------------------------------------

    apply = blocking(ObjectCommands.apply, of="objects")
    create = blocking(ObjectCommands.create, of="objects")
    patch = blocking(ObjectCommands.patch, of="objects")
    set_status = blocking(ObjectCommands.set_status, of="objects")
    scale = blocking(ObjectCommands.scale, of="objects")
    wait: _WaitMethod = blocking(ObjectCommands.wait, of="objects")  # type: ignore[assignment]
    get = blocking(ObjectCommands.get, of="objects")
    list = blocking(ObjectCommands.list, of="objects")
    logs = blocking(ObjectCommands.logs, of="objects")
    events = blocking(ObjectCommands.events, of="objects")
    delete = blocking(ObjectCommands.delete, of="objects")
    dump = blocking(ObjectCommands.dump, of="objects")
    why = blocking(ObjectCommands.why, of="objects")
    install_webhooks = blocking(ObjectCommands.install_webhooks, of="objects")

    # -- nodes and pods -------------------------------------------------------------------------------------------------

    node = blocking(Fleet.node, of="fleet", handle=Node)
    pods = blocking(Fleet.pods, of="fleet", handle=Pods)
    add_node = blocking(Fleet.add_node, of="fleet", handle=Node)
    service = blocking(AsyncLocalCluster.service)

    # -- requests and faults --------------------------------------------------------------------------------------------

    @property
    def requests(self) -> Requests:
        """The request log since the start or the last `reset`. Requests of the built-in components are excluded."""
        self._check_started()
        return Requests(self._thread, self._inner.fault_injector.requests)

    history = blocking(AsyncLocalCluster.history)
    fail = blocking(ApiFaults.fail, of="fault_injector.faults", handle=Fault)
    delay = blocking(ApiFaults.delay, of="fault_injector.faults", handle=Fault)
    hang = blocking(ApiFaults.hang, of="fault_injector.faults", handle=Fault)
    cut = blocking(ApiFaults.cut, of="fault_injector.faults", handle=Fault)
    lose_response = blocking(ApiFaults.lose_response, of="fault_injector.faults", handle=Fault)
    fence = blocking(ApiFaults.fence, of="fault_injector.faults", handle=Fault)
    drop_watches = blocking(ApiFaults.drop_watches, of="fault_injector.faults", handle=Fault)
    expire_watches = blocking(ApiFaults.expire_watches, of="fault_injector.faults", handle=Fault)
    delay_watches = blocking(ApiFaults.delay_watches, of="fault_injector.faults", handle=Fault)
    hold_events = blocking(ApiFaults.hold_events, of="fault_injector.faults", handle=Fault)
    lag = blocking(ApiFaults.lag, of="fault_injector.faults", handle=Fault)
    end_faults = blocking(ApiFaults.clear, of="fault_injector.faults")

    def explore(
        self,
        scenario: Callable[[LocalCluster], object],
        *,
        operator: Sequence[str | os.PathLike[str]],
        env: Mapping[str, str] | None = None,
        faults: Collection[FaultKind] | None = None,
        masks: Sequence[str] = (),
        only: str | Sequence[str] = (),
        jobs: int = 1,
        patience: float = PATIENCE_S,
        check: bool = True,
    ) -> Exploration:
        """Runs a scenario repeatedly, each time with one fault at a different write by the operator.

        Use it to find the bugs that appear when an operator crashes, loses a response or acts on a stale cache. Each run
        must end in the same state as three runs without a fault. The runs take place on copies of this cluster in its
        present state; the cluster itself is not changed. The copies have its objects, but not its faults, pod rules or
        routes of `service`: set those in the scenario.

        Args:
            scenario: A function that takes a cluster, changes objects and waits for the outcome. It must use only the
                cluster that it receives, and may be called in several threads at once.
            operator: The command, such as `["python", "operator.py"]`. KUBECONFIG names its credentials. `{kubeconfig}`
                in an argument becomes that path, and each `{port}` a free port.
            env: Additional environment variables of the operator, with the same placeholders.
            faults: The kinds of faults to inject: "kill", "lost-response", "500", "429", "409", "stale-cache", "down",
                "expired" and "stale-restart". The default is all.
            masks: Objects or fields to exclude from the comparison, such as "configmap/scratch-*" or "site/*:status.attempts".
            only: The id of a run to replay, or several, from a report. It overrides `faults`.
            jobs: The number of parallel runs. Runs that wait for a retry do not count.
            patience: How long the operator may take to recover, in seconds of real time.
            check: Whether an alarm raises AssertionError.

        Returns:
            All runs with their verdicts, and the alarms.

        Raises:
            AssertionError: There are alarms. The message is the report.
            ExplorationError: The operator or the scenario fails without a fault, the runs without a fault disagree, a
                port of the operator is in use, or an id is unknown.
            TypeError: `scenario` is not a plain function, or `operator` is not a list.
            ValueError: An argument is invalid, or the cluster has real nodes or an external store.
        """
        __tracebackhide__ = True  # pytest shows the report without this source
        from apiserver.cluster.explore.explorer import explore  # noqa: PLC0415 - few tests explore
        from apiserver.cluster.explore.report import format_report  # noqa: PLC0415 - few tests explore

        result = explore(
            self,
            scenario,
            operator=operator,
            env=env,
            faults=faults,
            masks=masks,
            only=only,
            jobs=jobs,
            patience=patience,
        )
        if check and result.alarms:
            raise AssertionError(f"the operator fails under faults\n\n{format_report(result)}")
        return result

    def _with_options(self, **changes: Any) -> LocalCluster:
        """Returns a new cluster, not yet started, whose other options are those of this one."""
        return type(self)(**self._options | changes)

    def _with_interceptor(self, interceptor: Callable[..., Any]) -> LocalCluster:
        return _InterceptedCluster(self, interceptor)

    # -- time and state -------------------------------------------------------------------------------------------------

    advance = blocking(VirtualClock.advance, of="clock")
    now_s = blocking(VirtualClock.now_s, of="clock")
    settle = blocking(VirtualClock.settle, of="clock")
    snapshot = blocking(AsyncLocalCluster.snapshot)
    restore = blocking(AsyncLocalCluster.restore)
    set_baseline = blocking(AsyncLocalCluster.set_baseline)
    reset = blocking(AsyncLocalCluster.reset)

    @property
    def aio(self) -> AwaitableLocalCluster:
        """The same methods as coroutines: `await kube.aio.wait(…)` does not block the caller's event loop."""
        return AwaitableLocalCluster(self)


class _InterceptedCluster(LocalCluster):
    """The view of a cluster that a scenario of `explore` receives.

    Each call goes to the interceptor, which runs in the cluster's event loop and receives the function and its arguments.
    """

    _environment_lock = threading.RLock()

    def __init__(self, cluster: LocalCluster, interceptor: Callable[..., Any]) -> None:
        _ = cluster.kubeconfig_path  # the cluster owns the file, and removes it
        vars(self).update(vars(cluster))
        self._interceptor = interceptor

    def _call(self, function: Callable[..., Any], *arguments: Any, **options: Any) -> Any:
        return self._convert(function, self._thread.run(self._interceptor, function, *arguments, **options))

    @contextmanager
    def env(self, *, service_account: str | None = None) -> Iterator[Path]:
        with self._environment_lock, super().env(service_account=service_account) as path:  # all runs share os.environ
            yield path


class AwaitableLocalCluster(AsyncFacade, LocalCluster):
    """A view of a `LocalCluster` whose methods are coroutines, as returned by `kube.aio`.

    Use it when the code under test runs in the test's own event loop, which a blocking call would stall.

    Example:

        async with LocalCluster(nodes=1) as kube:
            await kube.aio.wait("node/node-0", "Ready")
    """
