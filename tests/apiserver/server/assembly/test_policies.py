"""ValidatingAdmissionPolicies and MutatingAdmissionPolicies: what their CEL expressions can reject, warn about and change."""

from __future__ import annotations

from typing import Any

import pytest

from apiserver.config import AccessConfig
from apiserver.server import ApiServer
from apiserver.server.auth import ADMIN_USER, User
from tests.apiserver.server.assembly.conftest import Start, call

Object = dict[str, Any]

POLICIES = "/apis/admissionregistration.k8s.io/v1"
CONFIGMAPS, PODS = "/api/v1/namespaces/default/configmaps", "/api/v1/namespaces/default/pods"


def constraints(resource: str, *operations: str, group: str = "") -> Object:
    rule = {
        "apiGroups": [group],
        "apiVersions": ["v1"],
        "resources": [resource],
        "operations": operations or ("CREATE",),
    }
    return {"resourceRules": [rule]}


class World:
    """A server to which tests add policies."""

    def __init__(self, server: ApiServer) -> None:
        self.server = server

    async def call(self, method: str, path: str, body: Any = None, user: User = ADMIN_USER) -> tuple[int, Any]:
        return await call(self.server, user, method, path, body)

    async def add(
        self, name: str, *rules: str | Object, kind: str = "Validating", binding: Any = None, **spec: Any
    ) -> None:
        """Creates a policy for new ConfigMaps, and its binding. `rules` are validations, expressions or mutations."""
        listed = [{"expression": rule} if isinstance(rule, str) else rule for rule in rules]
        field = "validations" if kind == "Validating" else "mutations"
        actions = {"validationActions": ["Deny"]} if kind == "Validating" else {}
        spec = {"matchConstraints": constraints("configmaps"), field: listed, **spec}
        binding = {"policyName": name, **actions, **(binding or {})}
        for path, body in (("policies", spec), ("policybindings", binding)):
            url = f"{POLICIES}/{kind.lower()}admission{path}"
            status, created = await self.call("POST", url, {"metadata": {"name": name}, "spec": body})
            assert status == 201, created["message"]

    async def create(
        self, name: str = "m", labels: Any = None, user: User = ADMIN_USER, **fields: Any
    ) -> tuple[int, Any]:
        """Creates a ConfigMap as a dry run."""
        metadata = {"name": name, **({"labels": labels} if labels else {})}
        return await self.call("POST", f"{CONFIGMAPS}?dryRun=All", {"metadata": metadata, **fields}, user)


@pytest.fixture
async def world(start: Start) -> World:
    return World(await start(AccessConfig()))


def mutation(expression: str) -> Object:
    return {"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": expression}}


async def test_a_policy_can_forbid_commands_in_pods(world: World):
    spec = {"containers": [{"name": "c", "image": "i"}], "serviceAccountName": "a"}
    await world.call("POST", "/api/v1/namespaces/default/serviceaccounts", {"metadata": {"name": "a"}})
    assert (await world.call("POST", PODS, {"metadata": {"name": "p"}, "spec": spec}))[0] == 201
    await world.add("ls", "object.command == ['ls']", matchConstraints=constraints("pods/exec", "CONNECT"))
    assert (await world.call("GET", f"{PODS}/p/exec?command=sh"))[0] == 422
    status, body = await world.call("GET", f"{PODS}/p/exec?command=ls")
    assert (status, body["message"]) == (400, "pod p does not have a host assigned")


async def test_rejections_have_the_messages_of_kubernetes(world: World):
    labeled = {
        "expression": "has(object.metadata.labels) && 'owner' in object.metadata.labels",
        "messageExpression": "'%s has no owner'.format([object.metadata.name])", "message": "no owner",
    }  # fmt: skip
    await world.add("owned", labeled)
    status, body = await world.create()
    message = "ValidatingAdmissionPolicy 'owned' with binding 'owned' denied request: m has no owner"
    assert (status, body["reason"], body["message"]) == (422, "Invalid", f'configmaps "m" is forbidden: {message}')
    assert body["details"] == {"name": "m", "kind": "configmaps", "causes": [{"message": message}]}
    assert (await world.create(labels={"owner": "me"}))[0] == 201
    await world.call("DELETE", f"{POLICIES}/validatingadmissionpolicybindings/owned")
    assert (await world.create())[0] == 201


