"""Node declared features (status.declaredFeatures): kubelet features that a pod requires of its node.

Upstream: component-helpers/nodedeclaredfeatures.
"""

from __future__ import annotations

from collections.abc import Iterable

from apiserver.features import is_enabled
from apiserver.objects import api
from apiserver.objects.meta import AnyObject, Object

RESIZE_POD_LEVEL = "InPlacePodLevelResourcesVerticalScaling"
RESIZE_INIT_CONTAINERS = "InPlacePodVerticalScalingInitContainers"
RESTART_ALL_CONTAINERS = "RestartAllContainersOnContainerExits"


def declared_features_status() -> api.NodeStatus:
    """Returns the node status field with the features of this project's nodes, or {} if they declare none."""
    declared = [name for name in (RESIZE_POD_LEVEL, RESIZE_INIT_CONTAINERS, RESTART_ALL_CONTAINERS) if is_enabled(name)]
    return {"declaredFeatures": declared} if declared and is_enabled("NodeDeclaredFeatures") else {}


def required_features(spec: api.PodSpec) -> list[str]:
    """Returns the features that a node needs to run a pod with this spec."""
    for container in (*(spec.get("containers") or ()), *(spec.get("initContainers") or ())):
        rules = container.get("restartPolicyRules")
        if rules and any(rule.get("action") == "RestartAllContainers" for rule in rules):
            return [RESTART_ALL_CONTAINERS]
    return []


def features_to_resize(old: api.PodSpec, new: api.PodSpec) -> list[str]:
    """Returns the features that a node needs to resize a pod. `old` and `new` are specs with the same containers."""
    needed = []
    if _resources(old) != _resources(new):
        needed.append(RESIZE_POD_LEVEL)
    pairs = zip(old.get("initContainers") or (), new.get("initContainers") or (), strict=False)
    if any(
        container.get("restartPolicy") != "Always" and _resources(container) != _resources(other)
        for container, other in pairs
    ):
        needed.append(RESIZE_INIT_CONTAINERS)
    return needed


def missing_features(node: api.Node | Object, needed: Iterable[str]) -> list[str]:
    declared = (node.get("status") or {}).get("declaredFeatures") or ()
    return [feature for feature in needed if feature not in declared]


def _resources(holder: AnyObject) -> Object:
    return holder.get("resources") or {}
