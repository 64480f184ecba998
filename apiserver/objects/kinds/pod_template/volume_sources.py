"""Validates the volume sources of pods and PersistentVolumes.

A volume sets exactly one source field, such as `emptyDir`, `configMap` or `nfs`.

Upstream: pkg/apis/core/validation.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from typing import Any, Literal, get_args

from apiserver.errors import Cause
from apiserver.features import is_enabled
from apiserver.objects import api
from apiserver.objects.kinds.core.persistent_volume_claim import validate_claim_spec
from apiserver.objects.kinds.enums import enum
from apiserver.objects.kinds.fields import (
    MODE_RANGE,
    check_each,
    choice,
    csi_driver,
    descending_path,
    dns_label,
    file_path,
    no_backsteps,
    optional,
    required_string,
)
from apiserver.objects.kinds.metadata import validate_template_metadata
from apiserver.objects.kinds.pod_template.certificate_sources import (
    CERTIFICATE_FILES,
    validate_pod_certificate,
    validate_trust_bundle,
)
from apiserver.objects.kinds.pod_template.environment import FILE_FIELDS, field_ref, resource_ref
from apiserver.objects.meta import (
    AnyObject,
    ResultCache,
    check_dns1123_label,
    check_dns1123_subdomain,
    forbidden,
    invalid,
    missing,
    not_supported,
    parse_quantity,
)

POD_SOURCES = (
    "emptyDir", "hostPath", "gitRepo", "gcePersistentDisk", "awsElasticBlockStore", "secret", "nfs", "iscsi", "glusterfs",
    "flocker", "persistentVolumeClaim", "rbd", "cinder", "cephfs", "quobyte", "downwardAPI", "fc", "flexVolume", "configMap",
    "azureFile", "vsphereVolume", "photonPersistentDisk", "portworxVolume", "azureDisk", "storageos", "projected", "scaleIO",
    "csi", "ephemeral", "image",
)  # fmt: skip
"""The volume sources, in the order in which Kubernetes checks them. Only the first one that is set is allowed."""
PERSISTENT_SOURCES = (
    "hostPath", "gcePersistentDisk", "awsElasticBlockStore", "glusterfs", "flocker", "nfs", "rbd", "quobyte", "cephfs",
    "iscsi", "cinder", "fc", "flexVolume", "azureFile", "vsphereVolume", "photonPersistentDisk", "portworxVolume",
    "azureDisk", "scaleIO", "local", "storageos", "csi",
)  # fmt: skip

_MESSAGE_NAMES = {"cephfs": "cephFS", "downwardAPI": "downwarAPI"}
"""The spellings that Kubernetes uses instead of the field name in the error for a second volume source."""


def validate_volume_source(holder: AnyObject, path: str, names: tuple[str, ...] = POD_SOURCES) -> list[Cause]:
    """Validates that `holder` has exactly one source. `names` is POD_SOURCES or PERSISTENT_SOURCES."""
    causes: list[Cause] = []
    given = [kind for kind in names if holder.get(kind) is not None]
    is_persistent = names is PERSISTENT_SOURCES
    for kind in given:
        if kind != given[0] and not (is_persistent and kind == "flexVolume"):
            where = f"{path}.{_MESSAGE_NAMES.get(kind, kind)}"
            causes.append(forbidden(where, "may not specify more than 1 volume type"))
            continue
        source, where = holder[kind], f"{path}.{'persistentDisk' if kind == 'gcePersistentDisk' else kind}"
        causes += [missing(f"{where}.{field}") for field in _REQUIRED.get(kind, ()) if not source.get(field)]
        if kind in _CHECKS:
            causes += _CHECKS[kind](source, where)
        if kind in _SECRETS:
            causes += _validate_secret(source, where, is_persistent)
        if kind == "iscsi":
            causes += _validate_iscsi(source, where, is_persistent)
        if kind == "glusterfs" and source.get("endpointsNamespace") is not None:
            causes += _validate_endpoints_namespace(source["endpointsNamespace"], f"{where}.endpointsNamespace")
        if kind == "azureFile" and source.get("secretNamespace") == "":
            causes.append(missing(f"{where}.secretNamespace"))
        if kind == "csi":
            causes += _validate_persistent_csi(source, where) if is_persistent else _validate_csi(source, where)
    return causes if given else [missing(path, "must specify a volume type")]


# The fields that each source must have.
_REQUIRED: Mapping[str, tuple[str, ...]] = {
    "awsElasticBlockStore": ("volumeID",), "azureDisk": ("diskName", "diskURI"), "azureFile": ("secretName", "shareName"),
    "cephfs": ("monitors",), "cinder": ("volumeID",), "configMap": ("name",), "flexVolume": ("driver",),
    "gcePersistentDisk": ("pdName",), "gitRepo": ("repository",), "glusterfs": ("endpoints", "path"), "hostPath": ("path",),
    "iscsi": ("targetPortal", "iqn"), "local": ("path",), "nfs": ("server", "path"), "persistentVolumeClaim": ("claimName",),
    "photonPersistentDisk": ("pdID",), "portworxVolume": ("volumeID",), "rbd": ("monitors", "image"),
    "scaleIO": ("gateway", "system", "volumeName"), "secret": ("secretName",), "storageos": ("volumeName",),
    "vsphereVolume": ("volumePath",),
}  # fmt: skip


# Files from objects ---------------------------------------------------------------------------------------------------


def _validate_mode(source: AnyObject, path: str, field: str = "defaultMode") -> list[Cause]:
    mode = source.get(field)
    return [] if mode is None or 0 <= mode <= 0o777 else [invalid(f"{path}.{field}", mode, MODE_RANGE)]


def _validate_key_to_path(item: api.KeyToPath, path: str) -> list[Cause]:
    """Validates a key of a ConfigMap or Secret that becomes a file, and its path."""
    causes = [missing(f"{path}.{field}") for field in ("key", "path") if not item.get(field)]
    return causes + file_path(item.get("path", ""), f"{path}.path") + _validate_mode(item, path, "mode")


def _validate_mode_and_items(source: api.ConfigMapVolumeSource | api.SecretVolumeSource, path: str) -> list[Cause]:
    return _validate_mode(source, path) + check_each(source.get("items"), f"{path}.items", _validate_key_to_path)


def _validate_downward_api(source: api.DownwardAPIVolumeSource | api.DownwardAPIProjection, path: str) -> list[Cause]:
    """Validates a downwardAPI source. The field paths of its errors have no item index."""
    causes = _validate_mode(source, path)
    for item in source.get("items") or ():
        item_path, of_field, of_resource = item.get("path", ""), item.get("fieldRef"), item.get("resourceFieldRef")
        causes += file_path(item_path, f"{path}.path") if item_path else [missing(f"{path}.path")]
        if of_field is not None:
            causes += field_ref(of_field, f"{path}.fieldRef", FILE_FIELDS)
            if of_resource is not None:
                why = "fieldRef and resourceFieldRef can not be specified simultaneously"
                causes.append(invalid(path, "resource", why))
        elif of_resource is not None:
            causes += resource_ref(of_resource, f"{path}.resourceFieldRef", in_volume=True)
        else:
            causes.append(missing(path, "one of fieldRef and resourceFieldRef is required"))
        causes += _validate_mode(item, path, "mode")
    return causes


_valid_cache: ResultCache[bool] = ResultCache()


def _validate_projected(source: api.ProjectedVolumeSource, path: str) -> list[Cause]:
    """Validates a projected source. Caches valid ones, because nearly every pod has the same service account volume."""
    key = _valid_cache.key_of("projected", source)
    if _valid_cache.find(key):
        return []
    causes = _check_projected(source, path)
    if not causes:
        _valid_cache.put(key, True)
    return causes


def _check_projected(source: api.ProjectedVolumeSource, path: str) -> list[Cause]:
    causes = _validate_mode(source, path)
    paths: set[str] = set()
    for index, entry in enumerate(source.get("sources") or ()):
        where = f"{path}.sources[{index}]"
        given = [kind for kind in _PROJECTIONS if entry.get(kind) is not None]
        for kind in given:
            name = None
            if kind == "serviceAccountToken":
                causes += _validate_token(entry[kind], f"{where}.{kind}", path)
            elif kind == "clusterTrustBundle":
                causes += validate_trust_bundle(entry[kind], f"{where}.{kind}")
            elif kind == "podCertificate":
                causes += validate_pod_certificate(entry[kind], f"{where}.{kind}")
            elif kind == "downwardAPI":
                causes += _validate_downward_api(entry[kind], f"{where}.{kind}")
            else:
                name = entry[kind].get("name", "")
                if not name:
                    causes.append(missing(f"{where}.{kind}.name"))
                causes += check_each(entry[kind].get("items"), f"{where}.{kind}.items", _validate_key_to_path)
            for item_path in () if kind == "serviceAccountToken" else projected_paths(entry[kind]):
                if item_path in paths:
                    value = item_path if name is None else name
                    causes.append(invalid(path, value, "conflicting duplicate paths"))
                paths.add(item_path)
        if len(given) > 1:
            causes.append(forbidden(where, "may not specify more than 1 volume type per source"))
    return causes


_Projection = Literal[
    "secret", "configMap", "downwardAPI", "serviceAccountToken", "clusterTrustBundle", "podCertificate"
]
_PROJECTIONS: tuple[_Projection, ...] = get_args(_Projection)


def projected_paths(source: AnyObject) -> list[str]:
    """Returns the paths of the files that a volume source, or a source of a projected volume, names."""
    paths = [item.get("path", "") for item in source.get("items") or ()]
    return [path for path in (*paths, *(source.get(field, "") for field in ("path", *CERTIFICATE_FILES))) if path]


def _validate_token(projection: api.ServiceAccountTokenProjection, path: str, volume_path: str) -> list[Cause]:
    seconds, item_path = projection.get("expirationSeconds", 3600), projection.get("path", "")
    causes: list[Cause] = []
    if seconds < 600:
        causes.append(invalid(f"{path}.expirationSeconds", seconds, "may not specify a duration less than 10 minutes"))
    if seconds > 2**32:
        why = "may not specify a duration larger than 2^32 seconds"
        causes.append(invalid(f"{path}.expirationSeconds", seconds, why))
    return causes + (file_path(item_path, f"{volume_path}.path") if item_path else [missing(f"{volume_path}.path")])


# Files and disks ------------------------------------------------------------------------------------------------------

_HOST_PATH_TYPES = (
    "",
    "BlockDevice",
    "CharDevice",
    "Directory",
    "DirectoryOrCreate",
    "File",
    "FileOrCreate",
    "Socket",
)
_CACHING_MODES = ("None", "ReadOnly", "ReadWrite")
_DISK_KINDS = ("Dedicated", "Managed", "Shared")
_DISK_URIS = {
    True: "/subscriptions/{sub-id}/resourcegroups/{group-name}/providers/microsoft.compute/disks/{disk-id}",
    False: "https://{account-name}.blob.core.windows.net/{container-name}/{disk-name}.vhd",
}
"""The pattern of an Azure disk's URI, by whether the disk is managed."""
_ISCSI_NAMES = (
    re.compile(r"(?:iqn.*)?iqn\.\d{4}-\d{2}\.([a-zA-Z0-9.-]+)(:[^,;*&$|\s]+)"),
    re.compile("eui.[a-zA-Z0-9]{16}"),
    re.compile("naa.[a-zA-Z0-9]{32}"),
)


