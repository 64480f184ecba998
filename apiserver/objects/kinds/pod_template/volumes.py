"""Defaults, validation and warnings for the volumes of a pod, and source defaults shared with PersistentVolumes.

The sources are validated in volume_sources.py.

Upstream: pkg/apis/core/v1/defaults.go, pkg/apis/core/validation, pkg/api/pod/warnings.go.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Literal

from apiserver.errors import Cause, Causes
from apiserver.features import is_enabled
from apiserver.objects import api
from apiserver.objects.kinds.core.persistent_volume_claim import default_claim_spec, warnings_for_claim_spec
from apiserver.objects.kinds.pod_template.certificate_sources import CERTIFICATE_FILES
from apiserver.objects.kinds.pod_template.environment import default_field_ref
from apiserver.objects.kinds.pod_template.images import pull_policy
from apiserver.objects.kinds.pod_template.volume_sources import (
    projected_paths,
    validate_iscsi_length,
    validate_volume_source,
)
from apiserver.objects.kinds.strategy import MutableObject, set_missing
from apiserver.objects.meta import (
    AnyObject,
    Object,
    ResultCache,
    check_dns1123_label,
    check_dns1123_subdomain,
    duplicate,
    invalid,
    missing,
    shown,
)

# Defaults -------------------------------------------------------------------------------------------------------------

_FILE_MODE = 0o644
_TOKEN_S = 3600

_SOURCE_DEFAULTS: dict[str, Object] = {
    "iscsi": {"iscsiInterface": "default"},
    "rbd": {"pool": "rbd", "user": "admin", "keyring": "/etc/ceph/keyring"},
    "azureDisk": {"cachingMode": "ReadWrite", "fsType": "ext4", "readOnly": False, "kind": "Shared"},
    "scaleIO": {"storageMode": "ThinProvisioned", "fsType": "xfs"},
}


def default_volume(volume: api.Volume) -> None:
    """Sets the defaults of a volume. A volume without a source becomes an emptyDir."""
    if volume.keys() <= {"name"}:
        volume["emptyDir"] = {}
    for kind in ("secret", "configMap", "downwardAPI", "projected"):
        if kind in volume:
            volume[kind].setdefault("defaultMode", _FILE_MODE)
    default_volume_source(volume)
    if "image" in volume and is_enabled("ImageVolume"):
        set_missing(volume["image"], "pullPolicy", pull_policy(volume["image"].get("reference", "")))
    for item in (volume.get("downwardAPI") or {}).get("items") or ():
        default_field_ref(item)
    for source in (volume.get("projected") or {}).get("sources") or ():
        for item in (source.get("downwardAPI") or {}).get("items") or ():
            default_field_ref(item)
        if "serviceAccountToken" in source:
            source["serviceAccountToken"].setdefault("expirationSeconds", _TOKEN_S)
    claim = (volume.get("ephemeral") or {}).get("volumeClaimTemplate")
    if claim is not None:
        claim.setdefault("metadata", {})
        default_claim_spec(claim.setdefault("spec", {}))


def default_volume_source(source: MutableObject) -> None:
    """Sets the defaults of the sources that PersistentVolumes also have."""
    if "hostPath" in source:
        source["hostPath"].setdefault("type", "")
    for kind, fields in _SOURCE_DEFAULTS.items():
        if kind in source:
            for field, value in fields.items():
                if kind == "azureDisk":  # only azureDisk distinguishes an empty string from a missing field
                    source[kind].setdefault(field, value)
                else:
                    set_missing(source[kind], field, value)


# Validation -----------------------------------------------------------------------------------------------------------


def validate_volumes(
    given: list[api.Volume], path: str, pod_name: str = ""
) -> tuple[Mapping[str, api.Volume], list[Cause]]:
    """Returns the valid volumes by name, and the errors of the invalid ones. `pod_name` is "" for a template."""
    causes: list[Cause] = []
    volumes: dict[str, api.Volume] = {}
    for index, volume in enumerate(given):
        where, name = f"{path}[{index}]", volume.get("name", "")
        errors = validate_volume_source(volume, where)
        if "iscsi" in volume:
            errors += validate_iscsi_length(volume, name, f"{where}.name", name)
        if pod_name and name and "ephemeral" in volume:
            for why in check_dns1123_subdomain(f"{pod_name}-{name}"):
                errors.append(invalid(f"{where}.name", name, f"PVC name {shown(f'{pod_name}-{name}')}: {why}"))
        if not name:
            errors.append(missing(f"{where}.name"))
        for why in check_dns1123_label(name) if name else ():
            errors.append(invalid(f"{where}.name", name, why))
        if name in volumes:
            errors.append(duplicate(f"{where}.name", name))
        if errors:
            causes += errors
        else:
            volumes[name] = volume
    return volumes, causes


def validate_ephemeral_claims(volumes: list[api.Volume], pod_name: str) -> Causes:
    """Rejects references to the PVCs that are created for the ephemeral volumes of a pod."""
    generated = {f"{pod_name}-{volume.get('name', '')}" for volume in volumes if "ephemeral" in volume}
    for index, volume in enumerate(volumes):
        where = f"spec.volumes[{index}]"
        claim_name = (volume.get("persistentVolumeClaim") or {}).get("claimName")
        if claim_name in generated:
            why = "must not reference a PVC that gets created for an ephemeral volume"
            yield invalid(f"{where}.persistentVolumeClaim.claimName", claim_name, why)


# Warnings -------------------------------------------------------------------------------------------------------------

_DEPRECATED_SOURCES = {
    "photonPersistentDisk": "deprecated in v1.11, non-functional in v1.16+",
    "gitRepo": "deprecated in v1.11, and disabled by default in v1.33+",
    "scaleIO": "deprecated in v1.16, non-functional in v1.22+",
    "flocker": "deprecated in v1.22, non-functional in v1.25+",
    "storageos": "deprecated in v1.22, non-functional in v1.25+",
    "quobyte": "deprecated in v1.22, non-functional in v1.25+",
    "glusterfs": "deprecated in v1.25, non-functional in v1.26+",
    "cephfs": "deprecated in v1.28, non-functional in v1.31+",
    "rbd": "deprecated in v1.28, non-functional in v1.31+",
}


_MAX_COMPARED = 100
"""The maximum number of earlier files of a volume to compare a file with. Without it, there could be billions of pairs."""


_LISTING_KINDS: tuple[Literal["configMap", "secret", "downwardAPI"], ...] = ("configMap", "secret", "downwardAPI")
"""The volume sources that list their files in `items`."""

_warnings_cache: ResultCache[list[str]] = ResultCache()


def warnings_for_source(
    source: api.Volume | api.PersistentVolumeSpec, path: str, *, ignored: tuple[str, ...] = ()
) -> list[str]:
    """Returns warnings for a deprecated source of a pod's volume or of a PersistentVolume."""
    if _DEPRECATED_SOURCES.keys().isdisjoint(source):
        return []
    return [
        f"{path}.{'storageOS' if kind == 'storageos' else kind}: {message}"
        for kind, message in _DEPRECATED_SOURCES.items()
        if kind in source and kind not in ignored
    ]


