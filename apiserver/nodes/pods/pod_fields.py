"""The downward API: the values of fieldRef and resourceFieldRef. Pure functions.

Upstream: pkg/fieldpath and pkg/api/v1/resource.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from decimal import ROUND_CEILING
from typing import NamedTuple

from apiserver.client import Object
from apiserver.objects.meta import parse_quantity

_KEYED = re.compile(r"metadata\.(labels|annotations)\['(.*)'\]")


class DownwardApiSource(NamedTuple):
    """The inputs of the downward API. The node's `allocatable` resources are the default limits of containers."""

    pod: Object
    pod_address: str
    host_address: str
    allocatable: Mapping[str, str]


def field_text(facts: DownwardApiSource, path: str) -> str:
    """The value of a field, such as "metadata.name". Raises ValueError for an unknown one."""
    metadata, spec = facts.pod["metadata"], facts.pod["spec"]
    keyed = _KEYED.fullmatch(path)
    if keyed is not None:
        return str((metadata.get(keyed[1]) or {}).get(keyed[2], ""))
    if path in ("metadata.labels", "metadata.annotations"):
        held = metadata.get(path.removeprefix("metadata.")) or {}
        return "\n".join(f"{name}={json.dumps(text, ensure_ascii=False)}" for name, text in sorted(held.items()))
    values = {
        "metadata.name": metadata["name"],
        "metadata.namespace": metadata["namespace"],
        "metadata.uid": metadata["uid"],
        "spec.nodeName": spec.get("nodeName", ""),
        "spec.serviceAccountName": spec.get("serviceAccountName", ""),
        "status.podIP": facts.pod_address,
        "status.podIPs": facts.pod_address,
        "status.hostIP": facts.host_address,
        "status.hostIPs": facts.host_address,
    }
    if path not in values:
        raise ValueError(f"unsupported fieldPath: {path}")
    return str(values[path])


def resource_text(facts: DownwardApiSource, container: Object, reference: Object) -> str:
    """A request or limit of the container, in units of the divisor and rounded up, such as "250" for 250m with divisor 1m."""
    kind, _, resource = reference["resource"].partition(".")
    resources = container.get("resources") or {}
    given = (resources.get(kind) or {}).get(resource)
    if given is None and kind == "limits":
        shared = (facts.pod["spec"].get("resources") or {}).get("limits") or {}
        given = shared.get(resource) or facts.allocatable.get(resource)
    divisor = parse_quantity(reference.get("divisor") or "1") or parse_quantity("1")
    return str(int((parse_quantity(given or "0") / divisor).to_integral_value(ROUND_CEILING)))


def find_container(pod: Object, name: str) -> Object:
    """The container's spec. Raises ValueError."""
    fields = ("containers", "initContainers", "ephemeralContainers")
    containers: list[Object] = [each for field in fields for each in pod["spec"].get(field) or ()]
    for container in containers:
        if container["name"] == name:
            return container
    raise ValueError(f"container {name} not found")
