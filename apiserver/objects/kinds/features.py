"""Drops the fields of disabled feature gates, so that nothing can depend on them. features/gates.py lists the fields.

As in Kubernetes, an update keeps the fields of a gate if the stored object already uses one of them.

Upstream: the dropDisabledFields functions of the REST strategies, and pkg/api/pod/util.go.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import cache
from typing import Any, NamedTuple

from apiserver.features import GATES, FeatureSet, current_features
from apiserver.objects.meta import Object

_TYPES = {
    "JobSpec": "Job.spec CronJob.spec.jobTemplate.spec",
    "PodSpec": "Pod.spec PodTemplate.template.spec JobSpec.template.spec DaemonSet.spec.template.spec "
    "Deployment.spec.template.spec ReplicaSet.spec.template.spec ReplicationController.spec.template.spec "
    "StatefulSet.spec.template.spec",
    "Container": "PodSpec.initContainers.* PodSpec.containers.* PodSpec.ephemeralContainers.*",
    "Handler": "Container.livenessProbe Container.readinessProbe Container.startupProbe "
    "Container.lifecycle.postStart Container.lifecycle.preStop",
    "Volume": "PodSpec.volumes.*",
    "Projection": "Volume.projected.sources.*",
    "ContainerStatus": "Pod.status.initContainerStatuses.* Pod.status.containerStatuses.* "
    "Pod.status.ephemeralContainerStatuses.*",
    "Device": "ResourceSlice.spec.devices.*",
    "DeviceClaim": "ResourceClaim.spec.devices ResourceClaimTemplate.spec.spec.devices",
    "DeviceRequest": "DeviceClaim.requests.*.exactly DeviceClaim.requests.*.firstAvailable.*",
    "DeviceResult": "ResourceClaim.status.allocation.devices.results.*",
}
"""Maps each root type of a gated field's path to the paths at which that type occurs."""
_REMOVED = "Node.spec.configSource Node.status.config"
"""The fields of removed features, which are dropped in every version."""
_DROPPED_LATER = {
    "DRADeviceTaints": "DeviceRequest.tolerations",
    "DRAConsumableCapacity": "DeviceClaim.constraints.*.distinctAttribute",
}
"""Further fields of two gates, which 1.34 keeps although the gate is disabled."""

_ROOTS = frozenset(
    path.partition(".")[0]
    for paths in (_REMOVED, *_TYPES.values(), *(gate.fields for gate in GATES.values()))
    for path in paths.split()
)
"""The kinds and types at the root of a path."""

_Tree = dict[str, Any]
"""Maps the name of a field, or "*", to a subtree. A disabled field is mapped to the name of its gate instead."""


class _Use(NamedTuple):
    """A disabled field that is set in `holder`. `ancestors` are the lists and maps around `holder`, innermost first."""

    gate: str
    field: str
    holder: Object
    ancestors: tuple[Any, ...]


def has_gated_fields(kind: str) -> bool:
    """Returns whether some version or gate drops a field of the kind."""
    return kind in _ROOTS


def drop_on_create(prepare: Callable[[Any], None], kind: str) -> Callable[[Any], None]:
    """Returns a prepare_create hook that also drops the disabled fields."""

    def hook(obj: Object) -> None:
        if _compile_check(current_features(), kind)(obj, {}):
            _drop_unused(obj, {}, kind)
        prepare(obj)

    return hook


def drop_on_update(prepare: Callable[[Any, Any], None], kind: str) -> Callable[[Any, Any], None]:
    """Returns a prepare_update hook that also drops the disabled fields, unless the old object uses their gate."""

    def hook(obj: Object, old: Object) -> None:
        if _compile_check(current_features(), kind)(obj, old):
            _drop_unused(obj, old, kind)
        prepare(obj, old)

    return hook


def _drop_unused(obj: Object, old: Object, kind: str) -> None:
    """Drops the disabled fields of the gates that the old object does not use."""
    tree = _build_tree(current_features(), kind)
    kept = {use.gate for use in _find_uses(old, tree)}
    for use in _find_uses(obj, tree):
        if use.gate not in kept:
            _drop(use)


