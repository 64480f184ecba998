"""AsyncLocalCluster: a store, API server, scheduler, controllers and nodes in the caller's event loop.

`LocalCluster` (sync.py) runs the same cluster in its own thread, for tests and scripts. The store has no TCP port by
default (store_access.py); with `store_port=0`, any etcd client can connect to `cluster.store_url`.

The components call the API server in process; its port is for external clients. A scheduler, controller manager or set
of nodes that fails is restarted (components.py). After repeated failures the component stays down: `failed` receives
its error, and the other components keep running until `stop`.
"""

# ruff: noqa: PLC0415 - importing the class stays fast; a cluster loads the components that it starts

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal, cast

from apiserver.client import Client, LoopClock, Manifests, TimerClock, load_manifests
from apiserver.cluster.builtin_components import BuiltinComponents, ComponentSettings
from apiserver.cluster.components import Components
from apiserver.cluster.kubeconfig import build_kubeconfig
from apiserver.cluster.objects import WAIT_S, ObjectCommands
from apiserver.cluster.records import Records
from apiserver.cluster.runtimes import (
    access_control_for,
    add_implied_controllers,
    check_cloud,
    check_runtime,
    runtime_name,
)
from apiserver.cluster.snapshots import ClusterSnapshot, ClusterSnapshots
from apiserver.cluster.store_access import StoreAccess
from apiserver.cluster.waiting import wait_nodes
from apiserver.config import (
    AccessConfig,
    ApiServerConfig,
    AuthorizationMode,
    Cloud,
    Runtime,
    Switches,
    add_features,
    features_of,
)
from apiserver.controllers import Controller
from apiserver.diagnosis.history import History
from apiserver.features import KubernetesVersion
from apiserver.nodes.simulated import Devices, DeviceSource, Fleet, dry_run_devices
from apiserver.scheduler import SchedulerConfig, check_config
from apiserver.server import Credentials
from apiserver.server.auth import LOOPBACK_USER, User
from apiserver.server.fault_injection import ApiFaultInjector
from apiserver.server.http import Request, Response, Serve
from kvcluster.client import Client as KvClient
from kvcluster.client import TlsConfig
from kvcluster.configuration.settings import split_list
from kvcluster.process.user_files import read_file
from kvcluster.timing.virtual_clock import Time, VirtualClock, find_clock

if TYPE_CHECKING:  # a cluster loads its components when it starts
    from apiserver.cluster.control import LocalControl
    from apiserver.cluster.real_nodes import RealNodes
    from apiserver.dashboard import DashboardServer
    from apiserver.server import ApiServer
    from kvcluster import AsyncCluster
    from kvcluster.cluster import MemberStatus
    from kvcluster.security.pki import PrivateKey

SETTLE_S = 2.0
"""The maximum real time that controllers get to process the objects of `apply` before the start returns."""


