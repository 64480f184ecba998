"""PersistentVolumeClaim, PVC (v1): a request for storage. It is bound to a PersistentVolume.

StatefulSets and ephemeral volumes have PVC templates, to which the same rules apply.

Upstream: pkg/apis/core/v1/defaults.go, pkg/apis/core/validation, pkg/registry/core/persistentvolumeclaim.
"""

from __future__ import annotations

from apiserver.errors import Cause, Causes
from apiserver.features import is_enabled
from apiserver.objects import api
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.enums import enum
from apiserver.objects.kinds.fields import (
    choice,
    dns_subdomain,
    label_name,
    optional,
    positive_quantity,
    unchanged,
)
from apiserver.objects.kinds.resource_lists import round_quantities, warnings_for_fractions
from apiserver.objects.kinds.selectors import label_selector
from apiserver.objects.kinds.strategy import keep_status, restore, set_missing
from apiserver.objects.kinds.tables import AGE, NAME, UNSET, column, table_of, wide
from apiserver.objects.meta import (
    check_dns1123_label,
    deep_copy,
    find_field,
    forbidden,
    int_value,
    invalid,
    missing,
    not_supported,
    parse_quantity,
    shown,
)
from apiserver.objects.semantics.volumes import BETA_CLASS, storage_class_of

# Access modes and their short names.
_ACCESS_MODES = {
    "ReadWriteOnce": "RWO",
    "ReadOnlyMany": "ROX",
    "ReadWriteMany": "RWX",
    "ReadWriteOncePod": "RWOP",
}
VOLUME_MODES = enum("v1.PersistentVolumeMode")


def default_claim_spec(spec: api.PersistentVolumeClaimSpec) -> None:
    spec.setdefault("volumeMode", "Filesystem")
    resources = spec.setdefault("resources", {})
    round_quantities(resources.get("requests"))
    round_quantities(resources.get("limits"))


def default_claim(claim: api.PersistentVolumeClaim) -> None:
    default_claim_spec(claim.setdefault("spec", {}))
    status = claim.setdefault("status", {})
    set_missing(status, "phase", "Pending")
    round_quantities(status.get("capacity"))
    round_quantities(status.get("allocatedResources"))


def _prepare_create(claim: api.PersistentVolumeClaim) -> None:
    claim["status"] = {"phase": "Pending"}
    _align_sources(claim["spec"], {})


def _prepare_update(claim: api.PersistentVolumeClaim, old: api.PersistentVolumeClaim) -> None:
    keep_status(claim, old)
    _align_sources(claim["spec"], old["spec"])


def _align_sources(spec: api.PersistentVolumeClaimSpec, before: api.PersistentVolumeClaimSpec) -> None:
    """Copies dataSource to its successor dataSourceRef, or the reverse, if only one of them is set.

    Unless the stored spec `before` has a source, a dataSource that is neither a PVC nor a VolumeSnapshot is removed.
    """
    has_namespace = (spec.get("dataSourceRef") or {}).get("namespace")
    if has_namespace and "dataSourceRef" not in before and not is_enabled("CrossNamespaceVolumeDataSource"):
        del spec["dataSourceRef"]
    source, source_ref = spec.get("dataSource"), spec.get("dataSourceRef")
    if source is not None and source_ref is None:
        known = (("", "PersistentVolumeClaim"), ("snapshot.storage.k8s.io", "VolumeSnapshot"))
        if "dataSource" in before or (source.get("apiGroup") or "", source.get("kind")) in known:
            spec["dataSourceRef"] = {**source}
        else:
            del spec["dataSource"]
    elif source_ref is not None and source is None and not source_ref.get("namespace"):
        local_source = source_ref.copy()
        local_source.pop("namespace", None)
        spec["dataSource"] = local_source


# Validation -----------------------------------------------------------------------------------------------------------


def access_modes(modes: list[str], path: str) -> Causes:
    yield from (not_supported(path, mode, sorted(_ACCESS_MODES)) for mode in modes if mode not in _ACCESS_MODES)
    if "ReadWriteOncePod" in modes and len(_ACCESS_MODES.keys() & modes) > 1:
        yield forbidden(path, "may not use ReadWriteOncePod with other access modes")


def basic_quantity(amount: str, path: str) -> list[Cause]:
    return [invalid(path, int_value(amount), "must be a valid resource quantity")] if int_value(amount) < 0 else []


