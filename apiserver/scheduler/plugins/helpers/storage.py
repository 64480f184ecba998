"""Listers for the volume plugins: finds a pod's PVCs, their PersistentVolumes and their StorageClasses.

Upstream: the listers in pkg/scheduler/framework/plugins/volumebinding/binder.go.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from apiserver.client import Indexer, InformerFactory
from apiserver.objects import api
from apiserver.objects.meta import LabelSelector, int_value, label_selector_of
from apiserver.objects.semantics.volumes import is_bound_claim, is_prebound_to, storage_class_of, volume_matches_claim
from apiserver.scheduler.cache.pod_info import PodInfo
from apiserver.scheduler.events import list_new_node_events

CLAIM_EVENTS = tuple(
    f"{resource}/{change}"
    for resource in (api.PERSISTENT_VOLUME_CLAIMS, api.PERSISTENT_VOLUMES, api.STORAGE_CLASSES)
    for change in ("Add", "Update")
)
_FREE_INDEX = "class of unbound volumes"


def _class_of_unbound(volume: api.PersistentVolume) -> list[str]:
    is_bound = (volume.get("status") or {}).get("phase") == "Bound"
    return [] if is_bound else [storage_class_of(volume)]


def named_claims(pod: PodInfo) -> list[str]:
    """Returns the names of the pod's PVCs, without those of ephemeral volumes, which some plugins ignore."""
    volumes = pod.spec.get("volumes") or ()
    return [volume["persistentVolumeClaim"]["claimName"] for volume in volumes if volume.get("persistentVolumeClaim")]


def own_claim_events(pod: PodInfo) -> list[str]:
    """Returns the queueing hints of a pod with a PVC that is missing or not usable. The PVCs of other pods cannot help it."""
    # A StorageClass can make an unbound PVC usable. A node only changes the number in the pod's message.
    events = [*list_new_node_events(), f"{api.STORAGE_CLASSES}/Add", f"{api.STORAGE_CLASSES}/Update"]
    for name in pod.claims:
        key = f"{pod.key.namespace}/{name}"
        events += [f"{api.PERSISTENT_VOLUME_CLAIMS}/Add {key}", f"{api.PERSISTENT_VOLUME_CLAIMS}/Update {key}"]
    return events


class Storage(NamedTuple):
    claims: Indexer[api.PersistentVolumeClaim]
    volumes: Indexer[api.PersistentVolume]
    classes: Indexer[api.StorageClass]
    drivers: Indexer[api.CSIDriver]
    capacities: Indexer[api.CSIStorageCapacity]

    @classmethod
    def from_informers(cls, informers: InformerFactory) -> Storage:
        storage = cls(
            informers.informer(api.PERSISTENT_VOLUME_CLAIMS).store,
            informers.informer(api.PERSISTENT_VOLUMES).store,
            informers.informer(api.STORAGE_CLASSES).store,
            informers.informer(api.CSI_DRIVERS).store,
            informers.informer(api.CSI_STORAGE_CAPACITIES).store,
        )
        storage.volumes.add_index(_FREE_INDEX, _class_of_unbound)
        return storage

    def find_claim(self, pod: PodInfo, name: str) -> api.PersistentVolumeClaim | None:
        return self.claims.find(f"{pod.key.namespace}/{name}")

    def class_of(self, claim: api.PersistentVolumeClaim) -> api.StorageClass | None:
        return self.classes.find(storage_class_of(claim))

    def volume_of(self, claim: api.PersistentVolumeClaim) -> api.PersistentVolume | None:
        """Returns the PVC's PersistentVolume, or None if the PVC is unbound or its volume is gone."""
        return self.volumes.find(claim["spec"]["volumeName"]) if is_bound_claim(claim) else None

    def claims_of(self, pod: PodInfo) -> Iterator[api.PersistentVolumeClaim]:
        """Yields the pod's PVCs that exist."""
        for name in pod.claims:
            claim = self.find_claim(pod, name)
            if claim is not None:
                yield claim

    def volumes_for(self, claim: api.PersistentVolumeClaim) -> list[api.PersistentVolume]:
        """Returns the PVs that are pre-bound to the PVC, or else the available ones that match it."""
        unbound = self.volumes.by_index(_FREE_INDEX, storage_class_of(claim))
        volumes = [volume for volume in unbound if volume_matches_claim(volume, claim)]
        return [volume for volume in volumes if is_prebound_to(volume, claim)] or volumes

    def nodes_with_capacity(self, claim: api.PersistentVolumeClaim) -> list[tuple[LabelSelector, int]] | None:
        """Returns selectors of the nodes with capacity for the PVC, each with its bytes; None if the driver reports none."""
        storage_class = self.class_of(claim) or {}
        driver = self.drivers.find(storage_class.get("provisioner", ""))
        size = ((claim["spec"].get("resources") or {}).get("requests") or {}).get("storage")
        if driver is None or not driver["spec"].get("storageCapacity") or size is None:
            return None
        return [
            (label_selector_of(capacity.get("nodeTopology")), int_value(capacity.get("capacity") or 0))
            for capacity in self.capacities.objects()
            if capacity["storageClassName"] == storage_class["metadata"]["name"]
            and int_value(capacity.get("maximumVolumeSize") or capacity.get("capacity") or -1) >= int_value(size)
        ]