class AsyncLocalCluster:
    """A Kubernetes cluster that runs in the caller's event loop.

    Use it in asyncio applications, or to call the API server in process, without sockets. For tests and scripts, prefer
    `LocalCluster`, which has its own thread and a virtual clock. `async with` starts and stops the cluster; an instance
    can be started only once.

    Example:

        async with AsyncLocalCluster(nodes=3) as cluster:
            await cluster.wait_ready()
            print(cluster.url)  # http://127.0.0.1:PORT, for any Kubernetes client
            nodes, _ = await cluster.client().list_all("nodes")
    """

    def __init__(
        self,
        *,
        nodes: int = 1,
        apply: Manifests = (),
        version: KubernetesVersion | None = None,
        feature_gates: Switches = "",
        runtime_config: Switches = "",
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
        """Configures the cluster without starting it.

        Args:
            nodes: The number of nodes, which are named node-0, node-1, and so on.
            apply: Manifests to apply at startup, such as `["config/crd"]`: files, directories, YAML strings or objects.
                They become part of the baseline, so they exist again after each `reset`.
            version: The Kubernetes version to serve, from "1.34" to "1.37", which is the default. A shorthand for
                `server`.
            feature_gates: The feature gates to set, such as {"HPAScaleToZero": True} (docs/versions.md).
            runtime_config: The API versions and resources to disable, such as {"batch/v1/cronjobs": False}.
            time: The clock mode. "real" follows the wall clock, "manual" moves only with `advance`, and "auto" skips
                waiting times. `AsyncLocalCluster` accepts only "real" or the `VirtualClock` of its event loop.
            seed: A random seed that gives the same UIDs, names, addresses and placements in every run. None means
                random.
            devices: The DRA devices of every simulated node: a preset such as "h100", a file, objects, or several of
                these (docs/devices.md).
            runtime: How pods run. "simulated" pods only have a status, "process" runs binaries of the host, and "cri"
                runs containers (docs/nodes.md).
            runtime_socket: The Unix socket of a running container runtime, for "cri". With None, the cluster starts
                containerd.
            members: The number of store members, 1 or 3.
            host: The address that the API server listens on.
            port: The port of the API server; 0 picks a free port.
            store_port: The TCP port of the store's first member; 0 picks a free port, and None opens no port. With
                `tls` or `authorization`, the port requires mTLS, and `store_tls` names the files.
            socket_dir: A directory for the store's Unix sockets (store.sock for the first member). Only the current
                user can open them.
            snapshot: A snapshot file of etcd or kvcluster to restore at startup. It may be from a real cluster.
            etcd_servers: The URLs of an external etcd v3 to use instead of the embedded store. `members` is then
                ignored.
            scheduler: The scheduler's configuration. None disables it, so that another scheduler, such as
                kube-scheduler, can take its place.
            controllers: The controllers to run: names, as for kube-controller-manager's --controllers, and subclasses
                of `Controller`. None disables all controllers.
            cloud: The cloud provider for simulated nodes. With "simulated", Services of type LoadBalancer get an
                address; with "none", they stay pending.
            tls: Whether to serve HTTPS, with a certificate that is generated at startup. A shorthand for `access`.
            authorization: An authorization mode such as "RBAC". A shorthand for `access`. It implies TLS, because
                kubectl sends no credentials over plain HTTP.
            access: All TLS, authentication and authorization settings. By default, the server uses plain HTTP and
                allows every request.
            server: The remaining API server settings, such as the audit log.
            tune_gc: Whether to tune Python's garbage collector for thousands of pods. This affects the whole process
                until the cluster stops: long-lived objects are frozen (`gc.freeze`), including the caller's, whose
                reference cycles are not freed meanwhile. Ignored with `etcd_servers`.

        Raises:
            TypeError: An argument is unknown.
            ValueError: A value is invalid, or conflicts with another argument.
            ManifestError: A manifest of `apply` is unreadable.
        """
        if tls or authorization:
            access = access._replace(tls=True)
        if authorization:
            modes = cast(tuple[AuthorizationMode, ...], split_list(authorization))  # the API server validates them
            access = access._replace(authorization_modes=modes)
        self._access = access_control_for(access, runtime)
        self._server_config = add_features(server, version, feature_gates, runtime_config)
        self._initial_objects = load_manifests(apply)
        if devices and runtime != "simulated":
            raise ValueError(
                f"devices: only for simulated nodes; with the runtime {runtime}, real drivers publish them"
            )
        self._member_count = members
        self._tune_gc = tune_gc
        self._host, self._port = host, port
        self._store_port = store_port
        self._socket_dir = None if socket_dir is None else Path(socket_dir)
        self._store_access: StoreAccess | None = None
        self._snapshot = snapshot
        self._etcd_servers = list(etcd_servers)
        if controllers is not None:
            controllers = add_implied_controllers(controllers, nodes, runtime, self._access)
        self._settings = ComponentSettings(
            controllers=controllers,
            scheduler=scheduler,
            nodes=nodes,
            devices=DeviceSource(devices),
            runtime=check_runtime(runtime_name(runtime, runtime_socket)),
            seed=seed,
            has_cloud=check_cloud(cloud, nodes, runtime),
            signs_certificates=not self._access.tls_cert_file,
        )
        if controllers is not None:
            from apiserver.controllers import choose_controllers

            choose_controllers(controllers)
        if scheduler is not None:
            check_config(scheduler)
        self._store: AsyncCluster | None = None
        self._kv: KvClient | None = None
        self._server: ApiServer | None = None
        self._virtual_clock = find_clock(time)
        self._clock: TimerClock = self._virtual_clock or LoopClock()
        self.components = Components(self._clock, features_of(self._server_config), self._component_failed)
        self._builtin: BuiltinComponents | None = None
        self._control: LocalControl | None = None
        self._commands: ObjectCommands | None = None
        self._dashboard: DashboardServer | None = None
        self._snapshots: ClusterSnapshots | None = None
        self._records: Records | None = None
        self.failed: asyncio.Future[None] | None = None
        """A future, created by `start`, that receives the error of a component that has failed permanently."""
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
    def _started_builtin(self) -> BuiltinComponents:
        assert self._builtin is not None, "the cluster is not started"
        return self._builtin

    @property
    def _started_snapshots(self) -> ClusterSnapshots:
        assert self._snapshots is not None, "the cluster is not started, or it uses an external store"
        return self._snapshots

    @property
    def url(self) -> str:
        """The URL of the API server."""
        return self._api_server.url

    @property
    def store_url(self) -> str:
        """The URL of the store's first member, for etcd clients.

        Raises:
            RuntimeError: The store has neither a port nor a socket. Pass `store_port=0`.
        """
        if not self.store_urls:
            raise RuntimeError("the store has no port; use store_port=0")
        return self.store_urls[0]

    @property
    def store_tls(self) -> TlsConfig:
        """The client certificate files for `store_url`; empty if it requires none."""
        return TlsConfig() if self._store_access is None else self._store_access.client_tls

    @property
    def store(self) -> AsyncCluster:
        """The embedded store, for example for fault injection. Not available with `etcd_servers`."""
        self._started_snapshots.stop_tracking()
        assert self._store is not None
        return self._store

    def kubeconfig(self, user: str = "", groups: Sequence[str] = ()) -> dict[str, Any]:
        """Builds a kubeconfig for the administrator or for another user. Use it to test RBAC rules.

        Another user gets a client certificate. If the server has no access control, the kubeconfig impersonates the
        user instead (`as`), which Go clients support.

        Args:
            user: The user name; "" means the administrator.
            groups: The groups of that user.

        Returns:
            The kubeconfig as a dictionary.
        """
        if not user:
            return build_kubeconfig(self.url, self.credentials)
        return self._build_user_kubeconfig(user, groups)

    def _build_user_kubeconfig(self, user: str, groups: Sequence[str], key: PrivateKey | None = None) -> dict[str, Any]:
        """Builds the kubeconfig of a user. Users that share a `key` can authenticate as each other."""
        if self._access.is_open:
            document = build_kubeconfig(self.url)
            document["users"][0]["user"] = {"as": user, **({"as-groups": list(groups)} if groups else {})}
            return document
        from kvcluster.security.pki import KeyPair, issue_client, make_kubeconfig_key

        authority = KeyPair(*self._api_server.signing_key_pair())
        issued = issue_client(authority, user, groups, key=key or make_kubeconfig_key())
        return build_kubeconfig(
            self.url, self.credentials._replace(token="", certificate=issued.certificate, key=issued.key)
        )

    @property
    def credentials(self) -> Credentials:
        """An administrator's credentials for the API server."""
        return self._api_server.credentials

    def client(self, user: User = LOOPBACK_USER, *, user_agent: str = "") -> Client:
        """Creates a client that calls the API server in process, without sockets.

        Args:
            user: The user that requests are authenticated as. The default is allowed to do everything.
            user_agent: The client's User-Agent, which becomes its field manager in managedFields.

        Returns:
            A client for the cluster's event loop.
        """
        return Client(self._api_server.in_process_transport(user), clock=self._clock, user_agent=user_agent)

    async def start(self) -> None:
        """Starts all components, beginning with the store. If one fails to start, the others are stopped.

        It does not wait for the nodes to become Ready, unless there are objects to apply; `wait_ready` does.

        Raises:
            RuntimeError: The cluster has been started before.
            ManifestError: The kind of an object in `apply` is unknown.
            StatusError: The server has rejected an object in `apply`.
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
                seed=self._settings.seed,
                has_own_nodes=self._has_own_nodes(),
            )
            self._server = ApiServer(config, self._kv, self._clock)
            self._records = Records(self._server.registry, self._kv, self.client)
            self._server.control = self._records.with_fallback(self._handle_control)
            self._builtin = BuiltinComponents(self._settings, self.components, self._server, self._clock)
            if self._store is not None:
                self._snapshots = ClusterSnapshots(self._store, self._builtin, self._records, self._virtual_clock)
                if self.store_urls:
                    self._snapshots.stop_tracking()
            await self._server.start()
            await dry_run_devices(self.client(), self._settings.devices.for_node("node-0", 0))
            if self._virtual_clock is not None:
                _ = self.fault_injector  # starts the request log now, for tests
            self._builtin.start()
            if self._initial_objects:
                await self._apply_initial_objects()
        except BaseException:
            await self.stop()
            raise

    async def _apply_initial_objects(self) -> None:
        await self.wait_ready()
        await self.objects.apply(self._initial_objects)
        if self._virtual_clock is not None:
            with suppress(TimeoutError):  # a pod that keeps crashing, for example, never settles
                await asyncio.wait_for(self._virtual_clock.settle(), SETTLE_S)
        await self.set_baseline()

    def _has_own_nodes(self) -> bool:
        return self._settings.nodes > 0 or self._snapshot is None  # `apiserver nodes` may add nodes later

    async def _handle_control(self, request: Request, _: Serve) -> Response:
        """Handles a request to the control API (control.py)."""
        from apiserver.cluster.control import LocalControl

        if self._control is None:
            self._control = LocalControl(
                self.members, self._store, self._virtual_clock, self.components, lambda: self.nodes
            )
        return await self._control.handle(request)

    async def dashboard(self) -> str:
        """Starts the dashboard, unless it is running. It runs until the cluster stops.

        Returns:
            The dashboard's URL. It contains a secret token, and anyone on the host who knows it can control the
            cluster.
        """
        from apiserver.dashboard import DashboardServer

        if self._dashboard is None:
            self._dashboard = DashboardServer(self.client(user_agent="dashboard/kvcluster"))
            await self._dashboard.start()
        return self._dashboard.url

    async def _open_store(self) -> KvClient:
        if self._etcd_servers:
            self.store_urls = list(self._etcd_servers)
            from kvcluster import connect

            return await connect(self._etcd_servers)
        from kvcluster import AsyncCluster

        # A single member sends no heartbeats, and ticks are most of the cost of an idle cluster.
        tick_ms, election_ticks = (100, 2) if self._member_count == 1 else (20, 10)
        self._store = AsyncCluster(
            members=self._member_count,
            tick_ms=tick_ms,
            election_ticks=election_ticks,
            time=self._virtual_clock or "real",
            seed=self._settings.seed or 0,  # with the same member IDs, a copy of the cluster can restore its snapshots
            tune_gc=self._tune_gc,
        )
        await self._store.start()
        if self._snapshot is not None:
            from kvcluster.server import extract_database

            await self._store.snapshots.load(extract_database(read_file(self._snapshot)))
            await self._store.faults.free_quota()  # a snapshot includes the alarms of its cluster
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

    def _component_failed(self, error: Exception) -> None:
        if self.failed is not None and not self.failed.done():
            self.failed.set_exception(error)

    async def stop(self) -> None:
        """Stops the components, then the API server, then the store. Idempotent."""
        if self._dashboard is not None:
            await self._dashboard.stop()
        await self.components.stop()
        if self._builtin is not None:
            await self._builtin.kubelet_socket.close()
            if self._builtin.fault_injector is not None:
                self._builtin.fault_injector.faults.reset()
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
        """The kubectl-like commands for test setup and assertions, such as apply, patch, wait, logs and why."""
        if self._commands is None:
            self._commands = ObjectCommands(self.client(user_agent="test/kvcluster"), manager="test")
        return self._commands

    @property
    def fault_injector(self) -> ApiFaultInjector:
        """The request log (`requests`) and the fault injector (`faults`) of the API server.

        With a virtual clock, logging begins at startup; otherwise it begins when this property is first read.
        """
        return self._started_builtin.intercept_requests()

    @property
    def fleet(self) -> Fleet:
        """The simulated nodes.

        Raises:
            RuntimeError: The cluster has no simulated nodes.
        """
        nodes = self.nodes
        if not isinstance(nodes, Fleet):
            raise RuntimeError("the cluster has no simulated nodes")
        return nodes

    @property
    def real_nodes(self) -> RealNodes:
        """The nodes that run pods as processes or containers.

        Raises:
            RuntimeError: The cluster has no real nodes.
        """
        nodes = self.nodes
        if nodes is None or isinstance(nodes, Fleet):
            raise RuntimeError("the cluster has no real nodes")
        return nodes

    @property
    def limitations(self) -> str:
        """The features that real nodes lack on this host, such as Services; "" if none. Valid after `wait_ready`."""
        nodes = self.nodes
        return "" if nodes is None or isinstance(nodes, Fleet) else nodes.limitations

    @property
    def nodes(self) -> Fleet | RealNodes | None:
        """The simulated or the real nodes; None without nodes."""
        if self._snapshots is not None:
            self._snapshots.mark_changed()  # the caller can change the nodes without a request
        return None if self._builtin is None else self._builtin.fleet or self._builtin.real_nodes

    async def members(self) -> Sequence[MemberStatus]:
        """Queries the status of the store's members. This also works with `etcd_servers`.

        Returns:
            One status for each member.
        """
        assert self._kv is not None, "the cluster is not started"
        if self._store is not None:
            return await self._store.status()
        from kvcluster.cluster import endpoint_status

        return await endpoint_status(self._etcd_servers)

    @property
    def clock(self) -> VirtualClock:
        """The virtual clock that all components share.

        Raises:
            RuntimeError: The cluster uses the real clock.
        """
        if self._virtual_clock is None:
            raise RuntimeError("the clock cannot be advanced; use LocalCluster, or time=VirtualClock(…)")
        return self._virtual_clock

    def service(self, name: str, url: str) -> None:
        """Routes a Service to a URL, until `reset`.

        Use it when an APIService refers to a Service, but the server runs in your test. Webhooks have `install_webhooks`.

        Args:
            name: The Service as "NAMESPACE/NAME". It need not exist.
            url: The server's URL, such as "http://127.0.0.1:8080". "" restores the Service's own endpoints.

        Raises:
            ValueError: The name or the URL is malformed.
        """
        self._api_server.service_addresses.set_override(name, url)

    async def history(self, reference: str = "", *, namespace: str = "default") -> History:
        """Returns the changes since the start or the last `restore`, with their times and authors.

        Use it to find out which controller changed a field.

        Args:
            reference: One object, such as "pods/web-0". The default is all objects except Events and Leases.
            namespace: The namespace of that object.

        Returns:
            The changes, oldest first. Printing the result shows a diff for each change.

        Raises:
            ValueError: The resource is unknown.
        """
        return await self._started_records.history(reference, namespace)

    @property
    def _started_records(self) -> Records:
        assert self._records is not None, "the cluster is not started"
        return self._records

    async def wait_ready(self, timeout_s: float = WAIT_S) -> None:
        """Waits until every simulated node is Ready, accepts pods, and has published its devices.

        Args:
            timeout_s: How long to wait for the next node to become ready, in seconds of real time.

        Raises:
            TimeoutError: No further node became ready within `timeout_s`.
        """
        client = self.client(user_agent="test/kvcluster")
        await wait_nodes(client, self._settings.nodes, self._settings.controllers or (), stall_s=timeout_s)
        async with asyncio.timeout(timeout_s):
            if (fleet := self._started_builtin.fleet) is not None:
                await fleet.registered.wait()

    async def snapshot(self) -> ClusterSnapshot:
        """Captures the whole state of the cluster. Use it to share an expensive setup between tests.

        Returns:
            A snapshot for `restore`.
        """
        return await self._started_snapshots.create()

    async def restore(self, snapshot: ClusterSnapshot) -> None:
        """Restores a snapshot, cancels all faults, and clears the request log.

        This restores objects, resource versions, leases, addresses, and the devices of simulated nodes. The scheduler,
        controllers and nodes are restarted. Watches fail with 410 Expired, as after an etcd restore in a real cluster,
        and clients relist. An `advance` in progress is aborted.

        Args:
            snapshot: A result of `snapshot`.

        Raises:
            RuntimeError: The simulated nodes cannot register, for example because an admission policy in the snapshot
                denies it.
        """
        await self._started_snapshots.restore(snapshot)
        self._control = None  # the control API remembers stopped components, but all of them have restarted

    async def set_baseline(self) -> None:
        """Makes the current state the baseline that `reset` restores. Does nothing with `etcd_servers`."""
        if self._snapshots is not None:
            await self._snapshots.set_baseline()
        self._api_server.service_addresses.set_baseline()
        await self._started_records.begin()

    async def reset(self) -> None:
        """Restores the baseline, as `restore` does, and removes newer routes of `service`.

        Use it between tests instead of starting a new cluster. `LocalCluster` sets the baseline at startup; with
        `AsyncLocalCluster`, call `set_baseline` first, or pass `apply`. It takes no time if the cluster was not used
        since the previous reset.

        Raises:
            RuntimeError: There is no baseline, or the cluster uses `etcd_servers`.
        """
        if self._snapshots is None or self._snapshots.baseline is None:
            raise RuntimeError(
                "the cluster has no baseline to restore: it uses an external store, or `set_baseline` was not called"
            )
        self._api_server.service_addresses.reset()
        await self._snapshots.reset()
        self._control = None