async def test_policies_with_variables_reasons_and_match_conditions(world: World):
    await world.add(
        "sized",
        {"expression": "variables.twice <= 4", "reason": "Forbidden"},
        matchConditions=[{"name": "not-free", "expression": "!object.metadata.name.startsWith('free-')"}],
        variables=[
            {"name": "size", "expression": "size(object.data)"}, {"name": "twice", "expression": "variables.size * 2"},
        ],
    )  # fmt: skip
    three = {"a": "", "b": "", "c": ""}
    status, body = await world.create(data=three)
    assert (status, body["reason"]) == (403, "Forbidden")
    assert body["message"].endswith("denied request: failed expression: variables.twice <= 4")
    assert (await world.create(data={"a": ""}))[0] == (await world.create("free-m", data=three))[0] == 201
    message = "denied request: expression 'variables.twice <= 4' resulted in error: no such key: data"
    assert (await world.create())[1]["message"].endswith(message)


async def test_a_variable_with_an_error_is_evaluated_once(world: World):
    """Each variable uses the one before it twice. `||` ignores the first error."""
    again = [{"name": f"v{n}", "expression": f"variables.v{n - 1} || variables.v{n - 1}"} for n in range(1, 50)]
    first = {"name": "v0", "expression": "1 / (size(object.metadata.name) - 1) == 1"}
    await world.add("doubled", "variables.v49", variables=[first, *again])
    assert (await world.create())[1]["message"].endswith("resulted in error: division by zero")


async def test_a_binding_can_name_an_object_with_parameters(world: World):
    reference = {"name": "limits", "namespace": "default", "parameterNotFoundAction": "Deny"}
    await world.add(
        "limited",
        "size(object.data) <= int(params.data.most)",
        binding={"paramRef": reference},
        paramKind={"apiVersion": "v1", "kind": "ConfigMap"},
        matchConditions=[{"name": "others", "expression": "object.metadata.name != 'limits'"}],
    )
    missing = "failed to configure binding: no params found for policy binding with `Deny` parameterNotFoundAction"
    assert (await world.create(data={}))[1]["message"].endswith(missing)
    await world.call("DELETE", f"{POLICIES}/validatingadmissionpolicybindings/limited")
    await world.call("POST", CONFIGMAPS, {"metadata": {"name": "limits"}, "data": {"most": "1"}})
    bound = {"policyName": "limited", "paramRef": reference, "validationActions": ["Deny"]}
    url = f"{POLICIES}/validatingadmissionpolicybindings"
    assert (await world.call("POST", url, {"metadata": {"name": "limited"}, "spec": bound}))[0] == 201
    assert (await world.create(data={"a": ""}))[0] == 201
    assert (await world.create(data={"a": "", "b": ""}))[0] == 422


async def test_a_binding_can_select_several_objects_with_parameters(world: World):
    kind = {"apiVersion": "v1", "kind": "ConfigMap"}
    reference = {"selector": {"matchLabels": {"limit": "yes"}}, "parameterNotFoundAction": "Allow"}
    rule = {
        "expression": "size(object.data) <= int(params.data.most)",
        "messageExpression": "string(params.metadata.name)",
    }
    await world.add("limited", rule, binding={"paramRef": reference}, paramKind=kind)
    assert (await world.create(data={"a": "", "b": ""}))[0] == 201
    for name, most in (("loose", "5"), ("strict", "1")):
        metadata = {"name": name, "labels": {"limit": "yes"}}
        assert (await world.call("POST", CONFIGMAPS, {"metadata": metadata, "data": {"most": most}}))[0] == 201
    assert (await world.create(data={"a": "", "b": ""}))[1]["message"].endswith("denied request: strict")
    await world.add("unknown", "true", binding={"paramRef": reference}, paramKind={**kind, "kind": "Nothing"})
    message = (
        "ValidatingAdmissionPolicy 'unknown' denied request: failed to configure policy: "
        "failed to find resource referenced by paramKind: '/v1, Kind=Nothing'"
    )
    assert (await world.create(data={"a": ""}))[1]["message"].endswith(message)


