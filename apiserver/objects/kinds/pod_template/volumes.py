"""Defaults, validation and warnings for the volumes of a pod, and source defaults shared with PersistentVolumes.

The sources are validated in volume_sources.py.

Upstream: pkg/apis/core/v1/defaults.go, pkg/apis/core/validation, pkg/api/pod/warnings.go.
"""

from __future__ import annotations

from collections.abc import Mapping

from apiserver.errors import Cause
from apiserver.features import is_enabled
from apiserver.objects.kinds.core.persistent_volume_claim import default_claim_spec, warnings_for_claim_spec
from apiserver.objects.kinds.pod_template.containers import pull_policy
from apiserver.objects.kinds.pod_template.environment import default_field_ref
from apiserver.objects.kinds.pod_template.volume_sources import validate_volume_source
from apiserver.objects.kinds.strategy import set_missing
from apiserver.objects.meta import Object, check_dns1123_label, duplicate, invalid, missing

# Defaults -------------------------------------------------------------------------------------------------------------

_FILE_MODE = 0o644
_TOKEN_S = 3600

_SOURCE_DEFAULTS: dict[str, Object] = {
    "iscsi": {"iscsiInterface": "default"},
    "rbd": {"pool": "rbd", "user": "admin", "keyring": "/etc/ceph/keyring"},
    "azureDisk": {"cachingMode": "ReadWrite", "fsType": "ext4", "readOnly": False, "kind": "Shared"},
    "scaleIO": {"storageMode": "ThinProvisioned", "fsType": "xfs"},
}


def default_volume(volume: Object) -> None:
    """Sets the defaults of a volume. A volume without a source becomes an emptyDir."""
    if all(key == "name" for key in volume):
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
    if claim:
        claim.setdefault("metadata", {})
        default_claim_spec(claim.setdefault("spec", {}))


def default_volume_source(source: Object) -> None:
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


def validate_volumes(given: list[Object], path: str) -> tuple[Mapping[str, Object], list[Cause]]:
    """Returns the valid volumes by name, and the errors of the invalid ones."""
    causes: list[Cause] = []
    volumes: dict[str, Object] = {}
    for index, volume in enumerate(given):
        where, name = f"{path}[{index}]", volume.get("name", "")
        errors = validate_volume_source(volume, where)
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


def warnings_for_volumes(volumes: list[Object], path: str) -> list[str]:
    warnings = []
    for index, volume in enumerate(volumes):
        where = f"{path}[{index}]"
        for kind, message in _DEPRECATED_SOURCES.items():
            if kind in volume:
                warnings.append(f"{where}.{'storageOS' if kind == 'storageos' else kind}: {message}")
        if "projected" in volume and not all(volume["projected"].get("sources") or ()):
            warnings.append(f'volume "{volume.get("name", "")}" (Projected) has no sources provided')
        claim = (volume.get("ephemeral") or {}).get("volumeClaimTemplate")
        if claim:
            warnings += warnings_for_claim_spec(claim.get("spec") or {}, f"{where}.ephemeral.volumeClaimTemplate.spec")
    return warnings
