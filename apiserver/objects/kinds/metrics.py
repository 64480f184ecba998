"""NodeMetrics and PodMetrics (metrics.k8s.io): the CPU and memory usage of nodes and pods, for `kubectl top`.

The versions v1 and v1beta1 have the same fields. In a real cluster an extension API server (metrics-server) serves them, so
they are not in the built-in catalog.

Upstream: k8s.io/metrics.
"""

from __future__ import annotations

from typing import Any

from apiserver.objects.kinds.resource import Resource

GROUP, VERSIONS = "metrics.k8s.io", ("v1", "v1beta1")
_STRING = {"type": "string"}
_USAGE = {"type": "object", "additionalProperties": {"x-kubernetes-int-or-string": True}}
_CONTAINER = {"type": "object", "properties": {"name": _STRING, "usage": _USAGE}}


def _declare(version: str, plural: str, kind: str, fields: dict[str, Any], *, namespaced: bool) -> Resource:
    schema = {"type": "object", "properties": {"timestamp": _STRING, "window": _STRING, **fields}}
    return Resource(
        group=GROUP,
        version=version,
        plural=plural,
        singular="",
        kind=kind,
        namespaced=namespaced,
        verbs=("get", "list"),
        schema_name=f"{GROUP}.{version}.{kind}",
        storage_prefix=f"/registry/{GROUP}/{plural}",
        openapi_schema=schema,
        is_custom=True,
        is_stored_as_json=True,
        is_virtual=True,
    )


METRICS = tuple(
    resource
    for version in VERSIONS
    for resource in (
        _declare(version, "nodes", "NodeMetrics", {"usage": _USAGE}, namespaced=False),
        _declare(
            version, "pods", "PodMetrics", {"containers": {"type": "array", "items": _CONTAINER}}, namespaced=True
        ),
    )
)
"""The resources of metrics.k8s.io, which `Catalog.with_custom_resources` adds to a catalog."""
