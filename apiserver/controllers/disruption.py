"""The disruption controller: computes how many evictions each PodDisruptionBudget (PDB) allows now.

    expectedPods        the replicas in the specs of the pods' controllers, or the number of matching pods
    desiredHealthy      minAvailable of these, or expectedPods - maxUnavailable
    currentHealthy      ready pods without a pending eviction
    disruptionsAllowed  currentHealthy - desiredHealthy, at least 0

The API server lowers disruptionsAllowed with each eviction and adds the pod to status.disruptedPods. The entry is removed when
the pod is being deleted, or after DISRUPTED_S if the pod was not deleted.

Upstream: pkg/controller/disruption.
"""

from __future__ import annotations

import math
from typing import Any, cast

from apiserver.client import (
    Informer,
    controller_of,
    discover,
    is_deleting,
    is_ready,
    split_key,
)
from apiserver.client.selection import SelectorIndex, find_selected, index_labels
from apiserver.controllers.controller import ControllerContext, ObjectController, if_changed
from apiserver.controllers.deployment.rollout import resolve_int_or_percent
from apiserver.controllers.workload.ownership import owner_of
from apiserver.controllers.workload.pods import batch_period_s, watch_pod_changes
from apiserver.errors import StatusError
from apiserver.objects import api
from apiserver.objects.meta import (
    NOTHING,
    LabelSelector,
    format_label_selector,
    format_time,
    label_selector_of,
    parse_time,
    set_condition,
)

DISRUPTED_S = 120.0
"""Upstream's DeletionTimeout. After it, an evicted pod that still exists counts as healthy again."""

_Scalable = api.Deployment | api.ReplicaSet | api.ReplicationController | api.StatefulSet
_UNMANAGED = (
    "Pods selected by this PodDisruptionBudget (selector: {}) were found to be unmanaged. As a result, the status of the PDB "
    "cannot be calculated correctly, which may result in undefined behavior. To account for these pods please set "
    '".spec.minAvailable" field of the PDB to an integer value.'
)


