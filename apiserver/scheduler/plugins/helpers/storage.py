"""Listers for the volume plugins: finds a pod's PVCs, their PersistentVolumes and their StorageClasses.

Upstream: the listers in pkg/scheduler/framework/plugins/volumebinding/binder.go.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from apiserver.client import Indexer, InformerFactory, Object
from apiserver.objects.meta import LabelSelector, int_value, label_selector_of
from apiserver.objects.placement.volumes import is_bound_claim, is_prebound_to, storage_class_of, volume_matches_claim
from apiserver.scheduler.cache.pod_info import PodInfo

CLAIMS = "persistentvolumeclaims"
VOLUMES = "persistentvolumes"
CLASSES = "storage.k8s.io/v1/storageclasses"
CSI_NODES = "storage.k8s.io/v1/csinodes"
ATTACHMENTS = "storage.k8s.io/v1/volumeattachments"
DRIVERS, CAPACITIES = "storage.k8s.io/v1/csidrivers", "storage.k8s.io/v1/csistoragecapacities"
CLAIM_EVENTS = tuple(f"{resource}/{change}" for resource in (CLAIMS, VOLUMES, CLASSES) for change in ("Add", "Update"))
_FREE_INDEX = "class of unbound volumes"


def _class_of_unbound(volume: Object) -> list[str]:
    is_bound = (volume.get("status") or {}).get("phase") == "Bound"
    return [] if is_bound else [storage_class_of(volume)]


def named_claims(pod: PodInfo) -> list[str]:
    """Returns the names of the pod's PVCs, without those of ephemeral volumes, which some plugins ignore."""
    volumes = pod.spec.get("volumes") or ()
    return [volume["persistentVolumeClaim"]["claimName"] for volume in volumes if volume.get("persistentVolumeClaim")]


def own_claim_events(pod: PodInfo) -> list[str]:
    """Returns the queueing hints of a pod with a PVC that is missing or not usable. The PVCs of other pods cannot help it."""
    # A StorageClass can make an unbound PVC usable. A node only changes the number in the pod's message.
    events = ["Node/Add", "Node/UpdateTaint", f"{CLASSES}/Add", f"{CLASSES}/Update"]
    for name in pod.claims:
        events += [f"{CLAIMS}/Add {pod.key.namespace}/{name}", f"{CLAIMS}/Update {pod.key.namespace}/{name}"]
    return events


class Storage(NamedTuple):
    claims: Indexer
    volumes: Indexer
    classes: Indexer
    drivers: Indexer
    capacities: Indexer

    @classmethod
    def from_informers(cls, informers: InformerFactory) -> Storage:
        storage = cls(
            *(informers.informer(resource).store for resource in (CLAIMS, VOLUMES, CLASSES, DRIVERS, CAPACITIES))
        )
        storage.volumes.add_index(_FREE_INDEX, _class_of_unbound)
        return storage

    def find_claim(self, pod: PodInfo, name: str) -> Object | None:
        return self.claims.find(f"{pod.key.namespace}/{name}")

    def class_of(self, claim: Object) -> Object | None:
        return self.classes.find(storage_class_of(claim))

    def volume_of(self, claim: Object) -> Object | None:
        """Returns the PVC's PersistentVolume, or None if the PVC is unbound or its volume is gone."""
        return self.volumes.find(claim["spec"]["volumeName"]) if is_bound_claim(claim) else None

    def claims_of(self, pod: PodInfo) -> Iterator[Object]:
        """Yields the pod's PVCs that exist."""
        for name in pod.claims:
            claim = self.find_claim(pod, name)
            if claim is not None:
                yield claim

    def volumes_for(self, claim: Object) -> list[Object]:
        """Returns the PVs that are pre-bound to the PVC, or else the available ones that match it."""
        unbound = self.volumes.by_index(_FREE_INDEX, storage_class_of(claim))
        volumes = [volume for volume in unbound if volume_matches_claim(volume, claim)]
        return [volume for volume in volumes if is_prebound_to(volume, claim)] or volumes

    def nodes_with_capacity(self, claim: Object) -> list[LabelSelector] | None:
        """Returns selectors of the nodes with capacity for the PVC, or None if the driver reports no capacity."""
        storage_class = self.class_of(claim) or {}
        driver = self.drivers.find(storage_class.get("provisioner", ""))
        size = ((claim["spec"].get("resources") or {}).get("requests") or {}).get("storage")
        if driver is None or not driver["spec"].get("storageCapacity") or size is None:
            return None
        return [
            label_selector_of(capacity.get("nodeTopology"))
            for capacity in self.capacities.objects()
            if capacity["storageClassName"] == storage_class["metadata"]["name"]
            and int_value(capacity.get("maximumVolumeSize") or capacity.get("capacity") or -1) >= int_value(size)
        ]
