"""The environment variables of a container.

Variables come from Services, then envFrom, then env; later ones replace earlier ones. `$(NAME)` in a value, the command or the
arguments is replaced by the value of an earlier variable; `$$(NAME)` becomes the text "$(NAME)".

Upstream: pkg/kubelet/kubelet_pods.go and pkg/kubelet/envvars.
"""

from __future__ import annotations

import re
from base64 import b64decode
from collections.abc import Awaitable, Callable, Iterable, Mapping
from pathlib import Path

from apiserver.client import Object
from apiserver.nodes.pods.pod_fields import DownwardApiSource, field_text, find_container, resource_text
from apiserver.nodes.reports import os_error_text
from apiserver.nodes.runtimes import RuntimeFailure, read_beneath

MAX_BYTES = 1 << 20
"""The maximum size of an env file."""
_ENTRY = re.compile(
    r"[ \t]*(?:(?:#.*)?|(?P<name>[^=\s#](?:[^=\n]*[^=\s])?)=(?:'(?P<value>[^']*)'(?:[ \t]+#.*|[ \t]*)|[ \t]+(?:#.*)?))(?:\n|\Z)"
)

CONFIG_ERROR = "CreateContainerConfigError"
Find = Callable[[str, str, str], Awaitable[Object | None]]
"""(resource, namespace, name) → the object; None if there is none."""
_REFERENCE = re.compile(r"\$\$|\$\(([^()]*)\)")
_SOURCES = {
    "configMapKeyRef": ("configmaps", "configmap", "ConfigMap"),
    "configMapRef": ("configmaps", "configmap", "ConfigMap"),
    "secretKeyRef": ("secrets", "secret", "Secret"),
    "secretRef": ("secrets", "secret", "Secret"),
}


def expand(text: str, variables: Mapping[str, str]) -> str:
    """Replaces `$(NAME)`; unknown names stay as they are."""

    def replace(found: re.Match[str]) -> str:
        return "$" if found[1] is None else variables.get(found[1], found[0])

    return _REFERENCE.sub(replace, text)


def expand_sub_path(mount: Object, variables: Mapping[str, str]) -> str:
    """The path below a volume that a volumeMount shows; "": the whole volume. Raises RuntimeFailure if it is not allowed."""
    path = mount.get("subPath") or ""
    if mount.get("subPathExpr"):
        names = set(_REFERENCE.findall(mount["subPathExpr"])) - {""}
        if missing := sorted(name for name in names if not variables.get(name)):
            raise RuntimeFailure(CONFIG_ERROR, f"missing value for {', '.join(missing)}")
        path = expand(mount["subPathExpr"], variables)
    if path.startswith("/"):
        raise RuntimeFailure(CONFIG_ERROR, f"error SubPath `{path}` must not be an absolute path")
    if ".." in path.split("/"):
        raise RuntimeFailure(CONFIG_ERROR, f"unable to provision SubPath `{path}`: must not contain '..'")
    return path


async def build_environment(
    facts: DownwardApiSource,
    container: Object,
    services: Iterable[Object],
    find: Find,
    volumes: Mapping[str, Path] = {},
) -> dict[str, str]:
    """Builds a container's environment from the `services` of all namespaces and the pod's `volumes` directories.

    Raises RuntimeFailure if a referenced object, file or key does not exist.
    """
    variables = service_variables(facts.pod, services)
    for source in container.get("envFrom") or ():
        kind = "configMapRef" if "configMapRef" in source else "secretRef"
        held = await _data(facts.pod, kind, source[kind], find)
        variables |= {f"{source.get('prefix') or ''}{name}": text for name, text in (held or {}).items()}
    for variable in container.get("env") or ():
        reference = (variable.get("valueFrom") or {}).get("fileKeyRef")
        if reference is not None:
            text = _from_file(reference, volumes)
        else:
            text = await _value(facts, container, variable, variables, find)
        if text is not None:
            variables[variable["name"]] = text
    return variables


def _from_file(reference: Object, volumes: Mapping[str, Path]) -> str | None:
    """A variable from a file in a volume; None if it is optional and missing."""
    key, path = reference["key"], reference["path"]
    try:
        content = read_beneath(str(volumes[reference["volumeName"]]), path.lstrip("/"), MAX_BYTES)
        text = find_variable(content.decode("utf-8", "replace"), key)
    except FileNotFoundError:
        text = None
    except (OSError, ValueError) as error:
        why = os_error_text(error) if isinstance(error, OSError) else str(error)
        raise RuntimeFailure(CONFIG_ERROR, f"couldn't parse env file: {why}") from error
    if text is None and not reference.get("optional"):
        raise RuntimeFailure(CONFIG_ERROR, f'environment variable key "{key}" not found in file "{path}"')
    return text


