"""Validation and warnings for scheduling constraints: affinity, tolerations and topology spread constraints.

Upstream: pkg/apis/core/validation, pkg/api/pod/warnings.go.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Literal

from apiserver.errors import Cause, Causes
from apiserver.features import is_enabled
from apiserver.objects import api
from apiserver.objects.kinds.enums import enum
from apiserver.objects.kinds.fields import POSITIVE, choice, dns_label, label_name
from apiserver.objects.kinds.selectors import (
    deprecated_label_warning,
    label_selector,
    node_selector,
    node_term,
    warnings_for_node_term,
)
from apiserver.objects.meta import (
    check_label_value,
    check_qualified_name,
    duplicate,
    forbidden,
    invalid,
    missing,
    not_supported,
)
from apiserver.objects.semantics.nodes import PREFERRED, REQUIRED

TAINT_EFFECTS = enum("v1.TaintEffect")

_POD_AFFINITIES: tuple[Literal["podAffinity", "podAntiAffinity"], ...] = ("podAffinity", "podAntiAffinity")


def validate_tolerations(given: list[api.Toleration], path: str) -> Causes:
    for index, toleration in enumerate(given):
        key, operator = toleration.get("key", ""), toleration.get("operator", "")
        effect, value = toleration.get("effect", ""), toleration.get("value", "")
        if key:
            if check_qualified_name(key):
                yield from label_name(key, f"{path}[{index}].key")
        elif operator != "Exists":
            why = 'operator must be Exists when `key` is empty, which means "match all values and all keys"'
            yield invalid(f"{path}[{index}].operator", operator, why)
        if effect != "NoExecute" and toleration.get("tolerationSeconds") is not None:
            why = "effect must be 'NoExecute' when `tolerationSeconds` is set"
            yield invalid(f"{path}[{index}].effect", effect, why)
        if operator == "Exists":
            if value:
                why = "value must be empty when `operator` is 'Exists'"
                yield invalid(f"{path}[{index}].operator", value, why)
        elif operator in ("", "Equal"):
            problems = check_label_value(value) if value else ()
            if problems:
                yield invalid(f"{path}[{index}].operator", value, ";".join(problems))
        elif operator in ("Lt", "Gt") and is_enabled("ComparingTolerationsListed"):
            yield not_supported(f"{path}[{index}].operator", operator, ("Equal", "Exists", "Lt", "Gt"))
        else:
            yield not_supported(f"{path}[{index}].operator", operator, ("Equal", "Exists"))
        if effect and effect not in TAINT_EFFECTS:
            yield not_supported(f"{path}[{index}].effect", effect, TAINT_EFFECTS)


def validate_affinity(given: api.Affinity, path: str) -> Causes:
    nodes = given.get("nodeAffinity")
    if nodes:
        where = f"{path}.nodeAffinity"
        if nodes.get(REQUIRED) is not None:
            yield from node_selector(nodes[REQUIRED], f"{where}.{REQUIRED}")
        for index, preferred in enumerate(nodes.get(PREFERRED) or ()):
            location = f"{where}.{PREFERRED}[{index}]"
            yield from _validate_weight(preferred, location)
            yield from node_term(preferred.get("preference") or {}, f"{location}.preference", any_value=True)
    for kind in _POD_AFFINITIES:
        pods = given.get(kind) or {}
        for index, term in enumerate(pods.get(REQUIRED) or ()):
            yield from _validate_pod_term(term, f"{path}.{kind}.{REQUIRED}[{index}]")
        for index, weighted in enumerate(pods.get(PREFERRED) or ()):
            location = f"{path}.{kind}.{PREFERRED}[{index}]"
            yield from _validate_weight(weighted, location)
            yield from _validate_pod_term(weighted.get("podAffinityTerm") or {}, f"{location}.podAffinityTerm")


def _validate_weight(weighted: api.PreferredSchedulingTerm | api.WeightedPodAffinityTerm, path: str) -> list[Cause]:
    weight = weighted.get("weight", 0)
    return [] if 1 <= weight <= 100 else [invalid(f"{path}.weight", weight, "must be in the range 1-100")]


def _validate_pod_term(term: api.PodAffinityTerm, path: str) -> list[Cause]:
    causes = label_selector(term.get("labelSelector"), f"{path}.labelSelector")
    causes += label_selector(term.get("namespaceSelector"), f"{path}.namespaceSelector")
    for name in term.get("namespaces") or ():
        causes += dns_label(name, f"{path}.namespace")
    causes += _validate_match_keys(term, path, term.get("mismatchLabelKeys") or ())
    return causes + _validate_topology_key(term, path)


def _validate_topology_key(holder: api.PodAffinityTerm, path: str) -> list[Cause]:
    key = holder.get("topologyKey", "")
    causes = [] if key else [missing(f"{path}.topologyKey", "can not be empty")]
    return causes + label_name(key, f"{path}.topologyKey")


def _validate_match_keys(
    term: api.PodAffinityTerm | api.TopologySpreadConstraint, path: str, mismatch_keys: Sequence[str] = ()
) -> Causes:
    """Validates matchLabelKeys and mismatchLabelKeys, which add the pod's own labels to the selector.

    For a new pod, these keys have already been added to matchExpressions. A key that appears twice was therefore also
    in the selector that the client sent.
    """
    for field, keys in (("matchLabelKeys", term.get("matchLabelKeys") or ()), ("mismatchLabelKeys", mismatch_keys)):
        if keys and term.get("labelSelector") is None:
            yield forbidden(f"{path}.{field}", "must not be specified when labelSelector is not set")
            continue
        for index, key in enumerate(keys):
            yield from label_name(key, f"{path}.{field}[{index}]")
    selector = term.get("labelSelector") or {}
    match_keys = {key: index for index, key in enumerate(term.get("matchLabelKeys") or ())}
    seen = set(selector.get("matchLabels") or ())
    for expression in selector.get("matchExpressions") or ():
        key = expression.get("key", "")
        if key in seen and key in match_keys:
            why = "exists in both matchLabelKeys and labelSelector"
            yield invalid(f"{path}[{match_keys[key]}]", key, why)
        seen.add(key)
    mismatched = frozenset(mismatch_keys)
    for index, key in enumerate(term.get("matchLabelKeys") or ()):
        if key in mismatched:
            yield invalid(f"{path}.matchLabelKeys[{index}]", key, "exists in both matchLabelKeys and mismatchLabelKeys")


def validate_spread(constraints: list[api.TopologySpreadConstraint], path: str) -> Causes:
    kinds = [(entry.get("topologyKey", ""), entry.get("whenUnsatisfiable", "")) for entry in constraints]
    last_indexes = {kind: index for index, kind in enumerate(kinds)}
    for index, constraint in enumerate(constraints):
        where, min_domains = f"{path}[{index}]", constraint.get("minDomains")
        skew, action = constraint.get("maxSkew", 0), constraint.get("whenUnsatisfiable", "")
        if skew <= 0:
            yield invalid(f"{where}.maxSkew", skew, POSITIVE)
        if not constraint.get("topologyKey"):
            yield missing(f"{where}.topologyKey", "can not be empty")
        if action not in enum("v1.UnsatisfiableConstraintAction"):
            yield not_supported(f"{where}.whenUnsatisfiable", action, enum("v1.UnsatisfiableConstraintAction"))
        if last_indexes[kinds[index]] != index:
            yield duplicate(f"{where}.{{topologyKey, whenUnsatisfiable}}", f"{{{', '.join(kinds[index])}}}")
        if min_domains is not None:
            if min_domains <= 0:
                yield invalid(f"{where}.minDomains", min_domains, POSITIVE)
            if action != "DoNotSchedule":
                why = f"can only use minDomains if whenUnsatisfiable=DoNotSchedule, not {action}"
                yield invalid(f"{where}.minDomains", min_domains, why)
        for field in ("nodeAffinityPolicy", "nodeTaintsPolicy"):
            yield from choice(constraint.get(field), f"{where}.{field}", enum("v1.NodeInclusionPolicy"), nullable=True)
        yield from _validate_match_keys(constraint, where)
        yield from label_selector(constraint.get("labelSelector"), f"{where}.labelSelector")


# Warnings -------------------------------------------------------------------------------------------------------------

_NO_POD = "a null labelSelector results in matching no pod"


def warnings_for_node_selection(spec: api.PodSpec, path: str) -> list[str]:
    """Returns warnings for nodeSelector, node affinity and topology spread constraints."""
    if not ("nodeSelector" in spec or "affinity" in spec or "topologySpreadConstraints" in spec):
        return []
    selector = spec.get("nodeSelector") or {}
    warnings = [
        f"{path}.nodeSelector[{key}]: {deprecated_label_warning(key)}"
        for key in selector
        if deprecated_label_warning(key)
    ]
    affinity, where = (spec.get("affinity") or {}).get("nodeAffinity") or {}, f"{path}.affinity.nodeAffinity"
    for index, term in enumerate((affinity.get(REQUIRED) or {}).get("nodeSelectorTerms") or ()):
        warnings += warnings_for_node_term(term, f"{where}.{REQUIRED}.nodeSelectorTerms[{index}]")
    for index, preferred in enumerate(affinity.get(PREFERRED) or ()):
        term = preferred.get("preference") or {}
        warnings += warnings_for_node_term(term, f"{where}.{PREFERRED}[{index}].preference")
    for index, constraint in enumerate(spec.get("topologySpreadConstraints") or ()):
        where, key = f"{path}.topologySpreadConstraints[{index}]", constraint.get("topologyKey", "")
        if deprecated_label_warning(key):
            warnings.append(f"{where}.topologyKey: {key} is {deprecated_label_warning(key)}")
        if constraint.get("labelSelector") is None:
            warnings.append(f"{where}.labelSelector: {_NO_POD}")
    return warnings


def warnings_for_pod_affinity(affinity: api.Affinity, path: str) -> list[str]:
    """Returns warnings for affinity and anti-affinity to other pods."""
    warnings = []
    for kind in _POD_AFFINITIES:
        rules = affinity.get(kind) or {}
        for index, term in enumerate(rules.get(REQUIRED) or ()):
            if term.get("labelSelector") is None:
                warnings.append(f"{path}.{kind}.{REQUIRED}[{index}].labelSelector: {_NO_POD}")
        for index, weighted in enumerate(rules.get(PREFERRED) or ()):
            if (weighted.get("podAffinityTerm") or {}).get("labelSelector") is None:
                warnings.append(f"{path}.{kind}.{PREFERRED}[{index}].podAffinityTerm.labelSelector: {_NO_POD}")
    return warnings
