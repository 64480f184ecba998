"""ControlPlane: an API server with its components, which together hold all state of a cluster that is not in the store.

An instance is started once, on a new store or from a snapshot, and is then thrown away. Nothing is ever reset, so new
state needs no code that cleans it up (docs/decisions/0023-a-new-cluster-for-each-test.md).
"""

# ruff: noqa: PLC0415 - a cluster loads only the components that it uses

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import cached_property
from typing import TYPE_CHECKING, NamedTuple

from apiserver.client import Client, TimerClock
from apiserver.cluster.builtin_components import BuiltinComponents, ComponentSettings
from apiserver.cluster.components import Components
from apiserver.cluster.past_keys import PastKeys
from apiserver.cluster.records import Records
from apiserver.cluster.snapshots import ClusterSnapshot
from apiserver.config import ApiServerConfig
from apiserver.protocols.kubelet_socket import KubeletSocket
from kvcluster.client import Client as KvClient
from kvcluster.harness.faults.ledger import Ledger
from kvcluster.virtual_time.virtual_clock import as_virtual

if TYPE_CHECKING:
    from apiserver.cluster.control import LocalControl
    from apiserver.cluster.hooks import RealNodes
    from apiserver.nodes.simulated import Fleet
    from apiserver.server import Listener
    from kvcluster import AsyncCluster
    from kvcluster.cluster import MemberStatus


class Front(NamedTuple):
    """What the successive control planes of a cluster have in common: its settings and its addresses.

    Attributes:
        store: The embedded store, whose members a restore replaces; None if the store is external.
        members: Queries the store's members.
        on_fail: Called with the error of a component that has failed permanently.
        ledger: The ledger of the cluster.
        drains_streams: See `LocalBackend.drains_streams`.
        past_keys: The keys that any of the control planes has seen changing.
    """

    server: ApiServerConfig
    components: ComponentSettings
    clock: TimerClock
    listener: Listener
    kubelet_socket: KubeletSocket
    store: AsyncCluster | None
    members: Callable[[], Awaitable[Sequence[MemberStatus]]]
    on_fail: Callable[[Exception], None]
    ledger: Ledger
    drains_streams: bool
    past_keys: PastKeys


class ControlPlane:
    """An API server behind the front's listener, and its components. `stop_server` closes `kv`, the client of the store."""

    def __init__(self, front: Front, kv: KvClient) -> None:
        from apiserver.server import ApiServer

        self._front = front
        self._virtual_clock = as_virtual(front.clock)
        self.kv = kv
        self.logs_from_start = False
        """Whether the request log has begun before the first request."""
        self.is_restored = False
        """Whether it has started from a snapshot, so that the cluster is older than its records."""
        self.server = ApiServer(front.server, kv, front.clock, listener=front.listener)
        self.records = Records(self.server.registry, kv, self._connect, front.past_keys)
        self.server.control = self.records.with_fallback(lambda request, _: self.control.handle(request))
        self.server.find_components = self._find_components
        self.supervisor = Components(front.clock, front.on_fail)
        self.builtin = BuiltinComponents(
            front.components, self.supervisor, self.server, front.clock, front.kubelet_socket, front.ledger
        )

    def _connect(self) -> Client:
        return Client(
            self.server.in_process_transport(), clock=self._front.clock, user_agent="kube-apiserver/kvcluster"
        )

    async def _find_components(self) -> Mapping[str, str]:
        return self.supervisor.find_alive()

    async def start(self, snapshot: ClusterSnapshot | None = None, *, logs_requests: bool) -> None:
        """Starts the server and the components, and takes the listener over. The store has the snapshot's keys.

        Stop it if that fails. Raises RuntimeError if the nodes of the snapshot cannot register.
        """
        builtin = self.builtin
        if snapshot is not None:
            self.server.load(snapshot.server)
        self.server.has_aggregated_roles = builtin.aggregates_roles
        await self.server.start()
        self.server.registry.observe_changes(self._front.past_keys.add, on_lost=self._front.past_keys.miss_changes)
        if snapshot is None and builtin.settings.devices:
            from apiserver.nodes.simulated import dry_run_devices

            await dry_run_devices(self._connect(), builtin.settings.devices.for_node("node-0", 0))
        await builtin.prepare(None if snapshot is None else snapshot.components)
        if snapshot is not None:
            await self.records.begin()
        self.logs_from_start = logs_requests
        self.is_restored = snapshot is not None
        if logs_requests:
            builtin.intercept_requests()
        builtin.start()
        if snapshot is not None and builtin.fleet is not None:
            builtin.fleet.rules.adopt(snapshot.pod_rules)
            builtin.fleet.keep_down(snapshot.down_nodes)
        await self._front.listener.serve(self.server.pipeline)
        if snapshot is not None and (fleet := builtin.fleet) is not None:
            await fleet.registered.wait()  # `fleet.node` finds only registered nodes
            if fleet.is_over:
                raise RuntimeError("the nodes cannot be registered in the restored cluster; the log says why")
        if snapshot is not None and snapshot.faults:  # last, because they may affect the start of the components
            faults = builtin.intercept_requests().faults
            await faults.calls.replay(snapshot.faults, faults)

    async def save(self) -> ClusterSnapshot:
        """Returns the state from which another instance can start. The store must be embedded."""
        assert self._front.store is not None
        keyspace = await self._front.store.snapshots.read_keyspace()
        components = await self.builtin.save()
        fleet, clock = self.builtin.fleet, self._virtual_clock
        return ClusterSnapshot(
            keyspace,
            self.server.save(),
            components,
            None if clock is None else clock.read(),
            {} if fleet is None else fleet.rules.active,
            fleet.find_down() if fleet is not None and fleet.registered.is_set() else (),
            () if self.builtin.fault_injector is None else self.builtin.fault_injector.faults.calls.save(),
        )

    async def stop_components(self) -> None:
        """The first part of a stop. It waits for the callbacks of the user's controllers and plugins. Idempotent."""
        if self.builtin.fault_injector is not None:
            self.builtin.fault_injector.faults.close()  # a fault would hold the requests of a component's cleanup
        await self.supervisor.stop()

    async def stop_server(self) -> None:
        """The second part of a stop. Idempotent."""
        if self.builtin.gate is not None:
            await self.builtin.gate.close()
        await self.server.stop()
        await self.kv.close()

    @property
    def nodes(self) -> Fleet | RealNodes | None:
        return self.builtin.find_nodes()

    @cached_property
    def control(self) -> LocalControl:
        """The handler of the control API (control.py)."""
        from apiserver.cluster.control import LocalControl

        front = self._front
        return LocalControl(
            front.members,
            front.store,
            self._virtual_clock,
            self.supervisor,
            lambda: self.nodes,
            self.builtin.assumptions,
            self.builtin.explain_decision,
            self.builtin.has_cloud,
        )