async def _value(
    facts: DownwardApiSource, container: Object, variable: Object, variables: Mapping[str, str], find: Find
) -> str | None:
    source = variable.get("valueFrom")
    if not source:
        return expand(variable.get("value") or "", variables)
    try:
        if "fieldRef" in source:
            return field_text(facts, source["fieldRef"]["fieldPath"])
        if "resourceFieldRef" in source:
            reference = source["resourceFieldRef"]
            name = reference.get("containerName")
            return resource_text(facts, find_container(facts.pod, name) if name else container, reference)
    except ValueError as error:
        raise RuntimeFailure(CONFIG_ERROR, str(error)) from None
    ((kind, reference),) = source.items()
    if kind not in _SOURCES:
        raise RuntimeFailure(CONFIG_ERROR, f"the source {kind} of variable {variable['name']} is not supported")
    held = await _data(facts.pod, kind, reference, find)
    if held is None or reference["key"] in held:
        return None if held is None else held[reference["key"]]
    if reference.get("optional"):
        return None
    where = f"{_SOURCES[kind][2]} {facts.pod['metadata']['namespace']}/{reference['name']}"
    raise RuntimeFailure(CONFIG_ERROR, f"couldn't find key {reference['key']} in {where}")


async def _data(pod: Object, kind: str, reference: Object, find: Find) -> dict[str, str] | None:
    """The data of a ConfigMap or Secret; None if it does not exist and is optional."""
    resource, called, _ = _SOURCES[kind]
    found = await find(resource, pod["metadata"]["namespace"], reference["name"])
    if found is None:
        if reference.get("optional"):
            return None
        raise RuntimeFailure(CONFIG_ERROR, f'{called} "{reference["name"]}" not found')
    held: dict[str, str] = found.get("data") or {}
    if called == "secret":
        return {name: b64decode(text).decode("utf-8", "replace") for name, text in held.items()}
    return held


def service_variables(pod: Object, services: Iterable[Object]) -> dict[str, str]:
    """Variables such as WEB_SERVICE_HOST, for the Services with an address in the pod's namespace, and for the API server."""
    variables: dict[str, str] = {}
    namespace, has_links = pod["metadata"]["namespace"], pod["spec"].get("enableServiceLinks", True)
    for service in sorted(services, key=lambda service: service["metadata"]["namespace"] == namespace):
        metadata, address = service["metadata"], service["spec"].get("clusterIP")
        is_api_server = (metadata["namespace"], metadata["name"]) == ("default", "kubernetes")
        is_linked = is_api_server or (has_links and metadata["namespace"] == namespace)
        ports = service["spec"].get("ports") or ()
        if address in (None, "", "None") or not ports or not is_linked:
            continue
        name = _variable(metadata["name"])
        first = ports[0]
        variables[f"{name}_SERVICE_HOST"] = address
        variables[f"{name}_SERVICE_PORT"] = str(first["port"])
        variables |= {
            f"{name}_SERVICE_PORT_{_variable(each['name'])}": str(each["port"]) for each in ports if each.get("name")
        }
        variables[f"{name}_PORT"] = f"{_protocol(first)}://{address}:{first['port']}"
        for port in ports:
            prefix = f"{name}_PORT_{port['port']}_{_protocol(port).upper()}"
            variables[prefix] = f"{_protocol(port)}://{address}:{port['port']}"
            variables |= {
                f"{prefix}_PROTO": _protocol(port),
                f"{prefix}_PORT": str(port["port"]),
                f"{prefix}_ADDR": address,
            }
    return variables


def _variable(name: str) -> str:
    return name.upper().replace("-", "_")


def _protocol(port: Object) -> str:
    return str(port.get("protocol") or "TCP").lower()


def find_variable(text: str, name: str) -> str | None:
    """The value of a variable in a file with lines like NAME='value' (fileKeyRef), whose values may have several lines.

    Returns None if the file does not have the variable. Raises ValueError for an invalid line. Source of the format: Kubernetes
    pkg/kubelet/util/env.
    """
    position = 0
    while position < len(text):
        entry = _ENTRY.match(text, position)
        if entry is None:
            line = text.count("\n", 0, position) + 1
            raise ValueError(f"invalid environment variable format at line {line}: expected NAME='value'")
        if entry["name"] == name:
            return entry["value"] or ""
        position = entry.end()
    return None
