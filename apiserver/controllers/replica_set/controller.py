"""The ReplicaSet and ReplicationController controllers: keep spec.replicas pods running, and report their status.

A reconcile adopts and releases pods. Once its expectations are satisfied, it creates missing pods or deletes surplus
ones, as ranked by `pods.rank_for_deletion`. It writes the status if it changed. While many pods are becoming ready, the
status is written only every PROGRESS_S and at the end, and nothing is counted in between.

Upstream: pkg/controller/replicaset.
"""

from __future__ import annotations

from typing import Never

from apiserver.client import (
    controller_of,
    find_condition,
    is_deleting,
    is_ready,
    key_of,
)
from apiserver.controllers.controller import ControllerContext
from apiserver.controllers.replica_set.replicas import Replica, ReplicaCache, ReplicaOwner, version_of
from apiserver.controllers.workload.ownership import claim
from apiserver.controllers.workload.pod_control import BURST, is_namespace_terminating, pod_from_template
from apiserver.controllers.workload.pod_owner import PodOwnerController
from apiserver.controllers.workload.pods import (
    batch_period_s,
    is_active,
    is_available,
    is_progress_update,
    rank_for_deletion,
    without_zeros,
)
from apiserver.errors import StatusError
from apiserver.features import is_enabled
from apiserver.objects import api
from apiserver.objects.meta import format_time

PROGRESS_S = 1.0
"""A status may be this much out of date while pods are created.

Each write also reconciles the Deployment, so more would slow down a large rollout.
"""


