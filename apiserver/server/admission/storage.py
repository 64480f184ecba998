"""Admission plugins for PersistentVolumes (PVs) and PersistentVolumeClaims (PVCs).

StorageObjectInUseProtection  PVs, PVCs and VolumeAttributesClasses get a finalizer, which keeps them while they are in use
PersistentVolumeClaimResize   a PVC can be expanded only if it is bound and its StorageClass allows it

Upstream: plugin/pkg/admission/storage.
"""

from __future__ import annotations

from apiserver.objects import api
from apiserver.objects.meta import parse_quantity
from apiserver.objects.semantics.volumes import storage_class_of
from apiserver.server.admission.chain import CREATE, STORAGE_CLASSES, UPDATE, Attributes, Plugin, PluginStep, reject

FINALIZERS = {
    "persistentvolumes": "kubernetes.io/pv-protection",
    "persistentvolumeclaims": "kubernetes.io/pvc-protection",
    "volumeattributesclasses.storage.k8s.io": "kubernetes.io/vac-protection",
}


async def _add_finalizer(attributes: Attributes[api.PartialObjectMetadata]) -> None:
    finalizer = FINALIZERS[attributes.resource.full_name]
    finalizers = attributes.obj["metadata"].setdefault("finalizers", [])
    if finalizer not in finalizers:
        finalizers.append(finalizer)


def _requested_size(pvc: api.PersistentVolumeClaim) -> str | None:
    resources = (pvc.get("spec") or {}).get("resources") or {}
    return (resources.get("requests") or {}).get("storage")


async def _check_resize(attributes: Attributes[api.PersistentVolumeClaim]) -> None:
    pvc, old = attributes.obj, attributes.old or {}
    size, before = _requested_size(pvc), _requested_size(old)
    if size is None or before is None or parse_quantity(size) <= parse_quantity(before):
        return
    if (old.get("status") or {}).get("phase") != "Bound":
        raise reject(attributes, "Only bound persistent volume claims can be expanded")
    name = storage_class_of(pvc)
    storage_class = await attributes.objects.find_cached(STORAGE_CLASSES, "", name) if name else None
    if storage_class is None or not storage_class.get("allowVolumeExpansion"):
        message = (
            "only dynamically provisioned pvc can be resized and the storageclass that provisions the pvc must support "
            "resize"
        )
        raise reject(attributes, message)


STORAGE_IN_USE = Plugin("StorageObjectInUseProtection", (PluginStep(_add_finalizer, (CREATE,), tuple(FINALIZERS)),))
CLAIM_RESIZE = Plugin(
    "PersistentVolumeClaimResize", validate=(PluginStep(_check_resize, (UPDATE,), ("persistentvolumeclaims",)),)
)
