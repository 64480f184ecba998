"""Builds the Kubernetes objects that a load test writes: bench-0 … bench-N.

An annotation holds the timestamp and sequence number of the write. Write n goes to object n % objects. Each object is
created, updated twice and deleted, and then the cycle restarts.

An update is a merge patch of the annotation, which works for every kind. A deletion cannot carry a timestamp: it is
checked like all events, but has no latency.
"""

from __future__ import annotations

from typing import Any, NamedTuple

from kvcluster.bench.connections import LoadError
from kvcluster.bench.watching import format_header

WRITE_TIME_ANNOTATION = "kvcluster/written"
PADDING = "kvcluster/padding"
LABEL = "kvcluster-load"
SELECTOR = f"labelSelector={LABEL}%3Dtrue"
CYCLE = ("create", "update", "update", "delete")


class BenchResource(NamedTuple):
    group_path: str
    api_version: str
    kind: str
    fields: dict[str, Any]


RESOURCES = {
    "configmaps": BenchResource("/api/v1", "v1", "ConfigMap", {}),
    "secrets": BenchResource("/api/v1", "v1", "Secret", {}),
    "leases": BenchResource("/apis/coordination.k8s.io/v1", "coordination.k8s.io/v1", "Lease", {"spec": {}}),
    "pods": BenchResource(
        "/api/v1",
        "v1",
        "Pod",
        # No scheduler has this name, so the pod never runs.
        {"spec": {"schedulerName": "nobody", "containers": [{"name": "none", "image": "none"}]}},
    ),
}


def find_resource(name: str) -> BenchResource:
    """Returns a supported resource by name. Raises LoadError."""
    if name not in RESOURCES:
        raise LoadError(f"resource must be one of {', '.join(RESOURCES)}, not {name!r}")
    return RESOURCES[name]


def collection_path(resource: str, namespace: str) -> str:
    return f"{find_resource(resource).group_path}/namespaces/{namespace}/{resource}"


def object_name(number: int) -> str:
    return f"bench-{number}"


def verb_for_write(put: int, objects: int) -> str:
    return CYCLE[put // objects % len(CYCLE)]


def build_object(resource: str, name: str, written_ns: int, number: int, val_size: int) -> dict[str, Any]:
    kind = find_resource(resource)
    annotations = {WRITE_TIME_ANNOTATION: format_header(written_ns, number), PADDING: "x" * val_size}
    metadata = {"name": name, "labels": {LABEL: "true"}, "annotations": annotations}
    return {"apiVersion": kind.api_version, "kind": kind.kind, "metadata": metadata, **kind.fields}


def build_patch(written_ns: int, number: int) -> dict[str, Any]:
    return {"metadata": {"annotations": {WRITE_TIME_ANNOTATION: format_header(written_ns, number)}}}
