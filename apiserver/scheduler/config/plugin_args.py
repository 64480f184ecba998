"""Decodes and validates the arguments of the built-in plugins. The plugins' constructors define the defaults.

Upstream: pkg/scheduler/apis/config/validation/validation_pluginargs.go.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import pairwise
from typing import Any, Literal

from apiserver.errors import Cause, Causes
from apiserver.features import is_enabled
from apiserver.objects import api
from apiserver.objects.meta import (
    AnyObject,
    Object,
    at,
    check_label_value,
    check_qualified_name,
    child,
    duplicate,
    find_integer,
    forbidden,
    invalid,
    missing,
    not_supported,
)
from apiserver.scheduler.cache.affinity_terms import PREFERRED, REQUIRED
from apiserver.scheduler.config import decoded
from apiserver.scheduler.config.config_types import API_VERSION, decode_strictly, parse_duration_s

_STRATEGIES = ("LeastAllocated", "MostAllocated", "RequestedToCapacityRatio")
_OPERATORS = ("In", "NotIn", "Exists", "DoesNotExist", "Gt", "Lt")
_ACTIONS = ("DoNotSchedule", "ScheduleAnyway")


def decode_args(plugin: str, args: Any) -> Object:
    """Decodes the arguments of a plugin in VALIDATORS. Their apiVersion and kind are optional. Raises PluginError."""
    kind = f"{plugin}Args"
    if args is None or isinstance(args, dict):
        args = dict(args or {})
        args |= {"apiVersion": args.get("apiVersion") or API_VERSION, "kind": args.get("kind") or kind}
    return decode_strictly(args, kind)


def validate_qualified_name(name: str, path: str) -> list[Cause]:
    return [invalid(path, name, problem) for problem in check_qualified_name(name)]


def _in_range(settings: AnyObject, path: str, field: str, highest: int) -> Causes:
    if not 0 <= settings.get(field, 0) <= highest:
        yield invalid(child(path, field), settings[field], f"not in valid range [0, {highest}]")


def _default_preemption(args: Object, path: str) -> Causes:
    percentage, absolute = "minCandidateNodesPercentage", "minCandidateNodesAbsolute"
    yield from _in_range(args, path, percentage, 100)
    if args.get(absolute, 0) < 0:
        yield invalid(child(path, absolute), args[absolute], "not in valid range [0, inf)")
    if args.get(percentage) == args.get(absolute) == 0:
        for field, other in ((percentage, absolute), (absolute, percentage)):
            yield invalid(child(path, field), 0, f"cannot be zero at the same time as {other}")


def _dynamic_resources(args: Object, path: str) -> Causes:
    for field, min_s, rule in (("filterTimeout", 0, "zero or positive"), ("bindingTimeout", 1, "at least 1 second")):
        if field in args and parse_duration_s(args[field], child(path, field)) < min_s:
            yield invalid(child(path, field), args[field], f"must be {rule}")


def _inter_pod_affinity(args: Object, path: str) -> Causes:
    return _in_range(args, path, "hardPodAffinityWeight", 100)


def _node_affinity(args: decoded.NodeAffinityArgs, path: str) -> Causes:
    """Validates like nodeaffinity.NewNodeSelector, which is more lenient than the validation of pods."""
    affinity, path = args.get("addedAffinity", {}), child(path, "addedAffinity")
    for index, term in enumerate(affinity.get(REQUIRED, {}).get("nodeSelectorTerms") or ()):
        yield from _node_term(term, f"{path}.{REQUIRED}.nodeSelectorTerms[{index}]")
    for index, preferred in enumerate(affinity.get(PREFERRED, ())):
        if preferred.get("weight"):
            yield from _node_term(preferred.get("preference", {}), f"{path}.{PREFERRED}[{index}]")


def _node_term(term: api.NodeSelectorTerm, path: str) -> Causes:
    for index, expression in enumerate(term.get("matchExpressions", ())):
        yield from _requirement(expression, f"{path}.matchExpressions[{index}]")
    for index, field in enumerate(term.get("matchFields", ())):
        if field.get("operator") not in _OPERATORS[:2]:
            yield not_supported(f"{path}.matchFields[{index}].operator", field.get("operator", ""), _OPERATORS[:2])
        elif len(field.get("values", ())) != 1:
            yield invalid(f"{path}.matchFields[{index}].values", field.get("values"), "must have one element")


def _requirement(expression: api.NodeSelectorRequirement, path: str) -> Causes:
    """Validates like labels.NewRequirement."""
    key, operator, values = expression.get("key", ""), expression.get("operator", ""), expression.get("values", [])
    if operator not in _OPERATORS:
        yield not_supported(f"{path}.operator", operator, _OPERATORS)
        return
    if problems := check_qualified_name(key):
        yield invalid(f"{path}.key", key, "; ".join(problems))
    if operator in ("In", "NotIn") and not values:
        yield invalid(f"{path}.values", None, "for 'in', 'notin' operators, values set can't be empty")
    if operator in ("Exists", "DoesNotExist") and values:
        yield invalid(f"{path}.values", values, "values set must be empty for exists and does not exist")
    if operator in ("Gt", "Lt") and len(values) != 1:
        yield invalid(f"{path}.values", values or None, "for 'Gt', 'Lt' operators, exactly one value is required")
    for index, value in enumerate(values):
        if operator in ("Gt", "Lt") and find_integer(value) is None:
            yield invalid(f"{path}.values[{index}]", value, "for 'Gt', 'Lt' operators, the value must be an integer")
        if problems := check_label_value(value):
            yield invalid(f"{path}.values[{index}][{key}]", value, "; ".join(problems))


def _balanced_allocation(args: decoded.BalancedAllocationArgs, path: str) -> Causes:
    resources, path = args.get("resources", []), child(path, "resources")
    names = [resource.get("name", "") for resource in resources]
    for index, resource in enumerate(resources):
        if names[index] in names[:index]:
            yield duplicate(f"{path}[{index}].name", names[index])
        if resource.get("weight", 1) != 1:
            yield invalid(f"{path}[{index}].weight", resource["weight"], "must be 1")


def _resources_fit(args: decoded.NodeResourcesFitArgs, path: str) -> Causes:
    fields: tuple[Literal["ignoredResources", "ignoredResourceGroups"], ...] = (
        "ignoredResources",
        "ignoredResourceGroups",
    )
    for field in fields:
        for index, name in enumerate(args.get(field, ())):
            if field == "ignoredResourceGroups" and "/" in name:
                yield invalid(at(child(path, field), index), name, "resource group name can't contain '/'")
            yield from validate_qualified_name(name, at(child(path, field), index))
    if "scoringStrategy" in args:
        yield from _scoring_strategy(args["scoringStrategy"], child(path, "scoringStrategy"))


def _scoring_strategy(strategy: decoded.ScoringStrategy, path: str) -> Causes:
    if strategy.get("type") not in _STRATEGIES:
        yield not_supported(f"{path}.type", strategy.get("type", ""), _STRATEGIES)
    for index, resource in enumerate(strategy.get("resources", ())):
        if not 0 < resource.get("weight", 1) <= 100:
            rule = f"resource weight of {resource.get('name', '')} not in valid range (0, 100]"
            yield invalid(f"{path}.resources[{index}].weight", resource["weight"], rule)
    ratio, path = strategy.get("requestedToCapacityRatio"), f"{path}.requestedToCapacityRatio"
    if strategy.get("type") != "RequestedToCapacityRatio":
        if ratio is not None and is_enabled("UnusedScoringShapeRejected"):
            yield forbidden(path, "must be nil when type is not RequestedToCapacityRatio")
    elif ratio is None:
        yield missing(path, "must be specified when type is RequestedToCapacityRatio")
    elif "shape" not in ratio:
        yield missing(f"{path}.shape", "at least one point must be specified")
    else:
        yield from _shape(ratio["shape"], f"{path}.shape")


def _shape(points: list[decoded.ShapePoint], path: str) -> Causes:
    for index, (before, utilization) in enumerate(pairwise(point.get("utilization", 0) for point in points), 1):
        if before >= utilization:
            yield invalid(f"{path}[{index}].utilization", utilization, "values must be sorted in increasing order")
            break
    for index, point in enumerate(points):
        yield from _in_range(point, at(path, index), "utilization", 100)
        yield from _in_range(point, at(path, index), "score", 10)


def _topology_spread(args: decoded.PodTopologySpreadArgs, path: str) -> Causes:
    defaulting, constraints = args.get("defaultingType", "System"), args.get("defaultConstraints", ())
    if defaulting not in ("System", "List"):
        yield not_supported(child(path, "defaultingType"), defaulting, ("System", "List"))
    elif defaulting == "System" and constraints:
        yield invalid(child(path, "defaultingType"), defaulting, "when .defaultConstraints are not empty")
    seen = []
    for index, constraint in enumerate(constraints):
        where = at(child(path, "defaultConstraints"), index)
        key, action = constraint.get("topologyKey", ""), constraint.get("whenUnsatisfiable", "")
        if constraint.get("maxSkew", 0) <= 0:
            yield invalid(f"{where}.maxSkew", constraint.get("maxSkew", 0), "not in valid range (0, inf)")
        if not key:
            yield missing(f"{where}.topologyKey", "can not be empty")
        else:
            yield from validate_qualified_name(key, f"{where}.topologyKey")
        if not action:
            yield missing(f"{where}.whenUnsatisfiable", "can not be empty")
        elif action not in _ACTIONS:
            yield not_supported(f"{where}.whenUnsatisfiable", action, _ACTIONS)
        if "labelSelector" in constraint:
            rule = "constraint must not define a selector, as they deduced for each pod"
            yield forbidden(f"{where}.labelSelector", rule)
        if (key, action) in seen:
            yield duplicate(where, f"{{{key}, {action}}}")
        seen.append((key, action))


def _volume_binding(args: decoded.VolumeBindingArgs, path: str) -> Causes:
    if args.get("bindTimeoutSeconds", 0) < 0:
        rule = "invalid BindTimeoutSeconds, should not be a negative value"
        yield invalid(child(path, "bindTimeoutSeconds"), args["bindTimeoutSeconds"], rule)
    if is_enabled("StorageCapacityScoring"):
        yield from _shape(args.get("shape", []), child(path, "shape"))
    elif "shape" in args:
        rule = "unexpected field `shape`, remove it or turn on the feature gate StorageCapacityScoring"
        yield invalid(child(path, "shape"), args["shape"], rule)


VALIDATORS: dict[str, Callable[[Any, str], Causes]] = {
    "DefaultPreemption": _default_preemption,
    "DynamicResources": _dynamic_resources,
    "InterPodAffinity": _inter_pod_affinity,
    "NodeAffinity": _node_affinity,
    "NodeResourcesBalancedAllocation": _balanced_allocation,
    "NodeResourcesFit": _resources_fit,
    "PodTopologySpread": _topology_spread,
    "VolumeBinding": _volume_binding,
}
"""The built-in plugins that have arguments. The others ignore whatever `pluginConfig` gives them."""

IGNORED_ARGS = ("minCandidateNodesPercentage", "minCandidateNodesAbsolute", "filterTimeout")
"""The arguments that are validated but not passed to a plugin. docs/scheduler.md lists the differences."""
