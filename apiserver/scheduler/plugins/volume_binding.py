"""VolumeBinding: filters nodes by the pod's PersistentVolumes, and binds WaitForFirstConsumer PVCs.

    pre_filter  sorts the pod's PVCs into bound and WaitForFirstConsumer ones; any others must be bound first
    filter      the node reaches the bound PVs; each unbound PVC has an available PV, or its StorageClass can provision
                one within the driver's CSIStorageCapacity
    score       by how full the chosen PVs, or else the storage of the new ones, would be (StorageCapacityScoring)
    reserve     reserves the available PVs, so that no other pod gets them
    pre_bind    sets the PV's claimRef, or the PVC's selected node for the provisioner; then waits until all PVCs are
                bound

apiserver/objects/semantics/volumes.py matches PVCs and PVs. The PV controller binds them: either
apiserver/controllers/volume/binder.py or a real kube-controller-manager.

The order and wording of the reasons are kube-scheduler's.

Upstream: pkg/scheduler/framework/plugins/volumebinding.
"""

from __future__ import annotations

import asyncio
import math
from collections import Counter
from collections.abc import Collection, Hashable, Mapping
from typing import NamedTuple

from apiserver.client import Client, Object
from apiserver.errors import StatusError
from apiserver.features import is_enabled
from apiserver.objects import api
from apiserver.objects.meta import LabelSelector, int_value
from apiserver.objects.semantics.volumes import (
    BOUND_BY_CONTROLLER,
    NO_PROVISIONER,
    SELECTED_NODE,
    is_bound_claim,
    pvc_name_of,
    requested_size,
    smallest_volume,
    storage_class_of,
    volume_fits_node,
    waits_for_first_consumer,
)
from apiserver.scheduler.cache.node_info import NodeInfo
from apiserver.scheduler.cache.pod_info import PodInfo, PodKey
from apiserver.scheduler.config import decoded
from apiserver.scheduler.framework import SKIP, SUCCESS, CycleState, Status, error, unresolvable
from apiserver.scheduler.handle import Handle
from apiserver.scheduler.plugins.helpers.shapes import build_shape_scorer
from apiserver.scheduler.plugins.helpers.storage import (
    CLAIM_EVENTS,
    Storage,
    own_claim_events,
)

HOSTNAME = "kubernetes.io/hostname"
UNBOUND = "pod has unbound immediate PersistentVolumeClaims"
PV_NOT_FOUND = "node(s) unavailable due to one or more pvc(s) bound to non-existent pv(s)"
NODE_AFFINITY_CONFLICT = "node(s) didn't match PersistentVolume's node affinity"
NO_VOLUME = "node(s) didn't find available persistent volumes to bind"
NO_CAPACITY = "node(s) did not have enough free storage"
PREFER_FREE_STORAGE: list[decoded.ShapePoint] = [{"utilization": 0, "score": 10}, {"utilization": 100, "score": 0}]

VolumeChoice = tuple[api.PersistentVolumeClaim, api.PersistentVolume | None]
"""An unbound PVC with its PV, or with None if a PV must be provisioned."""
ByHost = Mapping[str, list[api.PersistentVolume]]
"""The available PVs, by the only host that can access them. The key "" holds PVs accessible from several hosts."""


class VolumeReservation(NamedTuple):
    """A PV's reservation for a PVC of a pod that is being bound. `volume` is "" if the PV must be provisioned."""

    pod: PodKey
    node_name: str
    volume: str


class UnboundClaim(NamedTuple):
    """A WaitForFirstConsumer PVC, which is bound after a node is chosen."""

    claim: api.PersistentVolumeClaim
    # The node, if another pod has chosen it already, or "".
    selected: str
    # The available PVs that match the PVC.
    volumes: ByHost
    can_provision: bool
    # The allowedTopologies of its class.
    zones: list[api.TopologySelectorTerm]
    # Selects the nodes with capacity for a new volume, and has that capacity in bytes. None if unknown.
    with_capacity: list[tuple[LabelSelector, int]] | None

    def has_capacity(self, node: NodeInfo) -> bool:
        return self.with_capacity is None or self.find_capacity(node) is not None

    def find_capacity(self, node: NodeInfo) -> int | None:
        """Returns the bytes of the first CSIStorageCapacity of the node that is large enough, or None."""
        return next((size for selector, size in self.with_capacity or () if selector.matches(node.labels)), None)


class PodVolumes(NamedTuple):
    """A pod's bound PVs (None if missing) and unbound PVCs.

    `chosen` has the PV for each unbound PVC on each feasible node. None means that a PV must be provisioned.
    """

    bound: list[api.PersistentVolume | None]
    unbound: list[UnboundClaim]
    chosen: dict[str, list[VolumeChoice]]


