"""Matches PersistentVolumes (PVs) to PersistentVolumeClaims (PVCs), and checks their node affinity.

    PVC ──volumeName──▶ PV ──claimRef──▶ PVC

A PVC is bound once both references and the annotation BIND_COMPLETED are set.

Upstream: component-helpers/storage/volume.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from apiserver.objects.meta import Object, int_value, label_selector_of
from apiserver.objects.placement.nodes import selector_matches

BIND_COMPLETED = "pv.kubernetes.io/bind-completed"
BOUND_BY_CONTROLLER = "pv.kubernetes.io/bound-by-controller"
SELECTED_NODE = "volume.kubernetes.io/selected-node"
"""Annotation of a PVC: the node of its first consumer. The provisioner creates the PV for this node."""
NO_PROVISIONER = "kubernetes.io/no-provisioner"


def pvc_name_of(volume: Object, pod_name: str) -> str:
    """Returns the name of the PVC behind a pod's volume, or "". An ephemeral volume's PVC may not exist yet."""
    if volume.get("ephemeral"):
        return f"{pod_name}-{volume['name']}"
    return str((volume.get("persistentVolumeClaim") or {}).get("claimName") or "")


def is_bound_claim(claim: Object) -> bool:
    return bool(claim["spec"].get("volumeName")) and BIND_COMPLETED in (claim["metadata"].get("annotations") or {})


def waits_for_first_consumer(storage_class: Object | None) -> bool:
    """Whether PVCs of this class are bound only after a pod that uses them was scheduled (WaitForFirstConsumer)."""
    return storage_class is not None and storage_class.get("volumeBindingMode") == "WaitForFirstConsumer"


def is_prebound_to(volume: Object, claim: Object) -> bool:
    """Whether the PV's claimRef names this PVC. Without a UID it matches every PVC of that name."""
    reference, metadata = volume["spec"].get("claimRef") or {}, claim["metadata"]
    names = reference.get("namespace"), reference.get("name")
    return names == (metadata["namespace"], metadata["name"]) and reference.get("uid") in (None, "", metadata["uid"])


def is_free_volume(volume: Object) -> bool:
    phase = (volume.get("status") or {}).get("phase")
    return (
        phase == "Available" and not volume["spec"].get("claimRef") and not volume["metadata"].get("deletionTimestamp")
    )


def size_of_volume(volume: Object) -> int:
    """Returns the capacity of a PV in bytes."""
    return int_value((volume["spec"].get("capacity") or {}).get("storage", 0))


def find_mismatch(volume: Object, claim: Object) -> str:
    """Returns why a PVC cannot bind to a PV even by name (size, class, volume mode, access modes), or "" if it can."""
    offered, wanted = volume["spec"], claim["spec"]
    requested = ((wanted.get("resources") or {}).get("requests") or {}).get("storage", 0)
    if size_of_volume(volume) < int_value(requested):
        return "requested PV is too small"
    if (offered.get("storageClassName") or "") != (wanted.get("storageClassName") or ""):
        return "storageClassName does not match"
    if (offered.get("volumeMode") or "Filesystem") != (wanted.get("volumeMode") or "Filesystem"):
        return "incompatible volumeMode"
    if any(mode not in (offered.get("accessModes") or ()) for mode in wanted.get("accessModes") or ()):
        return "incompatible accessMode"
    return ""


def volume_matches_claim(volume: Object, claim: Object) -> bool:
    """Whether a PV meets all requirements of the PVC, including its label selector."""
    selector = claim["spec"].get("selector")
    if find_mismatch(volume, claim):
        return False
    return not selector or label_selector_of(selector).matches(volume["metadata"].get("labels") or {})


def smallest_volume(volumes: Iterable[Object]) -> Object | None:
    """Returns the PV with the least capacity, or None if there is none."""
    return min(volumes, key=lambda volume: (size_of_volume(volume), volume["metadata"]["name"]), default=None)


def volume_fits_node(volume: Object, node_name: str, node_labels: Mapping[str, str]) -> bool:
    """Whether the node affinity of the PV allows the node."""
    required = (volume["spec"].get("nodeAffinity") or {}).get("required")
    return selector_matches(required, node_name, dict(node_labels))