def warnings_for_volumes(volumes: list[api.Volume], path: str) -> list[str]:
    warnings = []
    for index, volume in enumerate(volumes):
        warnings += warnings_for_source(volume, f"{path}[{index}]")
        claim = (volume.get("ephemeral") or {}).get("volumeClaimTemplate")
        if claim:
            where = f"{path}[{index}].ephemeral.volumeClaimTemplate.spec"
            warnings += warnings_for_claim_spec(claim.get("spec") or {}, where)
    for volume in volumes:
        if "projected" not in volume:
            warnings += _warnings_for_files(volume)
            continue
        key = _warnings_cache.key_of("", volume)  # nearly every pod has the same service account volume
        cached = _warnings_cache.find(key)
        warnings += _warnings_cache.put(key, [*_warnings_for_files(volume)]) if cached is None else cached
    return warnings


def _warnings_for_files(volume: api.Volume) -> Iterator[str]:
    """Warns about files whose paths overlap, and about empty sources of a projected volume."""
    listing_kinds = [kind for kind in _LISTING_KINDS if kind in volume and volume[kind].get("items")]
    if not listing_kinds and "projected" not in volume:
        return
    name = f"volume {shown(volume.get('name', ''))}"
    for kind in listing_kinds:
        for overlap in _find_overlaps([(path, "") for path in projected_paths(volume[kind])]):
            yield f"{name} ({_describe(kind, volume[kind])}): overlapping paths: {overlap}"
    files: list[tuple[str, str]] = []
    for entry in (volume.get("projected") or {}).get("sources") or ():
        if not entry:
            yield f"{name} (Projected) has no sources provided"
        for source_kind, source in entry.items():
            if source_kind == "podCertificate":
                certificate = entry["podCertificate"]
                given = [field for field in reversed(CERTIFICATE_FILES) if certificate.get(field)]
                files += [(certificate[field], f" (PodCertificate {CERTIFICATE_FILES[field]})") for field in given]
            elif isinstance(source, dict):
                files += [(path, f" ({_describe(source_kind, source)})") for path in projected_paths(source)]
    yield from (f"{name} (Projected): overlapping paths: {overlap}" for overlap in _find_overlaps(files))


def _describe(kind: str, source: AnyObject) -> str:
    name = source.get("name") or source.get("secretName") or source.get("signerName")
    return kind[0].upper() + kind[1:] + (f" {shown(name)}" if name else "")


def _find_overlaps(files: list[tuple[str, str]]) -> Iterator[str]:
    """Describes each pair of files that have the same path, or of which one is inside the other.

    A file is its path and a note on its source.
    """
    files = [(path.rstrip("/"), note) for path, note in files]
    for index, (path, note) in enumerate(files):
        for other, other_note in files[: min(index, _MAX_COMPARED)]:
            if f"{path}/".startswith(f"{other}/") or other.startswith(f"{path}/"):
                yield f"{shown(path)}{note} with {shown(other)}{other_note}"
