"""API aggregation: an API group that another server serves."""

from __future__ import annotations

import asyncio
import base64
import json
import ssl
from collections.abc import AsyncIterator
from urllib.parse import urlsplit

import aiohttp
import pytest
from aiohttp import web

from apiserver import AccessConfig, LocalCluster
from apiserver.client import Client, discover
from apiserver.errors import StatusError
from apiserver.server.aggregation import aggregator
from apiserver.server.auth import User
from apiserver.server.http.proxy import reverse_proxy
from apiserver.server.http.watches import watching
from apiserver.testing.local_backend import LocalBackend
from kvcluster.support.security.pki import issue_client, issue_serving, make_ca
from tests.apiserver.server.assembly.conftest import serving
from tests.helpers.waiting import WAIT_S

API_SERVICES = "apiregistration.k8s.io/v1/apiservices"
ORDERS = "shop.example.com/v1/orders"
VERBS = ["get", "list", "watch"]
RESOURCES = {
    "kind": "APIResourceList",
    "apiVersion": "v1",
    "groupVersion": "shop.example.com/v1",
    "resources": [
        {"name": "orders", "singularName": "order", "namespaced": True, "kind": "Order", "verbs": VERBS},
        {"name": "orders/status", "singularName": "", "namespaced": True, "kind": "Order", "verbs": ["get"]},
    ],
}
ORDER = {"apiVersion": "shop.example.com/v1", "kind": "Order", "metadata": {"name": "o1", "namespace": "default"}}


class Shop:
    """An extension API server with one resource.

    Attributes:
        headers: The headers of the last request.
        status: The status of all responses.
        hangs: Whether requests get no response.
        events: The lines that watches receive. None breaks the connection.
    """

    def __init__(self) -> None:
        self.headers: list[tuple[str, str]] = []
        self.status = 200
        self.hangs = False
        self.events: asyncio.Queue[bytes | None] = asyncio.Queue()
        self.url = ""

    async def handle(self, request: web.BaseRequest) -> web.StreamResponse:
        self.headers = [(name.lower(), value) for name, value in request.headers.items()]
        if self.hangs:
            await asyncio.Event().wait()
        if self.status != 200:
            return web.Response(status=self.status, text="out of order")
        if request.path == "/apis/shop.example.com/v1":
            return web.json_response(RESOURCES)
        if request.path == "/openapi/v3":
            url = "/openapi/v3/apis/shop.example.com/v1?hash=1"
            return web.json_response({"paths": {"apis/shop.example.com/v1": {"serverRelativeURL": url}}})
        if request.path == "/openapi/v2":
            paths = {"/apis/shop.example.com/v1/orders": {"get": {}}, "/version": {"get": {}}}
            return web.json_response({"paths": paths, "definitions": {"com.example.Order": {"type": "object"}}})
        if request.path.endswith("/moved"):
            return web.Response(status=307, headers={"Location": "http://127.0.0.1:1/"})
        if not request.path.endswith("/orders"):
            return web.Response(status=404, text="404 page not found")
        if "watch" not in request.query:
            return web.json_response({"kind": "OrderList", "apiVersion": "shop.example.com/v1", "items": [ORDER]})
        stream = web.StreamResponse(headers={"Content-Type": "application/json"})
        await stream.prepare(request)
        while (line := await self.events.get()) is not None:
            await stream.write(line)
        request.transport.close()
        return stream


@pytest.fixture
async def shop() -> AsyncIterator[Shop]:
    shop = Shop()
    async with serving(shop.handle) as shop.url:
        yield shop


async def register(cluster: LocalBackend, url: str, **spec: str) -> None:
    """Registers the server at this URL for the group version shop.example.com/v1."""
    cluster.api_server.service_addresses.set_override("default/shop", url)
    api = {"group": "shop.example.com", "version": "v1", "groupPriorityMinimum": 100, "versionPriority": 10}
    api["service"] = {"namespace": "default", "name": "shop"}
    service = {"apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService"}
    await cluster.objects.apply({**service, "metadata": {"name": "v1.shop.example.com"}, "spec": {**api, **spec}})
    await cluster.objects.wait("apiservice/v1.shop.example.com", "Available")


