"""Authorization types: request attributes, decisions, authorizers, and the errors for denied requests.

There is one way to ask: `decision = await decide(access)`, and then `decision.allowed`. No coroutine returns a bool for
"allowed", because a coroutine that nobody awaits is true. A helper returns the Decision, or the error to raise.

Whatever authorizes asks the same chain of authorizers. It awaits the decision, because a webhook may call the server back.
A CEL expression that needs a decision is interrupted, and is evaluated again with that decision (admission/matching.py).

As in kube-apiserver, <, > and & are escaped in these errors, because browsers may show them.

Upstream: apiserver/pkg/authorization/authorizer.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import NamedTuple

from apiserver.errors import StatusError, forbidden
from apiserver.objects.meta import Requirement, go_quote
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
    # Each selector as it is in a query, or the requirements of an access review. Only webhooks read them.
    field_selector: str | tuple[Requirement, ...] = ""
    label_selector: str | tuple[Requirement, ...] = ""
    # Whether the caller shows why a request is allowed. For that, RBAC has to search the user's bindings.
    needs_reason: bool = False


class Decision(NamedTuple):
    """An authorization decision. If it neither allows nor denies, the next authorizer is asked.

    Attributes:
        allowed: Whether the request may proceed.
        reason: A message for the user, or "".
        denied: Whether the request is rejected, whatever later authorizers would say.
        error: Why an authorizer could not decide, or "".
    """

    allowed: bool
    reason: str = ""
    denied: bool = False
    error: str = ""


ALLOWED = Decision(True)
NO_OPINION = Decision(False)


class ResolvedRules(NamedTuple):
    """The RBAC rules that apply to a user in a namespace. `error` says why the list may be incomplete, or is ""."""

    rules: list[dict[str, list[str]]]
    error: str = ""
    is_incomplete: bool = False


Decide = Callable[[AuthorizationRequest], Awaitable[Decision]]


class Authorizer(NamedTuple):
    """The functions of an authorizer.

    Attributes:
        decide: Decides about a request. It may wait for a webhook, which may call this server.
        rules: Resolves the rules of a user in a namespace.
        at_start: What decides in a server that has not read the roles and their bindings yet, if that differs.
    """

    decide: Decide
    rules: Callable[[User, str], ResolvedRules]
    at_start: Authorizer | None = None


SUPERUSER_RULES: list[dict[str, list[str]]] = [
    {"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"]},
    {"verbs": ["*"], "nonResourceURLs": ["*"]},
]


async def _allow(access: AuthorizationRequest) -> Decision:
    return ALLOWED


ALWAYS_ALLOW = Authorizer(_allow, lambda user, namespace: ResolvedRules(SUPERUSER_RULES))


def is_superuser(user: User) -> bool:
    """Returns whether the user is in system:masters, which bypasses authorization to prevent a lockout."""
    return MASTERS in user.groups


_BINDING_RESOURCES = frozenset({"roles", "rolebindings", "clusterrolebindings"})
_DEFAULT_NAMES = ("system:", "cluster-admin", "extension-apiserver-authentication-reader")
"""How the names of Kubernetes' default Roles and bindings begin."""


def may_select_default_roles(resource: str, namespace: str, name: str) -> bool:
    """Returns whether a request may be for a default Role or binding. Without a name, it is for a collection."""
    if resource not in _BINDING_RESOURCES or namespace not in ("", "kube-system", "kube-public"):
        return False
    return not name or name.startswith(_DEFAULT_NAMES)


_ESCAPES = str.maketrans({"&": "&amp;", "<": "&lt;", ">": "&gt;"})


class AuthorizerError(StatusError):
    """No authorizer allowed the request for `url`, and one failed. kube-apiserver sends this error as plain text."""

    def __init__(self, url: str, cause: str) -> None:
        super().__init__(500, "InternalError", f"Internal Server Error: {go_quote(url)}: {cause}".translate(_ESCAPES))


def _denial_message(access: AuthorizationRequest) -> str:
    cannot = f"User {go_quote(access.user.name)} cannot {access.verb}"
    if access.path:
        return f"{cannot} path {go_quote(access.path)}".translate(_ESCAPES)
    resource = f"{access.resource}/{access.subresource}" if access.subresource else access.resource
    action = f"{cannot} resource {go_quote(resource)} in API group {go_quote(access.group)}"
    scope = f"in the namespace {go_quote(access.namespace)}" if access.namespace else "at the cluster scope"
    return f"{action} {scope}".translate(_ESCAPES)


def rejection(access: AuthorizationRequest, reason: str = "") -> StatusError:
    """Returns the 403 error for a denied request."""
    message = f"{_denial_message(access)}: {reason}" if reason else _denial_message(access)
    if not access.resource:
        return StatusError(403, "Forbidden", f"forbidden: {message}", {})
    return forbidden(access.group, access.resource, access.name, message)
