"""PersistentVolume, PV (v1): cluster storage to which a PersistentVolumeClaim can be bound.

Upstream: pkg/apis/core/v1/defaults.go, pkg/apis/core/validation, pkg/registry/core/persistentvolume.
"""

from __future__ import annotations

from posixpath import normpath
from typing import Final

from apiserver.errors import Cause, Causes
from apiserver.objects import api
from apiserver.objects.kinds.core.persistent_volume_claim import (
    VOLUME_MODES,
    access_modes,
    basic_quantity,
    format_access_modes,
    format_phase,
    warnings_for_class_annotation,
)
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.enums import enum
from apiserver.objects.kinds.fields import choice, optional, positive_quantity, unchanged
from apiserver.objects.kinds.pod_template.volume_sources import (
    PERSISTENT_SOURCES,
    validate_iscsi_length,
    validate_volume_source,
)
from apiserver.objects.kinds.pod_template.volumes import default_volume_source, warnings_for_source
from apiserver.objects.kinds.resource_lists import round_quantities
from apiserver.objects.kinds.selectors import DEPRECATED_LABELS, node_selector, warnings_for_node_term
from apiserver.objects.kinds.strategy import initial_status, set_missing
from apiserver.objects.kinds.tables import AGE, NAME, UNSET, column, join_with_slashes, table_of, wide
from apiserver.objects.meta import (
    AnyObject,
    Object,
    check_dns1123_subdomain,
    deep_copy,
    find_field,
    forbidden,
    invalid,
    missing,
    not_supported,
    shown,
)
from apiserver.objects.semantics.volumes import storage_class_of

_RECLAIM_POLICIES = enum("v1.PersistentVolumeReclaimPolicy")
_MOUNT_OPTIONS = "volume.beta.kubernetes.io/mount-options"
_EXPAND_SECRET = "controllerExpandSecretRef"  # noqa: S105 - a field name
"""The only field of a volume source that an update may add."""


def _default(volume: api.PersistentVolume) -> None:
    spec = volume.setdefault("spec", {})
    set_missing(spec, "persistentVolumeReclaimPolicy", "Retain")
    spec.setdefault("volumeMode", "Filesystem")
    default_volume_source(spec)
    round_quantities(spec.get("capacity"))
    set_missing(volume.setdefault("status", {}), "phase", "Pending")


def _set_timestamps(volume: api.PersistentVolume, old: api.PersistentVolume | None, now: str) -> None:
    """Sets lastPhaseTransitionTime when the phase changes, unless the client has set it."""
    status, before = volume.setdefault("status", {}), (old or {}).get("status") or {}
    field: Final = "lastPhaseTransitionTime"
    is_changed = old is None or status.get("phase") != before.get("phase")
    if is_changed and (field not in status or status[field] == before.get(field, now)):
        status[field] = now
    elif field in before and field not in status:
        status[field] = before[field]


def _validate(volume: api.PersistentVolume) -> Causes:
    spec = volume.get("spec") or {}
    modes, capacity = spec.get("accessModes") or [], spec.get("capacity") or {}
    if not modes:
        yield missing("spec.accessModes")
    yield from access_modes(modes, "spec.accessModes")
    if not capacity:
        yield missing("spec.capacity")
    if "storage" not in capacity or len(capacity) > 1:
        yield not_supported("spec.capacity", capacity or None, ("storage",))
    for name, size in capacity.items():
        yield from basic_quantity(size, f"spec.capacity[{name}]")
        yield from positive_quantity(size, f"spec.capacity[{name}]")
    policy, affinity = spec.get("persistentVolumeReclaimPolicy"), spec.get("nodeAffinity") or {}
    yield from choice(policy, "spec.persistentVolumeReclaimPolicy", _RECLAIM_POLICIES, optional=True)
    if affinity.get("required") is not None:
        yield from node_selector(affinity["required"], "spec.nodeAffinity.required")
    elif spec.get("nodeAffinity") is not None:
        yield missing("spec.nodeAffinity.required", "must specify required node constraints")
    yield from validate_volume_source(spec, "spec", PERSISTENT_SOURCES)
    if _first_source(spec) == "iscsi":
        name, portal = volume["metadata"].get("name", ""), spec["iscsi"].get("targetPortal", "")
        yield from validate_iscsi_length(spec, name, "spec.iscsi.targetportal", portal)
    yield from _validate_local_affinity(spec, "spec")
    host = spec.get("hostPath")
    if host and policy == "Recycle" and normpath(host.get("path", "")) in ("/", "//"):
        yield forbidden("spec.persistentVolumeReclaimPolicy", "may not be 'recycle' for a hostPath mount of '/'")
    yield from optional(spec.get("storageClassName"), "spec.storageClassName", check_dns1123_subdomain)
    yield from choice(spec.get("volumeMode"), "spec.volumeMode", VOLUME_MODES, nullable=True)
    attributes = spec.get("volumeAttributesClassName")
    if attributes is None:
        return
    path = "spec.volumeAttributesClassName"
    if not attributes:
        yield missing(path, "an empty string is disallowed")
    yield from optional(attributes, path, check_dns1123_subdomain)
    if spec.get("csi") is None:
        yield missing("spec.csi", "has to be specified when using volumeAttributesClassName")


def _first_source(spec: api.PersistentVolumeSpec) -> str:
    return next((kind for kind in PERSISTENT_SOURCES if spec.get(kind) is not None), "")


def _validate_local_affinity(spec: api.PersistentVolumeSpec, path: str) -> Causes:
    if _first_source(spec) == "local" and spec.get("nodeAffinity") is None:
        yield missing(f"{path}.nodeAffinity", "Local volume requires node affinity")


