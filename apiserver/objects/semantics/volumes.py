"""Matches PersistentVolumes (PVs) to PersistentVolumeClaims (PVCs), and checks their node affinity.

    PVC ──volumeName──▶ PV ──claimRef──▶ PVC

A PVC is bound once both references and the annotation BIND_COMPLETED are set.

Upstream: component-helpers/storage/volume.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from decimal import Decimal
from math import ceil

from apiserver.features import is_enabled
from apiserver.objects import api
from apiserver.objects.meta import AnyObject, Object, find_field, label_selector_of, parse_quantity
from apiserver.objects.semantics.nodes import selector_matches

BIND_COMPLETED = "pv.kubernetes.io/bind-completed"
BOUND_BY_CONTROLLER = "pv.kubernetes.io/bound-by-controller"
SELECTED_NODE = "volume.kubernetes.io/selected-node"
"""Annotation of a PVC: the node of its first consumer. The provisioner creates the PV for this node."""
MISSING_DATA_SOURCE = "DataSourceNotFound"
"""The reason of the Event of a PVC that is bound here, although the object to copy does not exist."""
PROVISIONED_BY = "pv.kubernetes.io/provisioned-by"
"""Annotation of a dynamically provisioned PV: the name of its provisioner."""
LOCAL_PROVISIONER = "nodes.kvcluster/local-directory"
"""The provisioner of our default StorageClass."""
IS_PROVISIONED_LOCALLY = "nodes.kvcluster/provisioned-locally"
"""Annotation of a StorageClass whose provisioner does not run, so that ours takes its place."""
NO_PROVISIONER = "kubernetes.io/no-provisioner"
BETA_CLASS = "volume.beta.kubernetes.io/storage-class"
"""Deprecated annotation of a PVC or PV. It takes precedence over `spec.storageClassName`."""


def storage_class_of(obj: AnyObject) -> str:
    """Returns the name of the StorageClass of a PVC or PV, or "" if it has none."""
    annotations = obj["metadata"].get("annotations") or {}
    return str(annotations.get(BETA_CLASS, (obj.get("spec") or {}).get("storageClassName")) or "")


def pvc_name_of(volume: api.Volume | Object, pod_name: str) -> str:
    """Returns the name of the PVC behind a pod's volume, or "". An ephemeral volume's PVC may not exist yet."""
    if volume.get("ephemeral"):
        return f"{pod_name}-{volume['name']}"
    return str((volume.get("persistentVolumeClaim") or {}).get("claimName") or "")


def claims_of(pod: api.Pod, *, ephemeral: bool = True) -> list[str]:
    """Returns the keys of a pod's PVCs. With `ephemeral`, those of its ephemeral volumes are included."""
    metadata, volumes = pod["metadata"], (pod.get("spec") or {}).get("volumes") or ()
    names = [pvc_name_of(volume, metadata["name"]) for volume in volumes if ephemeral or "ephemeral" not in volume]
    return [f"{metadata.get('namespace', '')}/{name}" for name in names if name]


def is_for_one_node(volume: api.PersistentVolume) -> bool:
    """Whether the access modes of a PV allow only one node at a time to attach it."""
    return {"ReadWriteMany", "ReadOnlyMany"}.isdisjoint(volume["spec"].get("accessModes") or ())


def describe_multi_attach(volume_name: str, users: Iterable[api.Pod]) -> str:
    """Returns the message of the Event for a pod whose PV is attached to another node, where `users` mount it."""
    if is_enabled("WaitingForDetach"):
        problem = "Waiting for detach"
        detail = (
            "Volume is already exclusively attached to one node, waiting on detach before it can be attached to "
            "another node"
        )
    else:
        problem = "Multi-Attach error"
        detail = "Volume is already exclusively attached to one node and can't be attached to another"
    if names := ", ".join(pod["metadata"]["name"] for pod in users):
        detail = f"Volume is already used by pod(s) {names}"
    return f'{problem} for volume "{volume_name}" {detail}'


def is_bound_claim(claim: api.PersistentVolumeClaim) -> bool:
    return bool(claim["spec"].get("volumeName")) and BIND_COMPLETED in (claim["metadata"].get("annotations") or {})


