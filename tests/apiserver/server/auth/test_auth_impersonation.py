"""Impersonation: the permissions that it needs, and the resulting user."""

from __future__ import annotations

import pytest

from apiserver.errors import StatusError
from apiserver.server.auth import Decision, User, impersonate

ADMIN = User("admin", groups=("system:masters",))


def allow(access):
    return Decision(True)


def test_without_headers_the_user_stays_the_same():
    assert impersonate(ADMIN, {"accept": "*/*"}, allow) is ADMIN


@pytest.mark.parametrize(
    ("headers", "groups"),
    [
        ({}, ("system:authenticated",)),
        ({"impersonate-group": "dev\nops"}, ("dev", "ops", "system:authenticated")),
        ({"impersonate-group": "system:unauthenticated"}, ("system:unauthenticated",)),
    ],
)
def test_the_impersonated_user_has_the_requested_groups(headers, groups):
    assert impersonate(ADMIN, {"impersonate-user": "ada", **headers}, allow).groups == groups


def test_a_service_account_is_in_its_own_groups():
    user = impersonate(ADMIN, {"impersonate-user": "system:serviceaccount:shop:bot"}, allow)
    assert user.groups == ("system:serviceaccounts", "system:serviceaccounts:shop", "system:authenticated")


def test_an_impersonated_anonymous_user_is_unauthenticated():
    assert impersonate(ADMIN, {"impersonate-user": "system:anonymous"}, allow).groups == ("system:unauthenticated",)


def test_every_header_needs_a_permission():
    checked = []

    def decide(access):
        checked.append((access.verb, access.group, access.resource, access.subresource, access.namespace, access.name))
        return Decision(True)

    headers = {
        "impersonate-user": "system:serviceaccount:shop:bot",
        "impersonate-group": "dev",
        "impersonate-uid": "u-1",
        "impersonate-extra-acme.com%2fproject": "a\nb",
    }
    user = impersonate(ADMIN, headers, decide)
    assert user.uid == "u-1"
    assert user.extra == {"acme.com/project": ("a", "b")}
    authentication = "authentication.k8s.io"
    assert checked == [
        ("impersonate", "", "serviceaccounts", "", "shop", "bot"),
        ("impersonate", "", "groups", "", "", "dev"),
        ("impersonate", authentication, "userextras", "acme.com/project", "", "a"),
        ("impersonate", authentication, "userextras", "acme.com/project", "", "b"),
        ("impersonate", authentication, "uids", "", "", "u-1"),
    ]


def test_impersonation_without_permission_is_forbidden():
    with pytest.raises(StatusError) as caught:
        impersonate(User("eve"), {"impersonate-user": "ada"}, lambda access: Decision(False))
    assert caught.value.code == 403
    assert caught.value.message == (
        'users "ada" is forbidden: User "eve" cannot impersonate resource "users" in API group "" at the cluster scope'
    )


@pytest.mark.parametrize("header", ["impersonate-group", "impersonate-uid", "impersonate-extra-scopes"])
def test_impersonation_headers_without_a_user_are_rejected(header):
    with pytest.raises(StatusError) as caught:
        impersonate(ADMIN, {"accept": "*/*", header: "dev"}, allow)
    assert (caught.value.code, caught.value.message) == (400, f"requested [{header}] without impersonating a user")
