"""Prevention of privilege escalation, and the bootstrap policy."""

from __future__ import annotations

import pytest

from apiserver.server.auth import ResolvedRules, User
from apiserver.server.auth.authorization import AuthorizationRequest
from apiserver.server.auth.bootstrap_policy import build_bootstrap_policy, parse_rule, reconcile
from apiserver.server.auth.escalation import escalation_message, find_missing
from apiserver.server.auth.rbac import RoleIndex

pytestmark = pytest.mark.usefixtures("default_version")


def rules(*texts):
    return [parse_rule(text) for text in texts]


@pytest.mark.parametrize(
    ("held", "wanted", "is_covered"),
    [
        (["* * *"], ["get,list apps deployments,replicasets"], True),
        (["get core pods", "list core pods"], ["get,list core pods"], True),  # one rule for each verb
        (["get core pods a"], ["get core pods a"], True),
        (["get core pods a"], ["get core pods"], False),
        (["get core pods"], ["get core pods a,b"], True),
        (["list core pods ,a"], ["list core pods"], False),  # the empty name stands for requests without a name
        (["get core */log"], ["get core pods/log"], True),
        (["get core pods"], ["get core pods/log"], False),
        (["get core pods"], ["* core pods"], False),
        (["get url /healthz/*"], ["get url /healthz/etcd"], True),
        (["get url /healthz"], ["get url /healthz/*"], False),
    ],
)
def test_rules_cover_only_the_permissions_that_they_grant(held, wanted, is_covered):
    assert (find_missing(rules(*held), rules(*wanted)) == []) is is_covered


def test_missing_permissions_are_listed_compactly():
    user = User("ada", groups=("dev", "system:authenticated"))
    text = escalation_message(
        user,
        ResolvedRules(rules("get core pods")),
        rules("get,list,watch core pods", "get url /metrics", "get core secrets x"),
    )
    assert text == (
        'user "ada" (groups=["dev" "system:authenticated"]) is attempting to grant RBAC permissions not currently '
        "held:\n"
        '{APIGroups:[""], Resources:["pods"], Verbs:["list" "watch"]}\n'
        '{APIGroups:[""], Resources:["secrets"], ResourceNames:["x"], Verbs:["get"]}\n'
        '{NonResourceURLs:["/metrics"], Verbs:["get"]}'
    )
    assert (
        escalation_message(user, ResolvedRules(rules("* * *", "* url *")), rules("get core pods", "get url /metrics"))
        == ""
    )


def identity(obj):
    return obj["kind"], obj["metadata"].get("namespace", ""), obj["metadata"]["name"]


def test_the_bootstrap_policy_grants_the_usual_permissions():
    index = RoleIndex()
    for obj in build_bootstrap_policy():
        kind, namespace, name = identity(obj)
        index.set(f"{kind.lower()}s", namespace, name, obj)
    scheduler = User("system:kube-scheduler", groups=("system:authenticated",))
    assert index.allows(
        AuthorizationRequest(scheduler, "create", resource="pods", subresource="binding", namespace="shop")
    )
    assert not index.allows(AuthorizationRequest(scheduler, "create", resource="pods", namespace="shop"))
    assert index.allows(AuthorizationRequest(scheduler, "watch", resource="configmaps", namespace="kube-system",
                               name="extension-apiserver-authentication"))  # fmt: skip
    anybody = User("eve", groups=("system:authenticated",))
    assert index.allows(AuthorizationRequest(anybody, "get", path="/openapi/v3"))
    assert index.allows(AuthorizationRequest(anybody, "create", "authorization.k8s.io", "selfsubjectaccessreviews"))
    nobody = User("system:anonymous", groups=("system:unauthenticated",))
    assert index.allows(AuthorizationRequest(nobody, "get", path="/readyz"))
    assert not index.allows(AuthorizationRequest(nobody, "get", path="/api"))


def test_bindings_of_the_bootstrap_policy_refer_to_existing_roles():
    policy = list(build_bootstrap_policy())
    identities = set(map(identity, policy))
    assert len(identities) == len(policy)
    for kind, namespace, role in ((*identity(obj)[:2], obj["roleRef"]) for obj in policy if "roleRef" in obj):
        assert role["kind"] == kind.removesuffix("Binding")
        assert (role["kind"], namespace, role["name"]) in identities


def test_reconciling_adds_missing_rules_and_keeps_existing_ones():
    wanted = next(obj for obj in build_bootstrap_policy() if obj["metadata"]["name"] == "system:heapster")
    assert reconcile(wanted, wanted) is None
    found = {**wanted, "rules": rules("get core pods", "get core secrets")}
    result = reconcile(wanted, found)
    assert result["rules"][:2] == found["rules"]
    assert find_missing(result["rules"], wanted["rules"]) == []
    found["metadata"] = {**found["metadata"], "annotations": {"rbac.authorization.kubernetes.io/autoupdate": "false"}}
    assert reconcile(wanted, found) is None


def test_huge_rules_are_rejected_without_checking_each_permission():
    huge = [{field: [str(n) for n in range(3000)] for field in ("verbs", "apiGroups", "resources")}]
    held = ResolvedRules(rules("* * *"))
    assert escalation_message(User("ada"), held, huge) == (
        'user "ada" is attempting to grant more than 10000 permissions at once'
    )


def test_the_lists_of_a_rule_without_verbs_are_not_combined():
    """Such a rule counts as no permission, and is checked before validation rejects it."""

    class Unreadable(list):
        def __iter__(self):
            raise AssertionError("the list was read")

    rule = {"verbs": None, "apiGroups": ["apps"], "resources": Unreadable(["deployments"])}
    assert escalation_message(User("ada"), ResolvedRules([]), [rule]) == ""
