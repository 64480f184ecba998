"""VolumeRestrictions: rejects a second pod that uses a PVC with the access mode ReadWriteOncePod.

Upstream: pkg/scheduler/framework/plugins/volumerestrictions.
"""

from __future__ import annotations

from collections.abc import Collection

from apiserver.client import InformerFactory
from apiserver.scheduler.framework import SKIP, SUCCESS, CycleState, Status, unschedulable
from apiserver.scheduler.node_info import NodeInfo
from apiserver.scheduler.pod_info import PodInfo
from apiserver.scheduler.storage import CLAIM_EVENTS, Storage

IN_USE = unschedulable(
    "node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod access mode already in-use by another pod"
)


def _has_user(node: NodeInfo, namespace: str, claims: Collection[str]) -> bool:
    return any(
        pod.key.namespace == namespace and any(name in claims for name in pod.claims) for pod in node.pods.values()
    )


class VolumeRestrictions:
    name = "VolumeRestrictions"
    events = ("Pod/Delete", *CLAIM_EVENTS)
    _storage: Storage | None = None

    def use(self, informers: InformerFactory) -> None:
        self._storage = Storage.from_informers(informers)

    def pre_filter(self, state: CycleState, pod: PodInfo, nodes: Collection[NodeInfo]) -> Status:
        if not pod.claims or self._storage is None:
            return SKIP
        exclusive = [
            claim["metadata"]["name"]
            for claim in self._storage.claims_of(pod)
            if "ReadWriteOncePod" in claim["spec"]["accessModes"]
        ]
        if not exclusive:
            return SKIP
        state[self.name] = exclusive, [node.name for node in nodes if _has_user(node, pod.key.namespace, exclusive)]
        return SUCCESS

    def filter(self, state: CycleState, pod: PodInfo, node: NodeInfo) -> Status:
        claims, used_on = state[self.name]
        is_used_elsewhere = any(name != node.name for name in used_on)
        return IN_USE if is_used_elsewhere or _has_user(node, pod.key.namespace, claims) else SUCCESS