def _host_of(volume: api.PersistentVolume) -> str:
    """Returns the only host that can access the PV, such as the host of a local disk, or "" if there may be several."""
    terms = ((volume["spec"].get("nodeAffinity") or {}).get("required") or {}).get("nodeSelectorTerms") or []
    if len(terms) == 1:
        for rule in terms[0].get("matchExpressions") or ():
            if rule["key"] == HOSTNAME and rule["operator"] == "In" and len(rule["values"]) == 1:
                return rule["values"][0]
    return ""


def _allows(topologies: list[api.TopologySelectorTerm], labels: Mapping[str, str]) -> bool:
    """Returns whether a StorageClass's allowedTopologies permit provisioning for a node."""
    return not topologies or any(
        all(labels.get(rule["key"]) in rule["values"] for rule in term.get("matchLabelExpressions") or ())
        for term in topologies
    )


class VolumeBinding:
    """The VolumeBinding plugin. `bind_timeout_seconds` limits the wait until a pod's PVCs are bound.

    `shape` maps the utilization of storage to a score. By default, the node with the most free storage is the best.
    """

    name = "VolumeBinding"
    events = (
        "Node/Add",
        "Node/Update",
        f"{api.CSI_DRIVERS}/Update",
        f"{api.CSI_STORAGE_CAPACITIES}/Add",
        f"{api.CSI_STORAGE_CAPACITIES}/Update",
        *CLAIM_EVENTS,
    )

    def __init__(
        self,
        client: Client | None = None,
        bind_timeout_seconds: float = 600.0,
        shape: list[decoded.ShapePoint] | None = None,
    ) -> None:
        self._is_scoring = is_enabled("StorageCapacityScoring")
        self._score_utilization = build_shape_scorer(shape or PREFER_FREE_STORAGE)
        self.binding_limit_s = float(bind_timeout_seconds)
        self._client = client
        self._storage: Storage | None = None
        self._reserved: dict[str, VolumeReservation] = {}  # by PVC UID, until the PVC is bound
        self._changed: dict[str, asyncio.Event] = {}  # by PVC key

    def start(self, handle: Handle) -> None:
        self._storage = Storage.from_informers(handle.informers)
        handle.informers.informer(api.PERSISTENT_VOLUME_CLAIMS).add_handler(
            on_change=self._claim_changed, on_delete=self._claim_changed
        )

    def _claim_changed(self, claim: api.PersistentVolumeClaim) -> None:
        metadata = claim["metadata"]
        if event := self._changed.pop(f"{metadata['namespace']}/{metadata['name']}", None):
            event.set()

    # ---- filtering ----

    def sign_for_queue(self, pod: PodInfo) -> Hashable:
        return pod.claims

    def pre_filter(self, state: CycleState, pod: PodInfo, nodes: Collection[NodeInfo]) -> Status:
        if not pod.claims or self._storage is None:
            return SKIP
        bound, waiting = [], []
        for name in pod.claims:
            claim = self._storage.find_claim(pod, name)
            rejection = _rejection(pod, name, claim)
            if rejection:
                return unresolvable(rejection, *own_claim_events(pod))
            assert claim is not None
            if is_bound_claim(claim):
                bound.append(self._storage.volume_of(claim))
            elif waits_for_first_consumer(self._storage.class_of(claim)) and not claim["spec"].get("volumeName"):
                waiting.append(claim)
            else:
                return unresolvable(UNBOUND, *own_claim_events(pod))
        waiting.sort(key=requested_size)  # as in upstream's findMatchingVolumes, the smallest PVC chooses first
        state[self.name] = PodVolumes(bound, [self._unbound_claim(self._storage, claim) for claim in waiting], {})
        return SUCCESS

    def _unbound_claim(self, storage: Storage, claim: api.PersistentVolumeClaim) -> UnboundClaim:
        annotations, uid = claim["metadata"].get("annotations") or {}, claim["metadata"]["uid"]
        storage_class = storage.class_of(claim) or {}
        reserved = self._reserved.get(uid)
        selected = annotations.get(SELECTED_NODE, "")
        # A reservation counts as if it were written already: as the PV's claimRef, or as the PVC's selected node.
        if reserved is not None and reserved.volume:
            reserved_volume = storage.volumes.find(reserved.volume)
            volumes = [] if reserved_volume is None else [reserved_volume]
        else:
            taken = {reservation.volume for reservation in self._reserved.values()}
            volumes = [volume for volume in storage.volumes_for(claim) if volume["metadata"]["name"] not in taken]
            if reserved is not None:
                selected = selected or reserved.node_name
        by_host: dict[str, list[api.PersistentVolume]] = {}
        for volume in volumes:
            by_host.setdefault(_host_of(volume), []).append(volume)
        return UnboundClaim(
            claim,
            selected,
            by_host,
            storage_class.get("provisioner") != NO_PROVISIONER,
            storage_class.get("allowedTopologies") or [],
            storage.nodes_with_capacity(claim),
        )

    def filter(self, state: CycleState, pod: PodInfo, node: NodeInfo) -> Status:
        needs: PodVolumes = state[self.name]
        chosen: list[VolumeChoice] = []
        problems = [_check_bound(needs.bound, node), _choose_volumes(needs.unbound, node, chosen)]
        if any(problems):
            return unresolvable("\n".join(filter(None, problems)))
        needs.chosen[node.name] = chosen
        return SUCCESS

    # ---- scoring ----

    def needs_score(self, state: CycleState, pod: PodInfo) -> bool:
        return self._is_scoring and self.name in state and bool(state[self.name].unbound)

    def score(self, state: CycleState, pod: PodInfo, node: NodeInfo) -> int:
        """Returns the mean over the StorageClasses. New volumes count only on a node where the pod gets no existing PV."""
        if not self._is_scoring:
            return 0
        requested: Counter[str] = Counter()
        capacity: Counter[str] = Counter()
        chosen = _chosen(state, node.name)
        for claim, volume in chosen:
            if volume is not None:
                requested[storage_class_of(volume)] += math.ceil(requested_size(claim))
                capacity[storage_class_of(volume)] += int_value(volume["spec"]["capacity"]["storage"])
        if chosen and not requested:
            for unbound in _in_order_of_provisioning(state[self.name].unbound):
                if (size := unbound.find_capacity(node)) is not None:
                    requested[storage_class_of(unbound.claim)] += math.ceil(requested_size(unbound.claim))
                    capacity[storage_class_of(unbound.claim)] = size  # the volumes of a class share it
        if not requested:
            return 0
        total = sum(self._score_utilization(requested[name], capacity[name]) for name in requested)
        return (2 * total + len(requested)) // (2 * len(requested))  # a half is rounded up

    # ---- binding ----

    def reserve(self, state: CycleState, pod: PodInfo, node_name: str) -> Status:
        chosen = _chosen(state, node_name)
        for claim, volume in chosen:
            name = volume["metadata"]["name"] if volume is not None else ""
            self._reserved.setdefault(claim["metadata"]["uid"], VolumeReservation(pod.key, node_name, name))
        return SUCCESS if chosen else SKIP

    def unreserve(self, state: CycleState, pod: PodInfo, node_name: str) -> None:
        for claim, _ in _chosen(state, node_name):
            if self._is_reserved_by(pod, claim):
                del self._reserved[claim["metadata"]["uid"]]

    def _is_reserved_by(self, pod: PodInfo, claim: api.PersistentVolumeClaim) -> bool:
        """Returns whether the PVC's reservation is this pod's, and not that of another pod with the same PVC."""
        reservation = self._reserved.get(claim["metadata"]["uid"])
        return reservation is not None and reservation.pod == pod.key

    async def pre_bind(self, state: CycleState, pod: PodInfo, node_name: str) -> Status:
        chosen = _chosen(state, node_name)
        try:
            for claim, volume in chosen:
                if self._is_reserved_by(pod, claim):
                    await self._write(claim, volume, node_name)
        except StatusError as rejection:
            return error(f"binding volumes: {rejection.message}")
        for claim, volume in chosen:
            status = await self._wait(claim, is_provisioned=volume is None)
            if not status.ok:
                return status
        self.unreserve(state, pod, node_name)
        return SUCCESS

    async def _write(
        self, claim: api.PersistentVolumeClaim, volume: api.PersistentVolume | None, node_name: str
    ) -> None:
        """Writes the decision for the PV controller, if necessary.

        Raises StatusError, with Conflict if the PV has changed.
        """
        if self._client is None:
            return
        metadata = claim["metadata"]
        if volume is None:
            if SELECTED_NODE not in (metadata.get("annotations") or {}):
                patch: Object = {"metadata": {"uid": metadata["uid"], "annotations": {SELECTED_NODE: node_name}}}
                await self._client.patch(api.PERSISTENT_VOLUME_CLAIMS, metadata["name"], patch, metadata["namespace"])
        elif (volume["spec"].get("claimRef") or {}).get("uid") != metadata["uid"]:
            reference: api.ObjectReference = {
                "apiVersion": "v1",
                "kind": "PersistentVolumeClaim",
                "namespace": metadata["namespace"],
                "name": metadata["name"],
                "uid": metadata["uid"],
                "resourceVersion": metadata["resourceVersion"],
            }
            preconditions = {"uid": volume["metadata"]["uid"], "resourceVersion": volume["metadata"]["resourceVersion"]}
            patch = {
                "metadata": {**preconditions, "annotations": {BOUND_BY_CONTROLLER: "yes"}},
                "spec": {"claimRef": reference},
            }
            await self._client.patch(api.PERSISTENT_VOLUMES, volume["metadata"]["name"], patch)

    async def _wait(self, claim: api.PersistentVolumeClaim, *, is_provisioned: bool) -> Status:
        """Waits until the PVC is bound, or until the provisioner signals failure by removing the selected node."""
        assert self._storage is not None
        metadata, was_selected = claim["metadata"], False
        key = f"{metadata['namespace']}/{metadata['name']}"
        while True:
            current = self._storage.claims.find(key)
            if current is None or current["metadata"]["uid"] != metadata["uid"]:
                return error(f'binding volumes: persistentvolumeclaim "{metadata["name"]}" not found')
            if is_bound_claim(current):
                return SUCCESS
            is_selected = SELECTED_NODE in (current["metadata"].get("annotations") or {})
            if is_provisioned and was_selected and not is_selected:
                return error(f'binding volumes: provisioning failed for PVC "{metadata["name"]}"')
            was_selected = was_selected or is_selected
            await self._changed.setdefault(key, asyncio.Event()).wait()