async def test_a_policy_can_warn(world: World):
    await world.add("careful", "object.metadata.name != 'm'", binding={"validationActions": ["Warn", "Audit"]})
    response = await world.server.in_process_transport(ADMIN_USER).request(
        "POST", CONFIGMAPS, headers=[("Content-Type", "application/json")], body=b'{"metadata": {"name": "m"}}'
    )
    text = "Validation failed for ValidatingAdmissionPolicy 'careful' with binding 'careful': failed expression: "
    assert response.status == 201
    assert response.headers["Warning"] == f"299 - \"{text}object.metadata.name != 'm'\""


async def test_a_policy_can_check_the_permissions_of_the_user(start: Start):
    world = World(await start(AccessConfig(authorization_modes=("RBAC",))))
    expression = (
        "authorizer.requestResource.check('delete').allowed() || authorizer.path('/metrics').check('get').allowed()"
    )
    await world.add("deleters", expression)
    assert (await world.create())[0] == 201
    role = {
        "metadata": {"name": "creator"},
        "rules": [{"apiGroups": [""], "resources": ["configmaps"], "verbs": ["create"]}],
    }
    rbac, subject = "rbac.authorization.k8s.io", {"kind": "User", "name": "jane"}
    reference = {"apiGroup": rbac, "kind": "ClusterRole", "name": "creator"}
    await world.call("POST", f"/apis/{rbac}/v1/clusterroles", role)
    bound = {"metadata": {"name": "creator"}, "roleRef": reference, "subjects": [subject]}
    await world.call("POST", f"/apis/{rbac}/v1/clusterrolebindings", bound)
    status, body = await world.create(user=User("jane"))
    assert (status, body["message"].rpartition(": ")[2]) == (422, expression)
    role["rules"][0]["verbs"].append("delete")
    await world.call("PUT", f"/apis/{rbac}/v1/clusterroles/creator", role)
    assert (await world.create(user=User("jane")))[0] == 201


async def test_a_mutating_policy_applies_fields_and_patches(world: World):
    spec = {"failurePolicy": "Fail", "reinvocationPolicy": "Never"}
    await world.add(
        "a", mutation("Object{metadata: Object.metadata{labels: {'by': 'policy'}}}"), kind="Mutating", **spec
    )
    patch = "[JSONPatch{op: 'add', path: '/metadata/labels/' + jsonpatch.escapeKey('x/y'), value: object.metadata.labels.by}]"
    await world.add("b", {"patchType": "JSONPatch", "jsonPatch": {"expression": patch}}, kind="Mutating", **spec)
    status, body = await world.create(labels={"old": "label"})
    assert status == 201, body["message"]
    assert body["metadata"]["labels"] == {"old": "label", "by": "policy", "x/y": "policy"}


async def test_the_copies_of_a_patch_have_a_limit_together(world: World):
    patch = "lists.range(40).map(n, JSONPatch{op: 'copy', from: '/data/a', path: '/data/b' + string(n)})"
    copying = {"patchType": "JSONPatch", "jsonPatch": {"expression": patch}}
    await world.add("copying", copying, kind="Mutating", failurePolicy="Fail", reinvocationPolicy="Never")
    assert "the copies of the JSON patch are too large" in (await world.create(data={"a": "x" * 100_000}))[1]["message"]


