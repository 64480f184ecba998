"""Impersonation: the permissions that it needs, and the resulting user."""

from __future__ import annotations

import pytest

from apiserver.errors import StatusError
from apiserver.features import find_features, using_features
from apiserver.server.auth import AuthorizationRequest, Decision, User, impersonate
from tests.apiserver.server.auth.coroutines import finish

pytestmark = pytest.mark.usefixtures("default_version")

ADMIN = User("admin", groups=("system:masters",))


async def allow(access):
    return Decision(True)


def list_pods(user):
    return AuthorizationRequest(user, "list", "", "pods", "shop", version="v1")


def act_as(headers, decide=allow):
    return finish(impersonate(list_pods(ADMIN), headers, decide)).user


def test_without_headers_the_user_stays_the_same():
    assert act_as({"accept": "*/*"}) is ADMIN


@pytest.mark.parametrize(
    ("headers", "groups"),
    [
        ({}, ("system:authenticated",)),
        ({"impersonate-group": "dev\nops"}, ("dev", "ops", "system:authenticated")),
        ({"impersonate-group": "system:unauthenticated"}, ("system:unauthenticated",)),
    ],
)
def test_the_impersonated_user_has_the_requested_groups(headers, groups):
    assert act_as({"impersonate-user": "ada", **headers}).groups == groups


def test_the_first_of_repeated_users_and_uids_counts():
    user = act_as({"impersonate-user": "ada\neve", "impersonate-uid": "1\n2"})
    assert (user.name, user.uid) == ("ada", "1")


def test_a_service_account_is_in_its_own_groups():
    user = act_as({"impersonate-user": "system:serviceaccount:shop:bot"})
    assert user.groups == ("system:serviceaccounts", "system:serviceaccounts:shop", "system:authenticated")


def test_an_impersonated_anonymous_user_is_unauthenticated():
    assert act_as({"impersonate-user": "system:anonymous"}).groups == ("system:unauthenticated",)


def test_every_header_needs_a_permission():
    checked = []

    async def decide(access):
        checked.append((access.verb, access.group, access.resource, access.subresource, access.namespace, access.name))
        return Decision(True)

    headers = {
        "impersonate-user": "system:serviceaccount:shop:bot",
        "impersonate-group": "dev",
        "impersonate-uid": "u-1",
        "impersonate-extra-acme.com%2fproject": "a\nb",
    }
    user = act_as(headers, decide)
    assert user.uid == "u-1"
    assert user.extra == {"acme.com/project": ("a", "b")}
    authentication = "authentication.k8s.io"
    assert checked == [
        ("impersonate", "", "serviceaccounts", "", "shop", "bot"),
        ("impersonate", authentication, "uids", "", "", "u-1"),
        ("impersonate", "", "groups", "", "", "dev"),
        ("impersonate", authentication, "userextras", "acme.com/project", "", "a"),
        ("impersonate", authentication, "userextras", "acme.com/project", "", "b"),
    ]


AGENT = User("system:serviceaccount:shop:agent", extra={"authentication.kubernetes.io/node-name": ("n1",)})
ADA, ANY_USER = {"impersonate-user": "ada"}, "impersonate-on:user-info:list pods, impersonate:user-info users ada"
OWN_NODE = "impersonate-on:associated-node:list pods, impersonate:associated-node nodes *"
ACCOUNT = "impersonate-on:serviceaccount:list pods, impersonate:serviceaccount serviceaccounts bot"


def granting(permissions):
    """Returns an authorizer that allows the comma-separated permissions, each as "verb resource name"."""

    async def decide(access):
        return Decision(f"{access.verb} {access.resource} {access.name}".strip() in permissions.split(", "))

    return decide


@pytest.mark.parametrize(
    ("headers", "permissions", "constraint"),
    [
        (ADA, "impersonate users ada", ""),
        (ADA, ANY_USER, "impersonate:user-info"),
        (
            {**ADA, "impersonate-group": "a\nb\nc\nd"},
            f"{ANY_USER}, impersonate:user-info groups *",
            "impersonate:user-info",
        ),
        ({"impersonate-user": "system:serviceaccount:shop:bot"}, ACCOUNT, "impersonate:serviceaccount"),
        ({"impersonate-user": "system:node:n1"}, OWN_NODE, "impersonate:associated-node"),
        (
            {"impersonate-user": "system:node:n2"},
            "impersonate-on:arbitrary-node:list pods, impersonate:arbitrary-node nodes n2",
            "impersonate:arbitrary-node",
        ),
    ],
)
def test_each_mode_has_its_own_permissions(headers, permissions, constraint):
    assert finish(impersonate(list_pods(AGENT), headers, granting(permissions))).constraint == constraint


@pytest.mark.parametrize(
    ("headers", "permissions", "message"),
    [
        (ADA, "impersonate:user-info users ada", 'cannot impersonate-on:user-info:list resource "pods"'),
        (
            {"impersonate-user": "eve"},
            ANY_USER,
            'impersonate:user-info resource "users" in API group "authentication.k8s.io"',
        ),
        ({**ADA, "impersonate-group": "a"}, f"{ANY_USER}, impersonate:user-info groups *", 'resource "groups"'),
        ({**ADA, "impersonate-group": "system:masters"}, ANY_USER, "the system:masters group is not allowed"),
        ({**ADA, "impersonate-extra-scopes": "a"}, ANY_USER, "an invalid key in extra is not allowed"),
        ({"impersonate-user": "system:node:n2"}, OWN_NODE, "cannot impersonate-on:arbitrary-node:list"),
        ({"impersonate-user": "system:node:n1", "impersonate-group": "a"}, OWN_NODE, "cannot impersonate resource"),
        (
            {"impersonate-user": "system:serviceaccount:shop:bot", "impersonate-uid": "u"},
            ACCOUNT,
            "cannot impersonate resource",
        ),
    ],
)
def test_the_denial_is_that_of_the_first_mode_that_applies(headers, permissions, message):
    with pytest.raises(StatusError) as caught:
        finish(impersonate(list_pods(AGENT), headers, granting(permissions)))
    assert caught.value.code == 403
    assert message in caught.value.message


def test_only_constrained_impersonation_puts_a_node_in_its_group():
    node = {"impersonate-user": "system:node:n1"}
    assert act_as(node).groups == ("system:nodes", "system:authenticated")
    assert act_as(node, granting("impersonate users system:node:n1")).groups == ("system:authenticated",)


def test_without_its_gate_constrained_impersonation_is_not_tried():
    with using_features(find_features("1.35")):
        assert act_as({"impersonate-user": "system:node:n1"}).groups == ("system:authenticated",)


@pytest.mark.parametrize("header", ["impersonate-group", "impersonate-uid", "impersonate-extra-scopes"])
def test_impersonation_headers_without_a_user_are_rejected(header):
    with pytest.raises(StatusError) as caught:
        act_as({"accept": "*/*", header: "dev"})
    assert (caught.value.code, caught.value.message) == (400, f"requested [{header}] without impersonating a user")
