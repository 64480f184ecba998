"""Impersonation: Impersonate-* headers make a request act as another user. Each header needs a permission:

    header               how many      needs the verb `impersonate` on
    Impersonate-User     one           users NAME, or serviceaccounts NAME in its namespace
    Impersonate-Group    any number    groups NAME
    Impersonate-Uid      one           uids VALUE            (authentication.k8s.io)
    Impersonate-Extra-K  any number    userextras/K VALUE    (authentication.k8s.io)

Constrained impersonation (KEP-5284) is tried first. It needs the verb `impersonate:MODE` instead, with all resources in
authentication.k8s.io, and the verb `impersonate-on:MODE:VERB` on the target of the request.

    mode                 impersonates
    associated-node      the node to which the requester's service account token is bound
    arbitrary-node       any node
    serviceaccount       a service account
    user-info            any other user; only this mode allows groups, a UID and extras

Repeated headers arrive as one value with newlines.

Upstream: apiserver/pkg/endpoints/filters/impersonation.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from functools import partial
from typing import NamedTuple
from urllib.parse import unquote

from apiserver.errors import StatusError, bad_request
from apiserver.features import is_enabled
from apiserver.objects.meta import check_dns1123_label, check_dns1123_subdomain
from apiserver.server.auth.authorization import AuthorizationRequest, Decide, rejection
from apiserver.server.auth.user import (
    ALL_AUTHENTICATED,
    ALL_SERVICE_ACCOUNTS,
    ALL_UNAUTHENTICATED,
    ANONYMOUS,
    MASTERS,
    NODE_GROUP,
    NODE_PREFIX,
    SERVICE_ACCOUNT_GROUP_PREFIX,
    User,
    find_service_account,
)

IMPERSONATION = "impersonate-"
"""The common prefix of the impersonation headers."""
USER = "impersonate-user"
GROUP = "impersonate-group"
UID = "impersonate-uid"
EXTRA = "impersonate-extra-"
_GROUP = "authentication.k8s.io"
_NODE_NAME = "authentication.kubernetes.io/node-name"
_EXTRA_PATH = re.compile(r"[a-z0-9/\-._~%!$&'()*+,;=:]+")

_ASSOCIATED_NODE, _ARBITRARY_NODE = "associated-node", "arbitrary-node"
_UNCONSTRAINED = ""

MAX_CHECKS = 256
"""Maximum number of permissions that a request may need.

Each group and extra costs an authorization, so a request with more gets status 400. Kubernetes has no such limit.
"""
MANY_VALUES = 4
"""With at least this many groups or extras, a constrained mode first checks the permission for the wildcard "*".

