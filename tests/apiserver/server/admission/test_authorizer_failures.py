"""Each check that asks the authorizer inside an admission plugin rejects the request if the authorizer fails."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import NamedTuple

import pytest

from apiserver.client import LoopClock
from apiserver.errors import StatusError
from apiserver.features import find_features, using_features
from apiserver.objects.kinds.resource import Resource
from apiserver.server.admission import (
    CREATE,
    UPDATE,
    Attributes,
    Chain,
    Plugin,
    Step,
    WriteOptions,
    certificates,
    devices,
    node_credentials,
    owner_references,
    policy_parameters,
    roles,
)
from apiserver.server.admission.chain import PluginStep
from apiserver.server.admission.mutating_policies import MutatingPolicies
from apiserver.server.admission.validating_policies import ValidatingPolicies
from apiserver.server.admission.webhooks import Webhooks
from apiserver.server.auth import AuthorizationRequest, Decide, Decision, ResolvedRules, User
from tests.apiserver.objects.kinds.cases import catalog
from tests.apiserver.server.admission.conftest import Cluster, Object, named

ADA = User("ada")
KUBELET = User("system:node:n", groups=("system:nodes",))
READ_SECRETS = [{"verbs": ["get"], "apiGroups": [""], "resources": ["secrets"]}]
SIGNER = {"spec": {"signerName": "example.com/signer"}}
OWNER = {"apiVersion": "v1", "kind": "ConfigMap", "name": "owner", "uid": "o"}
POLICY = {"spec": {"paramKind": {"apiVersion": "v1", "kind": "ConfigMap"}}}
BINDING = {"spec": {"policyName": "policy", "paramRef": {"name": "parameters"}}}
ALLOCATED = {"allocation": {"devices": {}}}
POD_CERTIFICATE = {
    "signerName": "example.com/signer",
    "nodeName": "n",
    "nodeUID": "node",
    "podName": "p",
    "podUID": "pod",
    "serviceAccountName": "app",
    "serviceAccountUID": "account",
}
TOKEN = {"audiences": ["vault"], "boundObjectRef": {"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": "pod"}}


class Objects(Cluster):
    clock = LoopClock()

    def __init__(self) -> None:
        super().__init__(
            nodes=[named("n", uid="node")],
            pods=[named("p", "team", uid="pod") | {"spec": {"nodeName": "n", "serviceAccountName": "app"}}],
            serviceaccounts=[named("app", "team", uid="account")],
        )

    def find_kind(self, api_version: str, kind: str) -> Resource | None:
        group, _, version = api_version.rpartition("/")
        return catalog.find_kind(group, version, kind)

    async def list_newest(self, resource_name: str, namespace: str) -> list[Object]:
        return [named("policy") | POLICY]


def build_roles(decide: Decide) -> Plugin:
    async def find_rules(kind: str, namespace: str, name: str) -> list[dict[str, list[str]]]:
        return READ_SECRETS

    return roles.build_plugin(decide, lambda user, namespace: ResolvedRules([]), find_rules)


class Case(NamedTuple):
    """A request that only the authorizer can allow. With `old`, it is an update."""

    build: Callable[[Decide], Plugin | tuple[Plugin, ...]]
    path: str
    fields: Object
    old: Object | None = None
    user: User = ADA


CASES = {
    "approve": Case(certificates.build_plugins, "certificatesigningrequests/approval", SIGNER, SIGNER),
    "sign": Case(
        certificates.build_plugins,
        "certificatesigningrequests/status",
        SIGNER | {"status": {"certificate": "eA=="}},
        SIGNER,
    ),
    "sign for a pod": Case(
        certificates.build_plugins,
        "podcertificaterequests/status",
        SIGNER | {"status": {"certificateChain": "x"}},
        SIGNER,
    ),
    "attest": Case(certificates.build_plugins, "clustertrustbundles", SIGNER),
    "allocate": Case(devices.build_plugin, "resourceclaims/status", {"status": ALLOCATED}, {}),
    "report devices": Case(
        devices.build_plugin,
        "resourceclaims/status",
        {"status": ALLOCATED | {"devices": [{"driver": "gpu.example.com"}]}},
        {"status": ALLOCATED},
    ),
    "token audience": Case(node_credentials.build_plugin, "serviceaccounts/token", {"spec": TOKEN}, user=KUBELET),
    "pod signer": Case(
        node_credentials.build_plugin, "podcertificaterequests", {"spec": POD_CERTIFICATE}, user=KUBELET
    ),
    "set an owner": Case(owner_references.build_plugin, "secrets", named("x", "team", ownerReferences=[OWNER]), {}),
    "block an owner": Case(
        owner_references.build_plugin,
        "secrets",
        named("x", "team", ownerReferences=[OWNER | {"blockOwnerDeletion": True}]),
    ),
    "validating paramKind": Case(policy_parameters.build_plugin, "validatingadmissionpolicies", POLICY),
    "mutating paramKind": Case(policy_parameters.build_plugin, "mutatingadmissionpolicies", POLICY),
    "validating paramRef": Case(policy_parameters.build_plugin, "validatingadmissionpolicybindings", BINDING),
    "mutating paramRef": Case(policy_parameters.build_plugin, "mutatingadmissionpolicybindings", BINDING),
    "escalate": Case(build_roles, "roles", {"rules": READ_SECRETS}),
    "bind": Case(build_roles, "rolebindings", {"roleRef": {"kind": "Role", "name": "reader"}}),
}


async def admit(case: Case, decision: Decision) -> tuple[bool, list[AuthorizationRequest]]:
    """Returns whether the request is admitted, and what the authorizer was asked."""
    asked = []

    async def decide(access: AuthorizationRequest) -> Decision:
        asked.append(access)
        return decision

    plural, _, subresource = case.path.partition("/")
    resource = next(known for known in (*catalog.resources(), *catalog.disabled.values()) if known.plural == plural)
    operation = CREATE if case.old is None else UPDATE
    obj = named("x", "team") | case.fields
    old = None if case.old is None else named("x", "team") | case.old
    options = WriteOptions(user=case.user, verb=operation.lower())
    attributes = Attributes(operation, resource, subresource, "team", "x", obj, old, Objects(), options, resource)
    built = case.build(decide)
    steps = Chain([built] if isinstance(built, Plugin) else built)[operation, resource, subresource]
    with suppress(StatusError):
        for step in (*steps.mutate, *steps.prepare, *steps.validate, *steps.authorize):
            await step(attributes)
        return True, asked
    return False, asked


@pytest.mark.parametrize("case", CASES.values(), ids=CASES)
async def test_a_failure_of_the_authorizer_admits_nothing(case):
    with using_features(find_features("1.36", {})):
        is_admitted, _ = await admit(case, Decision(allowed=True))
        assert is_admitted
        is_admitted, asked = await admit(case, Decision(allowed=False, error="the webhook is down"))
    assert asked and not is_admitted


# ---- the variable `authorizer` in CEL ----

CHECK = "authorizer.requestResource.check('use')"
RULE = {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["secrets"], "operations": ["CREATE"], "scope": "*"}


def build_validating_policy(expression: str, decide: Decide) -> Step:
    """Returns a step that rejects the request unless the expression is true."""
    policies = ValidatingPolicies(lambda resource: (resource,), decide)
    spec = {"matchConstraints": {"resourceRules": [RULE]}, "validations": [{"expression": expression}]}
    policies.configure([named("policy") | {"spec": spec | {"failurePolicy": "Fail"}}])
    policies.configure_bindings([named("policy") | {"spec": {"policyName": "policy", "validationActions": ["Deny"]}}])
    return policies.validate


def build_mutating_policy(expression: str, decide: Decide) -> Step:
    """Returns a step whose mutation fails, and whose matchCondition exempts the request if the expression is true."""
    policies = MutatingPolicies(lambda resource: (resource,), decide)
    mutation = {"patchType": "JSONPatch", "jsonPatch": {"expression": "[JSONPatch{op: 'remove', path: '/absent'}]"}}
    spec = {
        "matchConstraints": {"resourceRules": [RULE]},
        "matchConditions": [{"name": "not-exempt", "expression": f"!({expression})"}],
        "mutations": [mutation],
        "failurePolicy": "Fail",
    }
    policies.configure([named("policy") | {"spec": spec}])
    policies.configure_bindings([named("policy") | {"spec": {"policyName": "policy"}}])
    return policies.mutate


def build_webhook(expression: str, decide: Decide) -> Step:
    """Returns a step whose webhook is down, and whose matchCondition exempts the request if the expression is true."""

    async def call(*arguments: object, **options: object) -> None:
        raise StatusError(500, "InternalError", "connection refused")

    webhook = {
        "name": "a.example.com",
        "clientConfig": {"url": "https://a.example.com"},
        "rules": [RULE],
        "matchConditions": [{"name": "not-exempt", "expression": f"!({expression})"}],
        "admissionReviewVersions": ["v1"],
        "sideEffects": "None",
        "failurePolicy": "Fail",
        "timeoutSeconds": 10,
    }
    webhooks = Webhooks(call, lambda resource: (resource,), decide)
    webhooks.configure([named("webhooks") | {"webhooks": [webhook]}])
    return webhooks.validate


@pytest.mark.parametrize("expression", [f"{CHECK}.allowed()", f"!{CHECK}.errored()", f"{CHECK}.error() == ''"])
@pytest.mark.parametrize("build", [build_validating_policy, build_mutating_policy, build_webhook])
async def test_an_expression_sees_the_failure_of_the_authorizer(build, expression):
    def build_plugin(decide: Decide) -> Plugin:
        return Plugin("Expression", validate=(PluginStep(build(expression, decide), (CREATE,), ("secrets",)),))

    case = Case(build_plugin, "secrets", {"apiVersion": "v1", "kind": "Secret"})
    with using_features(find_features("1.36", {})):
        is_admitted, _ = await admit(case, Decision(allowed=True))
        assert is_admitted
        is_admitted, asked = await admit(case, Decision(allowed=False, error="the webhook is down"))
    assert asked and not is_admitted
