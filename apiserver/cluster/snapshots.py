"""Snapshots of an InProcessCluster, and the reset to its baseline.

    restore:  stop the components ─▶ end faults and writes ─▶ restore the store ─▶ relist ─▶ build new components

All objects are in the store, and everything else is in components that a restore discards. A reset is therefore
either a full restore or, if the cluster is unchanged since the previous reset, a no-op
(docs/decisions/0023-one-cluster-for-all-tests.md).
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import TYPE_CHECKING, NamedTuple

from apiserver.cluster.builtin_components import COLLECT_AFTER_S, BuiltinComponents
from apiserver.cluster.records import Records
from apiserver.nodes.simulated import NodeSpec
from kvcluster.timing.virtual_clock import VirtualClock

if TYPE_CHECKING:
    from kvcluster import AsyncCluster
    from kvcluster.cluster import Snapshot


class ClusterSnapshot(NamedTuple):
    """The state of a cluster at one moment, from `snapshot`. Pass it to `restore`, any number of times.

    Attributes:
        store: The contents of the store.
        node_specs: The simulated nodes and their devices, of which the store holds only the published state. None if the
            cluster has no simulated nodes.
        identities: The position in the seeded sequence of UIDs and generated names.

    Example:

        from apiserver import AsyncLocalCluster

        async with AsyncLocalCluster(nodes=0) as cluster:
            empty = await cluster.snapshot()
            ...  # create objects
            await cluster.restore(empty)
    """

    store: Snapshot
    node_specs: Sequence[NodeSpec] | None
    identities: dict[str, int]


class _ClockReading(NamedTuple):
    monotonic_s: float
    skipped_s: float


class ClusterSnapshots:
    """Creates and restores the snapshots of one cluster. The methods are documented in InProcessCluster."""

    def __init__(
        self, store: AsyncCluster, components: BuiltinComponents, records: Records, clock: VirtualClock | None
    ) -> None:
        self._store = store
        self._components = components
        self._records = records
        self._clock = clock
        self._restoring = asyncio.Lock()
        self.baseline: ClusterSnapshot | None = None
        self._reset_at: _ClockReading | None = None  # None if the cluster may have changed since the last reset
        # Custom controllers may hold arbitrary state, and real nodes have processes and files.
        settings = components.settings
        self._is_tracked = settings.runtime == "simulated" and all(
            isinstance(controller, str) for controller in settings.controllers or ()
        )

    def mark_changed(self) -> None:
        """Makes the next reset restore the baseline. Call it for changes that are not requests to the API server."""
        self._reset_at = None

    def stop_tracking(self) -> None:
        """Makes every reset restore the baseline, because the store can be changed directly from now on."""
        self._is_tracked = False

    async def create(self) -> ClusterSnapshot:
        fleet = self._components.fleet
        node_specs = None if fleet is None else fleet.node_specs()
        store = await self._store.snapshots.create()
        return ClusterSnapshot(store, node_specs, self._components.server.registry.identities.save())

    async def set_baseline(self) -> None:
        self.baseline = await self.create()
        self.mark_changed()

    async def restore(self, snapshot: ClusterSnapshot) -> None:
        self._stop_advancing()
        async with self._restoring:
            await self._restore(snapshot)

    async def reset(self) -> None:
        assert self.baseline is not None
        self._stop_advancing()
        async with self._restoring:
            if self._is_unchanged():
                return
            await self._restore(self.baseline)
            if self._clock is not None:
                self._reset_at = _ClockReading(self._clock.monotonic_s(), self._clock.skipped_s)

    def _stop_advancing(self) -> None:
        if self._clock is not None:
            self._clock.stop_advancing("the cluster was restored while the clock was being advanced")

    def _is_unchanged(self) -> bool:
        """Returns whether nothing has happened since the last reset, except that the components have started."""
        clock, injector, reset_at = self._clock, self._components.fault_injector, self._reset_at
        if not self._is_tracked or clock is None or injector is None or reset_at is None:
            return False
        return (
            not injector.has_activity
            and self._components.supervisor.are_uninterrupted
            and clock.skipped_s == reset_at.skipped_s
            and clock.next_due_s() is None  # no component waits for a retry or another pending action
            and clock.monotonic_s() - reset_at.monotonic_s < COLLECT_AFTER_S
        )

    async def _restore(self, snapshot: ClusterSnapshot) -> None:
        components = self._components
        server, injector = components.server, components.fault_injector
        self.mark_changed()
        await components.supervisor.stop()
        if injector is not None:
            injector.restart()
        await server.drain_writes(
            0.0
        )  # a write continues after its client disconnects, and would change the restored store
        async with server.custom_resources.suspended():
            await self._store.snapshots.restore(snapshot.store)
            server.registry.identities.restore(snapshot.identities)
            await self._records.begin()
            await server.registry.relist()
        if injector is not None:
            injector.requests.clear()
        components.start(snapshot.node_specs)
        if (fleet := components.fleet) is not None:
            await fleet.registered.wait()  # `fleet.node` finds only registered nodes
            if fleet.is_over:
                raise RuntimeError("the nodes cannot be registered in the restored cluster; the log says why")