@pytest.mark.parametrize(
    ("reinvocation", "labels"), [("IfNeeded", {"b": "", "a": "second"}), ("Never", {"b": "", "a": "first"})]
)
async def test_a_policy_can_run_again_after_changes_by_later_policies(world: World, reinvocation: str, labels: Any):
    seen = "'b' in object.metadata.?labels.orValue({}) ? 'second' : 'first'"
    text = f"Object{{metadata: Object.metadata{{labels: {{'a': {seen}}}}}}}"
    await world.add("a", mutation(text), kind="Mutating", failurePolicy="Fail", reinvocationPolicy=reinvocation)
    label = mutation("Object{metadata: Object.metadata{labels: {'b': ''}}}")
    await world.add("b", label, kind="Mutating", failurePolicy="Fail", reinvocationPolicy="Never")
    status, body = await world.create()
    assert status == 201, body["message"]
    assert body["metadata"]["labels"] == labels


async def test_mutations_merge_containers_by_name(world: World):
    text = (
        "Object{spec: Object.spec{initContainers: [Object.spec.initContainers{name: 'proxy', image: 'proxy:1', "
        "restartPolicy: 'Always'}], containers: object.spec.containers.map(c, Object.spec.containers{name: c.name, "
        "imagePullPolicy: 'Always'})}}"
    )
    spec = {"failurePolicy": "Fail", "reinvocationPolicy": "IfNeeded", "matchConstraints": constraints("pods")}
    await world.add("sidecar", mutation(text), kind="Mutating", **spec)
    pod = {"metadata": {"name": "p"}, "spec": {"containers": [{"name": "a", "image": "a:1"}]}}
    status, body = await world.call("POST", f"{PODS}?dryRun=All", pod)
    assert status == 201, body["message"]
    assert [(each["name"], each["image"]) for each in body["spec"]["initContainers"]] == [("proxy", "proxy:1")]
    (container,) = body["spec"]["containers"]
    assert (container["image"], container["imagePullPolicy"]) == ("a:1", "Always")


@pytest.mark.parametrize(
    ("expression", "message"),
    [
        (
            "Object{spec: Object.wrong{}}",
            'type mismatch: unexpected type name "Object.wrong", expected "Object.spec", which',
        ),
        (
            "Object{nothing: 1}",
            "failed to convert patch object to typed object: .nothing: field not declared in schema",
        ),
        ("Object{data: {'a': object.metadata.labels.none}}", "resulted in error: no such key: labels"),
        (  # 500 MB
            "[lists.range(5000).map(n, '0123456789').join()].map(text, "
            "Object{metadata: Object.metadata{finalizers: lists.range(10000).map(n, text)}})[0]",
            "resulted in error: operation cancelled: actual cost limit exceeded",
        ),
    ],
)
async def test_invalid_mutations_reject_the_request(world: World, expression: str, message: str):
    await world.add("bad", mutation(expression), kind="Mutating", failurePolicy="Fail", reinvocationPolicy="Never")
    status, body = await world.create()
    assert (status, body["reason"]) == (403, "Invalid")
    assert body["message"].startswith("policy 'bad' with binding 'bad' denied request: ")
    assert message in body["message"]


def json_patch(*operations: str) -> Object:
    expression = ", ".join(f"JSONPatch{{{operation}}}" for operation in operations)
    return {"patchType": "JSONPatch", "jsonPatch": {"expression": f"[{expression}]"}}


async def test_the_result_of_a_json_patch_is_decoded_strictly_despite_failure_policy_ignore(world: World):
    typos = json_patch("op: 'add', path: '/metadata/lables', value: {}", "op: 'add', path: '/imutable', value: true")
    await world.add("typos", typos, kind="Mutating", failurePolicy="Ignore", reinvocationPolicy="Never")
    status, body = await world.create()
    assert status == 500
    assert body["message"].endswith('strict decoding error: unknown field "imutable", unknown field "metadata.lables"')


async def test_the_mutations_after_an_ignored_failure_still_run(world: World):
    failing = json_patch("op: 'remove', path: '/nothing'"), mutation("Object{binaryData: {'a': '!'}}")
    spec: Object = {"failurePolicy": "Ignore", "reinvocationPolicy": "Never"}
    await world.add("some", *failing, mutation("Object{immutable: true}"), kind="Mutating", **spec)
    status, body = await world.create()
    assert (status, body.get("immutable"), body.get("binaryData")) == (201, True, None)
