"""The client's requests: paths, queries, errors, retries and discovery, to a server in this process and over HTTP."""

from __future__ import annotations

import asyncio
import socket
import struct

import pytest
from aiohttp import web

from apiserver.client import (
    Client,
    HttpTransport,
    ResourceName,
    ServerUnreachableError,
    discover,
    path_of,
    resource_name,
)
from apiserver.errors import StatusError, expired, service_unavailable
from tests.apiserver.transports import WithoutAccept
from tests.helpers.builders import config_map

POD = {
    "kind": "Pod",
    "metadata": {"name": "p", "namespace": "default"},
    "spec": {"containers": [{"name": "c", "image": "i"}]},
}


@pytest.mark.parametrize(
    ("resource", "namespace", "name", "subresource", "path"),
    [
        ("pods", None, None, "", "/api/v1/pods"),
        ("v1/pods", "ns", "p", "status", "/api/v1/namespaces/ns/pods/p/status"),
        ("apps/v1/deployments", "ns", None, "", "/apis/apps/v1/namespaces/ns/deployments"),
        ("example.com/v1/widgets", None, "a:b#c", "", "/apis/example.com/v1/widgets/a%3Ab%23c"),
    ],
)
def test_each_resource_has_its_path(resource, namespace, name, subresource, path):
    assert path_of(resource, namespace, name, subresource) == path


def test_only_the_path_of_a_proxy_may_end_with_a_slash():
    for subresource in ("proxy/", "proxy/logs/"):
        assert path_of("nodes", None, "a", subresource) == f"/api/v1/nodes/a/{subresource}"
    for subresource in ("/", "status/", "proxy//", "proxy/../"):
        with pytest.raises(ValueError, match="invalid subresource"):
            path_of("nodes", None, "a", subresource)


def test_invalid_names_raise():
    with pytest.raises(ValueError, match="an empty name would mean the whole collection"):
        path_of("pods", "ns", "")
    for names in (
        ("ns", "."),
        ("ns", ".."),
        ("..", "p"),
        ("ns", "a/b"),
        ("a/b",),
        ("ns", "a%2Fb"),
        ("ns", "p", "../q"),
    ):
        with pytest.raises(ValueError, match=r"invalid .*: \[may not"):
            path_of("pods", *names)
    for text in ("", "a/b/c/d", "apps//deployments"):
        with pytest.raises(ValueError, match="is not a resource"):
            resource_name(text)


async def test_errors_of_the_server_and_invalid_arguments_raise(client):
    with pytest.raises(StatusError) as missing:
        await client.get("pods", "p", "default")
    assert (missing.value.code, missing.value.reason) == (404, "NotFound")
    assert missing.value.details == {"name": "p", "kind": "pods"}
    with pytest.raises(ValueError, match="one of json, merge, strategic, apply"):
        await client.patch("pods", "p", {}, "default", patch_type="json-patch")
    with pytest.raises(ValueError, match=r"no metadata\.name"):
        await client.update("pods", {"metadata": {"namespace": "default"}})


async def test_a_wrong_uid_or_resource_version_is_a_conflict(client):
    pod = await client.create("pods", POD)
    with pytest.raises(StatusError) as rejected:
        await client.delete("pods", "p", "default", uid="another")
    assert rejected.value.reason == "Conflict"
    await client.update("pods", {**pod, "metadata": {**pod["metadata"], "labels": {"a": "1"}}})
    with pytest.raises(StatusError) as rejected:
        await client.update("pods", {**pod, "metadata": {**pod["metadata"], "labels": {"a": "2"}}})
    assert rejected.value.reason == "Conflict"


async def test_applying_a_field_of_another_manager_is_a_conflict(client):
    applied = await client.apply("configmaps", config_map("one", v="1"), field_manager="first")
    assert applied["data"] == {"v": "1"}
    with pytest.raises(StatusError) as caught:
        await client.apply("configmaps", config_map("one", v="2"), field_manager="second")
    assert caught.value.reason == "Conflict"
    applied = await client.apply("configmaps", config_map("one", v="2"), field_manager="second", force=True)
    assert applied["data"] == {"v": "2"}


async def test_list_all_reads_every_page_and_adds_the_kind(client, api):
    for number in range(7):
        await client.create("pods", {**POD, "metadata": {"name": f"p{number}", "namespace": "default"}})
    items, version = await client.list_all("pods", page_size=3)
    assert [item["metadata"]["name"] for item in items] == [f"p{number}" for number in range(7)]
    assert int(version) == api.version
    assert items[0]["kind"] == "Pod" and items[0]["apiVersion"] == "v1"


async def test_an_expired_page_restarts_the_list(client, api):
    for number in range(5):
        await client.create("pods", {**POD, "metadata": {"name": f"p{number}", "namespace": "default"}})

    original = api.request

    async def expire_second_page(method, path, *, query=(), headers=(), body=b""):
        if dict(query).get("continue"):
            api.fail("GET", expired("The provided continue parameter is too old"))
        return await original(method, path, query=query, headers=headers, body=body)

    api.request = expire_second_page
    items, _ = await client.list_all("pods", page_size=2)
    assert len(items) == 5


