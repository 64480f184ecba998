"""Authorization webhooks: the recipe, the limits, and the places that the recordings in server/auth/ do not reach."""

import asyncio
import gc
import gzip
import json
import re
from pathlib import Path

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from apiserver import AccessConfig
from apiserver.cli.serve.flags import parse_flags
from apiserver.cluster.runtimes import access_control_for
from apiserver.server.assembly.access_control import AccessControl
from apiserver.server.auth import ADMIN_USER, User
from apiserver.server.configuration import authorization_webhook
from apiserver.server.http.requests import Request
from apiserver.server.upstreams import Egress
from tests.apiserver.server.assembly import test_device_claims as claims
from tests.apiserver.server.assembly.conftest import call, call_over_socket
from tests.apiserver.server.assembly.test_certificates import BODIES
from tests.apiserver.server.assembly.test_node_access import (
    DEFAULT,
    KUBELET,
    POD_CERTIFICATE,
    POD_CERTIFICATES,
    named,
)
from tests.apiserver.server.assembly.test_node_restriction import robot_pod
from tests.helpers.waiting import WAIT_S

PAGE = (Path(__file__).parents[4] / "docs" / "access.md").read_text()
ADA = User("ada", groups=("system:authenticated",))


class Webhook:
    """Objects to each review that has `word` among its attributes, in the way that `behavior` names. Allows the others."""

    def __init__(self):
        self.word, self.behavior, self.reviews = "", "denies", 0
        self.held = asyncio.Queue()

    async def serve(self, request):
        self.reviews += 1
        if self.word not in (await request.json())["spec"]["resourceAttributes"].values():
            return web.json_response({"status": {"allowed": True}})
        if isinstance(self.behavior, web.Response):
            return self.behavior
        if self.behavior == "denies":
            return web.json_response({"status": {"denied": True}})
        if self.behavior == "reports a lasting failure once":
            self.word = "nothing"
            failure = {"apiVersion": "v1", "kind": "Status", "status": "Failure", "message": "no", "code": 403}
            return web.json_response(failure, status=500)
        if self.behavior == "hangs":
            release = asyncio.Event()
            self.held.put_nowait(release)
            await release.wait()
        return web.Response(status=503)


@pytest.fixture
async def webhook(tmp_path):
    """A webhook, with the kubeconfig and the flags of the documentation."""
    webhook, path = Webhook(), tmp_path / "opa.kubeconfig"
    async with RawTestServer(webhook.serve) as peer:
        path.write_text(re.search(r"(    current-context: opa\n.*\n.*)", PAGE)[1].replace("8181", str(peer.port)))
        flags = re.search(r"--authorization-mode=Webhook.*", PAGE)[0].replace(path.name, str(path))
        webhook.access = parse_flags(flags.split())[0].config.access
        yield webhook


def write_config(tmp_path, *authorizers):
    path = tmp_path / "authorization.json"
    kind = {"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthorizationConfiguration"}
    path.write_text(json.dumps({**kind, "authorizers": authorizers}))
    return AccessConfig(authorization_config=str(path))


async def test_the_recipe_works_and_its_cache_is_bounded(start, webhook, monkeypatch):
    monkeypatch.setattr(authorization_webhook, "MAX_CACHED_DECISIONS", 2)
    server = await start(webhook.access)
    webhook.word = "secrets"
    rows = [("secrets", 403, 1), ("pods", 200, 2), ("secrets", 403, 2), ("services", 200, 3), ("pods", 200, 4)]
    for plural, code, reviews in rows:
        assert ((await call(server, ADA, "GET", f"{DEFAULT}/{plural}"))[0], webhook.reviews) == (code, reviews)


async def test_the_status_in_the_body_decides_whether_a_failure_is_retried(start, webhook):
    server = await start(webhook.access)
    webhook.word, webhook.behavior = "secrets", "reports a lasting failure once"
    review = {"spec": {"user": "ada", "resourceAttributes": {"verb": "get", "resource": "secrets"}}}
    _, review = await call(server, ADMIN_USER, "POST", "/apis/authorization.k8s.io/v1/subjectaccessreviews", review)
    assert (review["status"]["allowed"], webhook.reviews) == (False, 1)


async def test_a_webhook_on_a_node_is_reached_without_the_proxy(start, webhook, monkeypatch):
    monkeypatch.setattr("kvcluster.support.sockets.proxy_variables._ALWAYS_DIRECT", ())  # the webhook is on loopback
    monkeypatch.setenv("HTTP_PROXY", "http://127.0.0.1:1")
    monkeypatch.setenv("NO_PROXY", "other.test")
    server = await start(webhook.access)
    webhook.word = "secrets"
    review = {"spec": {"user": "ada", "resourceAttributes": {"verb": "get", "resource": "pods"}}}
    _, review = await call(server, ADMIN_USER, "POST", "/apis/authorization.k8s.io/v1/subjectaccessreviews", review)
    assert "cannot connect to 127.0.0.1:1: " in review["status"]["evaluationError"]
    node = {"metadata": {"name": "a"}, "status": {"addresses": [{"type": "InternalIP", "address": "127.0.0.1"}]}}
    await call(server, ADMIN_USER, "POST", "/api/v1/nodes", node)
    await call(server, ADMIN_USER, "GET", "/api/v1/nodes")  # waits for the watch cache
    assert (await call(server, ADA, "GET", f"{DEFAULT}/pods"))[0] == 200
    assert server.registry.peek_all("servicecidrs.networking.k8s.io")


