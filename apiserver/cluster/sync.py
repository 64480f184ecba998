"""A Kubernetes cluster for tests and scripts, in a thread of this process, usable from every thread and event loop.

    with LocalCluster(nodes=1) as kube:                     # or `async with`
        kube.url, kube.kubeconfig_path                      # for any client
        kube.apply("site.yaml")
        kube.wait("deployment/blog", "Available")
        kube.fail(verb="create", resource="jobs", status=500, times=2)
        kube.node("node-0").fail()
        kube.advance(minutes=6)
        print(kube.why())                                   # what is not ready, and what stands in its way
        print(kube.history("pods/blog-0"))                  # the changes, with their times and authors
        kube.reset()

Calls block until they are done; `await kube.aio.wait(…)` is the same for coroutines.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator, MutableMapping
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from apiserver.client import Client
from apiserver.cluster.aio import AsyncLocalCluster
from apiserver.cluster.handles import Fault, Node, Pods, Requests
from apiserver.cluster.kubeconfig import write_kubeconfig
from apiserver.cluster.objects import ObjectCommands
from apiserver.nodes.simulated import Fleet
from apiserver.server.fault_injection import Faults
from kvcluster.configuration.arguments import with_arguments_of
from kvcluster.process.loop_thread import AwaitableFrontEnd, LoopThread, SyncFacade, blocking
from kvcluster.process.private_dir import PrivateDir
from kvcluster.timing.virtual_clock import Time, VirtualClock, build_clock

IN_A_POD = ("KUBERNETES_SERVICE_HOST", "KUBERNETES_SERVICE_PORT")
"""If these variables are set, clients assume that they run in a pod, and use the cluster of that pod."""

READ_AT_IMPORT = [
    f"{package}.config{module}"
    for package in ("kubernetes", "kubernetes.aio", "kubernetes_asyncio")
    for module in ("", ".kube_config")
]
"""These modules read KUBECONFIG when they are imported, and would use the user's own cluster later."""


@contextmanager
def _changed(names: MutableMapping[str, Any], name: str, value: str | None) -> Iterator[None]:
    """Sets a name inside the block; None removes it."""
    before = names.pop(name, None)
    if value is not None:
        names[name] = value
    try:
        yield
    finally:
        names.pop(name, None)
        if before is not None:
            names[name] = before


