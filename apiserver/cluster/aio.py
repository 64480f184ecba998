"""A whole cluster in the caller's event loop: store, API server, scheduler, controllers and nodes.

    async with AsyncLocalCluster(nodes=3) as cluster:
        cluster.url                       # http://127.0.0.1:PORT, for any Kubernetes client
        client = cluster.client()         # in process, without sockets

`LocalCluster` (sync.py) is the same in a thread of its own, for tests and scripts. The store has no TCP port by default
(store_access.py); with `store_port=0`, `cluster.store_url` serves any etcd client.

The components use the API server in process; the port is for other clients. A scheduler, controllers or nodes that fail are
restarted (components.py). After repeated failures a component is given up: `failed` gets its error, and the others continue
until `stop`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal, NamedTuple, cast

from apiserver.client import Client, LoopClock, TimerClock
from apiserver.cluster.components import Component, Components
from apiserver.cluster.kubeconfig import build_kubeconfig
from apiserver.cluster.objects import WAIT_S, ObjectCommands
from apiserver.cluster.records import Records
from apiserver.cluster.runtimes import check_cloud, check_runtime, choose_parts, name_runtime, protect
from apiserver.cluster.store_access import StoreAccess
from apiserver.cluster.waiting import wait_nodes
from apiserver.config import AccessConfig, ApiServerConfig, AuthorizationMode, Cloud, Runtime
from apiserver.controllers import Controller
from apiserver.diagnosis.history import History
from apiserver.nodes.simulated import Devices, DeviceSource, Fleet, Machine, try_devices
from apiserver.protocols.kubelet_socket import KubeletSocket
from apiserver.scheduler import Scheduler, SchedulerConfig, check_config
from apiserver.server import Credentials
from apiserver.server.auth import LOOPBACK_USER, User
from apiserver.server.fault_injection import Traffic
from apiserver.server.http import Request, Response, Serve
from kvcluster.client import Client as KvClient
from kvcluster.client import TlsConfig
from kvcluster.configuration.settings import split_list
from kvcluster.process.user_files import read_file
from kvcluster.timing.virtual_clock import Time, VirtualClock, find_clock

if TYPE_CHECKING:  # a cluster loads its components when it starts
    from apiserver.cluster.control import LocalControl
    from apiserver.cluster.real_nodes import RealNodes
    from apiserver.controllers import ControllerManager
    from apiserver.dashboard import DashboardServer
    from apiserver.server import ApiServer
    from kvcluster import AsyncCluster
    from kvcluster.cluster import MemberStatus, Snapshot

NODES_AGENT = "kubelet/kvcluster"
COLLECT_AFTER_S = 0.5
"""Delay of the controller that collects garbage. It watches every resource, which is half of the work of a start."""


class ClusterSnapshot(NamedTuple):
    """The state of a cluster. machines: the simulated nodes with their devices, of which the store has only what they publish."""

    store: Snapshot
    machines: Sequence[Machine] | None


class AsyncLocalCluster:
    """A cluster for development and tests, in the caller's event loop; `async with` starts and stops it."""

    def __init__(
        self,
        *,
        nodes: int = 1,
        time: Time = "real",
        seed: int | None = None,
        devices: Devices = (),
        runtime: Runtime = "simulated",
        runtime_socket: str | Path | None = None,
        members: int = 1,
        host: str = "127.0.0.1",
        port: int = 0,
        store_port: int | None = None,
        socket_dir: str | Path | None = None,
        snapshot: str | Path | None = None,
        etcd_servers: Sequence[str] = (),
        scheduler: SchedulerConfig | None = SchedulerConfig(),
        controllers: Iterable[str | type[Controller]] | None = ("*",),
        cloud: Cloud = "simulated",
        tls: bool = False,
        authorization: Literal["", AuthorizationMode, "Node,RBAC"] = "",
        access: AccessConfig = AccessConfig(),
        server: ApiServerConfig = ApiServerConfig(),
        tune_gc: bool = False,
    ) -> None:
        """All arguments are optional.

        nodes           number of nodes
        time            "real"; "manual": it passes only by `advance`; "auto": waiting times are skipped. AsyncLocalCluster only
                        takes "real", or the VirtualClock of its event loop
        seed            gives the same uids, names, addresses and placements in every run; None: random
        devices         of every simulated node: a preset such as "h100", a file, objects, or several of these (docs/devices.md)
        runtime         how pods run: "simulated", or as programs, "process" or "cri" (docs/nodes.md)
        runtime_socket  the unix socket of a running container runtime, for "cri"; None: the cluster starts containerd
        members         number of members of the store, 1 or 3
        host            address at which the API server listens
        port            of the API server; 0: any free port
        store_port      of the store's first member; 0: any free port; None: no port. With `tls` or `authorization`, clients need
                        a certificate there: `store_tls` names the files
        socket_dir      for the store's unix sockets (store.sock for the first member), which only this user can open
        snapshot        a backup of etcd or of this store that the store begins with, also one of a real cluster
        etcd_servers    URLs of an existing etcd v3 to use instead of a store of its own; `members` is then ignored
        scheduler       its configuration; None: no scheduler, so that another (such as a real one) can take its place
        controllers     names, as for kube-controller-manager's --controllers, and subclasses of Controller; None: no controllers
        cloud           "simulated": Services of type LoadBalancer get an address if the nodes are simulated; "none": they wait
        tls             serve HTTPS, with a certificate that is generated at the start; a short form of `access`
        authorization   a mode such as "RBAC"; a short form of `access`. It implies TLS, because kubectl sends no credentials over
                        plain HTTP
        access          all settings of access control. By default the server speaks plain HTTP, and everybody may do everything
        server          settings of the API server that have no argument here, such as its audit log
        tune_gc         for thousands of pods: tunes the garbage collector of the whole process until the cluster stops.
                        Long-lived objects are frozen (gc.freeze), also the caller's, whose reference cycles are not freed
                        meanwhile. Ignored with `etcd_servers`

        Raises TypeError and ValueError for an argument that does not exist or cannot be used.
        """
        if tls or authorization:
            access = access._replace(tls=True)
        if authorization:
            modes = cast(tuple[AuthorizationMode, ...], split_list(authorization))  # the API server validates them
            access = access._replace(authorization_modes=modes)
        self._access = protect(access, runtime)
        self._server_config = server
        self._nodes = nodes
        if devices and runtime != "simulated":
            raise ValueError(
                f"devices: only for simulated nodes; with the runtime {runtime}, real drivers publish them"
            )
        self._devices = DeviceSource(devices)
        self._runtime = check_runtime(name_runtime(runtime, runtime_socket))
        self._member_count = members
        self._tune_gc = tune_gc
        self._host, self._port = host, port
        self._store_port = store_port
        self._socket_dir = None if socket_dir is None else Path(socket_dir)
        self._store_access: StoreAccess | None = None
        self._snapshot = snapshot
        self._etcd_servers = list(etcd_servers)
        self._scheduler = scheduler
        self._controllers = None if controllers is None else choose_parts(controllers, nodes, runtime, self._access)
        self._has_cloud = check_cloud(cloud, nodes, runtime)
        if self._controllers is not None:
            from apiserver.controllers import choose_controllers

            choose_controllers(self._controllers)
        if scheduler is not None:
            check_config(scheduler)
        self._store: AsyncCluster | None = None
        self._kv: KvClient | None = None
        self._server: ApiServer | None = None
        self._steerable = find_clock(time)
        self._clock: TimerClock = self._steerable or LoopClock()
        self.components = Components(self._clock, self._component_failed)
        self._seed = seed
        self._fleet: Fleet | None = None
        self._real_nodes: RealNodes | None = None
        self._kubelet_socket = KubeletSocket()
        self._control: LocalControl | None = None
        self._traffic: Traffic | None = None
        self._manager: ControllerManager | None = None
        self._commands: ObjectCommands | None = None
        self._page: DashboardServer | None = None
        self._first: ClusterSnapshot | None = None
        self._machines: Sequence[Machine] | None = None
        self._restoring = asyncio.Lock()
        self._records: Records | None = None
        self.failed: asyncio.Future[None] | None = None
        """Set by `start`; gets the error of a component that was given up."""
        self.store_urls: list[str] = []

    async def __aenter__(self) -> AsyncLocalCluster:
        await self.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.stop()

    @property
    def _api_server(self) -> ApiServer:
        assert self._server is not None, "the cluster is not started"
        return self._server

    @property
    def url(self) -> str:
        """The URL of the API server."""
        return self._api_server.url

    @property
    def store_url(self) -> str:
        """The URL of the store's first member, for etcd clients. Raises RuntimeError if the store has no port or socket."""
        if not self.store_urls:
            raise RuntimeError("the store has no port; use store_port=0")
        return self.store_urls[0]

    @property
    def store_tls(self) -> TlsConfig:
        """The certificate files for `store_url`; empty if it needs none."""
        return TlsConfig() if self._store_access is None else self._store_access.client_tls

    @property
    def store(self) -> AsyncCluster:
        """The embedded store, for example to inject faults."""
        assert self._store is not None, "the cluster is not started, or its store is another's"
        return self._store

    def kubeconfig(self, user: str = "", groups: Sequence[str] = ()) -> dict[str, Any]:
        """A kubeconfig for an administrator, or for another user, who may belong to groups.

        Another user gets a client certificate; or, on a server without access control, an entry that impersonates the user
        (`as`), which Go clients understand.
        """
        if not user:
            return build_kubeconfig(self.url, self.credentials)
        if self._access.is_open:
            document = build_kubeconfig(self.url)
            document["users"][0]["user"] = {"as": user, **({"as-groups": list(groups)} if groups else {})}
            return document
        from kvcluster.security.pki import Pair, issue_client

        issued = issue_client(Pair(*self._api_server.signing()), user, groups, for_kubeconfig=True)
        return build_kubeconfig(
            self.url, Credentials(self._api_server.ca, certificate=issued.certificate, key=issued.key)
        )

    @property
    def credentials(self) -> Credentials:
        """An administrator's credentials for the API server."""
        return self._api_server.credentials

    def client(self, user: User = LOOPBACK_USER, *, user_agent: str = "") -> Client:
        """A client that calls the API server in process. user: by default one who may do everything.

        user_agent: becomes the manager in managedFields.
        """
        return Client(self._api_server.in_process_transport(user), clock=self._clock, user_agent=user_agent)

    def _part_client(self, name: str, user_agent: str) -> Client:
        """For the cluster's own components: their informers share the server's objects, and never change them."""
        transport = self._api_server.in_process_transport(shares_objects=True, running=self.components.running[name])
        return Client(transport, clock=self._clock, user_agent=user_agent)

    async def start(self) -> None:
        """Starts all parts, the store first. If one fails to start, the others are stopped again.

        Raises RuntimeError when called again: a cluster can be started once.
        """
        if self.failed is not None:
            raise RuntimeError("the cluster can be started only once; create another one")
        from apiserver.server import ApiServer

        self.failed = asyncio.get_running_loop().create_future()
        try:
            self._kv = await self._open_store()
            config = self._server_config._replace(
                host=self._host,
                port=self._port,
                access=self._access,
                seed=self._seed,
                has_own_nodes=self._nodes > 0 or self._snapshot is None,  # `apiserver nodes` may add some
            )
            self._server = ApiServer(config, self._kv, self._clock)
            self._records = Records(self._server.registry, self._kv, self.client)
            self._server.control = self._records.before(self._answer_control)
            await self._server.start()
            await try_devices(self.client(), self._devices.for_node("node-0", 0))
            if self._steerable is not None:
                _ = self.traffic  # for tests: begins the journal now
            self._start_parts()
        except BaseException:
            await self.stop()
            raise

    async def _answer_control(self, request: Request, _: Serve) -> Response:
        """Answers a request that is about the cluster, see control.py."""
        from apiserver.cluster.control import LocalControl  # here, because few clusters get such requests

        if self._control is None:
            self._control = LocalControl(
                self.members, self._store, self._steerable, self.components, lambda: self.nodes
            )
        return await self._control.answer(request)

    async def page(self) -> str:
        """The URL of a web page that shows the cluster while it runs. Only people who know it can open the page."""
        from apiserver.dashboard import DashboardServer  # here, because few clusters are looked at

        if self._page is None:
            self._page = DashboardServer(self.client(user_agent="page/kvcluster"))
            await self._page.start()
        return self._page.url

    async def _open_store(self) -> KvClient:
        if self._etcd_servers:
            self.store_urls = list(self._etcd_servers)
            from kvcluster import connect

            return await connect(self._etcd_servers)
        from kvcluster import AsyncCluster

        # One member has nobody to send heartbeats to. Ticks are most of what an idle cluster costs.
        tick_ms, election_ticks = (100, 2) if self._member_count == 1 else (20, 10)
        self._store = AsyncCluster(
            members=self._member_count,
            tick_ms=tick_ms,
            election_ticks=election_ticks,
            time=self._steerable or "real",
            seed=self._seed,
            tune_gc=self._tune_gc,
        )
        await self._store.start()
        if self._snapshot is not None:
            from kvcluster.server import check_hash  # here, because few clusters begin with one

            await self._store.snapshots.load(check_hash(read_file(self._snapshot)))
            await self._store.faults.free_quota()  # a backup has the alarms of its cluster
        access = self._store_access = StoreAccess(
            self._member_count, self._socket_dir, self._store_port, is_secured=not self._access.is_open
        )
        self.store_urls = [
            await self._store.listen(member, path=str(path)) for member, path in enumerate(access.sockets)
        ]
        if access.ports:
            self.store_urls = [
                await self._store.listen(member, port, tls=access.server_tls)
                for member, port in enumerate(access.ports)
            ]
        return self._store.client()

    def _start_parts(self) -> None:
        builders: dict[str, Callable[[], Component]] = {}
        if self._controllers is not None:
            builders["controllers"] = partial(self._build_controllers, self._controllers)
        if self._scheduler is not None:
            builders["scheduler"] = partial(self._build_scheduler, self._scheduler)
        if self._nodes:
            builders["nodes"] = self._build_fleet if self._runtime == "simulated" else self._build_real_nodes
        self.components.start(builders)

    def _component_failed(self, error: Exception) -> None:
        if self.failed is not None and not self.failed.done():
            self.failed.set_exception(error)

    def _begin_collecting(self) -> None:
        if self._manager is not None:
            self._manager.begin_collecting()

    def _build_controllers(self, names: Iterable[str | type[Controller]]) -> ControllerManager:
        from apiserver.controllers import ControllerManager
        from apiserver.controllers.clouds import simulated_cloud

        client, server = self._part_client("controllers", "kube-controller-manager/kvcluster"), self._api_server
        signing = None if self._access.tls_cert_file else server.signing
        self._manager = ControllerManager(
            client, self._clock, names=names, root_ca=server.ca.decode(), signing=signing,
            sign_account_token=server.sign_account_token,
            collect_after_s=0.0 if self._traffic is None else COLLECT_AFTER_S,
            others=simulated_cloud() if self._has_cloud else {},
        )  # fmt: skip
        return self._manager

    def _build_scheduler(self, config: SchedulerConfig) -> Scheduler:
        client = self._part_client("scheduler", "kube-scheduler/kvcluster")
        if self._seed is not None:
            config = config._replace(seed=self._seed)
        return Scheduler(client, config, clock=self._clock)

    def _build_fleet(self) -> Fleet:
        client = self._part_client("nodes", NODES_AGENT)
        self._fleet = Fleet(
            client,
            self._nodes,
            clock=self._clock,
            seed=self._seed or 0,
            devices=self._devices,
            socket=self._kubelet_socket,
            machines=self._machines,
            renew_leases=self._renew_leases,
        )
        return self._fleet

    async def _renew_leases(self, namespace: str, names: Iterable[str]) -> set[str]:
        """Renews the leases of simulated nodes without a request for each, unless a fault may concern these requests."""
        if self._traffic is not None and self._traffic.faults.are_active:
            return set()
        return await self._api_server.renew_leases(namespace, names, NODES_AGENT)

    def _build_real_nodes(self) -> Component:
        from apiserver.cluster.real_nodes import RealNodes  # here, because few clusters have them

        client = self._part_client("nodes", NODES_AGENT)
        nodes = RealNodes(client, self._nodes, self._clock, runtime=self._runtime)
        self._real_nodes = nodes
        return nodes

    async def stop(self) -> None:
        """Stops the clients, then the API server, then the store. May be called twice."""
        if self._page is not None:
            await self._page.stop()
        await self.components.stop()
        await self._kubelet_socket.close()
        if self._traffic is not None:
            self._traffic.faults.reject()
        if self._server is not None:
            await self._server.stop()
        if self._kv is not None:
            await self._kv.close()
        if self._store is not None:
            await self._store.stop()
        if self._store_access is not None:
            self._store_access.close()
        if self.failed is not None and not self.failed.done():
            self.failed.cancel()

    # -- for tests ------------------------------------------------------------------------------------------------------

    @property
    def objects(self) -> ObjectCommands:
        """apply, wait, get, list, delete and dump, for a test's preparations and checks."""
        if self._commands is None:
            self._commands = ObjectCommands(self.client(user_agent="test/kvcluster"), manager="test")
        return self._commands

    @property
    def traffic(self) -> Traffic:
        """The journal of requests, and the faults. It begins with the start if the time can be moved, else with the first use."""
        if self._traffic is None:
            self._traffic = Traffic(self._api_server, self._clock, self._seed or 0, self._begin_collecting)
        return self._traffic

    @property
    def fleet(self) -> Fleet:
        """The simulated nodes. Raises RuntimeError if there are none."""
        if self._fleet is None:
            raise RuntimeError("the cluster has no simulated nodes")
        return self._fleet

    @property
    def real_nodes(self) -> RealNodes:
        """The nodes whose pods are programs (real_nodes.py). Raises RuntimeError if there are none."""
        if self._real_nodes is None:
            raise RuntimeError("the cluster has no real nodes")
        return self._real_nodes

    @property
    def nodes(self) -> Fleet | RealNodes | None:
        """The simulated or the real nodes; None without nodes."""
        return self._fleet or self._real_nodes

    async def members(self) -> Sequence[MemberStatus]:
        """The members of the store, also of another's."""
        assert self._kv is not None, "the cluster is not started"
        if self._store is not None:
            return await self._store.status()
        from kvcluster.cluster import client_status

        return await client_status(self._kv)

    @property
    def clock(self) -> VirtualClock:
        """The time of all parts. Raises RuntimeError if it is the real time."""
        if self._steerable is None:
            raise RuntimeError("the time cannot be moved; use LocalCluster, or time=VirtualClock(…)")
        return self._steerable

    def service(self, name: str, url: str) -> None:
        """Sets the address of the server behind a Service, until `reset`, for webhooks and APIServices that name this Service.

        name: "NAMESPACE/NAME"; the Service need not exist. url: such as "http://127.0.0.1:8080"; "" restores the Service's own
        endpoints. Raises ValueError.
        """
        self._api_server.service_addresses.name(name, url)

    async def history(self, reference: str = "", *, namespace: str = "default") -> History:
        """The changes since the start or the last `restore`, with their times and authors. `print` shows the differences.

        reference: one object, such as "pods/web-0"; by default all, without events and leases. namespace: of this object. Raises
        ValueError for an unknown resource.
        """
        return await self._past.history(reference, namespace)

    @property
    def _past(self) -> Records:
        assert self._records is not None, "the cluster is not started"
        return self._records

    async def wait_ready(self, timeout_s: float = WAIT_S) -> None:
        """Returns when every simulated node is Ready and takes pods, and its devices are published.

        timeout_s: in real time. Raises TimeoutError when no further node has become ready for so long.
        """
        client = self.client(user_agent="test/kvcluster")
        await wait_nodes(client, self._nodes, self._controllers or (), still_s=timeout_s)
        async with asyncio.timeout(timeout_s):
            if self._fleet is not None:
                await self._fleet.registered.wait()

    async def snapshot(self) -> ClusterSnapshot:
        """The whole state of the cluster, for `restore`."""
        machines = self._fleet.machines() if self._fleet is not None else None
        return ClusterSnapshot(await self.store.snapshots.create(), machines)

    async def restore(self, snapshot: ClusterSnapshot) -> None:
        """Restores the state of a snapshot. Ends all faults, and clears the journal.

        This includes objects, resource versions, leases, addresses, and the devices of simulated nodes. Scheduler, controllers
        and nodes are restarted. Watches end with 410 Expired, as after restoring a backup of a real cluster, and clients list
        again. An `advance` that is running is ended. Raises RuntimeError if the simulated nodes cannot be registered, for
        example because an admission policy in the snapshot rejects it.
        """
        if self._steerable is not None:
            self._steerable.stop_advancing("the cluster was restored while the time was being moved")
        async with self._restoring:
            await self.components.stop()
            if self._traffic is not None:
                self._traffic.faults.reject()
            await self.store.snapshots.restore(snapshot.store)
            self._machines = snapshot.machines
            await self._past.begin()
            await self._api_server.registry.relist()
            if self._traffic is not None:
                self._traffic.requests.clear()
            self._control = None  # it remembers what people have stopped, and now everything runs
            self._start_parts()
            if self._fleet is not None:
                fleet = self._fleet
                await fleet.registered.wait()  # until then, `fleet.node` does not know them
                if fleet.is_over:
                    raise RuntimeError("the nodes cannot be registered in the restored cluster; the log says why")

    async def set_baseline(self) -> None:
        """Makes the current state the one that `reset` restores. Does nothing with a store that is not the cluster's own."""
        self._first = await self.snapshot() if self._store is not None else None
        await self._past.begin()

    async def reset(self) -> None:
        """Restores the state that `set_baseline` has kept, usually that after the start. Raises RuntimeError without one."""
        if self._first is None:
            raise RuntimeError(
                "the cluster has no state to go back to: it uses another store, or `set_baseline` was not called"
            )
        self._api_server.service_addresses.clear()
        await self.restore(self._first)
