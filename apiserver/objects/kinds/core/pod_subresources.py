"""The subresources pods/ephemeralcontainers and pods/resize (in-place resize), which update a pod's spec.

A resize can change the cpu and memory requests and limits of containers and of the pod as a whole. It cannot remove a
request or a limit.

Upstream: pkg/apis/core/validation (ValidatePodEphemeralContainersUpdate, ValidatePodResize), pkg/registry/core/pod.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Literal

from apiserver.errors import Cause
from apiserver.features import is_enabled
from apiserver.objects import api
from apiserver.objects.kinds.features import drop_on_update
from apiserver.objects.kinds.metadata import validate_metadata_update
from apiserver.objects.kinds.pod_template.container_lists import REGULAR_AND_INIT, RegularOrInit
from apiserver.objects.kinds.pod_template.resources import default_pod_resources, recorded_qos_class
from apiserver.objects.kinds.resource import SubresourceStrategy
from apiserver.objects.kinds.strategy import MutableObject, restore
from apiserver.objects.meta import Object, deep_copy, forbidden, invalid, parse_quantity
from apiserver.objects.semantics.references import MIRROR
from apiserver.objects.semantics.resources import POD_RESOURCES, resource_list_of

_REQUEST_METADATA = (
    "name",
    "namespace",
    "uid",
    "resourceVersion",
    "managedFields",
    "generateName",
    "deletionGracePeriodSeconds",
)


def _prepare_with(copy_fields: Callable[[api.PodSpec, api.PodSpec], None]) -> Callable[[api.Pod, api.Pod], None]:
    """Returns a prepare hook that restores the old pod, except for what `copy_fields(old spec, new spec)` copies."""

    def prepare(pod: MutableObject, old: api.Pod) -> None:
        kept = deep_copy(old)
        restore(kept["metadata"], pod["metadata"], *_REQUEST_METADATA)
        copy_fields(kept["spec"], pod.get("spec", {}))
        pod.clear()
        pod.update(kept)

    return prepare


# Ephemeral containers -------------------------------------------------------------------------------------------------


def _copy_ephemeral_containers(spec: api.PodSpec, new: api.PodSpec) -> None:
    restore(spec, new if new.get("ephemeralContainers") else {}, "ephemeralContainers")


def _check_supports_ephemeral(pod: api.Pod, old: api.Pod) -> list[Cause]:
    is_mirror = MIRROR in (old["metadata"].get("annotations") or {})
    return [forbidden("[]", "static pods do not support ephemeral containers")] if is_mirror else []


def _validate_ephemeral_containers(pod: api.Pod, old: api.Pod) -> list[Cause]:
    causes = validate_metadata_update(pod["metadata"], old["metadata"])
    path = "spec.ephemeralContainers"
    new = {container.get("name"): container for container in pod["spec"].get("ephemeralContainers") or ()}
    for container in old["spec"].get("ephemeralContainers") or ():
        name = container.get("name")
        if name not in new:
            causes.append(forbidden(path, f'existing ephemeral containers "{name}" may not be removed\n'))
        elif new[name] != container:
            causes.append(forbidden(path, f'existing ephemeral containers "{name}" may not be changed\n'))
    return causes


# Resizing -------------------------------------------------------------------------------------------------------------

_RESIZED = ("resources", "resizePolicy")
_QUANTITY_FIELDS: tuple[Literal["requests", "limits"], ...] = ("requests", "limits")
_ONLY_CPU_AND_MEMORY = "only cpu and memory resources"
_POD_LEVEL_FIXED = forbidden("[]", "pods with pod-level resources cannot be resized")
_POD_LEVEL_DISABLED = forbidden(
    "[]",
    "resize of pods with pod-level resources is forbidden when InPlacePodLevelResourcesVerticalScalingEnabled feature "
    "gate is disabled",
)


def _copy_resources(spec: api.PodSpec, new: api.PodSpec) -> None:
    if new.get("resources") is not None and is_enabled("InPlacePodLevelResourcesVerticalScaling"):
        spec["resources"] = new["resources"]  # otherwise preserved, for old clients that omit the field
    default_pod_resources(spec)
    for field in REGULAR_AND_INIT:
        for container, wanted in zip(spec.get(field) or (), new.get(field) or (), strict=True):
            if container.get("name") != wanted.get("name"):
                spec[field] = new[field]  # validation rejects it
                break
            restore(container, wanted, *_RESIZED)


def _prepare_resize(pod: api.Pod, old: api.Pod) -> None:
    """Prepares a resize. Does nothing if containers were added or removed, which validation rejects."""
    spec, before = pod["spec"], old["spec"]
    if all(len(spec.get(field) or ()) == len(before.get(field) or ()) for field in REGULAR_AND_INIT):
        _prepare_with(_copy_resources)(pod, old)


def _validate_container_order(spec: api.PodSpec, before: api.PodSpec) -> Iterator[Cause]:
    """Yields an error for containers that were added, removed, renamed or moved."""
    for field in REGULAR_AND_INIT:
        new, previous = spec.get(field) or [], before.get(field) or []
        if len(new) != len(previous):
            yield forbidden(f"spec.{field}", f"{field} may not be added or removed on resize")
            continue
        for index, (container, old) in enumerate(zip(new, previous, strict=True)):
            if container.get("name") != old.get("name"):
                yield forbidden(f"spec.{field}[{index}].name", f"{field} may not be renamed or reordered on resize")


def _has_pod_level_resources(*pods: api.Pod) -> bool:
    return any(resource_list_of(pod["spec"], field) for pod in pods for field in _QUANTITY_FIELDS)


def _check_supports_resize(pod: api.Pod, old: api.Pod) -> list[Cause]:
    if _has_pod_level_resources(pod, old) and not is_enabled("PodLevelResizeErrorNamesGate"):
        return [_POD_LEVEL_FIXED]
    if MIRROR in (old["metadata"].get("annotations") or {}):
        return [forbidden("[]", "static pods cannot be resized")]
    if (old["spec"].get("os") or {}).get("name") == "windows":
        return [forbidden("[]", "windows pods cannot be resized")]
    return []


def _validate_resize(pod: api.Pod, old: api.Pod) -> list[Cause]:
    spec, before = pod["spec"], old["spec"]
    causes = validate_metadata_update(pod["metadata"], old["metadata"])
    status = old.get("status") or {}
    if recorded_qos_class(spec) != (status.get("qosClass") or recorded_qos_class(before)):
        causes.append(
            invalid("spec", status.get("qosClass", ""), "Pod QOS Class may not change as a result of resizing")
        )
    running = [
        container_status
        for container_status in status.get("containerStatuses") or ()
        if "running" in (container_status.get("state") or {})
    ]
    if running and running[0].get("resources") is None:
        causes.append(forbidden("spec", "Pod running on node without support for resize"))
    if _has_pod_level_resources(pod, old):
        if not is_enabled("InPlacePodLevelResourcesVerticalScaling"):
            return [*causes, _POD_LEVEL_DISABLED]
        causes += _validate_pod_level_resize(spec.get("resources"), before.get("resources"))
    misplaced = list(_validate_container_order(spec, before))
    causes += misplaced or [
        cause for field in REGULAR_AND_INIT for cause in _validate_container_resize(spec, before, field)
    ]
    if not causes and not _has_pod_level_resources(pod, old) and spec.get("resources") != before.get("resources"):
        return [forbidden("spec", f"{_ONLY_CPU_AND_MEMORY} are mutable")]  # such as `resources: {}` in place of none
    return causes


def _validate_pod_level_resize(
    new: api.ResourceRequirements | None, old: api.ResourceRequirements | None
) -> Iterator[Cause]:
    """Validates a change of pod-level resources."""
    new, old = new or {}, old or {}
    yield from _validate_none_removed(new, old, "spec.resources", "pod-level resource")
    if _non_resizable(new) != _non_resizable(old):
        yield forbidden("spec", f"{_ONLY_CPU_AND_MEMORY} are mutable at pod-level")


def _validate_container_resize(spec: api.PodSpec, before: api.PodSpec, field: RegularOrInit) -> Iterator[Cause]:
    may_resize_init = is_enabled("InPlacePodVerticalScalingInitContainers")
    for index, (container, old) in enumerate(zip(spec.get(field) or (), before.get(field) or (), strict=True)):
        path = f"spec.{field}[{index}]"
        if field == "initContainers" and old.get("restartPolicy") != "Always" and not may_resize_init:
            if container != old:
                yield forbidden("spec", "resources for non-sidecar init containers are immutable")
            continue
        resources, previous = container.get("resources") or {}, old.get("resources") or {}
        yield from _validate_none_removed(resources, previous, f"{path}.resources", "resource")
        has_other_policy = (container.get("resizePolicy") or []) != (old.get("resizePolicy") or [])
        if has_other_policy or _changes_fixed_resources(resources, previous):
            if field == "containers":
                yield forbidden("spec", f"{_ONLY_CPU_AND_MEMORY} are mutable")
            elif may_resize_init:
                yield forbidden(path, f"{_ONLY_CPU_AND_MEMORY} for init or sidecar containers are mutable")
            else:
                yield forbidden("spec", f"{_ONLY_CPU_AND_MEMORY} for sidecar containers are mutable")
        is_plain_init = field == "initContainers" and old.get("restartPolicy") != "Always"
        if is_plain_init and container != old:
            why = "non-sidecar init containers with a resize policy of RestartContainer cannot be resized"
            policies = container.get("resizePolicy") or ()
            yield from (
                forbidden(path, why) for policy in policies if policy.get("restartPolicy") == "RestartContainer"
            )


def _changes_fixed_resources(new: api.ResourceRequirements, old: api.ResourceRequirements) -> bool:
    """Returns whether a resize of a container changes more than CPU and memory, as the cluster's version sees it."""
    fixed, before = _non_resizable(new), _non_resizable(old)
    if not is_enabled("ResizeKeepsClaims"):
        fixed["claims"] = []  # so any container that had claims is rejected
    ignores_new_lists = not is_enabled("ResizeChecksNewLists")
    return any(fixed[name] != before[name] for name in fixed if old.get(name) or not ignores_new_lists)


def _validate_none_removed(
    new: api.ResourceRequirements, old: api.ResourceRequirements, path: str, what: str
) -> Iterator[Cause]:
    for field in _QUANTITY_FIELDS:
        if any(name not in (new.get(field) or {}) for name in old.get(field) or ()):
            yield forbidden(f"{path}.{field}", f"{what} {field} cannot be removed")


def _non_resizable(resources: api.ResourceRequirements | None) -> Object:
    """Returns the resource fields that a resize cannot change."""
    given = resources or {}
    rest: Object = {
        field: {
            name: parse_quantity(quantity)
            for name, quantity in (given.get(field) or {}).items()
            if name not in POD_RESOURCES
        }
        for field in _QUANTITY_FIELDS
    }
    return {**rest, "claims": given.get("claims") or []}


SUBRESOURCE_STRATEGIES = {
    "ephemeralcontainers": SubresourceStrategy(
        drop_on_update(_prepare_with(_copy_ephemeral_containers), "Pod"),
        _validate_ephemeral_containers,
        check_supported=_check_supports_ephemeral,
    ),
    "resize": SubresourceStrategy(_prepare_resize, _validate_resize, check_supported=_check_supports_resize),
}