def _validate_empty_dir(source: api.EmptyDirVolumeSource, path: str) -> list[Cause]:
    limit = source.get("sizeLimit")
    if limit is None or parse_quantity(limit) >= 0:
        return []
    return [forbidden(f"{path}.sizeLimit", "SizeLimit field must be a valid resource quantity")]


def _validate_host_path(source: api.HostPathVolumeSource, path: str) -> list[Cause]:
    if not source.get("path"):
        return []
    causes, kind = no_backsteps(source["path"], f"{path}.path"), source.get("type", "")
    return causes if kind in _HOST_PATH_TYPES else [*causes, not_supported(f"{path}.type", kind, _HOST_PATH_TYPES)]


def _validate_local(source: api.LocalVolumeSource, path: str) -> list[Cause]:
    return no_backsteps(source.get("path", ""), f"{path}.path")


def _validate_nfs(source: api.NFSVolumeSource, path: str) -> list[Cause]:
    item_path = source.get("path", "")
    return [] if item_path.startswith("/") else [invalid(f"{path}.path", item_path, "must be an absolute path")]


def _validate_partition(
    source: api.AWSElasticBlockStoreVolumeSource | api.GCEPersistentDiskVolumeSource, path: str
) -> list[Cause]:
    number = source.get("partition", 0)
    return [] if 0 <= number <= 255 else [invalid(f"{path}.partition", number, "must be between 1 and 255, inclusive")]


