"""Matches pods to nodes: node selectors, node affinity, taints and tolerations.

A node selector matches if all requirements of one of its terms match; matchFields supports only metadata.name. A toleration
matches a taint if key, effect and value are equal; an empty key with the operator Exists matches every key, an empty effect every
effect.

Upstream: component-helpers/scheduling/corev1.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from apiserver.objects import api
from apiserver.objects.meta import AnyObject, Object, find_integer

HARD_EFFECTS = ("NoSchedule", "NoExecute")
"""The taint effects that prevent scheduling on a node."""

REQUIRED: Final = "requiredDuringSchedulingIgnoredDuringExecution"
PREFERRED: Final = "preferredDuringSchedulingIgnoredDuringExecution"
"""The field names of required and preferred terms, in node affinity and in pod affinity."""

OWN_PREFIX = "nodes.kvcluster/"
"""The prefix of the annotations of this project's nodes."""
TOPOLOGY_LABELS = ("topology.kubernetes.io/zone", "topology.kubernetes.io/region")
"""The labels of a node that are copied to the pods that are bound to it."""


def is_external_node(node: api.Node | Object) -> bool:
    """Whether the node has joined with its own kubelet, and is not one of this project's nodes."""
    return not any(key.startswith(OWN_PREFIX) for key in node["metadata"].get("annotations") or ())


def topology_labels(labels: Mapping[str, str]) -> dict[str, str]:
    """Returns the topology labels that a pod inherits from its node."""
    return {label: labels[label] for label in TOPOLOGY_LABELS if label in labels}


def _compare(actual: str, wanted: str, greater: bool) -> bool:
    number, bound = find_integer(actual), find_integer(wanted)
    if number is None or bound is None:
        return False
    return number > bound if greater else number < bound


def _requirement_matches(requirement: api.NodeSelectorRequirement | Object, labels: dict[str, str]) -> bool:
    key = requirement.get("key", "")
    operator = requirement["operator"]
    values = requirement.get("values") or []
    actual = labels.get(key)
    match operator:
        case "In":
            return actual in values
        case "NotIn":
            return actual not in values
        case "Exists":
            return actual is not None
        case "DoesNotExist":
            return actual is None
        case "Gt" | "Lt":
            return actual is not None and len(values) == 1 and _compare(actual, values[0], operator == "Gt")
    return False


def term_matches(term: api.NodeSelectorTerm | Object, name: str, labels: dict[str, str]) -> bool:
    """Whether a NodeSelectorTerm matches the node. An empty term matches nothing, as in Kubernetes."""
    expressions, fields = term.get("matchExpressions") or [], term.get("matchFields") or []
    for expression in expressions:
        if not _requirement_matches(expression, labels):
            return False
    for field in fields:
        if not _requirement_matches(field, {"metadata.name": name}):
            return False
    return bool(expressions or fields)


def selector_matches(selector: api.NodeSelector | Object | None, name: str, labels: dict[str, str]) -> bool:
    """Whether a NodeSelector selects the node. None selects every node."""
    return not selector or any(term_matches(term, name, labels) for term in selector.get("nodeSelectorTerms") or ())


def node_matches(spec: api.PodSpec | Object, name: str, labels: dict[str, str]) -> bool:
    """Whether the nodeSelector and the required node affinity of a pod match the node."""
    if not (spec.get("nodeSelector") or {}).items() <= labels.items():
        return False
    affinity = (spec.get("affinity") or {}).get("nodeAffinity") or {}
    return selector_matches(affinity.get(REQUIRED), name, labels)


def affinity_node_names(spec: api.PodSpec | Object) -> list[str] | None:
    """Returns the node names that the required node affinity allows, as in a DaemonSet's pod. None means any node."""
    affinity = (spec.get("affinity") or {}).get("nodeAffinity") or {}
    needed = affinity.get(REQUIRED)
    if not needed:
        return None
    names: dict[str, None] = {}
    for term in needed.get("nodeSelectorTerms") or ():
        fields = [field for field in term.get("matchFields") or () if field.get("operator") == "In"]
        if not fields:
            return None
        for name in fields[0].get("values") or ():
            if all(name in (field.get("values") or ()) for field in fields[1:]):
                names[name] = None
    return list(names)


def toleration_matches(
    toleration: api.Toleration | api.DeviceToleration | Object, taint: api.Taint | api.DeviceTaint | Object
) -> bool:
    if toleration.get("effect") and toleration["effect"] != taint.get("effect"):
        return False
    key = toleration.get("key") or ""
    exists = toleration.get("operator") == "Exists"
    if not key:
        return exists
    if key != taint.get("key"):
        return False
    return exists or (toleration.get("value") or "") == (taint.get("value") or "")


def tolerates(
    tolerations: Iterable[api.Toleration | api.DeviceToleration | Object], taint: api.Taint | api.DeviceTaint | Object
) -> bool:
    return any(toleration_matches(toleration, taint) for toleration in tolerations)


def pod_affinity_terms(affinity: AnyObject) -> Iterator[api.PodAffinityTerm]:
    """Yields the required and preferred terms of podAffinity and podAntiAffinity."""
    for kind in ("podAffinity", "podAntiAffinity"):
        rules = affinity.get(kind) or {}
        yield from rules.get(REQUIRED) or ()
        for weighted in rules.get(PREFERRED) or ():
            yield weighted.get("podAffinityTerm", {})
