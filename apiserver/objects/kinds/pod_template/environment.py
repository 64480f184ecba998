"""Defaults, validation and warnings for environment variables and the downward API.

Upstream: pkg/apis/core/v1/defaults.go, pkg/apis/core/validation, pkg/api/pod/warnings.go.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

from apiserver.errors import Cause, Causes
from apiserver.features import is_enabled
from apiserver.objects import api
from apiserver.objects.kinds.fields import as_prefix, check_all, no_backsteps, required_string
from apiserver.objects.meta import (
    canonical_quantity,
    check_config_key,
    check_dns1123_label,
    check_dns1123_subdomain,
    check_env_name,
    check_qualified_name,
    invalid,
    missing,
    not_found_value,
    not_supported,
)

_SOURCES = ("fieldRef", "resourceFieldRef", "configMapKeyRef", "secretKeyRef", "fileKeyRef")
_TWO_SOURCES = "may not have more than one field specified at a time"


def default_environment(variables: list[api.EnvVar]) -> None:
    for variable in variables:
        source = variable.get("valueFrom")
        if not source:
            continue
        default_field_ref(source)
        if source.get("fileKeyRef") is not None:
            source["fileKeyRef"].setdefault("optional", False)


def validate_environment(variables: list[api.EnvVar], path: str, volumes: Mapping[str, api.Volume]) -> Causes:
    """Validates `env`. `volumes` holds the pod's volumes, by name."""
    for index, variable in enumerate(variables):
        name, source = variable.get("name", ""), variable.get("valueFrom")
        if not name or check_env_name(name):
            yield from required_string(name, f"{path}[{index}].name", check_env_name)
        if source is not None:
            yield from _validate_source(variable, source, f"{path}[{index}].valueFrom", volumes)


def _validate_file_key_ref(reference: api.FileKeySelector, path: str, volumes: Mapping[str, api.Volume]) -> Causes:
    name = reference.get("volumeName", "")
    yield from required_string(reference.get("key"), f"{path}.key", check_env_name)
    yield from required_string(name, f"{path}.volumeName", check_dns1123_label)
    yield from no_backsteps(reference["path"], f"{path}.path") if reference.get("path") else [missing(f"{path}.path")]
    if name not in volumes:
        yield not_found_value(f"{path}.volumeName", name)
    elif "emptyDir" not in volumes[name]:
        yield invalid(f"{path}.volumeName", name, "referenced volume must be of type emptyDir")


def _validate_source(
    variable: api.EnvVar, source: api.EnvVarSource, path: str, volumes: Mapping[str, api.Volume]
) -> Causes:
    given = [kind for kind in _SOURCES if source.get(kind) is not None]
    for kind in given:
        where = f"{path}.{kind}"
        if kind == "fieldRef":
            yield from field_ref(source["fieldRef"], where, _VARIABLE_FIELDS)
        elif kind == "resourceFieldRef":
            yield from resource_ref(source["resourceFieldRef"], where)
        elif kind == "fileKeyRef":
            yield from _validate_file_key_ref(source["fileKeyRef"], where, volumes)
        else:
            reference = source["configMapKeyRef"] if kind == "configMapKeyRef" else source["secretKeyRef"]
            yield from check_all(reference.get("name", ""), f"{where}.name", check_dns1123_subdomain)
            yield from required_string(reference.get("key"), f"{where}.key", check_config_key)
    if not given:
        *others, last = (f"`{kind}`" for kind in _SOURCES if kind != "fileKeyRef" or is_enabled("EnvFiles"))
        yield invalid(path, "", f"must specify one of: {', '.join(others)} or {last}")
    elif variable.get("value"):
        yield invalid(path, "", "may not be specified when `value` is not empty")
    elif len(given) > 1:
        yield invalid(path, "", _TWO_SOURCES)


def validate_environment_from(sources: list[api.EnvFromSource], path: str) -> Causes:
    """Validates `envFrom`, which imports all keys of a ConfigMap or Secret as variables."""
    for index, source in enumerate(sources):
        where = f"{path}[{index}]"
        if source.get("prefix"):
            yield from check_all(source["prefix"], f"{where}.prefix", check_env_name)
        given = [kind for kind in ("configMapRef", "secretRef") if source.get(kind) is not None]
        for kind in given:
            reference = source["configMapRef"] if kind == "configMapRef" else source["secretRef"]
            yield from required_string(reference.get("name", ""), f"{where}.{kind}.name", _check_prefix)
        if not given:
            yield invalid(path, "", "must specify one of: `configMapRef` or `secretRef`")
        elif len(given) > 1:
            yield invalid(path, "", _TWO_SOURCES)


def _check_prefix(name: str) -> list[str]:
    return check_dns1123_subdomain(as_prefix(name))