class DisruptionController(ObjectController[api.PodDisruptionBudget]):
    resource = api.POD_DISRUPTION_BUDGETS
    workers = 1

    def __init__(self, context: ControllerContext) -> None:
        super().__init__(context)
        self._pods = context.informers.informer(api.PODS)
        # By group and kind. Each informer has one of the kinds of `_Scalable`.
        self._owners: dict[tuple[str, str], Informer[Any]] = {
            ("apps", "ReplicaSet"): context.informers.informer(api.REPLICA_SETS),
            ("apps", "StatefulSet"): context.informers.informer(api.STATEFUL_SETS),
            ("", "ReplicationController"): context.informers.informer(api.REPLICATION_CONTROLLERS),
        }
        self._deployments = context.informers.informer(api.DEPLOYMENTS)
        self._plurals: dict[tuple[str, str], str] = {}  # by group and kind
        self._recorder = context.recorder("controllermanager")
        index_labels(self._pods)
        self._selectors = SelectorIndex()
        self._selectors.follow(self._objects, _selector)
        watch_pod_changes(self._pods, self._objects, self._on_pod_event)
        owner_updated = if_changed(
            lambda owner: (owner["spec"].get("replicas"), controller_of(owner)), self._on_owner_event
        )
        for informer in (*self._owners.values(), self._deployments):
            informer.add_handler(on_add=self._on_owner_event, on_update=owner_updated, on_delete=self._on_owner_event)

    def _on_pod_event(self, pod: api.Pod) -> None:
        metadata = pod["metadata"]
        keys = self._selectors.find_selecting(pod)
        for key in keys:
            pdb = self._objects.store.find(key)
            assert pdb is not None, "the index follows the informer"
            expected = (pdb.get("status") or {}).get("expectedPods") or 0
            self.queue.add_after(key, batch_period_s(expected), is_brief=True)
        if len(keys) > 1:  # such a pod cannot be evicted
            name = f'Pod "{metadata["namespace"]}"/"{metadata["name"]}"'
            _, chosen = split_key(keys[0])
            message = f'{name} matches multiple PodDisruptionBudgets.  Chose "{chosen}" arbitrarily.'
            self._recorder.event(pod, "Warning", "MultiplePodDisruptionBudgets", message)

    def _on_owner_event(self, owner: _Scalable) -> None:
        """Enqueues the PDBs of the owner's pods. The pods of a Deployment belong to its ReplicaSets."""
        if not self._objects.store:
            return
        replica_sets: list[api.ReplicaSet] = self._owners["apps", "ReplicaSet"].owned_by(owner["metadata"]["uid"])
        for parent in (owner, *replica_sets):
            for pod in self._pods.owned_by(parent["metadata"]["uid"]):
                for key in self._selectors.find_selecting(pod):
                    self.queue.add(key)

    # ------------------------------------------------------------------------------------------------ reconcile

    async def reconcile_object(self, key: str, pdb: api.PodDisruptionBudget) -> None:
        pods = find_selected(self._pods, pdb["metadata"]["namespace"], _selector(pdb))
        if not pods:
            self._recorder.event(pdb, "Normal", "NoPods", "No matching pods found")
        try:
            expected, desired = await self._expected_counts(pdb, pods)
        except StatusError as error:
            message = f"Failed to calculate the number of expected pods: {error.message}"
            self._recorder.event(pdb, "Warning", "CalculateExpectedPodCountFailed", message)
            await self._write(pdb, {**(pdb.get("status") or {}), "disruptionsAllowed": 0}, error.message)
            return
        now_s = self._clock.now_s()
        disrupted, recheck_s = self._disrupted(pdb, pods, now_s)
        healthy = sum(
            1 for pod in pods if is_ready(pod) and not is_deleting(pod) and pod["metadata"]["name"] not in disrupted
        )
        status: api.PodDisruptionBudgetStatus = {
            "currentHealthy": healthy,
            "desiredHealthy": desired,
            "disruptionsAllowed": max(healthy - desired, 0) if expected > 0 else 0,
            "expectedPods": expected,
            "observedGeneration": pdb["metadata"].get("generation", 0),
        }
        if disrupted:
            status["disruptedPods"] = disrupted
        await self._write(pdb, status)
        self.reconcile_after(key, recheck_s)

    async def _expected_counts(self, pdb: api.PodDisruptionBudget, pods: list[api.Pod]) -> tuple[int, int]:
        """Returns (expectedPods, desiredHealthy). Raises StatusError if the scale of the pods' controllers cannot be read."""
        spec = pdb["spec"]
        min_available, max_unavailable = spec.get("minAvailable"), spec.get("maxUnavailable")
        if (max_unavailable is not None or isinstance(min_available, str)) and not all(map(controller_of, pods)):
            self._recorder.event(
                pdb, "Warning", "UnmanagedPods", _UNMANAGED.format(format_label_selector(spec.get("selector")))
            )
        if max_unavailable is not None:
            expected = await self._expected_scale(pods)
            return expected, max(expected - resolve_int_or_percent(max_unavailable, expected, math.ceil), 0)
        if isinstance(min_available, str):
            expected = await self._expected_scale(pods)
            return expected, resolve_int_or_percent(min_available, expected, math.ceil)
        if min_available is None:  # a PDB without a number expects no pods, and so it allows no eviction
            return 0, 0
        return len(pods), int(min_available)

    async def _expected_scale(self, pods: list[api.Pod]) -> int:
        """Returns the sum of the desired replicas of the pods' controllers."""
        sizes: dict[str, int] = {}
        for pod in pods:
            reference = controller_of(pod)
            if reference is None:
                continue  # a pod without a controller does not count
            if reference["uid"] not in sizes:
                uid, size = await self._scale_of(reference, pod)
                sizes[uid] = size
                sizes.setdefault(reference["uid"], 0)
        return sum(sizes.values())

    async def _scale_of(self, reference: api.OwnerReference, pod: api.Pod) -> tuple[str, int]:
        """Returns (UID, replicas) of the pod's controller, or of the Deployment that controls that controller."""
        group = str(reference["apiVersion"]).rpartition("/")[0]
        informer: Informer[_Scalable] | None = self._owners.get((group, reference["kind"]))
        if informer is None:
            return reference["uid"], await self._read_scale(reference, pod)
        owner = owner_of(pod, reference["kind"], informer)
        if owner is None:
            raise StatusError(500, "InternalError", f'found no controllers for pod "{pod["metadata"]["name"]}"')
        counted = owner_of(owner, "Deployment", self._deployments) or owner
        return counted["metadata"]["uid"], int(counted["spec"].get("replicas", 1))

    async def _read_scale(self, reference: api.OwnerReference, pod: api.Pod) -> int:
        """Reads the scale subresource of a kind that has no informer here.

        Raises StatusError, with upstream's message, if the kind has no scale subresource.
        """
        metadata, kind = pod["metadata"], reference["kind"]
        group = str(reference["apiVersion"]).rpartition("/")[0]
        if (group, kind) not in self._plurals:
            served = (await discover(self._client)).resources
            self._plurals = {
                (served_resource.name.group, served_resource.kind): served_resource.name.plural
                for served_resource in served
            }
        resource = f"{reference['apiVersion']}/{self._plurals.get((group, kind), kind.lower())}"
        try:
            response = await self._client.get_subresource(resource, reference["name"], "scale", metadata["namespace"])
        except StatusError as error:
            if error.code not in (404, 405):
                raise
            plural = self._plurals.get((group, kind), kind.lower())
            message = f"{plural}{group and '.'}{group} does not implement the scale subresource"
            raise StatusError(500, "InternalError", message) from error
        scale = cast(api.Scale, response)  # the same for every kind of controller
        return int((scale.get("spec") or {}).get("replicas") or 0)

    def _disrupted(
        self, pdb: api.PodDisruptionBudget, pods: list[api.Pod], now_s: float
    ) -> tuple[dict[str, str], float | None]:
        """Returns status.disruptedPods without expired entries, and the seconds until the next entry expires."""
        kept: dict[str, str] = {}
        waits: list[float] = []
        alive = {pod["metadata"]["name"]: pod for pod in pods if not is_deleting(pod)}
        for name, since in ((pdb.get("status") or {}).get("disruptedPods") or {}).items():
            if name not in alive:
                continue
            remaining_s = parse_time(since) + DISRUPTED_S - now_s
            if remaining_s < 0:
                message = f"Pod {name} was expected to be deleted by PDB {pdb['metadata']['name']} but it wasn't"
                self._recorder.event(alive[name], "Warning", "NotDeleted", message)
                continue
            kept[name] = since
            waits.append(remaining_s)
        return kept, (min(waits) + 1.0 if waits else None)

    async def _write(
        self, pdb: api.PodDisruptionBudget, status: api.PodDisruptionBudgetStatus, failure: str = ""
    ) -> None:
        before = pdb.get("status") or {}
        allowed = status.get("disruptionsAllowed", 0) > 0
        reason = "SyncFailed" if failure else "SufficientPods" if allowed else "InsufficientPods"
        value = "True" if allowed and not failure else "False"
        generation = pdb["metadata"].get("generation", 0)
        condition: api.Condition = {
            "type": "DisruptionAllowed",
            "status": value,
            "reason": reason,
            "message": failure,
            "observedGeneration": generation,
        }
        status = {**status, "conditions": before.get("conditions") or []}
        set_condition(status, condition, format_time(self._clock.now_s()))
        if status != before:
            await self._update_status(api.POD_DISRUPTION_BUDGETS, pdb, status)


def _selector(pdb: api.PodDisruptionBudget) -> LabelSelector:
    """Returns the PDB's selector. In policy/v1, a missing selector matches no pod, and an empty one every pod."""
    selector = pdb["spec"].get("selector")
    return NOTHING if selector is None else label_selector_of(selector)
