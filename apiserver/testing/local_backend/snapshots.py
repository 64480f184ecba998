"""ClusterSnapshots: captures the state of a fake cluster, and replaces its control plane and store by ones with that state."""

from __future__ import annotations

from typing import TYPE_CHECKING

from apiserver.cluster.control_plane import ControlPlane
from apiserver.cluster.snapshots import ClusterSnapshot
from apiserver.cluster.store import ClusterStore
from apiserver.testing.client_env.renewed_tokens import RenewedTokens
from apiserver.testing.local_backend.endpoint import LocalEndpoint
from apiserver.testing.local_backend.operators import Operators
from apiserver.testing.local_backend.planes import Planes
from apiserver.testing.local_backend.reports import Reports
from kvcluster.harness.faults.ledger import Ledger
from kvcluster.support.concurrency.lifecycle import Lifecycle, finish, run_stop_steps
from kvcluster.virtual_time.virtual_clock import VirtualClock

if TYPE_CHECKING:
    from kvcluster import AsyncCluster


class ClusterSnapshots:
    """Saves and restores a cluster. Its arguments are the parts that outlive a restore, and must follow it.

    Attributes:
        baseline: The state that `reset` restores.
    """

    def __init__(
        self,
        *,
        planes: Planes,
        store: ClusterStore,
        virtual_clock: VirtualClock | None,
        lifecycle: Lifecycle,
        ledger: Ledger,
        endpoint: LocalEndpoint,
        renewed_tokens: RenewedTokens,
        operators: Operators,
        reports: Reports,
    ) -> None:
        self.baseline: ClusterSnapshot | None = None
        self._planes = planes
        self._store = store
        self._virtual_clock = virtual_clock
        self._lifecycle = lifecycle
        self._ledger = ledger
        self._endpoint = endpoint
        self._renewed_tokens = renewed_tokens
        self._operators = operators
        self._reports = reports

    async def create(self) -> ClusterSnapshot:
        """Captures the objects, the clock, the simulated nodes and the routes of `route_service`, but no faults or pod rules.

        See `LocalCluster.snapshot`.
        """
        state = await self.save()
        return state._replace(pod_rules={}, down_nodes=(), faults=(), kubeconfig=None)

    async def save(self) -> ClusterSnapshot:
        """Captures what `create` does, and also the faults, pod rules, failed nodes and kubeconfig, for a baseline."""
        if self._store.embedded is None:
            raise RuntimeError("a cluster with an external store has no snapshots")
        async with self._planes.restoring:
            state = await self._planes.current.save()
        return state._replace(kubeconfig=self._endpoint.save_files(), volume_files=self._operators.storage.save())

    async def restore(self, snapshot: ClusterSnapshot) -> None:
        """Replaces the cluster by a new one with the state of a snapshot. Its address and its credentials stay.

        See `LocalCluster.restore`.
        """
        front = self._planes.front
        store = self._store.embedded
        if front is None or store is None or self._lifecycle.is_stopped:
            raise RuntimeError("the cluster is not running, or it uses an external store")
        if self._virtual_clock is not None:
            self._virtual_clock.stop_advancing("the cluster was restored while the clock was being advanced")

        await self._ledger.wait_for_hits()

        # Operators are restarted, because their tokens and their caches would not fit the restored state.
        await self._operators.close_for_restore()
        try:
            async with self._planes.restoring:
                if self._lifecycle.is_stopped:
                    raise RuntimeError("the cluster was stopped during the restore")
                front.listener.switch.suspend()  # requests wait from now on, until `_replace_plane` resumes them
                with self._ledger.checking_rules():  # raises UnusedFaultError, after the restore
                    await finish(self._replace_plane(store, snapshot))
        finally:
            for operator in self._operators.attached:
                if not self._lifecycle.is_stopped:
                    await operator.open()

    async def _replace_plane(self, store: AsyncCluster, snapshot: ClusterSnapshot) -> None:
        """Stops the control plane, and starts a new one from the snapshot. Then it resumes the waiting requests.

        The caller must not cancel it, because a cluster that is half restored has no API server.
        """
        assert self._planes.restoring.locked()
        old_plane = self._planes.current
        switch = self._planes.listener.switch
        try:
            overdue = await self._stop_replaced_plane(old_plane)
            self._reports.note_restore(snapshot.components.assumptions)
            if self._virtual_clock is not None and snapshot.clock is not None:
                self._virtual_clock.rewind(snapshot.clock)
            await store.snapshots.restore_keyspace(snapshot.store)
            self._endpoint.restore_files(snapshot.kubeconfig)
            self._operators.storage.restore(snapshot.volume_files)
            plane = self._planes.build(store.client())
            await plane.start(snapshot, logs_requests=old_plane.builtin.fault_injector is not None)
            self._renewed_tokens.renew_after_restore()
        finally:
            switch.resume(switch.pipeline)  # after a failure, the waiting requests get the old server's errors
        if overdue is not None:
            raise overdue

    async def _stop_replaced_plane(self, plane: ControlPlane) -> TimeoutError | None:
        """Stops a control plane within the deadline of a stop. Returns the error if a callback is still running then."""
        steps = [plane.stop_components, plane.server.expire, plane.stop_server]
        try:
            await run_stop_steps("the cluster before the restore", steps, self._lifecycle.timeout_s)
        except TimeoutError as error:
            return error
        return None

    async def set_baseline(self) -> None:
        """Makes the current state, with its faults, pod rules and failed nodes, the baseline that `reset` restores.

        See `LocalCluster.set_baseline`.
        """
        if self._store.embedded is not None:
            self.baseline = await self.save()
        await self._planes.current.records.begin()

    async def reset(self) -> None:
        """Restores the state of the start or the last `set_baseline`, with its faults, pod rules and failed nodes.

        See `LocalCluster.reset`.
        """
        if self.baseline is None:
            raise RuntimeError(
                "the cluster has no baseline to restore: it uses an external store, or `set_baseline` was not called"
            )
        await self.restore(self.baseline)