@pytest.fixture
async def cluster(shop: Shop) -> AsyncIterator[LocalBackend]:
    """A cluster in which the shop serves shop.example.com/v1."""
    async with LocalBackend(nodes=0, scheduler=None, controllers=None) as cluster:
        await register(cluster, shop.url)
        yield cluster


async def test_requests_are_forwarded_with_their_user(cluster, shop):
    jane = User("jane", "7", ("buyers", "people"), {"example.com/floor": ("3",)})
    role = {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "cluster-admin"}
    binding = {"metadata": {"name": "buyers"}, "roleRef": role, "subjects": [{"kind": "Group", "name": "buyers"}]}
    await cluster.client().create("rbac.authorization.k8s.io/v1/clusterrolebindings", binding)
    client = cluster.client(jane)
    assert (await client.list(ORDERS, "default"))["items"] == [ORDER]
    remote = [each for each in shop.headers if each[0].startswith("x-remote-")]
    assert remote == [
        ("x-remote-user", "jane"), ("x-remote-group", "buyers"), ("x-remote-group", "people"), ("x-remote-uid", "7"),
        ("x-remote-extra-example.com%2ffloor", "3"),
    ]  # fmt: skip


@pytest.mark.parametrize("path", ["a/orders/../../b/orders", "a/orders/%2e%2e/%2e%2e/b/orders", "/orders", "%2Forders"])
async def test_a_path_that_servers_read_differently_is_not_forwarded(cluster, path):
    """The other server might see a request for another namespace than the authorized one."""
    with pytest.raises(StatusError, match="the server could not find the requested resource"):
        await cluster.client().raw(f"/apis/shop.example.com/v1/namespaces/{path}")


@pytest.mark.integration
async def test_the_availability_is_checked_by_the_clock_of_the_cluster(shop, monkeypatch):
    monkeypatch.setattr(aggregator, "CHECK_S", 3600.0)  # so that no check is due in real time
    spec = {"group": "shop.example.com", "version": "v1", "groupPriorityMinimum": 100, "versionPriority": 10}
    spec["service"] = {"namespace": "default", "name": "shop"}
    async with LocalCluster(time="manual", nodes=0) as kube, kube.client() as client:
        kube.route_service("default/shop", shop.url)
        await client.create(API_SERVICES, {"metadata": {"name": "v1.shop.example.com"}, "spec": spec})
        await kube.aio.wait("apiservice/v1.shop.example.com", "Available")
        shop.status = 500
        await kube.aio.advance(hours=1)
        await kube.aio.wait("apiservice/v1.shop.example.com", "Available=False")


async def test_a_redirect_is_not_forwarded(cluster):
    with pytest.raises(StatusError, match="the backend attempted to redirect this request") as raised:
        await cluster.client().get(ORDERS, "moved", "default")
    assert raised.value.code == 502


async def test_a_path_with_a_fragment_is_not_forwarded(cluster):
    """Only the path before the fragment is authorized, here discovery."""
    address = urlsplit(cluster.url)
    reader, writer = await asyncio.open_connection(address.hostname, address.port)
    lines = ["GET /apis/shop.example.com/v1#/../v1/orders HTTP/1.1", f"Host: {address.netloc}", "Upgrade: x"]
    writer.write("\r\n".join([*lines, "Connection: Upgrade", "", ""]).encode())
    assert b" 404 " in await reader.readline()
    writer.close()


async def test_both_servers_authenticate_each_other_with_certificates(shop, tmp_path):
    async with LocalBackend(nodes=0, scheduler=None, controllers=None, tls=True) as cluster:
        trusted = (await cluster.client().get("configmaps", "extension-apiserver-authentication", "kube-system"))[
            "data"
        ]
        assert json.loads(trusted["requestheader-allowed-names"]) == ["front-proxy-client"]
        authority = make_ca()
        issued = issue_serving(authority, ["shop.default.svc"])
        (tmp_path / "shop.pem").write_bytes(issued.certificate + issued.key)
        context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cadata=trusted["requestheader-client-ca-file"])
        context.verify_mode = ssl.CERT_REQUIRED
        context.load_cert_chain(tmp_path / "shop.pem")
        async with serving(shop.handle, context) as url:
            await register(cluster, url, caBundle=base64.b64encode(authority.certificate).decode())
            assert (await cluster.client().list(ORDERS, "default"))["items"] == [ORDER]