@cache
def _compile_check(features: FeatureSet, kind: str) -> Callable[[Object, Object], bool]:
    """Returns a function of (obj, old) that checks `obj` for disabled fields, skipping subtrees shared with `old`.

    Every write is checked, and few have such a field. Generated code is several times faster than `_find_uses`.
    """
    lines = ["def check(value0, old):", *_write_check(_build_tree(features, kind), 0, " "), " return False"]
    namespace: dict[str, Any] = {"__name__": __name__}
    exec(compile("\n".join(lines), f"<disabled fields of {kind}>", "exec"), namespace)  # noqa: S102 - from our own table
    return namespace["check"]


def _write_check(tree: _Tree, depth: int, indent: str) -> Iterator[str]:
    """Yields the statements that return True if the variable `value{depth}` has a field of the tree."""
    value, child = f"value{depth}", f"value{depth + 1}"
    for field, subtree in tree.items():
        if field == "*":
            yield f"{indent}for {child} in {value}.values() if type({value}) is dict else {value}:"
            yield f"{indent} if type({child}) is dict:"
            yield from _write_check(subtree, depth + 1, f"{indent}  ")
        elif type(subtree) is str:
            yield f"{indent}if {field!r} in {value}: return True"
        else:
            is_not_shared = "" if depth else f" and {child} is not old.get({field!r})"
            yield f"{indent}if {field!r} in {value} and ({child} := {value}[{field!r}]){is_not_shared}:"
            yield from _write_check(subtree, depth + 1, f"{indent} ")


@cache
def _build_tree(features: FeatureSet, kind: str) -> _Tree:
    """Returns the kind's disabled fields as one tree, so that one pass over an object finds all of them."""
    disabled = {name: gate.fields for name, gate in GATES.items() if gate.fields and not features.enabled[name]}
    if features.enabled["DisabledClaimFieldsDropped"]:
        disabled |= {name: f"{disabled[name]} {path}" for name, path in _DROPPED_LATER.items() if name in disabled}
    disabled |= {path: path for path in _REMOVED.split()}
    tree: _Tree = {}
    paths = [(path.split("."), gate) for gate, fields in disabled.items() for path in expand_paths(fields, kind)]
    for (*parents, field), gate in sorted(paths, reverse=True):  # a disabled field replaces its own subtree
        node = tree
        for step in parents:
            node = node.setdefault(step, {})
        node[field] = gate
    return tree


def expand_paths(paths: str, kind: str) -> Iterator[str]:
    """Yields each place in an object of the kind where one of the paths occurs."""
    for path in paths.split():
        start, _, rest = path.partition(".")
        if start == kind:
            yield rest
        elif start in _TYPES:
            yield from (f"{prefix}.{rest}" for prefix in expand_paths(_TYPES[start], kind))


def _find_uses(obj: Object, tree: _Tree) -> list[_Use]:
    """Returns the fields of the tree that the object has."""
    uses = []
    pending: list[tuple[Any, _Tree, tuple[Any, ...]]] = [(obj, tree, ())]
    for value, node, ancestors in pending:
        for field, subtree in node.items():
            if field == "*":
                items = value.values() if type(value) is dict else value
                pending += [(item, subtree, (value, *ancestors)) for item in items if type(item) is dict]
            elif field not in value:
                continue
            elif type(subtree) is str:
                uses.append(_Use(subtree, field, value, ancestors))
            elif value[field]:
                pending.append((value[field], subtree, (value, *ancestors)))
    return [use for use in uses if not _is_sidecar_policy(use)]


def _is_sidecar_policy(use: _Use) -> bool:
    """Returns whether the field makes an init container a sidecar, which needs no gate."""
    if use.field != "restartPolicy":
        return False
    containers, spec, *_ = use.ancestors
    return containers is spec.get("initContainers") and use.holder["restartPolicy"] == "Always"


def _drop(use: _Use) -> None:
    """Removes the field and any entries that depend on it."""
    use.holder.pop(use.field, None)
    if use.gate == "ContainerStopSignals" and not use.holder:
        use.ancestors[0].pop("lifecycle", None)
    elif use.gate == "ImageVolume":
        spec, name = use.ancestors[1], use.holder.get("name")
        _remove_items(spec, "volumes", lambda volume: volume is use.holder)
        for field in ("initContainers", "containers", "ephemeralContainers"):
            for container in spec.get(field) or ():
                _remove_items(container, "volumeMounts", lambda mount: mount.get("name") == name)


def _remove_items(holder: Object, field: str, matches: Callable[[Object], bool]) -> None:
    """Removes the matching items from a list, and the list if it becomes empty."""
    if kept := [item for item in holder.pop(field, None) or () if not matches(item)]:
        holder[field] = kept
