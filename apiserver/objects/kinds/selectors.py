"""Validates label selectors and node selectors.

Upstream: apimachinery/pkg/apis/meta/v1/validation, pkg/apis/core/validation.
"""

from __future__ import annotations

from apiserver.errors import Cause, Causes, StatusError
from apiserver.objects import api
from apiserver.objects.kinds.fields import check_each, dns_subdomain, label_name, label_value
from apiserver.objects.kinds.metadata import validate_labels
from apiserver.objects.meta import (
    NOTHING,
    LabelSelector,
    check_label_value,
    forbidden,
    invalid,
    label_selector_of,
    missing,
)

_NEED_VALUES = "must be specified when `operator` is 'In' or 'NotIn'"
_NO_VALUES = "may not be specified when `operator` is 'Exists' or 'DoesNotExist'"
_NOT_AN_OPERATOR = "not a valid selector operator"


def label_selector(selector: api.LabelSelector | None, path: str) -> list[Cause]:
    """Validates a meta/v1 LabelSelector; None is valid."""
    if not selector:
        return []
    causes = validate_labels(selector.get("matchLabels") or {}, f"{path}.matchLabels")
    for index, expression in enumerate(selector.get("matchExpressions") or ()):
        causes += validate_expression(expression, f"{path}.matchExpressions[{index}]", ())
    return causes


def parse_selector(selector: api.LabelSelector) -> tuple[LabelSelector, list[Cause]]:
    """Parses spec.selector, and returns it with its errors. An invalid selector matches nothing."""
    causes = label_selector(selector, "spec.selector")
    try:
        return (label_selector_of(selector) if not causes else NOTHING), causes
    except StatusError as error:
        return NOTHING, [invalid("spec.selector", selector, error.message)]


def node_selector(selector: api.NodeSelector, path: str) -> list[Cause]:
    """Validates the nodeSelectorTerms, of which one must match."""
    where = f"{path}.nodeSelectorTerms"
    terms = selector.get("nodeSelectorTerms") or ()
    if not terms:
        return [missing(where, "must have at least one node selector term")]
    return check_each(terms, where, node_term)


def node_term(term: api.NodeSelectorTerm, path: str, *, any_value: bool = False) -> Causes:
    """Validates a NodeSelectorTerm. With `any_value`, values need not be valid label values."""
    for index, expression in enumerate(term.get("matchExpressions") or ()):
        yield from validate_expression(
            expression, f"{path}.matchExpressions[{index}]", ("Gt", "Lt"), any_value=any_value
        )
    yield from check_each(term.get("matchFields"), f"{path}.matchFields", _validate_node_field)


def validate_expression(
    expression: api.LabelSelectorRequirement | api.NodeSelectorRequirement,
    path: str,
    comparisons: tuple[str, ...],
    *,
    any_value: bool = False,
) -> Causes:
    """Validates a selector requirement. `comparisons` are the allowed operators that compare with one number."""
    yield from validate_operator(expression, path, comparisons)
    yield from label_name(expression.get("key", ""), f"{path}.key")
    for position, value in enumerate(() if any_value else expression.get("values") or ()):
        yield from label_value(value, f"{path}.values[{position}]")


def validate_operator(
    expression: api.LabelSelectorRequirement | api.NodeSelectorRequirement, path: str, comparisons: tuple[str, ...]
) -> Causes:
    """Validates the operator of a requirement, and the number of its values."""
    operator, values = expression.get("operator", ""), expression.get("values") or ()
    if operator in ("In", "NotIn"):
        if not values:
            yield missing(f"{path}.values", _NEED_VALUES)
    elif operator in ("Exists", "DoesNotExist"):
        if values:
            yield forbidden(f"{path}.values", _NO_VALUES)
    elif operator in comparisons:
        if len(values) != 1:
            yield missing(f"{path}.values", "must be specified single value when `operator` is 'Lt' or 'Gt'")
    else:
        yield invalid(f"{path}.operator", operator, _NOT_AN_OPERATOR)


def _validate_node_field(field: api.NodeSelectorRequirement, path: str) -> Causes:
    operator, values = field.get("operator", ""), field.get("values") or ()
    if operator not in ("In", "NotIn"):
        yield invalid(f"{path}.operator", operator, _NOT_AN_OPERATOR)
    elif len(values) != 1:
        why = "must be only one value when `operator` is 'In' or 'NotIn' for node field selector"
        yield missing(f"{path}.values", why)
    if field.get("key") != "metadata.name":
        yield invalid(f"{path}.key", field.get("key", ""), "not a valid field selector key")
        return
    for position, value in enumerate(values):
        yield from dns_subdomain(value, f"{path}.values[{position}]")


# Maps each deprecated node label that has a successor to (the version that deprecated it, its successor).
DEPRECATED_LABELS = {
    "beta.kubernetes.io/arch": ("v1.14", "kubernetes.io/arch"),
    "beta.kubernetes.io/os": ("v1.14", "kubernetes.io/os"),
    "failure-domain.beta.kubernetes.io/region": ("v1.17", "topology.kubernetes.io/region"),
    "failure-domain.beta.kubernetes.io/zone": ("v1.17", "topology.kubernetes.io/zone"),
    "beta.kubernetes.io/instance-type": ("v1.17", "node.kubernetes.io/instance-type"),
}
_LABEL_WARNINGS = {
    **{label: f'deprecated since {since}; use "{new}" instead' for label, (since, new) in DEPRECATED_LABELS.items()},
    "app.kubernetes.io/created-by": "deprecated since v1.9",
    "scheduler.alpha.kubernetes.io/preferAvoidPods": "deprecated since v1.22; use Taints and Tolerations instead",
    "node-role.kubernetes.io/master": 'use "node-role.kubernetes.io/control-plane" instead',
}


def deprecated_label_warning(label: str) -> str:
    """Returns the warning for a deprecated node label, or "" for other labels."""
    return _LABEL_WARNINGS.get(label, "")


def warnings_for_node_term(term: api.NodeSelectorTerm, path: str) -> list[str]:
    """Warns about deprecated labels, and about invalid label values, which only a preferred term can have."""
    warnings = []
    for index, expression in enumerate(term.get("matchExpressions") or ()):
        where, key = f"{path}.matchExpressions[{index}]", expression.get("key", "")
        if deprecated_label_warning(key):
            warnings.append(f"{where}.key: {key} is {deprecated_label_warning(key)}")
        for position, value in enumerate(expression.get("values") or ()):
            warnings += [f"{where}.values[{position}]: {value} is invalid, {why}" for why in check_label_value(value)]
    return warnings