async def test_the_proxy_client_certificate_can_come_from_files(shop, tmp_path):
    """The shop trusts only the CA of these files."""
    authority = make_ca()
    proxy, issued = issue_client(authority, "aggregator"), issue_serving(authority, ["shop.default.svc"])
    (tmp_path / "proxy.crt").write_bytes(proxy.certificate)
    (tmp_path / "proxy.key").write_bytes(proxy.key)
    (tmp_path / "shop.pem").write_bytes(issued.certificate + issued.key)
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cadata=authority.certificate.decode())
    context.verify_mode = ssl.CERT_REQUIRED
    context.load_cert_chain(tmp_path / "shop.pem")
    access = AccessConfig(proxy_client_cert_file=f"{tmp_path}/proxy.crt", proxy_client_key_file=f"{tmp_path}/proxy.key")
    async with (
        LocalBackend(nodes=0, scheduler=None, controllers=None, access=access) as cluster,
        serving(shop.handle, context) as url,
    ):
        await register(cluster, url, caBundle=base64.b64encode(authority.certificate).decode())
        assert (await cluster.client().list(ORDERS, "default"))["items"] == [ORDER]


async def test_a_proxy_client_certificate_needs_its_key(start):
    with pytest.raises(ValueError, match="must be given together"):
        await start(AccessConfig(proxy_client_cert_file="proxy.crt"))


async def test_watch_events_are_forwarded_immediately(cluster, shop):
    stream = await cluster.client().watch(ORDERS, "default")
    events = stream.__aiter__()
    for kind in ("ADDED", "MODIFIED"):
        shop.events.put_nowait(b'{"type":"%b","object":{"metadata":{"name":"o1"}}}\n' % kind.encode())
        async with asyncio.timeout(WAIT_S):
            assert (await anext(events)).type == kind
    await stream.close()


@pytest.mark.parametrize("quiet_s", [0.0, WAIT_S], ids=["after a pause", "at the start"])
async def test_a_response_that_breaks_off_does_not_look_complete(cluster, shop, monkeypatch, quiet_s):
    monkeypatch.setattr(reverse_proxy, "QUIET_S", quiet_s)
    url = f"{cluster.url}/apis/{ORDERS}?watch=true"
    async with asyncio.timeout(WAIT_S), aiohttp.ClientSession() as session, session.get(url) as response:
        shop.events.put_nowait(b"first line\n")
        assert await response.content.readline() == b"first line\n"
        shop.events.put_nowait(None)
        with pytest.raises(aiohttp.ClientPayloadError):
            await response.read()


async def test_a_server_that_compresses_on_request_is_discovered(shop):
    async def compress(request: web.BaseRequest) -> web.StreamResponse:
        response = await shop.handle(request)
        response.enable_compression()
        return response

    async with LocalBackend(nodes=0, scheduler=None, controllers=None) as cluster, serving(compress) as url:
        await register(cluster, url)
        client = cluster.client()
        assert (await discover(client)).failed == []
        assert "/apis/shop.example.com/v1/orders" in (await client.raw("/openapi/v2"))["paths"]

        # A client's own Accept-Encoding still reaches the server.
        async with (
            aiohttp.ClientSession(headers={"Accept-Encoding": "gzip"}) as session,
            session.get(f"{cluster.url}/apis/{ORDERS}") as response,
        ):
            assert response.headers["Content-Encoding"] == "gzip"
            assert (await response.json())["items"] == [ORDER]


async def test_a_forwarded_watch_is_read_at_the_pace_of_its_client(cluster, shop, monkeypatch):
    monkeypatch.setattr(watching, "MAX_QUEUED_BYTES", 1)
    monkeypatch.setattr(reverse_proxy, "QUIET_S", 0.0)
    line = b'{"type":"ADDED","object":{"metadata":{"name":"o1"},"filler":"%b"}}\n' % (b"x" * 100_000)
    stream = await cluster.client().watch(ORDERS, "default")
    events = aiter(stream)
    async with asyncio.timeout(WAIT_S):
        first = asyncio.create_task(anext(events))
        await cluster.client().list(ORDERS, "default")  # meanwhile the watch finds its backend quiet
        for _ in range(20):
            shop.events.put_nowait(line)
        await first
        await cluster.client().list(ORDERS, "default")  # meanwhile the client does not read
        assert [(await anext(events)).type for _ in range(19)] == ["ADDED"] * 19
    await stream.close()


