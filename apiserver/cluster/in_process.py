"""InProcessCluster: a store, API server, scheduler, controllers and nodes in the caller's event loop.

Users create it as `AsyncLocalCluster` or `LocalCluster` (apiserver/testing/). The store has no TCP port by default
(store_access.py); with `store_port=0`, any etcd client can connect to `cluster.store_url`.

This class holds only the front: settings, addresses and credentials. A restore replaces everything behind it, which is
the members of the store and the ControlPlane (control_plane.py).

The components call the API server in process; its port is for external clients. A scheduler, controller manager or set
of nodes that fails is restarted (components.py). After repeated failures the component stays down: `failed` receives
its error, and the other components keep running until `stop`.
"""

# ruff: noqa: PLC0415 - importing the class stays fast; a cluster loads the components that it starts

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import AbstractAsyncContextManager, nullcontext
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple, Self

from apiserver.applications import load_hook
from apiserver.client import Client, LoopClock, TimerClock
from apiserver.cluster.builtin_components import ComponentSettings
from apiserver.cluster.components import Components
from apiserver.cluster.control_plane import ControlPlane, Front
from apiserver.cluster.kubeconfig import build_kubeconfig
from apiserver.cluster.snapshots import ClusterSnapshot
from apiserver.cluster.store_access import StoreAccess
from apiserver.config import ApiServerConfig
from apiserver.errors import not_found
from apiserver.protocols.kubelet_socket import KubeletSocket
from apiserver.server import Credentials, InProcessTransport, Listener
from apiserver.server.auth import LOOPBACK_USER, MASTERS, User
from apiserver.server.fault_injection import ApiFaultInjector
from kvcluster.client import Client as KvClient
from kvcluster.client import TlsConfig
from kvcluster.support.configuration.argument_types import checked
from kvcluster.support.faults.rules import FaultRules
from kvcluster.support.process.user_files import read_file
from kvcluster.support.timing.virtual_clock import Time, VirtualClock, find_clock

if TYPE_CHECKING:  # a cluster loads its components when it starts
    from apiserver.cluster.control import LocalControl
    from apiserver.cluster.hooks import CreateDashboard, Dashboard, RealNodes
    from apiserver.nodes.simulated import Fleet
    from apiserver.server import ApiServer
    from apiserver.server.registry import Registry
    from apiserver.server.upstreams import ServiceAddresses
    from kvcluster import AsyncCluster
    from kvcluster.cluster import MemberStatus
    from kvcluster.support.security.pki import PrivateKey

READY_S = 30.0
"""How long `wait_ready` waits for the next node: the default timeout of `kubectl wait`. Then it raises TimeoutError."""


class StoreSettings(NamedTuple):
    """The store of a cluster. `AsyncLocalCluster` documents these arguments; `port` is its `store_port`."""

    members: int
    port: int | None
    socket_dir: Path | None
    snapshot: str | Path | None
    etcd_servers: Sequence[str]
    tune_gc: bool


