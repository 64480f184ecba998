"""Admission webhooks: the requests that they receive, and the effects of their responses."""

from __future__ import annotations

import asyncio
import base64
import json
import socket
from collections.abc import AsyncIterator, Callable
from typing import Any

import aiohttp
import pytest
from aiohttp import web

from apiserver.config import AccessConfig
from apiserver.server import ApiServer
from apiserver.server.auth import ADMIN_USER
from tests.apiserver.server.assembly.conftest import Start, call, serving
from tests.helpers.call_counter import CountedCalls
from tests.helpers.waiting import WAIT_S

Object = dict[str, Any]
Respond = Callable[[Object], Any]
"""Gets the `request` of a review. Returns fields of its `response`, or a whole web.Response, or a future of one of these."""

CONFIGMAPS = "/api/v1/namespaces/default/configmaps"
IDLE = b'apiserver_current_inflight_requests{request_kind="mutating"} 0'
CONFIGURATIONS = "/apis/admissionregistration.k8s.io/v1"


class World:
    """An API server and a webhook server. `received` has the `request` of each review, by webhook.

    `timeouts` has the parameter `timeout` of each call, and `connection` is the transport of the last one.
    """

    def __init__(self, server: ApiServer) -> None:
        self.server = server
        self.received: dict[str, list[Object]] = {}
        self.timeouts: list[str] = []
        self.connection: Any = None
        self._respond: dict[str, Respond] = {}

    async def handle(self, request: web.BaseRequest) -> web.StreamResponse:
        review = json.loads(await request.read())
        name = request.path.removeprefix("/")
        self.received[name].append(review["request"])
        self.timeouts.append(request.query["timeout"])
        self.connection = request.transport
        result = self._respond[name](review["request"])
        if isinstance(result, asyncio.Future):
            result = await result
        if isinstance(result, web.Response):
            return result
        response = {"uid": review["request"]["uid"], "allowed": True, **result}
        return web.json_response({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response})

    async def add(self, name: str, respond: Respond, kind: str = "Validating", **fields: Any) -> None:
        """Creates a configuration with one webhook, which receives all writes of ConfigMaps."""
        self._respond[name], self.received[name] = respond, []
        rule = {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"], "operations": ["*"]}
        webhook = {
            "name": f"{name}.example.com", "rules": [rule], "sideEffects": "None", "admissionReviewVersions": ["v1"],
            "clientConfig": {"service": {"namespace": "hooks", "name": "hook", "path": f"/{name}"}}, **fields,
        }  # fmt: skip
        path = f"{CONFIGURATIONS}/{kind.lower()}webhookconfigurations"
        status, body = await self.call("POST", path, {"metadata": {"name": name}, "webhooks": [webhook]})
        assert status == 201, body

    async def call(self, method: str, path: str, body: Any = None, **headers: str) -> tuple[int, Any]:
        return await call(self.server, ADMIN_USER, method, path, body, **headers)

    async def create(self, name: str = "m", query: str = "", **fields: Any) -> tuple[int, Any]:
        return await self.call("POST", f"{CONFIGMAPS}{query}", {"metadata": {"name": name}, **fields})


@pytest.fixture
async def world(start: Start) -> AsyncIterator[World]:
    world = World(await start(AccessConfig()))
    async with serving(world.handle) as url:
        world.server.service_addresses.set_override("hooks/hook", url)
        yield world


def patch(*operations: Object) -> Object:
    """A response with a JSON patch."""
    return {"patchType": "JSONPatch", "patch": base64.b64encode(json.dumps(operations).encode()).decode()}


def allow(request: Object) -> Object:
    return {}


async def test_a_webhook_can_reject_with_its_own_status(world: World):
    await world.add("no", lambda request: {"allowed": False, "status": {"code": 418, "message": "not today"}})
    status, body = await world.create()
    assert status == 418
    assert body["message"] == 'admission webhook "no.example.com" denied the request: not today'
    await world.call("DELETE", f"{CONFIGURATIONS}/validatingwebhookconfigurations/no")
    assert (await world.create())[0] == 201


async def test_a_webhook_receives_the_request_with_user_and_options(world: World):
    await world.add("see", allow)
    await world.create("m", "?fieldManager=me", data={"a": "b"})
    (request,) = world.received["see"]
    assert request.pop("uid")
    user, obj = request.pop("userInfo"), request.pop("object")
    assert user == {"username": ADMIN_USER.name, "groups": list(ADMIN_USER.groups)}, "empty fields must be omitted"
    assert obj["data"] == {"a": "b"} and obj["metadata"]["name"] == "m"
    kind, resource = {"version": "v1", "kind": "ConfigMap"}, {"version": "v1", "resource": "configmaps"}
    assert request == {
        "kind": {"group": "", **kind}, "resource": {"group": "", **resource},
        "requestKind": {"group": "", **kind}, "requestResource": {"group": "", **resource},
        "name": "m", "namespace": "default", "operation": "CREATE", "oldObject": None, "dryRun": False,
        "options": {"kind": "CreateOptions", "apiVersion": "meta.k8s.io/v1", "fieldManager": "me"},
    }  # fmt: skip
    await world.call("DELETE", f"{CONFIGMAPS}/m", {"gracePeriodSeconds": 0})
    request = world.received["see"][-1]
    assert (request["operation"], request["object"], request["oldObject"]["data"]) == ("DELETE", None, {"a": "b"})
    assert request["options"]["gracePeriodSeconds"] == 0


async def test_a_mutating_webhook_changes_the_stored_object(world: World):
    label = {"op": "add", "path": "/metadata/labels", "value": {"by": "webhook"}}
    await world.add("label", lambda request: patch(label), "Mutating")
    assert (await world.create())[1]["metadata"]["labels"] == {"by": "webhook"}
    assert (await world.call("GET", f"{CONFIGMAPS}/m"))[1]["metadata"]["labels"] == {"by": "webhook"}


async def test_a_webhook_can_replace_false_with_zero(world: World):
    rule = {"apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["controllerrevisions"], "operations": ["*"]}
    await world.add(
        "zero", lambda request: patch({"op": "add", "path": "/data/a", "value": 0}), "Mutating", rules=[rule]
    )
    revision = {"metadata": {"name": "r"}, "data": {"a": False}}
    _, created = await world.call("POST", "/apis/apps/v1/namespaces/default/controllerrevisions", revision)
    assert json.dumps(created["data"]) == '{"a": 0}'


async def test_a_generated_name_is_set_after_mutation_and_before_validation(world: World):
    await world.add("mutate", allow, "Mutating")
    await world.add("validate", allow)
    _, created = await world.call("POST", CONFIGMAPS, {"metadata": {"generateName": "m-"}})
    assert "name" not in world.received["mutate"][0] and "name" not in world.received["mutate"][0]["object"]["metadata"]
    assert world.received["validate"][0]["name"] == created["metadata"]["name"]


async def test_uid_creation_time_and_generation_are_set_after_mutation(world: World):
    rule = {"apiGroups": ["*"], "apiVersions": ["v1"], "resources": ["podtemplates"], "operations": ["CREATE"]}
    await world.add("mutate", allow, "Mutating", rules=[rule])
    await world.add("validate", allow, rules=[rule])
    body = {
        "metadata": {"name": "t", "uid": "sent"},
        "template": {"spec": {"containers": [{"name": "c", "image": "i"}]}},
    }
    await world.call("POST", "/api/v1/namespaces/default/podtemplates", body)
    fields = {"uid", "creationTimestamp", "generation"}
    assert not fields & world.received["mutate"][0]["object"]["metadata"].keys()
    assert fields <= world.received["validate"][0]["object"]["metadata"].keys()


async def test_a_webhook_can_replace_the_name_by_a_generated_one(world: World):
    operations = (
        {"op": "remove", "path": "/metadata/name"},
        {"op": "add", "path": "/metadata/generateName", "value": "g-"},
    )
    await world.add("rename", lambda request: patch(*operations), "Mutating")
    assert (await world.create())[1]["metadata"]["name"].startswith("g-")


async def test_a_patch_may_have_line_breaks_in_its_base64(world: World):
    operations = json.dumps([{"op": "add", "path": "/data", "value": {"a": "b" * 80}}]).encode()
    wrapped = {"patchType": "JSONPatch", "patch": base64.encodebytes(operations).decode()}
    await world.add("wrap", lambda request: wrapped, "Mutating")
    assert (await world.create())[1]["data"] == {"a": "b" * 80}


def append(letter: str) -> Respond:
    """A mutating webhook that appends a letter to `data.by`."""

    def respond(request: Object) -> Object:
        data = {"by": (request["object"].get("data") or {}).get("by", "") + letter}
        return patch({"op": "add", "path": "/data", "value": data})

    return respond


async def test_webhooks_run_in_order_of_names_and_again_if_needed(world: World):
    await world.add("b", append("b"), "Mutating")
    await world.add("a", append("a"), "Mutating", reinvocationPolicy="IfNeeded")
    assert (await world.create())[1]["data"] == {"by": "aba"}


async def test_a_webhook_does_not_run_again_without_changes(world: World):
    await world.add("a", allow, "Mutating", reinvocationPolicy="IfNeeded")
    await world.add("b", allow, "Mutating")
    await world.create()
    assert len(world.received["a"]) == 1


async def test_an_invalid_patch_is_an_error_despite_failure_policy_ignore(world: World):
    operation: Object = {}
    await world.add("bad", lambda request: patch({"op": "add", **operation}), "Mutating", failurePolicy="Ignore")
    for path, value, code, message in (
        ("/metadata/labels/x", "y", 500,
         'add operation does not apply: doc is missing path: "/metadata/labels/x": missing value'),
        ("/data", 7, 500, "cannot unmarshal number"),
        ("/kind", "Secret", 500, "converting (v1.Secret) to (core.ConfigMap): unknown conversion"),
        ("/metadata", {}, 422, "name or generateName is required"),
        ("/metadata/namespace", "other", 400,
         "the namespace of the provided object does not match the namespace sent on the request"),
        ("/data", {"not a key!": ""}, 422, "data[not a key!]: Invalid value"),
    ):  # fmt: skip
        operation.update(path=path, value=value)
        status, body = await world.create()
        assert status == code and message in body["message"]


@pytest.mark.parametrize(("policy", "code"), [("Fail", 500), ("Ignore", 201)])
async def test_the_failure_policy_applies_to_an_undecodable_patch(world: World, policy: str, code: int):
    response = {"patchType": "JSONPatch", "patch": base64.b64encode(b"{}").decode()}
    await world.add("bad", lambda request: response, "Mutating", failurePolicy=policy)
    assert (await world.create())[0] == code


async def test_a_patched_custom_resource_is_validated_before_it_is_pruned(world: World):
    schema = {"type": "object", "properties": {"size": {"type": "integer"}}}
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}
    spec = {"group": "x.io", "scope": "Cluster", "names": {"plural": "boxes", "kind": "Box"}, "versions": [version]}
    crds = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
    await world.call("POST", crds, {"metadata": {"name": "boxes.x.io"}, "spec": spec})
    rule = {"apiGroups": ["x.io"], "apiVersions": ["v1"], "resources": ["boxes"], "operations": ["CREATE"]}
    operation: Object = {}
    await world.add("box", lambda request: patch({"op": "add", **operation}), "Mutating", rules=[rule])
    for path, value, code in (
        ("/size", None, 422), ("/kind", "Bag", 422), ("/apiVersion", "x.io/v2", 500),
        ("/unknown", 1, 201), ("/metadata/labels", {"a": 1}, 201),
    ):  # fmt: skip
        operation.update(path=path, value=value)
        box = {"apiVersion": "x.io/v1", "kind": "Box", "metadata": {"name": "b"}}
        status, body = await world.call("POST", "/apis/x.io/v1/boxes?dryRun=All", box)
        assert status == code, body
        assert "unknown" not in body and "labels" not in body["metadata"]


async def test_a_webhook_cannot_rename_an_object(world: World):
    await world.create()
    await world.add(
        "rename", lambda request: patch({"op": "replace", "path": "/metadata/name", "value": "n"}), "Mutating"
    )
    status, body = await world.call("PUT", f"{CONFIGMAPS}/m", {"metadata": {"name": "m"}, "data": {"a": "b"}})
    assert status == 422 and 'metadata.name: Invalid value: "n": field is immutable' in body["message"]


@pytest.mark.parametrize(
    ("respond", "message"),
    [
        (lambda request: web.Response(text="<html>"),
         "failed to call webhook: couldn't get version/kind; json parse error: "),
        (lambda request: web.Response(status=500, text="oh"),
         'failed to call webhook: an error on the server ("oh") has prevented the request from succeeding'),
        (lambda request: {"uid": "x"}, 'received invalid webhook response: expected response.uid="'),
    ],
)  # fmt: skip
async def test_an_invalid_response_counts_as_a_failure(world: World, respond: Respond, message: str):
    await world.add("bad", respond)
    status, body = await world.create()
    assert status == 500
    assert body["message"].startswith(f'Internal error occurred: failed calling webhook "bad.example.com": {message}')


async def test_failures_are_ignored_with_failure_policy_ignore(world: World):
    await world.add("bad", lambda request: web.Response(status=500), failurePolicy="Ignore")
    assert (await world.create())[0] == 201


async def test_a_slow_webhook_delays_only_its_own_requests(world: World):
    response: asyncio.Future[Object] = asyncio.get_running_loop().create_future()
    received = asyncio.Event()

    def respond(request: Object) -> asyncio.Future[Object]:
        received.set()
        return response

    await world.add("slow", respond, timeoutSeconds=30)
    slow = asyncio.create_task(world.create())
    await received.wait()
    assert (await world.call("POST", "/api/v1/namespaces", {"metadata": {"name": "n"}}))[0] == 201
    assert not slow.done()
    response.set_result({})
    assert (await slow)[0] == 201


async def test_a_webhook_that_exceeds_its_timeout_rejects_the_request(world: World):
    never: asyncio.Future[Object] = asyncio.get_running_loop().create_future()
    await world.add("slow", lambda request: never, timeoutSeconds=1)
    status, body = await world.create()
    never.cancel()
    assert status == 500
    assert body["message"] == (
        'Internal error occurred: failed calling webhook "slow.example.com": failed to call webhook: Post '
        '"https://hook.hooks.svc:443/slow?timeout=1s": context deadline exceeded'
    )


class Withheld:
    """A webhook that responds when the test sets `response`. `is_called` is set at its call."""

    def __init__(self) -> None:
        self.response: asyncio.Future[Object] = asyncio.get_running_loop().create_future()
        self.is_called = asyncio.Event()

    def __call__(self, request: Object) -> asyncio.Future[Object]:
        self.is_called.set()
        return self.response


@pytest.mark.parametrize("kind", ["Mutating", "Validating"])
@pytest.mark.parametrize("end", ["timeout", "disconnect"])
async def test_a_write_that_ends_while_a_webhook_holds_it_is_never_stored(world: World, kind: str, end: str):
    webhook = Withheld()
    await world.add("slow", webhook, kind, failurePolicy="Ignore", timeoutSeconds=30)
    if end == "timeout":
        assert (await world.create(query="?timeout=50ms"))[0] == 504
    else:
        creating = asyncio.create_task(world.create())
        await webhook.is_called.wait()
        creating.cancel()
        await asyncio.wait([creating])
    webhook.response.set_result({})
    async with asyncio.timeout(WAIT_S):
        while IDLE not in (await world.server.in_process_transport().request("GET", "/metrics")).body:  # noqa: ASYNC110
            await asyncio.sleep(0)
    assert (await world.call("GET", f"{CONFIGMAPS}/m"))[0] == 404


async def test_a_webhook_gets_no_more_time_than_its_request_has_left(world: World):
    await world.add("see", allow, timeoutSeconds=30)
    await world.create(query="?timeout=20s")
    assert int(world.timeouts[0].removesuffix("s")) <= 20


@pytest.mark.parametrize(
    ("code", "failures", "calls", "expected"),
    [(429, 1, 2, 201), (503, 2, 3, 201), (500, 20, 11, 500), (409, 1, 1, 500)],
)
async def test_a_webhook_is_called_again_after_retry_after(
    world: World, code: int, failures: int, calls: int, expected: int
):
    responses = [web.Response(status=code, headers={"Retry-After": "0"}) for _ in range(failures)]
    await world.add("busy", lambda request: responses.pop() if responses else {})
    assert (await world.create())[0] == expected
    assert len(world.received["busy"]) == calls


async def test_a_webhook_that_hangs_up_is_not_called_again(world: World):
    """It may have had side effects. Go's net/http does not send a POST twice either."""
    await world.add("see", allow)
    assert (await world.create("first"))[0] == 201
    await world.add("hang-up", lambda request: world.connection.close() or {}, "Mutating")
    assert (await world.create("second"))[0] == 500
    assert len(world.received["hang-up"]) == 1


async def test_an_idle_connection_that_a_webhook_has_closed_is_not_used(world: World):
    await world.add("see", allow)
    assert (await world.create("first"))[0] == 201
    world.connection.get_extra_info("socket").shutdown(socket.SHUT_RDWR)
    assert (await world.create("second"))[0] == 201


async def test_a_webhook_whose_service_is_missing_rejects_the_request(world: World):
    await world.add("down", allow, clientConfig={"service": {"namespace": "hooks", "name": "gone"}})
    status, body = await world.create()
    assert status == 500 and body["message"].endswith(
        'Post "https://gone.hooks.svc:443/?timeout=10s": service "gone" not found'
    )


async def test_webhooks_know_that_a_request_is_a_dry_run(world: World):
    await world.add("see", allow, sideEffects="NoneOnDryRun")
    assert (await world.create("m", "?dryRun=All"))[0] == 201
    assert world.received["see"][0]["dryRun"] is True
    assert (await world.call("GET", f"{CONFIGMAPS}/m"))[0] == 404


async def test_match_conditions_select_requests(world: World):
    condition = {"name": "big", "expression": "object.data.size == 'big'"}
    await world.add("no", lambda request: {"allowed": False}, matchConditions=[condition])
    assert (await world.create("a", data={"size": "small"}))[0] == 201
    assert (await world.create("b", data={"size": "big"}))[0] == 400
    status, body = await world.create("c", data={})
    assert status == 403
    reason = "expression 'object.data.size == 'big'' resulted in error: no such key: "
    assert body["message"].startswith(f'configmaps "c" is forbidden: {reason}')


async def test_match_conditions_can_check_the_permissions_of_the_user(world: World):
    """Unlike the expressions of policies, they do not see the namespace."""
    text = "!authorizer.group('').resource('secrets').check('get').allowed() || namespaceObject != null"
    await world.add("no", lambda request: {"allowed": False}, matchConditions=[{"name": "a", "expression": text}])
    assert (await world.create())[0] == 201


async def test_webhooks_can_reject_evictions_and_commands_in_pods(world: World):
    spec = {"containers": [{"name": "c", "image": "i"}], "nodeName": "n", "serviceAccountName": "a"}
    await world.call("POST", "/api/v1/namespaces/default/serviceaccounts", {"metadata": {"name": "a"}})
    pods = "/api/v1/namespaces/default/pods"
    assert (await world.call("POST", pods, {"metadata": {"name": "p"}, "spec": spec}))[0] == 201
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods/*"], "operations": ["*"]}
    await world.add("no", lambda request: {"allowed": False}, rules=[rule])
    assert (await world.call("POST", f"{pods}/p/eviction", {"metadata": {"name": "p"}}))[0] == 400
    assert (await world.call("GET", f"{pods}/p/exec?container=c&command=ls&stdout=true"))[0] == 400
    eviction, command = world.received["no"]
    assert (eviction["operation"], eviction["subResource"], eviction["object"]["kind"]) == (
        "CREATE",
        "eviction",
        "Eviction",
    )
    assert command["operation"] == "CONNECT"
    expected = {"kind": "PodExecOptions", "apiVersion": "v1", "stdout": True, "container": "c", "command": ["ls"]}
    assert (command["object"], command["options"]) == (expected, None)
    assert (await world.call("POST", f"{pods}/p/proxy/a/b?dryRun=x"))[0] == 400
    assert world.received["no"][-1]["object"] == {"kind": "PodProxyOptions", "apiVersion": "v1", "path": "/a/b"}


async def test_an_eviction_is_one_review_and_a_failed_one_leaves_the_pod_unchanged(world: World):
    await world.call("POST", "/api/v1/namespaces/default/serviceaccounts", {"metadata": {"name": "a"}})
    pods, spec = (
        "/api/v1/namespaces/default/pods",
        {"containers": [{"name": "c", "image": "i"}], "serviceAccountName": "a"},
    )
    _, pod = await world.call("POST", pods, {"metadata": {"name": "p"}, "spec": spec})
    await world.add(
        "see", allow, rules=[{"apiGroups": [""], "apiVersions": ["v1"], "resources": ["*/*"], "operations": ["*"]}]
    )
    stale = {"metadata": {"name": "p"}, "deleteOptions": {"preconditions": {"uid": "other"}}}
    assert (await world.call("POST", f"{pods}/p/eviction", stale))[0] == 409
    assert await world.call("GET", f"{pods}/p") == (200, pod)
    assert (await world.call("POST", f"{pods}/p/eviction", {"metadata": {"name": "p"}}))[0] == 201
    assert [(request["operation"], request["subResource"]) for request in world.received["see"]] == [
        ("CREATE", "eviction")
    ] * 2
    assert (await world.call("GET", f"{pods}/p"))[0] == 404


