"""NodeVolumeLimits: filters out nodes that have reached a CSI driver's attach limit, as reported in the CSINode.

A volume counts while a pod on the node uses it, and until its VolumeAttachment is gone.

It also filters out nodes without a driver whose CSIDriver sets preventPodSchedulingIfMissing.

Upstream: pkg/scheduler/framework/plugins/nodevolumelimits.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Hashable, Iterator

from apiserver.client import Indexer
from apiserver.objects import api
from apiserver.scheduler.cache.node_info import NodeInfo
from apiserver.scheduler.cache.pod_info import PodInfo
from apiserver.scheduler.framework import SKIP, SUCCESS, CycleState, Status, unschedulable
from apiserver.scheduler.handle import Handle
from apiserver.scheduler.plugins.helpers.storage import CLAIM_EVENTS, Storage

MAX_VOLUME_COUNT_EXCEEDED = unschedulable("node(s) exceed max volume count")
_NODE_INDEX = "node of attachments"


class NodeVolumeLimits:
    name = "NodeVolumeLimits"
    events = (
        "Node/Add",
        "Pod/Delete",
        f"{api.CSI_NODES}/Add",
        f"{api.CSI_NODES}/Update",
        f"{api.CSI_DRIVERS}/Update",
        f"{api.VOLUME_ATTACHMENTS}/Delete",
        *CLAIM_EVENTS,
    )

    def __init__(self) -> None:
        self._storage: Storage | None = None
        self._nodes: Indexer[api.CSINode] = Indexer()
        self._attachments: Indexer[api.VolumeAttachment] = Indexer()

    def start(self, handle: Handle) -> None:
        self._storage = Storage.from_informers(handle.informers)
        self._nodes = handle.informers.informer(api.CSI_NODES).store
        self._attachments = handle.informers.informer(api.VOLUME_ATTACHMENTS).store
        self._attachments.add_index(_NODE_INDEX, lambda attachment: [attachment["spec"]["nodeName"]])

    def _volumes_of(self, pod: PodInfo) -> Iterator[tuple[str, str]]:
        """Yields (driver, volume handle) for each bound PVC, and (provisioner, PVC key) for each unbound one."""
        assert self._storage is not None
        for claim in self._storage.claims_of(pod):
            volume = self._storage.volume_of(claim)
            storage_class = self._storage.class_of(claim)
            if volume is not None:
                if "csi" in volume["spec"]:
                    yield volume["spec"]["csi"]["driver"], volume["spec"]["csi"]["volumeHandle"]
            elif storage_class is not None:
                yield storage_class["provisioner"], f"{pod.key.namespace}/{claim['metadata']['name']}"

    def _attached_volumes(self, node_name: str) -> Iterator[tuple[str, str]]:
        """Yields (driver, volume handle) for each VolumeAttachment of the node."""
        assert self._storage is not None
        for attachment in self._attachments.by_index(_NODE_INDEX, node_name):
            volume = self._storage.volumes.find(attachment["spec"]["source"].get("persistentVolumeName") or "")
            if volume is not None and "csi" in volume["spec"]:
                yield attachment["spec"]["attacher"], volume["spec"]["csi"]["volumeHandle"]

    def _is_required(self, driver: str) -> bool:
        assert self._storage is not None
        csi_driver = self._storage.drivers.find(driver)
        return csi_driver is not None and bool(csi_driver["spec"].get("preventPodSchedulingIfMissing"))

    def sign_for_queue(self, pod: PodInfo) -> Hashable:
        return pod.claims

    def pre_filter(self, state: CycleState, pod: PodInfo, nodes: Collection[NodeInfo]) -> Status:
        if not pod.claims or self._storage is None or not (len(self._nodes) or len(self._storage.drivers)):
            return SKIP
        state[self.name] = dict.fromkeys(self._volumes_of(pod))
        return SUCCESS if state[self.name] else SKIP

    def filter(self, state: CycleState, pod: PodInfo, node: NodeInfo) -> Status:
        csi_node = self._nodes.find(node.name)
        drivers = (csi_node["spec"].get("drivers") or ()) if csi_node is not None else ()
        limits = {driver["name"]: (driver.get("allocatable") or {}).get("count") for driver in drivers}
        wanted = state[self.name]
        for driver, _ in wanted:
            if driver not in limits and self._is_required(driver):
                return unschedulable(f"{driver} CSI driver is not installed on the node")
        if all(limits.get(driver) is None for driver, _ in wanted):
            return SUCCESS
        in_use = {volume for other in node.pods.values() if other.claims for volume in self._volumes_of(other)}
        attached = Counter(driver for driver, _ in in_use.union(self._attached_volumes(node.name)))
        # As in kube-scheduler, a wanted volume that is attached but not in use counts twice.
        added = Counter(driver for driver, handle in wanted if (driver, handle) not in in_use)
        for driver, count in added.items():
            limit = limits.get(driver)
            if limit is not None and attached[driver] + count > limit:
                return MAX_VOLUME_COUNT_EXCEEDED
        return SUCCESS
