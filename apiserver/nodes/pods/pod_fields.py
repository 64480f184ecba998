"""The downward API: the values of fieldRef and resourceFieldRef. Pure functions.

Upstream: pkg/fieldpath and pkg/api/v1/resource.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from decimal import ROUND_CEILING
from typing import NamedTuple

from apiserver.nodes.pods.container_fields import (
    SPEC_FIELDS,
)
from apiserver.objects import api
from apiserver.objects.meta import parse_quantity

_KEYED = re.compile(r"metadata\.(labels|annotations)\['(.*)'\]")


class DownwardApiSource(NamedTuple):
    """The inputs of the downward API. The node's `allocatable` resources are the default limits of containers."""

    pod: api.Pod
    pod_address: str
    host_address: str
    allocatable: Mapping[str, str]


def field_value(downward: DownwardApiSource, path: str) -> str:
    """Returns the value of a field such as "metadata.name". Raises ValueError for an unknown one."""
    metadata, spec = downward.pod["metadata"], downward.pod["spec"]
    keyed = _KEYED.fullmatch(path)
    if keyed is not None:
        entries = metadata.get("labels") if keyed[1] == "labels" else metadata.get("annotations")
        return str((entries or {}).get(keyed[2], ""))
    if path in ("metadata.labels", "metadata.annotations"):
        entries = (metadata.get("labels") if path == "metadata.labels" else metadata.get("annotations")) or {}
        return "\n".join(f"{name}={json.dumps(value, ensure_ascii=False)}" for name, value in sorted(entries.items()))
    values = {
        "metadata.name": metadata["name"],
        "metadata.namespace": metadata["namespace"],
        "metadata.uid": metadata["uid"],
        "spec.nodeName": spec.get("nodeName", ""),
        "spec.serviceAccountName": spec.get("serviceAccountName", ""),
        "status.podIP": downward.pod_address,
        "status.podIPs": downward.pod_address,
        "status.hostIP": downward.host_address,
        "status.hostIPs": downward.host_address,
    }
    if path not in values:
        raise ValueError(f"unsupported fieldPath: {path}")
    return str(values[path])


def resource_value(downward: DownwardApiSource, container: api.Container, reference: api.ResourceFieldSelector) -> str:
    """Returns a request or limit in units of the divisor, rounded up, such as "250" for 250m with divisor 1m."""
    kind, _, resource = reference["resource"].partition(".")
    resources = container.get("resources") or {}
    quantities = {"limits": resources.get("limits"), "requests": resources.get("requests")}.get(kind)
    quantity = (quantities or {}).get(resource)
    if quantity is None and kind == "limits":
        shared = (downward.pod["spec"].get("resources") or {}).get("limits") or {}
        quantity = shared.get(resource) or downward.allocatable.get(resource)
    divisor = parse_quantity(reference.get("divisor") or "1") or parse_quantity("1")
    return str(int((parse_quantity(quantity or "0") / divisor).to_integral_value(ROUND_CEILING)))


def find_container(pod: api.Pod, name: str) -> api.Container:
    """Returns the spec of the named container. Raises ValueError."""
    containers: list[api.Container] = [container for field in SPEC_FIELDS for container in pod["spec"].get(field) or ()]
    for container in containers:
        if container["name"] == name:
            return container
    raise ValueError(f"container {name} not found")