async def test_a_webhook_can_change_token_requests(world: World):
    accounts = "/api/v1/namespaces/default/serviceaccounts"
    await world.call("POST", accounts, {"metadata": {"name": "bot"}})
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["serviceaccounts/token"], "operations": ["CREATE"]}
    shorter = {"op": "replace", "path": "/spec/expirationSeconds", "value": 600}
    await world.add("short", lambda request: patch(shorter), "Mutating", rules=[rule])
    status, token = await world.call("POST", f"{accounts}/bot/token", {"spec": {"expirationSeconds": 9000}})
    assert (status, token["spec"]["expirationSeconds"]) == (201, 600)
    (request,) = world.received["short"]
    assert (request["kind"]["kind"], request["name"], request["subResource"]) == ("TokenRequest", "bot", "token")


async def test_warnings_reach_the_client_also_if_the_request_is_rejected(world: World):
    async def warnings(name: str) -> list[str]:
        async with session.post(f"{world.server.url}{CONFIGMAPS}", json={"metadata": {"name": name}}) as response:
            return response.headers.getall("Warning", [])

    await world.add("a", lambda request: {"warnings": ["careful"]})
    async with aiohttp.ClientSession() as session:
        assert await warnings("m") == ['299 - "careful"']
        await world.add("b", lambda request: {"allowed": False, "warnings": ["no"]})
        assert await warnings("n") == ['299 - "careful"', '299 - "no"']


