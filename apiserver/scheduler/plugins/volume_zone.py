"""VolumeZone: filters out nodes outside the zone or region in a PersistentVolume's labels.

Newer volumes have a node affinity instead (volume_binding.py).

Upstream: pkg/scheduler/framework/plugins/volumezone.
"""

from __future__ import annotations

from collections.abc import Collection, Hashable

from apiserver.objects.semantics.volumes import is_bound_claim
from apiserver.scheduler.cache.node_info import NodeInfo
from apiserver.scheduler.cache.pod_info import PodInfo
from apiserver.scheduler.framework import SKIP, SUCCESS, CycleState, Status, unresolvable
from apiserver.scheduler.handle import Handle
from apiserver.scheduler.plugins.helpers.storage import CLAIM_EVENTS, Storage, named_claims

SUCCESSORS = {
    "failure-domain.beta.kubernetes.io/zone": "topology.kubernetes.io/zone",
    "failure-domain.beta.kubernetes.io/region": "topology.kubernetes.io/region",
}
"""A deprecated label of a volume is compared with its successor on a node that lacks the deprecated label."""
TOPOLOGY_LABELS = (*SUCCESSORS, *SUCCESSORS.values())
SEPARATOR = "__"
"""The separator of the zones in the label of a multi-zone volume."""
ZONE_CONFLICT = unresolvable("node(s) had no available volume zone")


class VolumeZone:
    name = "VolumeZone"
    events = ("Node/Add", "Node/Update", *CLAIM_EVENTS)
    _storage: Storage | None = None

    def start(self, handle: Handle) -> None:
        self._storage = Storage.from_informers(handle.informers)

    def sign_for_queue(self, pod: PodInfo) -> Hashable:
        return tuple(named_claims(pod))

    def pre_filter(self, state: CycleState, pod: PodInfo, nodes: Collection[NodeInfo]) -> Status:
        if not pod.claims or self._storage is None:
            return SKIP
        topologies = []
        for name in named_claims(pod):
            claim = self._storage.find_claim(pod, name)
            if claim is None or not is_bound_claim(claim):
                continue
            volume = self._storage.volume_of(claim)
            if volume is None:
                return unresolvable(f'persistentvolume "{claim["spec"]["volumeName"]}" not found')
            for label, value in (volume["metadata"].get("labels") or {}).items():
                if label in TOPOLOGY_LABELS:
                    topologies.append((label, value.split(SEPARATOR)))
        state[self.name] = topologies
        return SUCCESS if topologies else SKIP

    def filter(self, state: CycleState, pod: PodInfo, node: NodeInfo) -> Status:
        """Allows every volume on nodes without labels for a zone or region."""
        if not any(label in node.labels for label in TOPOLOGY_LABELS):
            return SUCCESS
        for label, values in state[self.name]:
            if label not in node.labels:
                label = SUCCESSORS.get(label, label)
            if node.labels.get(label) not in values:
                return ZONE_CONFLICT
        return SUCCESS