class ReplicaSetController(PodOwnerController[ReplicaOwner, Never]):
    resource: str = api.REPLICA_SETS
    kind = "ReplicaSet"
    component = "replicaset-controller"
    counts_terminating = True

    def __init__(self, context: ControllerContext) -> None:
        super().__init__(context)
        self._written_s: dict[str, float] = {}  # when the status of each owner was written
        # The number of each owner's pods that are not available yet. Until it is 0, status writes are rate-limited.
        self._unavailable_counts: dict[str, int] = {}
        self._replicas: dict[str, ReplicaCache] = {}

    def _delay_s(self, owner: ReplicaOwner) -> float:
        cache = self._replicas.get(key_of(owner))  # a ReplicaSet that is scaled to 0 still has its pods
        return batch_period_s(max(owner["spec"].get("replicas") or 0, 0 if cache is None else len(cache)))

    def _owner_updated(self, old: ReplicaOwner, owner: ReplicaOwner) -> None:
        """Delays the reconcile after a status-only update, unless pods are missing or surplus.

        Otherwise each status write would trigger the next.
        """
        is_complete = (owner.get("status") or {}).get("replicas", 0) == owner["spec"].get("replicas")
        is_status_only = is_complete and version_of(old) == version_of(owner)
        self.queue.add_after(key_of(owner), self._delay_s(owner) if is_status_only else 0, is_brief=True)

    def _is_relevant(self, old: api.Pod, pod: api.Pod) -> bool:
        if not super()._is_relevant(old, pod):
            return False
        key = f"{pod['metadata']['namespace']}/{(controller_of(pod) or {}).get('name')}"
        missing = self._unavailable_counts.get(key)
        if missing is None or not is_progress_update(old, pod):
            return True
        if is_ready(pod) and not is_ready(old):
            missing -= 1
            self._unavailable_counts[key] = missing
        delay_s = self._write_delay_s(key)
        if missing <= 0 or delay_s <= 0:
            return True
        self.queue.add_after(key, delay_s, is_brief=True)
        return False

    async def reconcile(self, key: str) -> None:
        self._unavailable_counts.pop(key, None)
        owner = self._owners.store.find(key)
        if owner is None:
            self._expectations.forget(key)
            self._written_s.pop(key, None)
            self._replicas.pop(key, None)
            return
        if self._is_held(self.kind, owner):
            return
        now_s = self._clock.now_s()
        may_manage = self._expectations.satisfied(key) and not is_deleting(owner)
        cache = self._replicas.get(key)
        if cache is None or cache.version != version_of(owner):
            cache = self._replicas[key] = ReplicaCache(owner, self.matcher(owner))
        find = cache.find

        def is_claimed(pod: api.Pod) -> bool:
            """Only an active pod is adopted or released."""
            replica = find(pod)
            return replica.is_matching if replica.is_active else controller_of(pod) is not None

        claimed = await claim(self._client, api.PODS, owner, self._pods, is_claimed)
        replicas = [find(pod) for pod in claimed]
        cache.evict_all_except(replicas)
        counted = [replica for replica in replicas if replica.is_active]
        active = [replica.pod for replica in counted]
        failure: StatusError | None = None
        if may_manage:
            try:
                await self._manage(key, owner, active)
            except StatusError as error:
                failure = error
        status = self._build_status(owner, counted, failure, now_s)
        if self.counts_terminating and is_enabled("DeploymentReplicaSetTerminatingReplicas"):
            status["terminatingReplicas"] = sum(1 for replica in replicas if replica.is_terminating)
        if batch_period_s(len(active)) and not owner["spec"].get("minReadySeconds"):
            self._unavailable_counts[key] = len(active) - status.get("availableReplicas", 0)
        if without_zeros(status) != without_zeros(owner.get("status") or {}):
            await self._write_status(key, owner, status)
        if failure is not None and not is_namespace_terminating(failure):
            raise failure
        self._reconcile_when_available(key, owner, active, now_s)

    async def _manage(self, key: str, owner: ReplicaOwner, active: list[api.Pod]) -> None:
        difference = (owner["spec"].get("replicas") or 0) - len(active)
        if difference > 0:
            pod = pod_from_template(owner["spec"]["template"], owner)  # the server generates each name
            await self._control.change(key, owner, create=[pod] * min(difference, BURST))
        elif difference < 0:
            # If all pods go, their order does not matter.
            neighbors = self._list_neighbors(owner) if -difference < len(active) else []
            ranked = rank_for_deletion(active, neighbors=neighbors)
            await self._control.change(key, owner, delete=ranked[: min(-difference, BURST)])

    def _list_neighbors(self, owner: ReplicaOwner) -> list[api.Pod]:
        """Returns the active pods of the other ReplicaSets of the same Deployment."""
        parent = controller_of(owner)
        neighbors: list[api.Pod] = []
        for sibling in self._owners.owned_by(parent["uid"]) if parent is not None else ():
            if sibling["metadata"]["uid"] != owner["metadata"]["uid"]:
                neighbors += filter(is_active, self._pods.owned_by(sibling["metadata"]["uid"]))
        return neighbors

    def _write_delay_s(self, key: str) -> float:
        """Returns the seconds until the next progress-only status write is allowed."""
        return self._written_s.get(key, -PROGRESS_S) + PROGRESS_S - self._clock.monotonic_s()

    async def _write_status(self, key: str, owner: ReplicaOwner, status: api.ReplicaSetStatus) -> None:
        if _is_progress_only(owner, status):
            wait_s = self._write_delay_s(key)
            if wait_s > 0:
                self.queue.add_after(key, wait_s, is_brief=True)
                return
        self._written_s[key] = self._clock.monotonic_s()
        await self._update_status(self.resource, owner, status)

    def _build_status(
        self, owner: ReplicaOwner, active: list[Replica], failure: StatusError | None, now_s: float
    ) -> api.ReplicaSetStatus:
        min_ready_s = owner["spec"].get("minReadySeconds") or 0
        ready = [replica.pod for replica in active if replica.is_ready]
        available = ready
        if min_ready_s:
            available = [pod for pod in ready if is_available(pod, min_ready_s, now_s)]
        counts: api.ReplicaSetStatus = {
            "fullyLabeledReplicas": sum(1 for replica in active if replica.has_all_labels),
            "readyReplicas": len(ready),
            "availableReplicas": len(available),
        }
        status: api.ReplicaSetStatus = {"replicas": len(active), **without_zeros(counts)}
        status["observedGeneration"] = owner["metadata"].get("generation", 0)
        old_conditions = (owner.get("status") or {}).get("conditions") or ()
        conditions = [condition for condition in old_conditions if condition["type"] != "ReplicaFailure"]
        if failure is not None:
            conditions.append(self._failure_condition(owner, failure, now_s))
        if conditions:
            status["conditions"] = conditions
        return status

    def _failure_condition(self, owner: ReplicaOwner, failure: StatusError, now_s: float) -> api.ReplicaSetCondition:
        """Returns the condition ReplicaFailure. The first failure is kept, because each later one names another pod."""
        old = find_condition(owner, "ReplicaFailure")
        if old is not None:
            return old
        return {
            "type": "ReplicaFailure",
            "status": "True",
            "reason": "FailedCreate",
            "message": str(failure),
            "lastTransitionTime": format_time(now_s),
        }


def _is_progress_only(owner: ReplicaOwner, status: api.ReplicaSetStatus) -> bool:
    """Returns whether the only change is that more pods of a large ReplicaSet are ready, but still not all."""
    old = owner.get("status") or {}
    replicas = status["replicas"]
    available = status.get("availableReplicas", 0)
    ready = status.get("readyReplicas", 0)
    return (
        batch_period_s(replicas) > 0
        and available < replicas
        and ready >= old.get("readyReplicas", 0)
        and available >= old.get("availableReplicas", 0)
        and without_zeros({**old, "readyReplicas": ready, "availableReplicas": available}) == without_zeros(status)
    )


class ReplicationControllerController(ReplicaSetController):
    """The controller of the legacy kind ReplicationController, whose selector is a map of labels."""

    resource = api.REPLICATION_CONTROLLERS
    kind = "ReplicationController"
    component = "replication-controller"
    counts_terminating = False