def _validate_lun(
    source: api.ISCSIVolumeSource | api.ISCSIPersistentVolumeSource | api.FCVolumeSource, path: str
) -> list[Cause]:
    number = source.get("lun", 0)
    return [] if 0 <= number <= 255 else [invalid(f"{path}.lun", number, "must be between 0 and 255, inclusive")]


def _validate_iscsi(
    source: api.ISCSIVolumeSource | api.ISCSIPersistentVolumeSource, path: str, is_persistent: bool
) -> list[Cause]:
    causes = _validate_iscsi_name(source["iqn"], f"{path}.iqn", is_persistent) if source.get("iqn") else []
    causes += _validate_lun(source, path)
    if (source.get("chapAuthDiscovery") or source.get("chapAuthSession")) and source.get("secretRef") is None:
        causes.append(missing(f"{path}.secretRef"))
    if is_persistent and source.get("secretRef") is not None and not source["secretRef"].get("name"):
        causes.append(missing(f"{path}.secretRef.name"))
    name = source.get("initiatorName")
    return causes if name is None else causes + _validate_iscsi_name(name, f"{path}.initiatorname", is_persistent)


def _validate_iscsi_name(name: str, path: str, is_persistent: bool) -> list[Cause]:
    if any(pattern.fullmatch(name) for pattern in _ISCSI_NAMES):
        return []
    is_short = is_persistent or name.startswith(("iqn", "eui", "naa"))
    return [invalid(path, name, "must be valid format" + ("" if is_short else " starting with iqn, eui, or naa"))]


