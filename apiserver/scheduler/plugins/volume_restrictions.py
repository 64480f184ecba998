"""VolumeRestrictions: keeps two pods from using a volume that allows only one.

A PVC with the access mode ReadWriteOncePod allows one pod in the cluster. A disk that a pod names directly, such as an
iSCSI target, allows one pod on each node, unless all of these pods only read it.

Upstream: pkg/scheduler/framework/plugins/volumerestrictions.
"""

from __future__ import annotations

from collections.abc import Collection, Hashable

from apiserver.objects.meta import AnyObject, Object
from apiserver.scheduler.cache.node_info import NodeInfo
from apiserver.scheduler.cache.pod_info import PodInfo
from apiserver.scheduler.framework import SKIP, SUCCESS, CycleState, Status, unresolvable, unschedulable
from apiserver.scheduler.handle import Handle
from apiserver.scheduler.plugins.helpers.storage import CLAIM_EVENTS, Storage, named_claims, own_claim_events

IN_USE = unschedulable(
    "node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod access mode already in-use by another pod"
)
DISK_CONFLICT = unschedulable("node(s) had no available disk")
DISK_NAMES = {"gcePersistentDisk": "pdName", "awsElasticBlockStore": "volumeID", "iscsi": "iqn", "rbd": "image"}
"""The kinds of volume that can conflict, each with the field that names the disk."""


def _disks_of(pod: PodInfo) -> list[tuple[str, Object]]:
    """Returns the kind and the source of each volume that can conflict."""
    disks = []
    volumes: Collection[AnyObject] = pod.spec.get("volumes") or ()  # DISK_NAMES decides which fields are read
    for volume in volumes:
        for kind in volume:
            if kind in DISK_NAMES and volume[kind]:
                disks.append((kind, volume[kind]))
    return disks


def _disks_conflict(kind: str, one: Object, other: Object) -> bool:
    if one.get(DISK_NAMES[kind]) != other.get(DISK_NAMES[kind]):
        return False
    if kind == "awsElasticBlockStore":  # it cannot even be shared for reading
        return True
    if kind == "rbd":
        is_same_cluster = any(monitor in other["monitors"] for monitor in one["monitors"])
        if not is_same_cluster or one.get("pool") != other.get("pool"):
            return False
    return not (one.get("readOnly") and other.get("readOnly"))


def _has_disk_conflict(node: NodeInfo, disks: list[tuple[str, Object]]) -> bool:
    for pod in node.pods.values():
        for kind, used in _disks_of(pod):
            if any(kind == wanted_kind and _disks_conflict(kind, wanted, used) for wanted_kind, wanted in disks):
                return True
    return False


def _has_user(node: NodeInfo, namespace: str, claims: Collection[str]) -> bool:
    return any(
        pod.key.namespace == namespace and any(name in claims for name in pod.claims) for pod in node.pods.values()
    )


class VolumeRestrictions:
    name = "VolumeRestrictions"
    events = ("Node/Add", "Pod/Delete", *CLAIM_EVENTS)
    _storage: Storage | None = None

    def start(self, handle: Handle) -> None:
        self._storage = Storage.from_informers(handle.informers)

    def sign_for_queue(self, pod: PodInfo) -> Hashable:
        return tuple(named_claims(pod)), repr(_disks_of(pod))

    def pre_filter(self, state: CycleState, pod: PodInfo, nodes: Collection[NodeInfo]) -> Status:
        exclusive = []
        if pod.claims and self._storage is not None:
            for name in named_claims(pod):
                claim = self._storage.find_claim(pod, name)
                if claim is None:
                    return unresolvable(f'persistentvolumeclaim "{name}" not found', *own_claim_events(pod))
                if "ReadWriteOncePod" in claim["spec"]["accessModes"]:
                    exclusive.append(name)
        disks = _disks_of(pod)
        if not exclusive and not disks:
            return SKIP
        used_on = [node.name for node in nodes if exclusive and _has_user(node, pod.key.namespace, exclusive)]
        state[self.name] = disks, exclusive, used_on
        return SUCCESS

    def filter(self, state: CycleState, pod: PodInfo, node: NodeInfo) -> Status:
        disks, claims, used_on = state[self.name]
        if disks and _has_disk_conflict(node, disks):
            return DISK_CONFLICT
        is_used_elsewhere = any(name != node.name for name in used_on)
        return IN_USE if is_used_elsewhere or _has_user(node, pod.key.namespace, claims) else SUCCESS