async def test_requests_rejected_with_429_are_retried_after_retry_after(client, api, clock, settle):
    throttled = StatusError(429, "TooManyRequests", "later")
    api.fail("POST", throttled, times=2, headers={"Retry-After": "3"})
    task = asyncio.create_task(client.create("pods", POD))
    await settle()
    assert not task.done()
    clock.advance(3.0)
    await settle()
    clock.advance(3.0)
    await settle()
    assert (await task)["metadata"]["name"] == "p"
    api.fail("GET", throttled)
    with pytest.raises(StatusError):  # without Retry-After
        await client.get("pods", "p", "default")


async def test_a_watch_is_closed_at_the_end_of_its_block(client):
    async with await client.watch("pods") as stream:
        await client.create("pods", POD)
        assert (await anext(aiter(stream))).type == "ADDED"
    assert [event async for event in stream] == []


async def test_a_rejected_watch_and_an_error_event_raise(client, api):
    await client.create("pods", POD)
    api.compact()
    with pytest.raises(StatusError) as rejected:
        await client.watch("pods", resource_version="0")
    assert rejected.value.code == 410
    stream = await client.watch("pods", resource_version=str(api.version))
    api.streams[0].lines.put_nowait(b'{"type":"ERROR","object":{"kind":"Status","code":410,"reason":"Expired"}}\n')
    with pytest.raises(StatusError) as caught:
        async for _ in stream:
            pass
    assert caught.value.reason == "Expired"
    stream = await client.watch("pods", resource_version=str(api.version))
    api.streams[1].lines.put_nowait(b"{nonsense")
    with pytest.raises(StatusError, match="unable to decode an event from the watch stream"):
        async for _ in stream:
            pass


# ---- discovery


async def test_discovery_takes_two_requests(client, api):
    api.requests.clear()
    found = await discover(client)
    assert api.requests == ["GET /apis", "GET /api"] and not found.failed
    pods = found.find_kind("", "Pod")
    assert pods is not None and pods.namespaced and {"list", "watch", "delete"} <= pods.verbs
    assert found.find_kind("apps", "StatefulSet").name.version == "v1"


async def test_discovery_works_with_servers_without_aggregated_documents(api):
    client = Client(WithoutAccept(api))
    found = await discover(client)
    pods = found.find_kind("", "Pod")
    assert pods is not None and pods.name == ResourceName("", "v1", "pods") and pods.namespaced
    assert found.find_kind("apps", "Deployment").api_version == "apps/v1"
    api.fail("GET /apis/apps/v1", service_unavailable("down"))
    partial = await discover(client)
    assert partial.failed == ["apps/v1: down"] and partial.find_kind("", "Pod")


# ---- over HTTP


@pytest.fixture
async def server():
    """Returns the URL of an HTTP server, its received requests, and a list for the handlers of the next requests."""
    received: list[web.Request] = []
    handlers: list = []

    async def handle(request: web.Request) -> web.StreamResponse:
        received.append(request)
        return await handlers.pop(0)(request)

    app = web.Application()
    app.router.add_route("*", "/{tail:.*}", handle)
    runner = web.AppRunner(app, shutdown_timeout=0.1)
    await runner.setup()
    site = web.TCPSite(runner, "127.0.0.1", 0)
    await site.start()
    port = runner.addresses[0][1]
    yield f"http://127.0.0.1:{port}", received, handlers
    await runner.cleanup()


async def test_http_requests_have_token_query_and_body(server):
    url, received, handlers = server

    async def respond(request):
        assert await request.json() == {"spec": {"a": 1}}
        return web.json_response({"kind": "Pod"})

    handlers.append(respond)
    transport = HttpTransport(url, token="secret")
    try:
        await Client(transport).patch("pods", "p", {"spec": {"a": 1}}, "ns", field_manager="me & you")
        (request,) = received
        assert request.path == "/api/v1/namespaces/ns/pods/p" and request.query["fieldManager"] == "me & you"
        assert request.headers["Authorization"] == "Bearer secret"
        assert request.headers["Content-Type"] == "application/merge-patch+json"
    finally:
        await transport.close()


async def hang_up(request: web.Request) -> web.Response:
    assert request.transport is not None
    request.transport.close()
    return web.Response()


async def reset(request: web.Request) -> web.Response:
    """Ends the connection with a TCP reset, for which aiohttp has another error than for a close."""
    assert request.transport is not None
    request.transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    request.transport.abort()
    return web.Response()


async def succeed(request: web.Request) -> web.Response:
    return web.json_response({})