def _chosen(state: CycleState, node_name: str) -> list[VolumeChoice]:
    needs: PodVolumes | None = state.get(VolumeBinding.name)
    return needs.chosen.get(node_name, []) if needs is not None else []


def _rejection(pod: PodInfo, name: str, claim: api.PersistentVolumeClaim | None) -> str:
    """Returns why this PVC makes the pod unschedulable on every node, or "" if it is valid."""
    is_ephemeral = any(
        "ephemeral" in volume and pvc_name_of(volume, pod.key.name) == name for volume in pod.spec["volumes"]
    )
    if claim is None and is_ephemeral:
        return f'waiting for ephemeral volume controller to create the persistentvolumeclaim "{name}"'
    if claim is None:
        return f'persistentvolumeclaim "{name}" not found'
    metadata = claim["metadata"]
    if (claim.get("status") or {}).get("phase") == "Lost":
        return f'persistentvolumeclaim "{name}" bound to non-existent persistentvolume "{claim["spec"].get("volumeName", "")}"'
    if metadata.get("deletionTimestamp"):
        return f'persistentvolumeclaim "{name}" is being deleted'
    if is_ephemeral and pod.key.uid not in [owner["uid"] for owner in metadata.get("ownerReferences") or ()]:
        return f"PVC {pod.key.namespace}/{name} was not created for pod {pod.name} (pod is not owner)"
    return ""