async def test_a_redirected_and_compressed_denial_in_yaml_counts(start, webhook):
    async def deny(request):
        return web.Response(body=gzip.compress(b"status: {denied: true}"), headers={"Content-Encoding": "gzip"})

    server = await start(webhook.access._replace(authorization_modes=("Webhook", "AlwaysAllow")))
    async with RawTestServer(deny) as other:
        webhook.word = "secrets"
        webhook.behavior = web.Response(status=307, headers={"Location": str(other.make_url("/"))})
        assert (await call(server, ADA, "GET", f"{DEFAULT}/secrets"))[0] == 403


@pytest.mark.parametrize(("interval_s", "warnings"), [(0, 3), (WAIT_S, 1)])
async def test_failures_are_logged_at_a_limited_rate(start, webhook, caplog, monkeypatch, interval_s, warnings):
    monkeypatch.setattr(authorization_webhook, "LOG_INTERVAL_S", interval_s)
    server = await start(webhook.access._replace(authorization_modes=("Webhook", "AlwaysAllow")))
    webhook.word, webhook.behavior = "secrets", "fails"
    for _ in range(3):
        await call(server, ADA, "GET", f"{DEFAULT}/secrets")
    assert caplog.text.count("an authorization webhook failed") == warnings


@pytest.mark.usefixtures("small_heap")
async def test_a_denied_request_is_freed_without_the_garbage_collector(start):
    server = await start(AccessConfig(authorization_modes=("RBAC",)))
    path = f"{DEFAULT}/secrets/denied-and-freed"
    gc.disable()
    try:
        assert (await call(server, ADA, "GET", path))[0] == 403
        assert not [obj for obj in gc.get_objects() if type(obj) is Request and obj.path == path]
    finally:
        gc.enable()


async def test_a_file_closes_the_server_and_a_silent_webhook_times_out(start, webhook, tmp_path):
    kubeconfig = tmp_path / "opa.kubeconfig"
    kubeconfig.write_text(kubeconfig.read_text().replace("http://", "http://server:swordfish@"))
    connection = {"type": "KubeConfigFile", "kubeConfigFile": str(kubeconfig)}
    settings = {
        "timeout": "1ns",
        "subjectAccessReviewVersion": "v1",
        "failurePolicy": "Deny",
        "connectionInfo": connection,
    }
    first = {"type": "Webhook", "name": "opa", "webhook": settings}
    access = write_config(tmp_path, first, {"type": "AlwaysAllow", "name": "alwaysallow"})
    server = await start(access)
    with pytest.raises(ValueError, match="--insecure"):  # the webhook may have no opinion about anonymous users
        AccessControl(access._replace(tls=True), "192.0.2.1", server.registry, "", None, egress=Egress())
    assert (await call_over_socket(server, "GET", f"{DEFAULT}/pods", token="wrong"))[0] == 401
    review = {"spec": {"user": "ada", "resourceAttributes": {"verb": "get"}}}
    _, review = await call(server, ADMIN_USER, "POST", "/apis/authorization.k8s.io/v1/subjectaccessreviews", review)
    assert review["status"]["denied"]
    assert review["status"]["evaluationError"].endswith("context deadline exceeded")
    assert "swordfish" not in review["status"]["evaluationError"]


async def test_one_user_cannot_take_all_connections_to_a_webhook(start, webhook, monkeypatch):
    monkeypatch.setattr(authorization_webhook, "MAX_CALLS_PER_USER", 1)
    server = await start(webhook.access._replace(authorization_modes=("Webhook", "AlwaysAllow")))
    webhook.word, webhook.behavior = "secrets", "hangs"
    async with asyncio.timeout(WAIT_S), asyncio.TaskGroup() as tasks:
        waiting = tasks.create_task(call(server, ADA, "GET", f"{DEFAULT}/secrets"))
        release = await webhook.held.get()
        codes = [(await call(server, user, "GET", f"{DEFAULT}/pods"))[0] for user in (ADA, User("bob"))]
        waiting.cancel()
        release.set()
    assert codes == [429, 200]
    assert (await call(server, ADA, "GET", f"{DEFAULT}/pods"))[0] == 200