Upstream: manyAuthorizationChecksInLoop.
"""


class Impersonation(NamedTuple):
    """The user to act as. `constraint` is the verb that has allowed a constrained impersonation, or ""."""

    user: User
    constraint: str = ""


async def impersonate(access: AuthorizationRequest, headers: Mapping[str, str], decide: Decide) -> Impersonation:
    """Returns the user to act as. `access` is the request, with the user who has sent it.

    Raises BadRequest, or Forbidden with the denial of the first mode that applies.
    """
    wanted = _parse_headers(headers)
    if wanted is None:
        return Impersonation(access.user)
    denials = []
    for mode in _modes(access.user, wanted) if is_enabled("ConstrainedImpersonation") else (_UNCONSTRAINED,):
        verb = f"impersonate:{mode}" if mode else "impersonate"
        denial = None
        if mode:
            denial = await _find_denial(decide, [access._replace(verb=f"impersonate-on:{mode}:{access.verb}")])
        if denial is None:
            denial = await _find_identity_denial(decide, AuthorizationRequest(access.user, verb), wanted, mode)
        if denial is None:
            return Impersonation(wanted._replace(groups=_all_groups(wanted, mode)), verb if mode else "")
        denials.append(denial)
    raise denials[0]


def _parse_headers(headers: Mapping[str, str]) -> User | None:
    """Returns the user that the headers name, or None. Raises BadRequest."""
    sent = {name: value for name, value in headers.items() if name.startswith((USER, GROUP, UID, EXTRA))}
    # Of a repeated header that takes one value, kube-apiserver uses the first.
    name, uid = (sent.get(header, "").partition("\n")[0] for header in (USER, UID))
    if not name:
        if requested := ", ".join(sorted(header for header in sent if header != USER)):
            raise bad_request(f"requested [{requested}] without impersonating a user")
        return None
    groups = tuple(sent[GROUP].split("\n")) if GROUP in sent else ()
    extra = {
        unquote(header.removeprefix(EXTRA)): tuple(value.split("\n"))
        for header, value in sent.items()
        if header.startswith(EXTRA)
    }
    if len(groups) + sum(map(len, extra.values())) >= MAX_CHECKS:
        raise bad_request(f"too many impersonation headers: at most {MAX_CHECKS} are understood")
    return User(name, uid, groups, extra)


def _modes(requester: User, wanted: User) -> Iterator[str]:
    """Yields the modes that apply, in the order in which they are tried."""
    has_only_name = not (wanted.uid or wanted.groups or wanted.extra)
    if node := _find_node(wanted.name):
        if has_only_name:
            if _find_account(requester.name) and requester.extra.get(_NODE_NAME) == (node,):
                yield _ASSOCIATED_NODE
            yield _ARBITRARY_NODE
    elif not _find_account(wanted.name):
        yield "user-info"
    elif has_only_name:
        yield "serviceaccount"
    yield _UNCONSTRAINED


async def _find_identity_denial(
    decide: Decide, base: AuthorizationRequest, wanted: User, mode: str
) -> StatusError | None:
    """Returns Forbidden for the first header that is not permitted, or None. `base` has the requester and the verb."""
    check_v1 = partial(base._replace, group=_GROUP, version="v1")
    check = check_v1 if mode else base._replace
    if mode in (_ASSOCIATED_NODE, _ARBITRARY_NODE):
        name = check(resource="nodes", name="*" if mode == _ASSOCIATED_NODE else _find_node(wanted.name))
    elif account := _find_account(wanted.name):
        name = check(resource="serviceaccounts", namespace=account[0], name=account[1])
    else:
        name = check(resource="users", name=wanted.name)
    uids = [check_v1(resource="uids", name=wanted.uid)] if wanted.uid else []
    group, extra = check(resource="groups"), check_v1(resource="userextras")
    groups = [group._replace(name=value) for value in wanted.groups]
    extras = [extra._replace(subresource=key, name=value) for key, values in wanted.extra.items() for value in values]

    # The filter for constrained impersonation checks the UID second. The older filter checks it last.
    if not is_enabled("ConstrainedImpersonation"):
        return await _find_denial(decide, [name, *groups, *extras, *uids])
    if not mode:
        return await _find_denial(decide, [name, *uids, *groups, *extras])
    return (
        await _find_denial(decide, [name, *uids])
        or _find_groups_error(group, wanted.groups)
        or await _find_denial(decide, groups, wildcard=group._replace(name="*"))
        or _find_extra_error(extra, wanted.extra)
        or await _find_denial(decide, extras, wildcard=extra._replace(subresource="*", name="*"))
    )


def _find_groups_error(access: AuthorizationRequest, groups: tuple[str, ...]) -> StatusError | None:
    """Returns Forbidden for groups that no constrained mode may impersonate, or None."""
    if "" in groups:
        return rejection(access, "impersonating the empty string group is not allowed")
    if MASTERS in groups:
        return rejection(access._replace(name=MASTERS), f"impersonating the {MASTERS} group is not allowed")
    return None


def _find_extra_error(access: AuthorizationRequest, extra: Mapping[str, tuple[str, ...]]) -> StatusError | None:
    """Returns Forbidden for extras that no constrained mode may impersonate, or None."""
    for key, values in extra.items():
        domain, _, path = key.partition("/")
        if check_dns1123_subdomain(domain) or not _EXTRA_PATH.fullmatch(path):
            why = f'extra.key: Invalid value: "{key}": must be a domain-prefixed path (such as "acme.io/foo")'
            return rejection(access, f"impersonating an invalid key in extra is not allowed: {why}")
        if "" in values:
            return rejection(access, "impersonating the empty string value in extra is not allowed")
    return None


async def _find_denial(
    decide: Decide, checks: list[AuthorizationRequest], wildcard: AuthorizationRequest | None = None
) -> StatusError | None:
    """Returns Forbidden for the first check that is not allowed, or None. `wildcard` may stand for many checks."""
    if wildcard is not None and len(checks) >= MANY_VALUES and (await decide(wildcard)).allowed:
        return None
    for access in checks:
        decision = await decide(access)
        if not decision.allowed:
            return rejection(access, decision.reason)
    return None


def _find_node(user_name: str) -> str:
    """Returns the node that a username stands for, or "" if it has no valid node name."""
    name = user_name.removeprefix(NODE_PREFIX)
    return "" if name == user_name or check_dns1123_subdomain(name) else name


def _find_account(user_name: str) -> tuple[str, str] | None:
    """Returns the namespace and name in a service account's username, or None if they are missing or invalid."""
    account = find_service_account(user_name)
    return (
        None if account is None or check_dns1123_label(account[0]) or check_dns1123_subdomain(account[1]) else account
    )


def _all_groups(wanted: User, mode: str) -> tuple[str, ...]:
    """Returns the impersonated user's groups, including implicit groups such as system:authenticated."""
    groups = wanted.groups
    if mode in (_ASSOCIATED_NODE, _ARBITRARY_NODE):
        groups = (NODE_GROUP,)
    elif not groups and (account := _find_account(wanted.name)):
        groups = (ALL_SERVICE_ACCOUNTS, SERVICE_ACCOUNT_GROUP_PREFIX + account[0])
    is_unauthenticated = wanted.name == ANONYMOUS or ALL_UNAUTHENTICATED in groups
    common = ALL_UNAUTHENTICATED if is_unauthenticated else ALL_AUTHENTICATED
    return groups if common in groups else (*groups, common)
