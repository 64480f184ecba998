"""authorization.k8s.io/v1: access reviews and rules reviews, which check permissions and are never stored.

Upstream: pkg/registry/authorization.
"""

from __future__ import annotations

from collections.abc import Iterator

from apiserver.errors import Causes, StatusError
from apiserver.objects import api
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.selectors import validate_expression, validate_operator
from apiserver.objects.meta import Object, invalid, missing, parse_field_selector, parse_label_selector

_PARSERS = {"fieldSelector": parse_field_selector, "labelSelector": parse_label_selector}
_OPERATORS = ("In", "NotIn", "Exists", "DoesNotExist")


def _selectors(spec: api.SelfSubjectAccessReviewSpec | Object) -> list[tuple[str, api.LabelSelectorAttributes]]:
    """Returns the selectors that are set. The two types have the same fields."""
    attributes = spec.get("resourceAttributes") or {}
    selectors = (("fieldSelector", attributes.get("fieldSelector")), ("labelSelector", attributes.get("labelSelector")))
    return [(name, selector) for name, selector in selectors if selector is not None]


def validate_selectors(spec: api.SelfSubjectAccessReviewSpec) -> Causes:
    """Validates the selectors in the spec of an access review. An unknown operator is allowed, for newer clients."""
    for name, selector in _selectors(spec):
        path, raw, requirements = (
            f"spec.resourceAttributes.{name}",
            selector.get("rawSelector"),
            selector.get("requirements"),
        )
        if raw and requirements:
            yield invalid(f"{path}.rawSelector", raw, "may not specified at the same time as requirements")
        if not raw and not requirements:
            yield missing(f"{path}.requirements", f"when {path} is specified, requirements or rawSelector is required")
        for index, requirement in enumerate(requirements or ()):
            where = f"{path}.requirements[{index}]"
            if name == "fieldSelector" and not requirement.get("key"):
                yield missing(f"{where}.key", "must be specified")
            validate = validate_operator if name == "fieldSelector" else validate_expression
            yield from (cause for cause in validate(requirement, where, ()) if cause.field != f"{where}.operator")


def selector_errors(spec: api.SelfSubjectAccessReviewSpec | Object) -> Iterator[str]:
    """Yields a message for each valid selector that an authorizer cannot use in full."""
    for name, selector in _selectors(spec):
        usable = [
            term.get("operator") in _OPERATORS and (name != "fieldSelector" or len(term.get("values") or ()) == 1)
            for term in selector.get("requirements") or ()
        ]
        try:
            _PARSERS[name](selector.get("rawSelector", ""))
        except StatusError:
            usable = [False]
        if not all(usable):
            yield f"spec.resourceAttributes.{name} {'partially ' if any(usable) else ''}ignored due to parse error"


RESOURCES = (
    declare("authorization.k8s.io/v1 localsubjectaccessreviews", api.LocalSubjectAccessReview),
    declare("authorization.k8s.io/v1 selfsubjectaccessreviews", api.SelfSubjectAccessReview),
    declare("authorization.k8s.io/v1 selfsubjectrulesreviews", api.SelfSubjectRulesReview),
    declare("authorization.k8s.io/v1 subjectaccessreviews", api.SubjectAccessReview),
)