def validate_iscsi_length(
    holder: api.Volume | api.PersistentVolumeSpec, name: str, path: str, value: str
) -> list[Cause]:
    """Validates that a volume's name and its iSCSI portal fit an interface name. The error shows `path` and `value`."""
    source = holder.get("iscsi") or {}
    if source.get("initiatorName") is None or len(f"{name}:{source.get('targetPortal', '')}".encode()) <= 64:
        return []
    why = "Total length of <volume name>:<iscsi.targetPortal> must be under 64 characters if iscsi.initiatorName is specified."
    return [invalid(path, value, why)]


def _validate_endpoints_namespace(name: str, path: str) -> list[Cause]:
    why = "if the endpointnamespace is set, it must be a valid namespace name"
    return dns_label(name, path) if name else [invalid(path, name, why)]


def _validate_fc(source: api.FCVolumeSource, path: str) -> list[Cause]:
    names, ids = source.get("targetWWNs"), source.get("wwids")
    causes: list[Cause] = []
    if not names and not ids:
        causes.append(missing(f"{path}.targetWWNs", "must specify either targetWWNs or wwids, but not both"))
    if names and ids:
        why = "targetWWNs and wwids can not be specified simultaneously"
        causes.append(invalid(f"{path}.targetWWNs", names, why))
    if names and source.get("lun") is None:
        return [*causes, missing(f"{path}.lun", "lun is required if targetWWNs is specified")]
    return causes + _validate_lun(source, path) if names else causes


def _validate_flocker(source: api.FlockerVolumeSource, path: str) -> list[Cause]:
    name, uid = source.get("datasetName", ""), source.get("datasetUUID")
    causes: list[Cause] = []
    if not name and not uid:
        causes.append(missing(path, "one of datasetName and datasetUUID is required"))
    if name and uid:
        causes.append(invalid(path, "resource", "datasetName and datasetUUID can not be specified simultaneously"))
    return [*causes, invalid(f"{path}.datasetName", name, "must not contain '/'")] if "/" in name else causes


def _validate_quobyte(source: api.QuobyteVolumeSource, path: str) -> list[Cause]:
    registry, pairs = source.get("registry", ""), "must be a host:port pair or multiple pairs separated by commas"
    causes: list[Cause] = []
    if not registry:
        causes.append(missing(f"{path}.registry", pairs))
    elif len(source.get("tenant", "")) > 64:
        causes.append(missing(f"{path}.tenant", "must be a UUID and may not exceed a length of 64 characters"))
    else:
        malformed = [pair for pair in registry.split(",") if not re.fullmatch(r"([^:]*|\[.*\]):[^:]*", pair)]
        causes += [invalid(f"{path}.registry", registry, pairs)] * len(malformed)
    return causes if source.get("volume") else [*causes, missing(f"{path}.volume")]


def _validate_flex(source: api.FlexVolumeSource | api.FlexPersistentVolumeSource, path: str) -> list[Cause]:
    why = "kubernetes.io and k8s.io namespaces are reserved"
    return [
        invalid(f"{path}.options[{key}]", key, why)
        for key in source.get("options") or ()
        if f".{key.partition('/')[0].lower()}".endswith((".kubernetes.io", ".k8s.io"))
    ]