class InProcessCluster:
    """Assembles the components of a cluster from validated settings, and runs them between `start` and `stop`."""

    def __init__(
        self, store: StoreSettings, server: ApiServerConfig, components: ComponentSettings, time: Time
    ) -> None:
        self._store_settings = store
        self._server_config = server
        self._store_access: StoreAccess | None = None
        self._store: AsyncCluster | None = None
        self._virtual_clock = find_clock(time)
        self._starts_empty = store.snapshot is None and not store.etcd_servers
        is_audited = bool(server.audit.log_path)  # the audit log must have the components' first requests
        self._settings = components._replace(
            are_on_demand=self._virtual_clock is not None and self._starts_empty and not is_audited
        )
        self._clock: TimerClock = self._virtual_clock or LoopClock()
        self._front: Front | None = None
        self._plane: ControlPlane | None = None
        self._dashboard: Dashboard | None = None
        self.baseline: ClusterSnapshot | None = None
        """The state that `reset` restores."""
        self._restoring = asyncio.Lock()
        self.failed: asyncio.Future[None] | None = None
        """A future, created by `start`, that receives the error of a component that has failed permanently."""
        self.store_urls: list[str] = []

    async def __aenter__(self) -> Self:
        await self.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.stop()

    @property
    def _started_plane(self) -> ControlPlane:
        assert self._plane is not None, "the cluster is not started"
        return self._plane

    @property
    def _api_server(self) -> ApiServer:
        return self._started_plane.server

    @property
    def registry(self) -> Registry:
        """The registry of the API server, with its catalog of kinds and its clock. A restore replaces it."""
        return self._api_server.registry

    @property
    def service_addresses(self) -> ServiceAddresses:
        """Where the API server's calls of Services lead. A restore replaces it."""
        return self._api_server.service_addresses

    @property
    def _listener(self) -> Listener:
        assert self._front is not None, "the cluster is not started"
        return self._front.listener

    @property
    def url(self) -> str:
        """The URL of the API server."""
        return self._listener.url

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
        assert self._store is not None, "the cluster is not started, or it uses an external store"
        return self._store

    def issue_kubeconfig(self, user: str, groups: Sequence[str]) -> dict[str, Any]:
        """Builds the kubeconfig of a user."""
        if self._server_config.access.is_open:
            document = build_kubeconfig(self.url)
            document["users"][0]["user"] = {"as": user, **({"as-groups": list(groups)} if groups else {})}
            return document
        return build_kubeconfig(self.url, self._add_certificate(self.trust, user, groups))

    def _add_certificate(
        self, trust: Credentials, user: str, groups: Sequence[str], key: PrivateKey | None = None
    ) -> Credentials:
        from kvcluster.support.security.pki import KeyPair, issue_client, make_kubeconfig_key

        authority = KeyPair(*self._listener.signing_key_pair)
        issued = issue_client(authority, user, groups, key=key or make_kubeconfig_key())
        return trust._replace(certificate=issued.certificate, key=issued.key)

    async def enforce_rbac(self) -> None:
        """Makes a cluster that allows every request enforce the roles of ServiceAccounts. Snapshots include this."""
        await self._api_server.enforce_rbac()

    async def admit_process(self, name: str, service_account: str, key: PrivateKey | None = None) -> dict[str, Any]:
        """Builds the kubeconfig of one process, by which faults and the request log tell it from others.

        Its URL is always HTTPS.

        Args:
            name: The name of the process, as in `Match.process`.
            service_account: The ServiceAccount, as "NAMESPACE/NAME", whose token and rights the process gets. With "",
                it gets the client certificate of an administrator.
            key: The private key of that certificate. Processes that share it can authenticate as each other.

        Returns:
            The kubeconfig as a dictionary.

        Raises:
            StatusError: The ServiceAccount does not exist.
        """
        url, trust = await self._listener.open_tls()
        if not service_account:
            return build_kubeconfig(url, self._add_certificate(trust, name, [MASTERS], key))
        namespace, _, account_name = service_account.partition("/")
        await self.enforce_rbac()
        if (account := await self.registry.find_cached("serviceaccounts", namespace, account_name)) is None:
            raise not_found("", "serviceaccounts", account_name)
        token = self._api_server.issue_process_token(account, name)
        return build_kubeconfig(url, trust._replace(token=token), namespace)

    @property
    def trust(self) -> Credentials:
        """The part of the credentials with which a client verifies the API server."""
        return self._listener.trust

    @property
    def credentials(self) -> Credentials:
        """An administrator's credentials for the API server."""
        return self._listener.credentials

    @checked
    def client(self, user: User = LOOPBACK_USER, *, user_agent: str = "") -> Client:
        """Creates a client that calls the API server in process, without sockets.

        Args:
            user: The user that requests are authenticated as. The default is allowed to do everything.
            user_agent: The client's User-Agent, which becomes its field manager in managedFields.

        Returns:
            A client for the cluster's event loop. It keeps working after a restore.
        """
        transport = InProcessTransport(self._listener.switch, self._loop, user)
        return Client(transport, clock=self._clock, user_agent=user_agent)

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
        self._loop = asyncio.get_running_loop()
        self.failed = self._loop.create_future()
        try:
            config = self._server_config._replace(seed=self._settings.seed, has_own_nodes=self._has_own_nodes())
            listener, kv = Listener(config), await self._open_store()
            self._front = Front(
                config, self._settings, self._clock, listener, KubeletSocket(), self._store, self.members,
                self._component_failed,
            )  # fmt: skip
            try:
                self._plane = ControlPlane(self._front, kv)
            except BaseException:
                await kv.close()
                raise
            listener.bind()
            await self._fill_store(self._plane)
            await self._plane.start(logs_requests=self._virtual_clock is not None)
            await self._set_up()
        except BaseException:
            await self.stop()
            raise

    async def _fill_store(self, plane: ControlPlane) -> None:
        """A step of `start`, for subclasses. The store is running, but the API server is not yet."""

    async def _set_up(self) -> None:
        """The last step of `start`, for subclasses. If it fails, the cluster is stopped."""

    def _has_own_nodes(self) -> bool:
        return (
            self._settings.nodes > 0 or self._store_settings.snapshot is None
        )  # `apiserver nodes` may add nodes later

    @property
    def control(self) -> LocalControl:
        """The handler of the control API (control.py)."""
        return self._started_plane.control

    @property
    def components(self) -> Components:
        """The supervisor of the scheduler, the controllers and the nodes. A restore replaces it."""
        return self._started_plane.supervisor

    async def dashboard(self) -> str:
        """Starts the dashboard, unless it is running. It runs until the cluster stops.

        Returns:
            The dashboard's URL. It contains a secret token, and anyone on the host who knows it can control the
            cluster.
        """
        if self._dashboard is None:
            create_dashboard: CreateDashboard = load_hook("dashboard")
            self._dashboard = create_dashboard(self.client(user_agent="dashboard/kvcluster"))
            await self._dashboard.start()
        return self._dashboard.url

    async def _open_store(self) -> KvClient:
        settings = self._store_settings
        if settings.etcd_servers:
            self.store_urls = list(settings.etcd_servers)
            from kvcluster import connect

            return await connect(settings.etcd_servers)
        from kvcluster import AsyncCluster

        # A single member sends no heartbeats, and ticks are most of the cost of an idle cluster.
        tick_ms, election_ticks = (100, 2) if settings.members == 1 else (20, 10)
        self._store = AsyncCluster(
            members=settings.members,
            tick_ms=tick_ms,
            election_ticks=election_ticks,
            time=self._virtual_clock or "real",
            seed=self._settings.seed or 0,  # with the same member IDs, a copy of the cluster can restore its snapshots
            tune_gc=settings.tune_gc,
        )
        await self._store.start()
        if settings.snapshot is not None:
            from kvcluster.server import extract_database

            await self._store.snapshots.load(extract_database(read_file(settings.snapshot)))
            await self._store.faults.free_quota()  # a snapshot includes the alarms of its cluster
        access = self._store_access = StoreAccess(
            settings.members, settings.socket_dir, settings.port, is_secured=not self._server_config.access.is_open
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
        if self._front is not None:
            self._front.listener.stop_accepting()
            async with self._restoring:
                if self._plane is not None:
                    await self._plane.stop()
            await self._front.kubelet_socket.close()
            await self._front.listener.close()
        if self._store is not None:
            await self._store.stop()
        if self._store_access is not None:
            self._store_access.close()
        if self.failed is not None and not self.failed.done():
            self.failed.cancel()

    # -- the components and their state ---------------------------------------------------------------------------------

    @property
    def fault_injector(self) -> ApiFaultInjector:
        """The request log (`requests`) and the fault injector (`faults`) of the API server.

        With a virtual clock, logging begins at startup; otherwise it begins when this property is first read.
        """
        return self._started_plane.builtin.intercept_requests()

    async def prepare_fault(self, options: Mapping[str, Any]) -> None:
        """Wakes the dormant components that a fault with these keyword arguments selects. Call it before the fault."""
        await self._started_plane.builtin.wake_clients(options.get("user", ""), options.get("user_agent", ""))

    @property
    def fault_rules(self) -> FaultRules | None:
        """The rules of `fault_injector`; None if it does not exist yet."""
        injector = None if self._plane is None else self._plane.builtin.fault_injector
        return None if injector is None else injector.faults.rules

    @property
    def fleet(self) -> Fleet:
        """The simulated nodes.

        Raises:
            RuntimeError: The cluster has no simulated nodes.
        """
        from apiserver.nodes.simulated import Fleet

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
        nodes = None if self._plane is None else self._plane.builtin.real_nodes
        if nodes is None:
            raise RuntimeError("the cluster has no real nodes")
        return nodes

    @property
    def limitations(self) -> str:
        """The features that real nodes lack on this host, such as Services; "" if none. Valid after `wait_ready`."""
        nodes = None if self._plane is None else self._plane.builtin.real_nodes
        return "" if nodes is None else nodes.limitations

    @property
    def nodes(self) -> Fleet | RealNodes | None:
        """The simulated or the real nodes; None without nodes."""
        return None if self._plane is None else self._plane.nodes

    async def members(self) -> Sequence[MemberStatus]:
        """Queries the status of the store's members. This also works with `etcd_servers`.

        Returns:
            One status for each member.
        """
        assert self._plane is not None, "the cluster is not started"
        if self._store is not None:
            return await self._store.status()
        from kvcluster.cluster import endpoint_status

        return await endpoint_status(self._store_settings.etcd_servers)

    @property
    def clock(self) -> VirtualClock:
        """The virtual clock that all components share.

        Raises:
            RuntimeError: The cluster uses the real clock.
        """
        if self._virtual_clock is None:
            raise RuntimeError("the clock cannot be advanced; use LocalCluster, or time=VirtualClock(…)")
        return self._virtual_clock

    async def wait_ready(self, timeout_s: float = READY_S) -> None:
        """Waits until every simulated node is Ready, accepts pods, and has published its devices.

        Args:
            timeout_s: How long to wait for the next node to become ready, in seconds of real time.

        Raises:
            TimeoutError: No further node became ready within `timeout_s`.
        """
        await self._started_plane.builtin.wait_ready(self.client(user_agent="test/kvcluster"), timeout_s)

    async def snapshot(self) -> ClusterSnapshot:
        """Captures the objects, the clock, the simulated nodes and the routes of `service`, but no faults or pod rules.

        Use it to share an expensive setup between tests.

        Returns:
            A snapshot for `restore`.

        Raises:
            RuntimeError: The cluster uses `etcd_servers`.
        """
        return (await self.save())._replace(pod_rules=(), down_nodes=(), faults=(), kubeconfig=None)

    async def save(self) -> ClusterSnapshot:
        """Returns the current state as a baseline has it."""
        if self._store is None:
            raise RuntimeError("a cluster with an external store has no snapshots")
        async with self._restoring:
            return await self._started_plane.save()

    async def restore(self, snapshot: ClusterSnapshot) -> None:
        """Replaces the cluster by a new one with the state of a snapshot. Its address and its credentials stay.

        The store's members, the API server, the scheduler, the controllers and the nodes are new, so faults, pod rules
        and the request log end. Watches fail with 410 Expired, and clients relist. No resourceVersion goes back: an
        object that is changed back gets a new one. Writes in flight fail with 503, and an `advance` is aborted.

        Args:
            snapshot: A result of `snapshot`.

        Raises:
            RuntimeError: The cluster has stopped or uses `etcd_servers`, or the simulated nodes cannot register, for
                example because an admission policy in the snapshot denies it.
            UnusedFaultError: A fault has had no effect, and is not optional. The snapshot is restored nevertheless.
        """
        front, store, clock = self._front, self._store, self._virtual_clock
        if front is None or store is None or (self.failed is not None and self.failed.cancelled()):
            raise RuntimeError("the cluster is not running, or it uses an external store")
        if clock is not None:
            clock.stop_advancing("the cluster was restored while the clock was being advanced")
        async with self._around_restore(), self._restoring:
            with nullcontext() if self.fault_rules is None else self.fault_rules.checking():
                old, switch = self._started_plane, front.listener.switch
                switch.suspend()
                try:
                    await old.stop(is_replaced=True)
                    if clock is not None and snapshot.clock is not None:
                        clock.rewind(snapshot.clock)
                    await store.snapshots.restore_keyspace(snapshot.store)
                    self._restore_files(snapshot)
                    self._plane = ControlPlane(front, store.client())
                    await self._plane.start(snapshot, logs_requests=old.builtin.fault_injector is not None)
                finally:
                    switch.resume(switch.pipeline)  # after a failure, the waiting requests get the old server's errors

    def _around_restore(self) -> AbstractAsyncContextManager[None]:
        """A part of `restore`, for subclasses that run clients."""
        return nullcontext()

    def _restore_files(self, snapshot: ClusterSnapshot) -> None:
        """A step of `restore`, for subclasses that give files to clients."""

    async def set_baseline(self) -> None:
        """Makes the current state, with its faults, pod rules and failed nodes, the baseline that `reset` restores.

        With `etcd_servers`, it only starts the history anew.
        """
        if self._store is not None:
            self.baseline = await self.save()
        await self._started_plane.records.begin()

    async def reset(self) -> None:
        """Restores the baseline as `restore` does, and then the faults, pod rules and failed nodes that it had.

        Use it between tests that need the same address. `LocalCluster` sets the baseline at startup; with
        `AsyncLocalCluster`, call `set_baseline` first, or pass `apply`.

        Raises:
            RuntimeError: There is no baseline, or the cluster uses `etcd_servers`.
            UnusedFaultError: A fault has had no effect, and is not optional. The baseline is restored nevertheless.
        """
        if self.baseline is None:
            raise RuntimeError(
                "the cluster has no baseline to restore: it uses an external store, or `set_baseline` was not called"
            )
        await self.restore(self.baseline)