def validate_inline_volume(spec: api.PersistentVolumeSpec, path: str) -> list[Cause]:
    """Validates an inline volume spec, which has no PersistentVolume. Its source must be CSI."""
    not_inline = "may not be specified in the context of inline volumes"
    causes = [forbidden(f"{path}.{field}", not_inline) for field in ("claimRef", "capacity") if spec.get(field)]
    if spec.get("csi") is None:
        causes.append(missing(f"{path}.csi", "has to be specified in the context of inline volumes"))
    modes = spec.get("accessModes") or []
    causes += access_modes(modes, f"{path}.accessModes") if modes else [missing(f"{path}.accessModes")]
    if spec.get("persistentVolumeReclaimPolicy") not in (None, "", "Retain"):
        why = "may only be Retain in the context of inline volumes"
        causes.append(forbidden(f"{path}.persistentVolumeReclaimPolicy", why))
    if spec.get("nodeAffinity") is not None:
        causes.append(forbidden(f"{path}.nodeAffinity", not_inline))
    causes += validate_volume_source(spec, path, PERSISTENT_SOURCES)
    causes += _validate_local_affinity(spec, path)
    if spec.get("storageClassName"):
        causes.append(forbidden(f"{path}.storageClassName", not_inline))
    if spec.get("volumeMode") not in (None, "Filesystem"):
        why = "may not specify volumeMode other than Filesystem in the context of inline volumes"
        causes.append(forbidden(f"{path}.volumeMode", why))
    return causes


def _validate_update(volume: api.PersistentVolume, old: api.PersistentVolume) -> Causes:
    spec, before = volume.get("spec") or {}, old.get("spec") or {}
    source, was = _source(spec), _source(before)
    if "csi" in source and "csi" in was and _EXPAND_SECRET not in was.get("csi", {}):
        source["csi"] = {key: value for key, value in source["csi"].items() if key != _EXPAND_SECRET}
    if source != was:
        why = "spec.persistentvolumesource is immutable after creation"
        yield forbidden("spec.persistentvolumesource", f"{why}\n- {shown(was)}\n+ {shown(source)}\n")
    yield from unchanged(spec.get("volumeMode"), "volumeMode", before.get("volumeMode"))
    affinity = spec.get("nodeAffinity")
    if before.get("nodeAffinity") is not None and not _is_same_affinity(affinity, before["nodeAffinity"]):
        yield invalid("nodeAffinity", affinity, "field is immutable, except for updating from beta label to GA")
    if "volumeAttributesClassName" in before and "volumeAttributesClassName" not in spec:
        yield forbidden("spec.volumeAttributesClassName", "update from non-nil value to nil is forbidden")


def _is_same_affinity(affinity: api.VolumeNodeAffinity | None, old: api.VolumeNodeAffinity) -> bool:
    """Returns whether the node affinity is unchanged, except for deprecated labels replaced by their successors.

    Upstream: validatePvNodeAffinity.
    """
    expected = deep_copy(old)
    terms = find_field(affinity or {}, "required.nodeSelectorTerms", ())
    for term, old_term in zip(terms, find_field(expected, "required.nodeSelectorTerms", ()), strict=False):
        for new, was in zip(term.get("matchExpressions", ()), old_term.get("matchExpressions", ()), strict=False):
            successor = DEPRECATED_LABELS[was["key"]][1] if was["key"] in DEPRECATED_LABELS else ""
            if new.get("key") == successor:  # as upstream, an empty key gets only the error for its syntax
                was["key"] = new["key"]
    return affinity == expected


def _source(spec: AnyObject) -> Object:
    return {kind: spec[kind] for kind in PERSISTENT_SOURCES if kind in spec}


def _warn(volume: api.PersistentVolume, old: api.PersistentVolume | None) -> list[str]:
    warnings, spec = warnings_for_class_annotation(volume), volume.get("spec") or {}
    if _MOUNT_OPTIONS in (volume["metadata"].get("annotations") or {}):
        warnings.append(
            f'metadata.annotations[{_MOUNT_OPTIONS}]: deprecated since v1.31; use "mountOptions" attribute instead'
        )
    if spec.get("persistentVolumeReclaimPolicy") == "Recycle":
        message = "The Recycle reclaim policy is deprecated. Instead, the recommended approach is to use dynamic provisioning."
        warnings.append(f"spec.persistentVolumeReclaimPolicy: {message}")
    needed = (spec.get("nodeAffinity") or {}).get("required") or {}
    for index, term in enumerate(needed.get("nodeSelectorTerms") or ()):
        warnings += warnings_for_node_term(term, f"spec.nodeAffinity.required.nodeSelectorTerms[{index}]")
    return warnings + warnings_for_source(spec, "spec", ignored=("flocker", "quobyte"))


RESOURCE = declare(
    "v1 persistentvolumes",
    api.PersistentVolume,
    table=table_of(
        NAME,
        column("Capacity", "spec.capacity.storage", "0"),
        column("Access Modes", "spec.accessModes", show=format_access_modes),
        column("Reclaim Policy", "spec.persistentVolumeReclaimPolicy"),
        column("Status", format_phase),
        column("Claim", "spec.claimRef", None, show=join_with_slashes("namespace", "name")),
        column("StorageClass", storage_class_of, description="StorageClass of the pv"),
        column("VolumeAttributesClass", "spec.volumeAttributesClassName", UNSET),
        column("Reason", "status.reason"),
        AGE,
        wide("VolumeMode", "spec.volumeMode", UNSET),
    ),
    returns_deleted=True,
    defaults=_default,
    prepare_create=initial_status({"phase": "Pending"}),
    set_timestamps=_set_timestamps,
    validate=_validate,
    validate_update=_validate_update,
    warn=_warn,
)