def warnings_for_environment(variables: list[api.EnvVar], path: str) -> list[str]:
    """Returns warnings for duplicate variables, unless the second one refers to the first."""
    warnings, seen = [], set()
    for index, variable in enumerate(variables):
        name, value = variable.get("name", ""), variable.get("value", "")
        if name in seen and ("valueFrom" in variable or value == f"$({name})" or f"$({name})" not in value):
            message = f'hides previous definition of "{name}", which may be dropped when using apply'
            warnings.append(f"{path}[{index}]: {message}")
        seen.add(name)
    return warnings


# The downward API: in variables, and in files of volumes --------------------------------------------------------------

_VARIABLE_FIELDS = (
    "metadata.name",
    "metadata.namespace",
    "metadata.uid",
    "spec.nodeName",
    "spec.serviceAccountName",
    "status.hostIP",
    "status.hostIPs",
    "status.podIP",
    "status.podIPs",
)
FILE_FIELDS = ("metadata.annotations", "metadata.labels", "metadata.name", "metadata.namespace", "metadata.uid")
_KNOWN_FIELDS = (
    *_VARIABLE_FIELDS,
    *FILE_FIELDS,
    "spec.restartPolicy",
    "spec.schedulerName",
    "status.phase",
    "spec.host",
)
_RESOURCES = (
    "limits.cpu",
    "limits.ephemeral-storage",
    "limits.memory",
    "requests.cpu",
    "requests.ephemeral-storage",
    "requests.memory",
)
_SUBSCRIPT = re.compile(r"(.+?)\['(.*)'\]", re.DOTALL)
_SIZES = ("1", "1k", "1M", "1G", "1T", "1P", "1E", "1Ki", "1Mi", "1Gi", "1Ti", "1Pi", "1Ei")


def default_field_ref(source: api.EnvVarSource | api.DownwardAPIVolumeFile) -> None:
    if source.get("fieldRef") is not None and not source["fieldRef"].get("apiVersion"):
        source["fieldRef"]["apiVersion"] = "v1"


def field_ref(reference: api.ObjectFieldSelector, path: str, fields: tuple[str, ...]) -> list[Cause]:
    """Validates a reference to one of the pod's `fields`."""
    version, field_path = reference.get("apiVersion", ""), reference.get("fieldPath", "")
    if not version:
        return [missing(f"{path}.apiVersion")]
    if not field_path:
        return [missing(f"{path}.fieldPath")]
    if version != "v1":
        return [
            invalid(f"{path}.fieldPath", field_path, f"error converting fieldPath: unsupported pod version: {version}")
        ]
    match = _SUBSCRIPT.fullmatch(field_path) if field_path.endswith("']") else None
    if match:
        name, key = match.groups()
        if name not in ("metadata.annotations", "metadata.labels"):
            why = f"error converting fieldPath: field label does not support subscript: {field_path}"
            return [invalid(f"{path}.fieldPath", field_path, why)]
        label = key.lower() if name == "metadata.annotations" else key
        return [invalid(path, label, why) for why in check_qualified_name(label)]
    if field_path not in _KNOWN_FIELDS:
        return [
            invalid(
                f"{path}.fieldPath", field_path, f"error converting fieldPath: field label not supported: {field_path}"
            )
        ]
    field = "spec.nodeName" if field_path == "spec.host" else field_path  # its name before v1
    return [] if field in fields else [not_supported(f"{path}.fieldPath", field, fields)]


def resource_ref(reference: api.ResourceFieldSelector, path: str, *, in_volume: bool = False) -> Causes:
    """Validates a reference to a container's request or limit. With `in_volume`, containerName is required."""
    resource = reference.get("resource", "")
    huge = resource.startswith(("requests.hugepages-", "limits.hugepages-"))
    if in_volume and not reference.get("containerName"):
        yield missing(f"{path}.containerName")
    elif not resource:
        yield missing(f"{path}.resource")
    elif resource not in _RESOURCES and not huge:
        yield not_supported(f"{path}.resource", resource, _RESOURCES)
    divisor = canonical_quantity(reference.get("divisor") or "0")
    if divisor == "0" or (resource not in _RESOURCES and not huge):
        return
    what = resource.partition(".")[2]
    if what == "cpu":
        if divisor not in ("1m", "1"):
            why = "only divisor's values 1m and 1 are supported with the cpu resource"
            yield invalid(f"{path}.divisor", resource, why)
    elif divisor not in _SIZES:
        label = {"ephemeral-storage": "local ephemeral storage"}.get(what, "hugepages" if huge else what)
        why = f"only divisor's values {', '.join(_SIZES)} are supported with the {label} resource"
        yield invalid(f"{path}.divisor", resource, why)