@pytest.mark.parametrize("method", ["POST", "PUT", "PATCH", "DELETE"])
@pytest.mark.parametrize("fault", [hang_up, reset])
async def test_a_write_is_not_sent_again_after_a_broken_connection(server, method: str, fault):
    url, received, handlers = server
    handlers += [succeed, fault, succeed]
    async with Client(HttpTransport(url)) as client:
        await client.transport.request("GET", "/")
        with pytest.raises(ServerUnreachableError):
            await client.transport.request(method, "/")
    assert [request.method for request in received] == ["GET", method]


@pytest.mark.parametrize("fault", [hang_up, reset])
async def test_a_read_is_sent_again_after_a_broken_connection(server, fault):
    url, _, handlers = server
    handlers += [succeed, fault, succeed]
    async with Client(HttpTransport(url)) as client:
        for _ in range(2):
            assert (await client.transport.request("GET", "/")).status == 200


@pytest.mark.parametrize("method", ["POST", "PUT"])
async def test_an_idle_connection_is_reused_until_the_server_closes_it(server, method: str):
    url, received, handlers = server
    handlers += [succeed] * 3
    async with Client(HttpTransport(url)) as client:
        for _ in range(2):
            await client.transport.request(method, "/")
        assert received[0].transport is received[1].transport
        # The event loop does not run before the next request, so aiohttp has not seen the close.
        received[0].transport.get_extra_info("socket").shutdown(socket.SHUT_RDWR)
        assert (await client.transport.request(method, "/")).status == 200
    assert len(received) == 3


async def test_every_warning_of_an_http_response_is_passed_on(server):
    url, _, handlers = server

    async def respond(request):
        return web.json_response({}, headers=[("Warning", '299 - "one, \\"two\\""'), ("Warning", '299 - "three"')])

    handlers.append(respond)
    client, warnings = Client(HttpTransport(url)), []
    client.on_warning = warnings.append
    async with client:
        await client.get("pods", "p", "ns")
    assert warnings == ['one, "two"', "three"]


async def test_an_http_error_without_a_status_object_raises_its_body(server):
    url, _, handlers = server

    async def respond(request):
        return web.Response(status=503, text="a proxy says no")

    handlers.append(respond)
    transport = HttpTransport(url)
    try:
        with pytest.raises(StatusError, match="a proxy says no") as rejected:
            await Client(transport).get("pods", "p", "ns")
        assert (rejected.value.code, rejected.value.reason) == (503, "ServiceUnavailable")
    finally:
        await transport.close()


async def test_watch_events_over_http_can_have_any_length(server):
    url, _, handlers = server
    long_name = "x" * 300_000

    async def respond(request):
        response = web.StreamResponse()
        await response.prepare(request)
        await response.write(b'{"type":"ADDED","object":{"metadata":{"name":"a"}}}\n{"type":"MODI')
        await response.write(b'FIED","object":{"metadata":{"name":"%s"}}}\n' % long_name.encode())
        return response

    handlers.append(respond)
    transport = HttpTransport(url)
    try:
        stream = await Client(transport).watch("pods", resource_version="1")
        events = [(event.type, event.object["metadata"]["name"]) async for event in stream]
        await stream.close()
        assert events == [("ADDED", "a"), ("MODIFIED", long_name)]
    finally:
        await transport.close()


async def test_an_unreachable_server_and_an_invalid_url_raise():
    transport = HttpTransport("http://127.0.0.1:9")
    try:
        with pytest.raises(ServerUnreachableError, match="GET http://127.0.0.1:9/version"):
            await Client(transport).raw("/version")
        with pytest.raises(ServerUnreachableError):
            await Client(transport).watch("pods")
    finally:
        await transport.close()
    with pytest.raises(ValueError, match="starts with http:// or https://"):
        HttpTransport("127.0.0.1:8001")


@pytest.mark.parametrize(
    ("call", "remedy"),
    [
        (lambda client: client.list("deployments"), 'Did you mean "apps/v1/deployments"?'),
        (lambda client: client.watch("apps/v1beta1/deployments"), 'Did you mean "apps/v1/deployments"?'),
        (lambda client: client.get("Pod", "p", "default"), 'Did you mean "v1/pods"?'),
        (lambda client: client.list("sites"), 'Write "GROUP/VERSION/PLURAL"'),
        (lambda client: client.list("example.com/v1/sites"), "CRD"),
        (lambda client: client.get("pods", "p"), "pass the namespace"),
        (lambda client: client.delete("pods", "p"), "pass the namespace"),
        (lambda client: client.create("pods", POD | {"metadata": {"name": "p"}}), "pass the namespace"),
        (lambda client: client.list("nodes", "default"), "pass no namespace"),
    ],
)
async def test_an_error_about_the_path_names_the_remedy(client: Client, call, remedy: str):
    with pytest.raises(StatusError) as caught:
        await call(client)
    assert remedy in caught.value.__notes__[0]


async def test_a_missing_object_needs_no_remedy(client: Client):
    with pytest.raises(StatusError) as caught:
        await client.get("pods", "p", "default")
    assert not hasattr(caught.value, "__notes__")
