"""Authorization types: request attributes, decisions, authorizers, and the errors for denied requests.

As in kube-apiserver, <, > and & are escaped in these errors, because browsers may show them.

Upstream: apiserver/pkg/authorization/authorizer.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from apiserver.errors import StatusError, forbidden
from apiserver.server.auth.user import MASTERS, User


class AuthorizationRequest(NamedTuple):
    """The attributes to authorize: a user's verb on a resource, or on a non-resource URL."""

    user: User
    verb: str
    # The API group; "" is the core group.
    group: str = ""
    resource: str = ""
    namespace: str = ""
    # The name of the object; "" for a collection.
    name: str = ""
    subresource: str = ""
    version: str = ""
    # Set only for a non-resource request.
    path: str = ""
    # The node name in the request's spec.nodeName field selector; "" if there is no such selector.
    selected_node: str = ""


class Decision(NamedTuple):
    """An authorization decision. `reason` is a message for the user, or ""."""

    allowed: bool
    reason: str = ""


class ResolvedRules(NamedTuple):
    """The RBAC rules that apply to a user in a namespace. `error` says why the list may be incomplete, or is ""."""

    rules: list[dict[str, list[str]]]
    error: str = ""
    is_incomplete: bool = False


Decide = Callable[[AuthorizationRequest], Decision]


class Authorizer(NamedTuple):
    """The functions of an authorizer.

    Attributes:
        allows: Returns whether a request is allowed. It is called for every request.
        decide: Returns the same decision, with its reason.
        rules: Resolves the rules of a user in a namespace.
    """

    allows: Callable[[AuthorizationRequest], bool]
    decide: Callable[[AuthorizationRequest], Decision]
    rules: Callable[[User, str], ResolvedRules]


SUPERUSER_RULES: list[dict[str, list[str]]] = [
    {"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"]},
    {"verbs": ["*"], "nonResourceURLs": ["*"]},
]

ALWAYS_ALLOW = Authorizer(
    allows=lambda access: True,
    decide=lambda access: Decision(True),
    rules=lambda user, namespace: ResolvedRules(SUPERUSER_RULES),
)


def is_superuser(user: User) -> bool:
    """Returns whether the user is in system:masters, which bypasses authorization to prevent a lockout."""
    return MASTERS in user.groups


WITHOUT_ROLES = Authorizer(
    allows=lambda access: is_superuser(access.user),
    decide=lambda access: Decision(is_superuser(access.user)),
    rules=lambda user, namespace: ResolvedRules(SUPERUSER_RULES if is_superuser(user) else []),
)
"""RBAC in a server that has just started, and has not read the roles and their bindings yet."""

_ESCAPES = str.maketrans({"&": "&amp;", "<": "&lt;", ">": "&gt;"})


def _denial_message(access: AuthorizationRequest) -> str:
    if access.path:
        return f'User "{access.user.name}" cannot {access.verb} path "{access.path}"'.translate(_ESCAPES)
    resource = f"{access.resource}/{access.subresource}" if access.subresource else access.resource
    action = f'User "{access.user.name}" cannot {access.verb} resource "{resource}" in API group "{access.group}"'
    scope = f'in the namespace "{access.namespace}"' if access.namespace else "at the cluster scope"
    return f"{action} {scope}".translate(_ESCAPES)


def rejection(access: AuthorizationRequest, reason: str = "") -> StatusError:
    """Returns the 403 error for a denied request."""
    message = f"{_denial_message(access)}: {reason}" if reason else _denial_message(access)
    if not access.resource:
        return StatusError(403, "Forbidden", f"forbidden: {message}", {})
    return forbidden(access.group, access.resource, access.name, message)
