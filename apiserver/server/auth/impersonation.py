"""Impersonation: Impersonate-* headers make a request act as another user. Each header needs a permission:

    header               how many      needs the verb `impersonate` on
    Impersonate-User     one           users NAME, or serviceaccounts NAME in its namespace
    Impersonate-Group    any number    groups NAME
    Impersonate-Uid      one           uids VALUE            (authentication.k8s.io)
    Impersonate-Extra-K  any number    userextras/K VALUE    (authentication.k8s.io)

Repeated headers arrive as one value with newlines. Source: Kubernetes' documentation of user impersonation.

Upstream: the impersonation filter in apiserver/pkg/endpoints/filters.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from urllib.parse import unquote

from apiserver.errors import bad_request
from apiserver.server.auth.authorization import AuthorizationRequest, Decision, rejection
from apiserver.server.auth.user import (
    ALL_AUTHENTICATED,
    ALL_SERVICE_ACCOUNTS,
    ALL_UNAUTHENTICATED,
    ANONYMOUS,
    SERVICE_ACCOUNT_GROUP_PREFIX,
    User,
    find_service_account,
)

IMPERSONATION = "impersonate-"
"""The prefix of all these headers."""
USER = "impersonate-user"
GROUP = "impersonate-group"
UID = "impersonate-uid"
EXTRA = "impersonate-extra-"
_GROUP = "authentication.k8s.io"

MAX_CHECKS = 256
"""Maximum number of permissions that a request may need."""


def impersonate(user: User, headers: Mapping[str, str], decide: Callable[[AuthorizationRequest], Decision]) -> User:
    """Returns the user to act as. Raises StatusError Forbidden or BadRequest."""
    sent = {name: value for name, value in headers.items() if name.startswith((USER, GROUP, UID, EXTRA))}
    name = sent.get(USER, "")
    groups = [group for group in sent.get(GROUP, "").split("\n") if group]
    uid = sent.get(UID, "")
    extra: dict[str, tuple[str, ...]] = {}
    for header, value in sent.items():
        if header.startswith(EXTRA):
            extra[unquote(header[len(EXTRA) :]).lower()] = tuple(value.split("\n"))
    if not name:
        requested = ", ".join(sorted(header for header in sent if header != USER))
        if requested:  # kube-apiserver responds with 500, although it is the client's error
            raise bad_request(f"requested [{requested}] without impersonating a user")
        return user
    checks = _checks(user, name, groups, uid, extra)
    if len(checks) > MAX_CHECKS:
        raise bad_request(f"too many impersonation headers: at most {MAX_CHECKS} are understood")
    for access in checks:
        decision = decide(access)
        if not decision.allowed:
            raise rejection(access, decision.reason)
    return User(name, uid, _all_groups(name, groups), extra)


def _checks(
    user: User, name: str, groups: list[str], uid: str, extra: Mapping[str, tuple[str, ...]]
) -> list[AuthorizationRequest]:
    build_check = partial(AuthorizationRequest, user, "impersonate", version="v1")
    account = find_service_account(name)
    found = [build_check("", "users", name=name) if account is None else build_check("", "serviceaccounts", *account)]
    found += [build_check("", "groups", name=group) for group in groups]
    found += [
        build_check(_GROUP, "userextras", name=value, subresource=key)
        for key, values in extra.items()
        for value in values
    ]
    if uid:
        found.append(build_check(_GROUP, "uids", name=uid))
    return found


def _all_groups(name: str, groups: list[str]) -> tuple[str, ...]:
    """Adds the groups that all such users have: those of service accounts, system:authenticated or system:unauthenticated."""
    account = find_service_account(name)
    found = list(groups)
    if account is not None and not found:
        found = [ALL_SERVICE_ACCOUNTS, SERVICE_ACCOUNT_GROUP_PREFIX + account[0]]
    if ALL_AUTHENTICATED not in found and ALL_UNAUTHENTICATED not in found:
        found.append(ALL_UNAUTHENTICATED if name == ANONYMOUS else ALL_AUTHENTICATED)
    return tuple(found)