def waits_for_first_consumer(storage_class: api.StorageClass | Object | None) -> bool:
    """Whether PVCs of this class are bound only after a pod that uses them is scheduled (WaitForFirstConsumer)."""
    return storage_class is not None and storage_class.get("volumeBindingMode") == "WaitForFirstConsumer"


def is_prebound_to(volume: api.PersistentVolume, claim: api.PersistentVolumeClaim) -> bool:
    """Whether the PV's claimRef names this PVC. Without a UID it matches every PVC of that name."""
    reference, metadata = volume["spec"].get("claimRef") or {}, claim["metadata"]
    names = reference.get("namespace"), reference.get("name")
    return names == (metadata["namespace"], metadata["name"]) and reference.get("uid") in (None, "", metadata["uid"])


def is_free_volume(volume: api.PersistentVolume) -> bool:
    phase = (volume.get("status") or {}).get("phase")
    return (
        phase == "Available" and not volume["spec"].get("claimRef") and not volume["metadata"].get("deletionTimestamp")
    )


def size_of_volume(volume: api.PersistentVolume) -> Decimal:
    """Returns the capacity of a PV in bytes."""
    return parse_quantity(find_field(volume, "spec.capacity.storage", "0"))


def requested_size(claim: api.PersistentVolumeClaim) -> Decimal:
    """Returns the request of a PVC in bytes."""
    return parse_quantity(find_field(claim, "spec.resources.requests.storage", "0"))


def has_volume_mode(volume: api.PersistentVolume, claim: api.PersistentVolumeClaim) -> bool:
    return (volume["spec"].get("volumeMode") or "Filesystem") == (claim["spec"].get("volumeMode") or "Filesystem")


def has_access_modes(volume: api.PersistentVolume, claim: api.PersistentVolumeClaim) -> bool:
    return all(mode in (volume["spec"].get("accessModes") or ()) for mode in claim["spec"].get("accessModes") or ())


def _has_attributes_class(volume: api.PersistentVolume, claim: api.PersistentVolumeClaim) -> bool:
    offered, wanted = (obj["spec"].get("volumeAttributesClassName") or "" for obj in (volume, claim))
    return offered == wanted


def find_mismatch(volume: api.PersistentVolume, claim: api.PersistentVolumeClaim) -> str:
    """Returns why a PVC cannot bind to the free PV that it names, or "" if it can. Upstream: checkVolumeSatisfyClaim."""
    if volume["metadata"].get("deletionTimestamp"):
        return f'the volume is marked for deletion "{volume["metadata"]["name"]}"'
    if ceil(size_of_volume(volume)) < ceil(requested_size(claim)):
        return "requested PV is too small"
    if storage_class_of(volume) != storage_class_of(claim):
        return "storageClassName does not match"
    if not _has_attributes_class(volume, claim):
        return "volumeAttributesClassName does not match"
    if not has_volume_mode(volume, claim):
        return "incompatible volumeMode"
    return "" if has_access_modes(volume, claim) else "incompatible accessMode"


def volume_matches_claim(volume: api.PersistentVolume, claim: api.PersistentVolumeClaim) -> bool:
    """Whether a PV is a candidate for a PVC without a volumeName. Upstream: FindMatchingVolume.

    A PV that is pre-bound to the PVC need not match its class, selector or access modes. Any other PV must be
    Available.
    """
    if not is_prebound_to(volume, claim):
        if not is_free_volume(volume) or storage_class_of(volume) != storage_class_of(claim):
            return False
        selector = label_selector_of(claim["spec"].get("selector") or {})
        if not has_access_modes(volume, claim) or not selector.matches(volume["metadata"].get("labels") or {}):
            return False
    return (
        not volume["metadata"].get("deletionTimestamp")
        and has_volume_mode(volume, claim)
        and _has_attributes_class(volume, claim)
        and size_of_volume(volume) >= requested_size(claim)
    )


def smallest_volume(volumes: Iterable[api.PersistentVolume]) -> api.PersistentVolume | None:
    """Returns the PV with the smallest capacity, or None if there is none."""
    return min(volumes, key=lambda volume: (size_of_volume(volume), volume["metadata"]["name"]), default=None)


def volume_fits_node(volume: api.PersistentVolume, node_name: str, node_labels: Mapping[str, str]) -> bool:
    """Whether the node affinity of the PV allows the node."""
    required = (volume["spec"].get("nodeAffinity") or {}).get("required")
    return selector_matches(required, node_name, dict(node_labels))
