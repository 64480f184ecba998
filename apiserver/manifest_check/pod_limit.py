"""Stops a check whose manifests create too many pods.

A workload that asks for too many is refused at once. Other pods are counted as they are created, because no manifest tells their
number. For example, an HPA may scale a small Deployment up, and a quota may keep a large one small.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import Any, NoReturn

from apiserver.client import Client, ManifestError, Object, controller_of, read_unshielded

MAX_PODS = 5000
MAX_PODS_PER_NODE = 200
"""The limit is the larger of `MAX_PODS` and this many for each node, which has room for 110."""
_REPLICATED = (
    ("apps/v1", "Deployment"),
    ("apps/v1", "ReplicaSet"),
    ("apps/v1", "StatefulSet"),
    ("v1", "ReplicationController"),
)


def check_own_numbers(objects: Sequence[Object], nodes: int) -> None:
    """Raises ManifestError for a workload that asks for more pods than the limit, unless a quota may keep it small."""
    with_quota = {
        str(_read(obj, "metadata", "namespace") or "default") for obj in objects if obj["kind"] == "ResourceQuota"
    }
    for obj in objects:
        count = _count_own_pods(obj)
        if count > _find_limit(nodes) and str(_read(obj, "metadata", "namespace") or "default") not in with_quota:
            raise _build_error(nodes, count, f"{obj['kind'].lower()}/{_read(obj, 'metadata', 'name')}")


def _count_own_pods(obj: Object) -> int:
    """Returns how many pods a manifest, which may be invalid, wants at the same time."""
    kind = obj["apiVersion"], obj["kind"]
    if kind in _REPLICATED:
        numbers = [_read(obj, "spec", "replicas")]
    elif kind in (("batch/v1", "Job"), ("batch/v1", "CronJob")) and not _read(obj, "spec", "suspend"):
        job = obj if obj["kind"] == "Job" else _read(obj, "spec", "jobTemplate")
        parallelism, completions = _read(job, "spec", "parallelism"), _read(job, "spec", "completions")
        numbers = [parallelism, parallelism if completions is None else completions]
    else:
        return 0
    return min(number if isinstance(number, int) else 0 for number in numbers)


def _read(value: Any, *path: str) -> Any:
    for field in path:
        value = value.get(field) if isinstance(value, dict) else None
    return value


def _find_limit(nodes: int) -> int:
    return max(MAX_PODS, MAX_PODS_PER_NODE * nodes)


def _build_error(nodes: int, count: int, workload: str) -> ManifestError:
    return ManifestError(
        f"the manifests create more than {_find_limit(nodes):,} pods, which is the limit of `apiserver try` "
        f"with --nodes {nodes}; {count:,} of them belong to {workload}"
    )


async def enforce_pod_limit(client: Client, nodes: int) -> NoReturn:
    """Raises ManifestError as soon as more pods have been created than the limit allows."""
    limit = _find_limit(nodes)
    owners: dict[str, str] = {}  # by the UID of the pod
    while True:  # the server may end a watch
        async with await client.watch("pods", metadata_only=True, bookmarks=False) as events:
            async for event in read_unshielded(events):  # a task for each event could not keep up with a burst
                owner = controller_of(event.object)
                name = f"{owner['kind'].lower()}/{owner['name']}" if owner else "no controller"
                owners[event.object["metadata"]["uid"]] = name
                if len(owners) > limit:
                    [(largest, count)] = Counter(owners.values()).most_common(1)
                    raise _build_error(nodes, count, largest)