def _validate_azure_disk(source: api.AzureDiskVolumeSource, path: str) -> list[Cause]:
    kind, uri = source.get("kind"), source.get("diskURI", "")
    causes = choice(source.get("cachingMode"), f"{path}.cachingMode", _CACHING_MODES, nullable=True)
    causes += choice(kind, f"{path}.kind", _DISK_KINDS, nullable=True)
    is_managed = kind == "Managed"
    if kind is not None and not uri.startswith("/subscriptions/" if is_managed else "https://"):
        causes.append(not_supported(f"{path}.diskURI", uri, (_DISK_URIS[is_managed],)))
    return causes


def _validate_storage_os(
    source: api.StorageOSVolumeSource | api.StorageOSPersistentVolumeSource, path: str
) -> list[Cause]:
    causes = optional(source.get("volumeName"), f"{path}.volumeName", check_dns1123_label)
    return causes + optional(source.get("volumeNamespace"), f"{path}.volumeNamespace", check_dns1123_label)


# Secrets and drivers --------------------------------------------------------------------------------------------------

_SECRETS = ("cinder", "storageos")
"""Sources with a `secretRef`."""


def _validate_secret(source: AnyObject, path: str, is_persistent: bool) -> list[Cause]:
    """Validates a secretRef. A PersistentVolume must name the namespace; a pod's volume uses the pod's namespace."""
    secret, fields = source.get("secretRef"), ("name", "namespace") if is_persistent else ("name",)
    if secret is None:
        return []
    return [missing(f"{path}.secretRef.{field}") for field in fields if not secret.get(field)]


def _validate_csi(source: api.CSIVolumeSource, path: str) -> list[Cause]:
    causes, secret = csi_driver(source.get("driver", ""), f"{path}.driver"), source.get("nodePublishSecretRef")
    if secret is None:
        return causes
    if not secret.get("name"):
        return [*causes, missing(f"{path}.nodePublishSecretRef.name")]
    return causes + required_string(secret["name"], f"{path}.name", check_dns1123_subdomain)


def _validate_persistent_csi(source: api.CSIPersistentVolumeSource, path: str) -> list[Cause]:
    causes = csi_driver(source.get("driver", ""), f"{path}.driver")
    if not source.get("volumeHandle"):
        causes.append(missing(f"{path}.volumeHandle"))
    for field in (
        "controllerPublishSecretRef",
        "controllerExpandSecretRef",
        "nodePublishSecretRef",
        "nodeExpandSecretRef",
    ):
        if field in source:
            secret, where = source[field], f"{path}.{field}"
            causes += required_string(secret.get("name", ""), f"{where}.name", check_dns1123_subdomain)
            causes += required_string(secret.get("namespace", ""), f"{where}.namespace", check_dns1123_label)
    return causes


def _validate_ephemeral(source: api.EphemeralVolumeSource, path: str) -> list[Cause]:
    template = source.get("volumeClaimTemplate")
    if template is None:
        return [missing(f"{path}.volumeClaimTemplate")]
    where = f"{path}.volumeClaimTemplate"
    causes = validate_template_metadata(template.get("metadata") or {}, f"{where}.metadata")
    return causes + validate_claim_spec(template.get("spec") or {}, f"{where}.spec")


def _validate_image(source: api.ImageVolumeSource, path: str) -> list[Cause]:
    causes = []
    if not source.get("reference") and is_enabled("TemplateImageVolumeNeedsReference"):
        causes.append(missing(f"{path}.reference"))
    return [*causes, *choice(source.get("pullPolicy"), f"{path}.pullPolicy", enum("v1.PullPolicy"), nullable=True)]


_CHECKS: Mapping[str, Callable[[Any, str], list[Cause]]] = {
    "awsElasticBlockStore": _validate_partition,
    "azureDisk": _validate_azure_disk,
    "configMap": _validate_mode_and_items,
    "downwardAPI": _validate_downward_api,
    "emptyDir": _validate_empty_dir,
    "ephemeral": _validate_ephemeral,
    "fc": _validate_fc,
    "flexVolume": _validate_flex,
    "flocker": _validate_flocker,
    "gcePersistentDisk": _validate_partition,
    "gitRepo": lambda source, path: descending_path(source.get("directory", ""), f"{path}.directory"),
    "hostPath": _validate_host_path,
    "image": _validate_image,
    "local": _validate_local,
    "nfs": _validate_nfs,
    "projected": _validate_projected,
    "quobyte": _validate_quobyte,
    "secret": _validate_mode_and_items,
    "storageos": _validate_storage_os,
}
