"""Audit policies: which rule applies to a request, and the error messages for invalid policies."""

from __future__ import annotations

import pytest

from apiserver.server.audit.policy import LEVELS, AuditPolicyError, load_policy, parse_policy
from apiserver.server.auth import User
from apiserver.server.http import Request

pytestmark = pytest.mark.usefixtures("default_version")

ALICE = User("alice", groups=("developers", "system:authenticated"))


def policy(*rules: dict, **fields) -> dict:
    return {"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "rules": list(rules), **fields}


def level(rule: dict, method: str, path: str, user: User = ALICE) -> str:
    found = parse_policy(policy({"level": "Metadata", **rule})).find(Request(method, path, {}, {}, b""), user)
    return LEVELS[found.level]


POD = "/api/v1/namespaces/shop/pods/web"


@pytest.mark.parametrize(
    ("rule", "matching", "other"),
    [
        ({"verbs": ["delete"]}, ("DELETE", POD), ("GET", POD)),
        ({"namespaces": ["shop"]}, ("GET", POD), ("GET", "/api/v1/namespaces/other/pods/web")),
        ({"namespaces": [""]}, ("GET", "/api/v1/nodes/a"), ("GET", POD)),
        ({"namespaces": ["shop"]}, ("GET", "/api/v1/namespaces/shop/pods"), ("GET", "/version")),
        ({"resources": [{"group": ""}]}, ("GET", POD), ("GET", "/apis/apps/v1/deployments")),
        ({"resources": [{"group": "*"}]}, ("GET", "/apis/apps/v1/deployments"), ("GET", "/version")),
        ({"resources": [{"resources": ["pods"]}]}, ("GET", POD), ("GET", f"{POD}/log")),
        ({"resources": [{"resources": ["pods/log"]}]}, ("GET", f"{POD}/log"), ("GET", POD)),
        ({"resources": [{"resources": ["pods/*"]}]}, ("GET", f"{POD}/log"), ("GET", "/api/v1/secrets")),
        ({"resources": [{"resources": ["*/scale"]}]}, ("GET", f"{POD}/scale"), ("GET", POD)),
        ({"resources": [{"resources": ["pods"], "resourceNames": ["web"]}]}, ("GET", POD), ("GET", "/api/v1/pods/db")),
        ({"nonResourceURLs": ["/healthz*"]}, ("GET", "/healthz/etcd"), ("GET", "/version")),
        ({"nonResourceURLs": ["*"]}, ("GET", "/version"), ("GET", POD)),
    ],
)
def test_a_rule_applies_only_to_matching_requests(rule: dict, matching: tuple[str, str], other: tuple[str, str]):
    assert level(rule, *matching) == "Metadata"
    assert level(rule, *other) == "None"


def test_a_rule_can_name_users_and_groups():
    assert level({"users": ["alice"]}, "GET", POD) == level({"userGroups": ["developers"]}, "GET", POD) == "Metadata"
    assert level({"users": ["bob"]}, "GET", POD) == level({"userGroups": ["admins"]}, "GET", POD) == "None"


def test_rules_inherit_options_and_add_their_omitted_stages():
    found = parse_policy(
        policy(
            {"level": "Request", "verbs": ["get"], "omitStages": ["ResponseStarted"], "omitManagedFields": False},
            {"level": "None"},
            omitStages=["RequestReceived"],
            omitManagedFields=True,
        )
    ).rules
    assert [LEVELS[rule.level] for rule in found] == ["Request", "None"]
    assert found[0].omitted_stages == {"RequestReceived", "ResponseStarted"} and not found[0].omits_managed_fields
    assert found[1].omits_managed_fields


@pytest.mark.parametrize(
    ("document", "text"),
    [
        ({"kind": "Policy"}, "expected apiVersion audit.k8s.io/v1"),
        (policy(), "rules: must not be empty"),
        (policy({"level": "All"}), r"rules\[0\].level: 'All' is not one of None, Metadata, Request, RequestResponse"),
        (policy({"level": "None", "verb": ["get"]}), r"rules\[0\]: unknown field verb"),
        (policy({"level": "None", "verbs": "get"}), r"rules\[0\].verbs: expected a list"),
        (policy({"level": "None", "omitStages": ["End"]}), "'End' is not one of RequestReceived"),
        (policy({"level": "None", "nonResourceURLs": ["/a*b"]}), "must begin with /"),
        (policy({"level": "None", "nonResourceURLs": ["/a"], "namespaces": ["b"]}), "not for both"),
        (policy({"level": "None", "resources": [{"group": "apps/v1"}]}), "omit the version"),
        (policy({"level": "None", "resources": [{"resourceNames": ["a"]}]}), "needs at least one resource"),
    ],
)
def test_the_error_for_an_invalid_policy_names_the_field(document: dict, text: str):
    with pytest.raises(AuditPolicyError, match=text):
        parse_policy(document)


def test_the_error_for_an_unreadable_policy_names_the_file(tmp_path):
    broken = tmp_path / "policy.yaml"
    with pytest.raises(AuditPolicyError, match="policy.yaml: No such file"):
        load_policy(str(broken))
    broken.write_text("rules: [")
    with pytest.raises(AuditPolicyError, match="audit policy .*policy.yaml: "):
        load_policy(str(broken))
    with pytest.raises(AuditPolicyError, match="--audit-policy-file"):
        load_policy("")