def _check_bound(volumes: list[api.PersistentVolume | None], node: NodeInfo) -> str:
    """Returns why the node cannot use the bound PVs, or "" if it can."""
    for volume in volumes:
        if volume is None:
            return PV_NOT_FOUND
        if not volume_fits_node(volume, node.name, node.labels):
            return NODE_AFFINITY_CONFLICT
    return ""


def _in_order_of_provisioning(claims: list[UnboundClaim]) -> list[UnboundClaim]:
    """Upstream checks the PVCs with a selected node first."""
    return sorted(claims, key=lambda unbound: not unbound.selected)


def _choose_volumes(claims: list[UnboundClaim], node: NodeInfo, chosen: list[VolumeChoice]) -> str:
    """Appends each PVC to `chosen`, with its PV or with None for a new one. Returns why that is impossible, or ""."""
    if any(unbound.selected not in ("", node.name) for unbound in claims):
        return NO_VOLUME
    # The first PVC that cannot be provisioned gives the reason.
    for unbound in _in_order_of_provisioning(claims):
        volume = None if unbound.selected else _choose(unbound.volumes, node, [volume for _, volume in chosen])
        if volume is None:
            if not unbound.can_provision or not _allows(unbound.zones, node.labels):
                return NO_VOLUME
            if not unbound.has_capacity(node):
                return NO_CAPACITY
        chosen.append((unbound.claim, volume))
    return ""


def _choose(
    volumes: ByHost, node: NodeInfo, excluded: Collection[api.PersistentVolume | None]
) -> api.PersistentVolume | None:
    """Returns the smallest PV that the node can access and that is not in `excluded`, or None."""
    reachable = [*volumes.get(node.labels.get(HOSTNAME) or node.name, ()), *volumes.get("", ())]
    return smallest_volume(
        volume for volume in reachable if volume not in excluded and volume_fits_node(volume, node.name, node.labels)
    )
