"""Drops the fields of feature gates that are disabled by default, so that nothing can depend on them.

As in Kubernetes, an update keeps such a field if the stored object already uses it.

Upstream: the dropDisabledFields functions of the REST strategies, and pkg/api/pod/util.go.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from apiserver.objects.meta import Object

_POD_FIELDS = (
    "schedulingGroup",
    "initContainers.*.lifecycle.stopSignal",
    "containers.*.lifecycle.stopSignal",
)  # fmt: skip
_POD_SPECS = {
    "Pod": "spec", "PodTemplate": "template.spec", "CronJob": "spec.jobTemplate.spec.template.spec",
    **dict.fromkeys(
        ("DaemonSet", "Deployment", "Job", "ReplicaSet", "ReplicationController", "StatefulSet"), "spec.template.spec"
    ),
}  # fmt: skip
_DEVICE_CLAIM = (
    "devices.requests.*.exactly.derivedAttributes",
    "devices.requests.*.firstAvailable.*.derivedAttributes",
)
_DISABLED: Mapping[str, tuple[str, ...]] = {
    "CSIDriver": ("spec.preventPodSchedulingIfMissing",),
    "EndpointSlice": ("endpoints.*.deprecatedTopology",),  # replaced by nodeName and zone
    "Lease": ("spec.strategy", "spec.preferredHolder"),
    "Node": ("spec.configSource", "status.config"),
    "ResourceClaim": (
        *(f"spec.{field}" for field in _DEVICE_CLAIM),
        "status.allocation.devices.results.*.skipNodeOperations",
    ),
    "ResourceClaimTemplate": tuple(f"spec.spec.{field}" for field in _DEVICE_CLAIM),
    "ResourceSlice": (
        "spec.partitionTypeAttribute",
        "spec.skipNodeOperations",
        "spec.devices.*.nodeAllocatableResources",
        "spec.devices.*.consumesCounters.*.compatibilityGroups",
        *(f"spec.devices.*.attributes.*.{kind}" for kind in ("bools", "ints", "strings", "versions")),
    ),
}
"""Maps each kind to the paths of its disabled fields. "*" stands for all items of a list or map."""


def disabled_fields(kind: str) -> tuple[tuple[str, ...], ...]:
    """Returns the paths of the kind's fields whose feature gates are disabled."""
    pod = _POD_SPECS.get(kind)
    paths = (*_DISABLED.get(kind, ()), *((f"{pod}.{field}" for field in _POD_FIELDS) if pod else ()))
    return tuple(tuple(path.split(".")) for path in paths)


def drop_on_create(
    prepare: Callable[[Object], None], disabled: tuple[tuple[str, ...], ...]
) -> Callable[[Object], None]:
    """Returns a prepare_create hook that also drops the disabled fields."""

    def hook(obj: Object) -> None:
        for path in disabled:
            _drop(obj, path)
        prepare(obj)

    return hook


def drop_on_update(
    prepare: Callable[[Object, Object], None], disabled: tuple[tuple[str, ...], ...]
) -> Callable[[Object, Object], None]:
    """Returns a prepare_update hook that also drops the disabled fields, unless the old object has them."""

    def hook(obj: Object, old: Object) -> None:
        for path in disabled:
            if obj.get(path[0]) is not old.get(path[0]) and _has(obj, path) and not _has(old, path):
                _drop(obj, path)
        prepare(obj, old)

    return hook


def _drop(obj: Object, path: tuple[str, ...]) -> None:
    """Removes the field at `path`. A `lifecycle` that becomes empty is removed too."""
    for holder in _parent_objects(obj, path):
        if holder.pop(path[-1], None) is not None and not holder and path[-2] == "lifecycle":
            _drop(obj, path[:-1])


def _has(obj: Object, path: tuple[str, ...]) -> bool:
    return any(path[-1] in holder for holder in _parent_objects(obj, path))


def _parent_objects(obj: Object, path: tuple[str, ...]) -> list[Object]:
    """Returns the objects that may contain the last field of the path."""
    found: list[Any] = [obj]
    for step in path[:-1]:
        if step == "*":
            found = [each for items in found for each in (items.values() if isinstance(items, dict) else items) if each]
        else:
            found = [holder[step] for holder in found if holder.get(step)]
        if not found:
            break
    return found