def validate_claim_spec(spec: api.PersistentVolumeClaimSpec, path: str) -> list[Cause]:
    """Validates the spec of a PVC or a PVC template."""
    modes = spec.get("accessModes") or []
    causes = [] if modes else [missing(f"{path}.accessModes", "at least 1 access mode is required")]
    causes += label_selector(spec.get("selector"), f"{path}.selector")
    causes += access_modes(modes, f"{path}.accessModes")
    amount = _storage(spec)
    if amount is None:
        causes.append(missing(f"{path}.resources[storage]"))
    else:
        causes += positive_quantity(amount, f"{path}.resources[storage]")
    for field in ("storageClassName", "volumeAttributesClassName"):
        if spec.get(field):
            causes += dns_subdomain(spec[field], f"{path}.{field}")
    causes += choice(spec.get("volumeMode"), f"{path}.volumeMode", VOLUME_MODES, nullable=True)
    source, source_ref = spec.get("dataSource"), spec.get("dataSourceRef")
    if source is not None:
        causes += _validate_data_source(source, f"{path}.dataSource")
    if source_ref is not None:
        causes += _validate_data_source(source_ref, f"{path}.dataSourceRef")
        causes += optional(source_ref.get("namespace"), f"{path}.dataSourceRef.namespace", check_dns1123_label)
    if source is not None and source_ref is not None:  # Kubernetes shows an empty value
        if source_ref.get("namespace"):
            why = "may not be specified when dataSourceRef.namespace is specified"
            causes.append(invalid(path, {}, why))
        elif any(source.get(key) != source_ref.get(key) for key in ("apiGroup", "kind", "name")):
            causes.append(invalid(path, {}, "must match dataSourceRef"))
    return causes


def _validate_data_source(source: api.TypedLocalObjectReference, path: str) -> list[Cause]:
    causes = [missing(f"{path}.{field}") for field in ("name", "kind") if not source.get(field)]
    group, kind = source.get("apiGroup") or "", source.get("kind", "")
    if not group and kind != "PersistentVolumeClaim":
        why = "must be 'PersistentVolumeClaim' when referencing the default apiGroup"
        causes.append(invalid(path, kind, why))
    causes += dns_subdomain(group, f"{path}.apiGroup") if group else []
    return causes


def _storage(spec: api.PersistentVolumeClaimSpec) -> str | None:
    size: str | None = find_field(spec, "resources.requests.storage")
    return size


_IMMUTABLE_MESSAGE = (
    "spec is immutable after creation except resources.requests and volumeAttributesClassName for bound claims"
)


def _validate_update(claim: api.PersistentVolumeClaim, old: api.PersistentVolumeClaim) -> Causes:
    """Validates an update. A PVC cannot be rebound; a bound PVC can only grow and change its VolumeAttributesClass."""
    spec = deep_copy(claim.get("spec") or {})
    before = deep_copy(old.get("spec") or {})
    if not before.get("volumeName"):
        restore(before, spec, "volumeName")
    annotated, was_annotated = ((pvc["metadata"].get("annotations") or {}).get(BETA_CLASS) for pvc in (claim, old))
    # storageClassName may be set once: to the default StorageClass, or to the one in the beta annotation. The
    # annotation may then be removed.
    sets_class = before.get("storageClassName") is None and was_annotated in (None, spec.get("storageClassName"))
    if sets_class:
        restore(before, spec, "storageClassName")
    if not sets_class or annotated is not None:
        yield from unchanged(annotated or "", f"metadata.annotations.{BETA_CLASS}", was_annotated or "")
    size, was = _storage(spec), _storage(before)
    if (claim.get("status") or {}).get("phase") == "Bound":
        restore(before, spec, "volumeAttributesClassName")
        if size is not None and was is not None:
            spec["resources"]["requests"]["storage"] = was
    if spec != before:
        changes = [
            f" {key}: {shown(before.get(key))} -> {shown(spec.get(key))}"
            for key in sorted({*spec, *before})
            if spec.get(key) != before.get(key)
        ]
        yield forbidden("spec", "\n".join([_IMMUTABLE_MESSAGE, *changes, ""]))
    granted = find_field(old, "status.capacity.storage", "0")
    if parse_quantity(was or "0") > parse_quantity(size or "0") <= parse_quantity(granted):
        yield forbidden("spec.resources.requests.storage", "field can not be less than status.capacity")
    yield from unchanged(spec.get("volumeMode"), "volumeMode", before.get("volumeMode"))
    yield from _validate_attributes_class(claim, old)


