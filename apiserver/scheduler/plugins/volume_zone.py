"""VolumeZone: filters out nodes outside the zone or region in a PersistentVolume's labels.

Newer volumes have a node affinity instead (volume_binding.py).

Upstream: pkg/scheduler/framework/plugins/volumezone.
"""

from __future__ import annotations

from collections.abc import Collection

from apiserver.client import InformerFactory
from apiserver.scheduler.framework import SKIP, SUCCESS, CycleState, Status, unresolvable
from apiserver.scheduler.node_info import NodeInfo
from apiserver.scheduler.pod_info import PodInfo
from apiserver.scheduler.storage import CLAIM_EVENTS, Storage

TOPOLOGY_LABELS = (
    "topology.kubernetes.io/zone", "topology.kubernetes.io/region", "failure-domain.beta.kubernetes.io/zone",
    "failure-domain.beta.kubernetes.io/region",
)  # fmt: skip
SEPARATOR = "__"
"""The separator of the zones in the label of a multi-zone volume."""
ZONE_CONFLICT = unresolvable("node(s) had no available volume zone")


class VolumeZone:
    name = "VolumeZone"
    events = ("Node/Add", "Node/Update", *CLAIM_EVENTS)
    _storage: Storage | None = None

    def use(self, informers: InformerFactory) -> None:
        self._storage = Storage.from_informers(informers)

    def pre_filter(self, state: CycleState, pod: PodInfo, nodes: Collection[NodeInfo]) -> Status:
        if not pod.claims or self._storage is None:
            return SKIP
        volumes = [self._storage.volume_of(claim) for claim in self._storage.claims_of(pod)]
        topologies = [
            (label, value.split(SEPARATOR))
            for volume in volumes
            if volume is not None
            for label, value in (volume["metadata"].get("labels") or {}).items()
            if label in TOPOLOGY_LABELS
        ]
        state[self.name] = topologies
        return SUCCESS if topologies else SKIP

    def filter(self, state: CycleState, pod: PodInfo, node: NodeInfo) -> Status:
        """Allows every volume on nodes without labels for a zone or region."""
        if not any(label in node.labels for label in TOPOLOGY_LABELS):
            return SUCCESS
        fits = all(node.labels.get(label) in values for label, values in state[self.name])
        return SUCCESS if fits else ZONE_CONFLICT