class LocalCluster(SyncFacade[AsyncLocalCluster]):
    """A cluster in a thread. `with` or `async with` starts and stops it; the nodes are Ready then. It can be started once.

    Arguments of several methods:

    reference       an object, as kubectl names it: "deployment/blog", "sites.example.com/blue"
    namespace       of the object; None: all namespaces
    label_selector  as for `kubectl get --selector`: "app=web,tier!=cache"
    seconds         in the cluster's time
    timeout_s       limit in seconds of real time; after it, TimeoutError is raised
    """

    @with_arguments_of(AsyncLocalCluster)
    def __init__(self, *, time: Time = "real", **options: Any) -> None:
        clock = build_clock(time)
        super().__init__(LoopThread("the cluster", clock.new_event_loop), AsyncLocalCluster(time=clock, **options))
        self._directory: PrivateDir | None = None

    async def _start(self) -> None:
        await self._inner.start()
        await self._inner.wait_ready()
        await self._inner.set_baseline()

    def stop(self) -> None:
        """Stops it. Does nothing if it is not running."""
        super().stop()
        if self._directory is not None:
            self._directory.cleanup()
            self._directory = None

    # -- addresses and clients ------------------------------------------------------------------------------------------

    @property
    def url(self) -> str:
        """The URL of the API server."""
        self._check_started()
        return self._inner.url

    @property
    def store_url(self) -> str:
        """The URL of the store for etcd clients. Raises RuntimeError unless the cluster was made with `store_port=0`."""
        self._check_started()
        return self._inner.store_url

    @property
    def kubeconfig_path(self) -> Path:
        """A kubeconfig file for an administrator, which exists while the cluster runs."""
        self._check_started()
        if self._directory is None:
            self._directory = PrivateDir()
            write_kubeconfig(Path(self._directory.name) / "kubeconfig", self.url, self._inner.credentials)
        return Path(self._directory.name) / "kubeconfig"

    @contextmanager
    def env(self) -> Iterator[Path]:
        """Sets KUBECONFIG to this cluster inside the block, for programs and clients that read it.

        Unsets the variables that would lead clients to another cluster, if this process runs in a pod.
        """
        path = str(self.kubeconfig_path)
        with ExitStack() as changes:
            for name in IN_A_POD:
                changes.enter_context(_changed(os.environ, name, None))
            changes.enter_context(_changed(os.environ, "KUBECONFIG", path))
            for module in filter(None, map(sys.modules.get, READ_AT_IMPORT)):
                changes.enter_context(_changed(vars(module), "KUBE_CONFIG_DEFAULT_LOCATION", path))
            yield self.kubeconfig_path

    def client(self, *, user_agent: str = "") -> Client:
        """A client for coroutines, over HTTP, in the caller's event loop. Close it: `async with kube.client() as client`.

        user_agent: names the program in the journal of requests, and as the manager of the fields that it sets.
        """
        from apiserver.client import HttpTransport, load_kubeconfig  # here, because aiohttp takes 0.2 s to load

        transport = HttpTransport.from_kubeconfig(load_kubeconfig(self.kubeconfig_path))
        return Client(transport, user_agent=user_agent)

    kubeconfig = blocking(AsyncLocalCluster.kubeconfig)

    def page(self) -> str:
        """Opens a web page that shows the cluster, beside a test that waits. Returns its URL."""
        url: str = self._call(AsyncLocalCluster.page, self._inner)
        import webbrowser

        webbrowser.open(url)
        return url

    # -- objects --------------------------------------------------------------------------------------------------------

    apply = blocking(ObjectCommands.apply, of="objects")
    wait = blocking(ObjectCommands.wait, of="objects")
    get = blocking(ObjectCommands.get, of="objects")
    list = blocking(ObjectCommands.list, of="objects")
    delete = blocking(ObjectCommands.delete, of="objects")
    dump = blocking(ObjectCommands.dump, of="objects")
    why = blocking(ObjectCommands.why, of="objects")

    # -- nodes and pods -------------------------------------------------------------------------------------------------

    node = blocking(Fleet.node, of="fleet", handle=Node)
    pods = blocking(Fleet.pods, of="fleet", handle=Pods)
    add_node = blocking(Fleet.add_node, of="fleet", handle=Node)
    service = blocking(AsyncLocalCluster.service)

    # -- requests and faults --------------------------------------------------------------------------------------------

    @property
    def requests(self) -> Requests:
        """The requests since the start or the last reset; without those of the cluster's own parts."""
        self._check_started()
        return Requests(self._thread, self._inner.traffic.requests)

    history = blocking(AsyncLocalCluster.history)
    fail = blocking(Faults.fail, of="traffic.faults", handle=Fault)
    delay = blocking(Faults.delay, of="traffic.faults", handle=Fault)
    hang = blocking(Faults.hang, of="traffic.faults", handle=Fault)
    cut = blocking(Faults.cut, of="traffic.faults", handle=Fault)
    drop_watches = blocking(Faults.drop_watches, of="traffic.faults", handle=Fault)
    expire_watches = blocking(Faults.expire_watches, of="traffic.faults", handle=Fault)
    delay_watches = blocking(Faults.delay_watches, of="traffic.faults", handle=Fault)
    hold_events = blocking(Faults.hold_events, of="traffic.faults", handle=Fault)
    end_faults = blocking(Faults.clear, of="traffic.faults")

    # -- time and state -------------------------------------------------------------------------------------------------

    advance = blocking(VirtualClock.advance, of="clock")
    now_s = blocking(VirtualClock.now_s, of="clock")
    settle = blocking(VirtualClock.settle, of="clock")
    snapshot = blocking(AsyncLocalCluster.snapshot)
    restore = blocking(AsyncLocalCluster.restore)
    reset = blocking(AsyncLocalCluster.reset)

    @property
    def aio(self) -> AwaitableLocalCluster:
        """The same methods for coroutines: `await kube.aio.wait(…)` leaves the caller's event loop free."""
        return AwaitableLocalCluster(self)


class AwaitableLocalCluster(AwaitableFrontEnd, LocalCluster):
    """A LocalCluster whose methods are coroutines."""