async def test_a_file_that_allows_everything_exposes_no_host(start, tmp_path):
    access = write_config(tmp_path, {"type": "AlwaysAllow", "name": "alwaysallow"})
    assert access_control_for(access, "process") == access._replace(tls=True, anonymous_auth=False)
    with pytest.raises(ValueError, match="--insecure"):
        AccessControl(access, "192.0.2.1", (await start(access)).registry, "", None, egress=Egress())


def test_real_runtimes_do_not_allow_everything_to_outsiders(tmp_path):
    from_file = write_config(tmp_path, {"type": "AlwaysAllow", "name": "alwaysallow"})
    unsafe = [from_file._replace(anonymous_auth=True)]
    for chain in (from_file, AccessConfig(authorization_modes=("Webhook", "AlwaysAllow"))):
        unsafe += [chain._replace(authentication_config="file"), chain._replace(oidc_issuer_url="https://a.example")]
    for access in unsafe:
        with pytest.raises(ValueError, match="replace it by RBAC$"):
            access_control_for(access, "process")
        assert access_control_for(access, "simulated") == access
        assert access_control_for(access._replace(is_exposed=True), "process") == access._replace(is_exposed=True)
    safe = write_config(tmp_path, {"type": "RBAC", "name": "rbac"})._replace(oidc_issuer_url="https://a.example")
    assert access_control_for(safe, "process") == safe._replace(tls=True)


async def prepare_places(server):
    """Returns requests that need a second permission: a word of its review, user, method, path, body and the usual code."""

    async def create(path, obj):
        code, stored = await call(server, ADMIN_USER, "POST", path, obj)
        assert code == 201, stored
        return stored["metadata"]["uid"]

    spec = {**POD_CERTIFICATE, "nodeName": "n1", "serviceAccountName": "robot", "podName": "bare"}
    spec["nodeUID"] = await create("/api/v1/nodes", named("n1"))
    spec["serviceAccountUID"] = await create(f"{DEFAULT}/serviceaccounts", named("robot"))
    spec["podUID"] = await create(f"{DEFAULT}/pods", robot_pod("bare"))
    await create(POD_CERTIFICATES, named("old", **spec))
    await create(claims.CLAIMS, claims.CLAIM)
    await claims.patch(server, ADMIN_USER, allocation=claims.ALLOCATION)
    pod = {"apiVersion": "v1", "kind": "Pod", "name": "bare", "uid": spec["podUID"]}
    token = {"spec": {"audiences": ["vault"], "boundObjectRef": pod}}
    bundle = named("example.com:x:1", **BODIES["ClusterTrustBundle"]["spec"] | {"signerName": "example.com/x"})
    denied = {"type": "Denied", "status": "True", "reason": "No", "lastTransitionTime": "2026-01-01T00:00:00Z"}
    consumer = {"resource": "pods", "name": "p", "uid": "1"}
    return [
        ("vault", KUBELET, "POST", f"{DEFAULT}/serviceaccounts/robot/token", token, 201),
        ("robot", KUBELET, "POST", POD_CERTIFICATES, named("new", **spec), 201),
        ("attest", ADA, "POST", "/apis/certificates.k8s.io/v1/clustertrustbundles", bundle, 201),
        ("sign", ADA, "PATCH", f"{POD_CERTIFICATES}/old/status", {"status": {"conditions": [denied]}}, 200),
        ("binding", ADA, "PATCH", claims.STATUS, {"status": {"reservedFor": [consumer]}}, 200),
        ("driver", ADA, "PATCH", claims.STATUS, {"status": {"devices": [claims.GPU]}}, 200),
        ("create", ADA, "GET", f"{DEFAULT}/pods/missing/exec?stdout=true", None, 404),
        ("create", ADA, "GET", "/api/v1/nodes/missing/proxy/exec", None, 404),
    ]


@pytest.mark.integration
@pytest.mark.parametrize("behavior", ["denies", "fails", "hangs"])
async def test_nothing_is_allowed_without_the_webhook(start, webhook, behavior):
    access = webhook.access._replace(
        authorization_modes=("Webhook", "Node"),
        authorization_webhook_cache_authorized_ttl_s=0,
        authorization_webhook_cache_unauthorized_ttl_s=0,
    )
    server = await start(access)
    for word, user, method, path, body, usual_code in await prepare_places(server):
        headers = {"PATCH": {"Content_Type": "application/merge-patch+json"}, "GET": {"Upgrade": "websocket"}}.get(
            method, {}
        )
        webhook.word, webhook.behavior = word, behavior
        async with asyncio.timeout(WAIT_S), asyncio.TaskGroup() as tasks:
            request = tasks.create_task(call(server, user, method, path, body, **headers))
            if behavior == "hangs":
                release = await webhook.held.get()
                assert (await call(server, User("bob"), "GET", f"{DEFAULT}/pods"))[0] == 200
                webhook.behavior = "fails"
                release.set()
        assert request.result()[0] in (403, 422, 500), path
        webhook.word = ""
        code, response = await call(server, user, method, path, body, **headers)
        assert code == usual_code, response