@pytest.mark.pure
async def test_requests_without_matching_webhooks_have_no_extra_cost(world: World):
    await world.add("no", lambda request: {"allowed": False})
    secret = {"metadata": {"name": "s"}}
    await world.call("POST", "/api/v1/namespaces/default/secrets?dryRun=All", secret)
    with CountedCalls("apiserver.server.admission.webhooks", "apiserver.server.admission.matching") as calls:
        assert (await world.call("POST", "/api/v1/namespaces/default/secrets", secret))[0] == 201
    assert calls.names == []


async def test_webhooks_cannot_prevent_their_own_deletion(world: World):
    everything = {"apiGroups": ["*"], "apiVersions": ["*"], "resources": ["*/*"], "operations": ["*"]}
    await world.add("no", lambda request: {"allowed": False}, rules=[everything])
    assert (await world.create())[0] == 400
    assert (await world.call("DELETE", f"{CONFIGURATIONS}/validatingwebhookconfigurations/no"))[0] == 200
    assert (await world.create())[0] == 201


async def test_webhooks_receive_and_change_scale_objects(world: World):
    rule = {"apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["deployments/scale"], "operations": ["UPDATE"]}
    template = {"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}}
    spec = {"selector": {"matchLabels": {"a": "b"}}, "template": template}
    path = "/apis/apps/v1/namespaces/default/deployments"
    assert (await world.call("POST", path, {"metadata": {"name": "d"}, "spec": spec}))[0] == 201
    fewer = {"op": "replace", "path": "/spec/replicas", "value": 3}
    await world.add("scale", lambda request: patch(fewer), "Mutating", rules=[rule])
    scale = {"metadata": {"name": "d", "namespace": "default"}, "spec": {"replicas": 100}}
    assert (await world.call("PUT", f"{path}/d/scale", scale))[1]["spec"] == {"replicas": 3}
    fewer["value"] = "three"
    assert "cannot unmarshal string" in (await world.call("PUT", f"{path}/d/scale", scale))[1]["message"]
    request = world.received["scale"][0]
    assert (request["kind"]["kind"], request["object"]["spec"]) == ("Scale", {"replicas": 100})