def _validate_attributes_class(claim: api.PersistentVolumeClaim, old: api.PersistentVolumeClaim) -> Causes:
    """Validates that a PVC keeps a VolumeAttributesClass once one has been applied to its volume."""
    path, current = "spec.volumeAttributesClassName", "status.currentVolumeAttributesClassName"
    name = find_field(claim, path)
    if not name and name != find_field(old, path) and find_field(old, current) is not None:
        yield forbidden(
            path, f"update to {'nil' if name is None else 'empty string'} is forbidden when {current} is not nil"
        )


_RESIZE_STATES = (
    "ControllerResizeInProgress",
    "ControllerResizeInfeasible",
    "NodeResizeInProgress",
    "NodeResizeInfeasible",
    "NodeResizePending",
)


def _validate_status(claim: api.PersistentVolumeClaim, old: api.PersistentVolumeClaim) -> Causes:
    status = claim.get("status") or {}
    allocated, states = status.get("allocatedResources") or {}, status.get("allocatedResourceStatuses") or {}
    for field, quantities in (("capacity", status.get("capacity") or {}), ("allocatedResources", allocated)):
        for name, amount in quantities.items():
            yield from basic_quantity(amount, f"status.{field}[{name}]")
    for field, names in (("allocatedResources", allocated), ("allocatedResourceStatuses", states)):
        for name in names:
            problems = label_name(name, f"status.{field}")
            yield from problems
            if not problems and name != "storage" and ("/" not in name or "kubernetes.io/" in name):
                yield not_supported(f"status.{field}", name, ("storage",))
    for name, state in states.items():
        if state not in _RESIZE_STATES:
            yield not_supported("status.allocatedResourceStatuses", name, _RESIZE_STATES)


# Warnings -------------------------------------------------------------------------------------------------------------


def warnings_for_class_annotation(obj: api.PersistentVolume | api.PersistentVolumeClaim) -> list[str]:
    """Returns warnings for PVCs and PVs that name their StorageClass in the deprecated annotation."""
    if BETA_CLASS not in (obj["metadata"].get("annotations") or {}):
        return []
    return [f'metadata.annotations[{BETA_CLASS}]: deprecated since v1.8; use "storageClassName" attribute instead']


def warnings_for_claim_spec(spec: api.PersistentVolumeClaimSpec, path: str) -> list[str]:
    resources = spec.get("resources") or {}
    return [
        *warnings_for_fractions(resources.get("requests"), f"{path}.resources.requests", "storage"),
        *warnings_for_fractions(resources.get("limits"), f"{path}.resources.limits", "storage"),
    ]


# Table ----------------------------------------------------------------------------------------------------------------


def _capacity(claim: api.PersistentVolumeClaim) -> str:
    """Formats the Capacity column. Like the access modes, it is empty unless the PVC has a volume."""
    return str(find_field(claim, "status.capacity.storage", "0")) if (claim.get("spec") or {}).get("volumeName") else ""


def _modes(claim: api.PersistentVolumeClaim) -> str:
    return (
        format_access_modes((claim.get("status") or {}).get("accessModes"))
        if (claim.get("spec") or {}).get("volumeName")
        else ""
    )


def format_access_modes(modes: list[str] | None) -> str:
    return ",".join(short for mode, short in _ACCESS_MODES.items() if mode in (modes or ()))


def format_phase(obj: api.PersistentVolume | api.PersistentVolumeClaim) -> str:
    """Returns the Status cell of a PVC or PV."""
    if obj["metadata"].get("deletionTimestamp"):
        return "Terminating"
    return str((obj.get("status") or {}).get("phase", ""))


RESOURCE = declare(
    "v1 persistentvolumeclaims",
    api.PersistentVolumeClaim,
    table=table_of(
        NAME,
        column("Status", format_phase),
        column("Volume", "spec.volumeName"),
        column("Capacity", _capacity),
        column("Access Modes", _modes),
        column("StorageClass", storage_class_of, description="StorageClass of the pvc"),
        column("VolumeAttributesClass", "spec.volumeAttributesClassName", UNSET),
        AGE,
        wide("VolumeMode", "spec.volumeMode", UNSET),
    ),
    returns_deleted=True,
    defaults=default_claim,
    prepare_create=_prepare_create,
    prepare_update=_prepare_update,
    validate=lambda claim: validate_claim_spec(claim.get("spec") or {}, "spec"),
    validate_update=_validate_update,
    validate_status=_validate_status,
    warn=lambda claim, old: (
        warnings_for_class_annotation(claim) + warnings_for_claim_spec(claim.get("spec") or {}, "spec")
    ),
)
