"""The CEL variable `authorizer`, which checks permissions. Upstream: Kubernetes' CEL library `authz`."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, NamedTuple

from apiserver.objects.meta.cel.functions.declaring import declare, traversal
from apiserver.objects.meta.cel.types import CelType
from apiserver.objects.meta.values.names import check_dns1123_label, check_dns1123_subdomain

CHECK_COST = 350_000
"""The cost of one authorization check, as upstream. Two checks fit within the cost limit of an expression."""


class CheckResult(NamedTuple):
    is_allowed: bool
    reason: str = ""
    error: str = ""


class CelAuthorizer:
    """The value of `authorizer`, and the base class of the checks that an expression builds from it.

    Attributes:
        authorize: The callback that checks a permission.
        attributes: The callback's arguments: verb, path or group, resource, subresource, namespace, name, field_selector,
            label_selector, and `account`, the (namespace, name) of a service account to check instead
            of the requesting user.
    """

    __slots__ = ("attributes", "authorize")
    cel_type = CelType("kubernetes.authorization.Authorizer")

    def __init__(self, authorize: Callable[..., CheckResult], **attributes: Any) -> None:
        self.authorize = authorize
        self.attributes = attributes


class PathCheck(CelAuthorizer):
    cel_type = CelType("kubernetes.authorization.PathCheck")


class GroupCheck(CelAuthorizer):
    cel_type = CelType("kubernetes.authorization.GroupCheck")


class ResourceCheck(CelAuthorizer):
    cel_type = CelType("kubernetes.authorization.ResourceCheck")


class CelDecision(CheckResult):
    cel_type = CelType("kubernetes.authorization.Decision")


def _attribute_setter(
    kind: type[CelAuthorizer], field: str, *, is_required: bool = False
) -> Callable[[CelAuthorizer, str], Any]:
    def with_attribute(authorizer: CelAuthorizer, value: str) -> Any:
        if is_required and not value.strip():
            raise ValueError(f"{field} must not be empty")
        return kind(authorizer.authorize, **{**authorizer.attributes, field: value})

    return with_attribute


def _for_account(authorizer: CelAuthorizer, namespace: str, name: str) -> CelAuthorizer:
    if check_dns1123_subdomain(name):
        raise ValueError("Invalid service account name")
    if check_dns1123_label(namespace):
        raise ValueError("Invalid service account namespace")
    return CelAuthorizer(authorizer.authorize, **{**authorizer.attributes, "account": (namespace, name)})


def _selector_cost(check: CelAuthorizer, selector: str) -> int:
    """Returns the cost of parsing a selector. In the worst case, every two characters are a requirement."""
    return 10 + traversal(selector) + (len(selector) + 1) // 2 * 50


def _check(check: CelAuthorizer, verb: str) -> CelDecision:
    return CelDecision(*check.authorize(verb=verb, **check.attributes))


_A, _P, _G, _R, _D = (
    f"kubernetes.authorization.{name}"
    for name in ("Authorizer", "PathCheck", "GroupCheck", "ResourceCheck", "Decision")
)

FUNCTIONS = (
    declare(f"<{_A}>.path(string) {_P}", _attribute_setter(PathCheck, "path", is_required=True)),
    declare(f"<{_A}>.group(string) {_G}", _attribute_setter(GroupCheck, "group")),
    declare(f"<{_A}>.serviceAccount(string, string) {_A}", _for_account),
    declare(f"<{_G}>.resource(string) {_R}", _attribute_setter(ResourceCheck, "resource", is_required=True)),
    *(
        declare(f"<{_R}>.{field}(string) {_R}", _attribute_setter(ResourceCheck, field))
        for field in ("subresource", "namespace", "name")
    ),
    *(
        declare(
            f"<{_R}>.{kind}Selector(string) {_R}", _attribute_setter(ResourceCheck, f"{kind}_selector"), _selector_cost
        )
        for kind in ("field", "label")
    ),
    *(declare(f"<{check}>.check(string) {_D}", _check, lambda *_: CHECK_COST) for check in (_P, _R)),
    declare(f"<{_D}>.allowed() bool", lambda decision: decision.is_allowed),
    declare(f"<{_D}>.reason() string", lambda decision: decision.reason),
    declare(f"<{_D}>.errored() bool", lambda decision: bool(decision.error)),
    declare(f"<{_D}>.error() string", lambda decision: decision.error),
)