async def test_discovery_and_openapi_combine_both_servers(cluster):
    client = cluster.client()
    found = await discover(client)
    assert found.failed == []
    assert found.resources[0].name.plural == "bindings"
    assert found.find("orders").verbs == frozenset(VERBS)
    groups = [group["name"] for group in (await client.raw("/apis"))["groups"]]
    assert groups.index("apps") < groups.index("shop.example.com")
    group = await client.raw("/apis/shop.example.com")
    assert group["preferredVersion"] == {"groupVersion": "shop.example.com/v1", "version": "v1"}
    assert "apis/shop.example.com/v1" in (await client.raw("/openapi/v3"))["paths"]
    document = await client.raw("/openapi/v2")
    assert "/apis/shop.example.com/v1/orders" in document["paths"]
    assert "/version" not in document["paths"]  # only paths of its group version are included
    assert {"com.example.Order", "io.k8s.api.core.v1.Pod"} <= document["definitions"].keys()


async def test_a_failing_server_is_reported_and_does_not_affect_others(cluster, shop):
    client = cluster.client()
    shop.hangs = True
    request = asyncio.create_task(client.list(ORDERS, "default"))
    await client.list("configmaps", "default")
    assert not request.done()
    request.cancel()
    shop.hangs = False
    shop.status = 500
    name = "v1.shop.example.com"
    await client.patch(API_SERVICES, name, {"spec": {"versionPriority": 11}})  # triggers a check
    service = await cluster.objects.wait(f"apiservice/{name}", "Available=False")
    (condition,) = service["status"]["conditions"]
    url = f"{shop.url}/apis/shop.example.com/v1"
    text = f"failing or missing response from {url}: bad status from {url}: 500"
    assert (condition["reason"], condition["message"]) == ("FailedDiscoveryCheck", text)
    with pytest.raises(StatusError) as raised:
        await client.list(ORDERS, "default")
    assert (raised.value.code, raised.value.message) == (503, "service unavailable")
    found = await discover(client)
    assert found.find("configmaps") is not None
    assert [each.partition(":")[0] for each in found.failed] == ["shop.example.com/v1"]


async def test_a_changed_api_service_is_served_without_interruption(cluster, shop):
    """Its condition stays, so requests are forwarded before the next check has finished."""
    client = cluster.client()
    for priority in range(11, 16):
        await client.patch(API_SERVICES, "v1.shop.example.com", {"spec": {"versionPriority": priority}})
        assert (await client.list(ORDERS, "default"))["items"] == [ORDER]
        assert (await discover(client)).find("orders") is not None


@pytest.mark.parametrize(
    "service, reason, message",
    [
        (None, "ServiceNotFound", 'service/web in "default" is not present'),
        ({"ports": [{"port": 80}]}, "ServicePortError", 'service/web in "default" is not listening on port 443'),
        (
            {"ports": [{"port": 443, "name": "api"}]},
            "MissingEndpoints",
            'endpointslices for service/web in "default" have no addresses with port name "api"',
        ),
    ],
)
async def test_an_unusable_service_is_reported(client: Client, service, reason, message):
    if service is not None:
        await client.create("services", {"metadata": {"name": "web", "namespace": "default"}, "spec": service})
    spec = {"group": "a.example.com", "version": "v1", "groupPriorityMinimum": 100, "versionPriority": 10}
    spec |= {"service": {"namespace": "default", "name": "web"}, "caBundle": base64.b64encode(b"no PEM").decode()}
    await client.create(API_SERVICES, {"metadata": {"name": "v1.a.example.com"}, "spec": spec})
    stream = await client.watch(API_SERVICES, field_selector="metadata.name=v1.a.example.com")
    async with asyncio.timeout(WAIT_S):
        async for event in stream:
            if conditions := event.object["status"].get("conditions"):
                break
    await stream.close()
    assert (conditions[0]["status"], conditions[0]["reason"], conditions[0]["message"]) == ("False", reason, message)
