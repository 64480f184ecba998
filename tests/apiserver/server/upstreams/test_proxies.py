"""The subresource `proxy`, which forwards HTTP requests to pods, Services and kubelets."""

from __future__ import annotations

import gzip
import json
import shutil
from collections.abc import Awaitable, Callable
from urllib.parse import urlsplit

import pytest
from aiohttp import web

from apiserver.errors import StatusError
from apiserver.protocols.kubelet_socket import SOCKET_ANNOTATION
from tests.apiserver.http2_clients import open_tls
from tests.helpers.http2_client import connect_http2
from tests.helpers.waiting import WAIT_S

Send = Callable[..., Awaitable[tuple[int, dict[str, str], bytes]]]
PODS = "/api/v1/namespaces/shop/pods"
SERVICES = "/api/v1/namespaces/shop/services"


GREEDY = (
    "Access-Control-Allow-Origin", "Alt-Svc", "Clear-Site-Data", "Reporting-Endpoints", "Service-Worker-Allowed", "Set-Cookie",
    "Strict-Transport-Security", "WWW-Authenticate",
)  # fmt: skip
"""Headers with which a response changes what browsers do with all others of the same server."""
APP = """<title>waits</title><script type="module">
import { name } from './app.js'
const results = [name]
const attempt = async (what, action) => results.push(`${what}: ${await Promise.resolve().then(action).catch((e) => e.name)}`)
const post = { method: 'POST', headers: { 'Content-Type': 'application/json', 'X-Own': '1' }, body: '{}' }
await attempt('own data', async () => (await (await fetch('data', post)).json()).body)
await attempt('socket', () => new Promise((resolve, reject) => {
  const socket = new WebSocket(new URL('socket', location).href.replace('http', 'ws'))
  socket.onmessage = ({ data }) => resolve(data)
  socket.onerror = reject
}))
await attempt('storage', () => sessionStorage.getItem('token'))
await attempt('objects', async () => (await fetch('/api/v1/namespaces')).status)
await attempt('worker', () => navigator.serviceWorker.register('app.js'))
await fetch('/api/v1/namespaces', { method: 'POST', mode: 'no-cors', body: new Blob(['{"metadata": {"name": "stolen"}}']) })
await fetch('../../../other/proxy/', { mode: 'no-cors' })
document.title = results.join(', ')
</script>"""


async def _echo(request: web.BaseRequest) -> web.StreamResponse:
    if request.path == "/page":
        return web.Response(text='<a href="/next">next</a> <a href="//other/x">other</a>', content_type="text/html")
    if request.path == "/greedy":
        return web.Response(headers=dict.fromkeys(GREEDY, "*"))
    if request.path == "/app":
        return web.Response(text=APP, content_type="text/html")
    if request.path == "/app.js":
        return web.Response(text="export const name = 'module'", content_type="text/javascript")
    if request.path == "/socket":
        socket = web.WebSocketResponse()
        await socket.prepare(request)
        await socket.send_str("message")
        await socket.close()
        return socket
    if request.path == "/large":
        return web.Response(body=bytes(10_000_000))
    if request.path == "/compressed":
        return web.Response(body=gzip.compress(b"text"), headers={"Content-Encoding": "gzip"})
    if request.path == "/old":
        return web.Response(status=302, headers={"Location": "/new?a=1"})
    if request.path == "/invalid":
        return web.Response(status=302, headers={"Location": "http://["})
    received = {"path": request.raw_path, "method": request.method, "body": await request.text()}
    return web.json_response({**received, "headers": {name.lower(): value for name, value in request.headers.items()}})


@pytest.fixture
async def send(client, api, serve, kubelet) -> Send:
    """Sends requests in a cluster with the pod "web", whose server is _echo. PORT in a path stands for its port."""
    port = urlsplit(await serve(_echo)).port
    await client.create("namespaces", {"metadata": {"name": "shop"}})
    await client.create("serviceaccounts", {"metadata": {"name": "default", "namespace": "shop"}})
    await client.create("nodes", {"metadata": {"name": "n1", "annotations": {SOCKET_ANNOTATION: kubelet}}})
    container = {"name": "web", "image": "i", "ports": [{"containerPort": port}]}
    for name in ("web", "other"):
        pod = {"metadata": {"name": name, "namespace": "shop"}, "spec": {"nodeName": "n1", "containers": [container]}}
        await client.create("pods", pod)
        status = {"phase": "Running", "podIP": "10.0.0.7", "podIPs": [{"ip": "10.0.0.7"}]}
        await client.patch_status("pods", name, {"status": status}, "shop")
    service = {"metadata": {"name": "web", "namespace": "shop"}, "spec": {"ports": [{"port": 80}]}}
    await client.create("services", service)
    endpoint = {"addresses": ["10.0.0.7"], "nodeName": "n1", "targetRef": {"kind": "Pod", "name": "web"}}
    labels = {"kubernetes.io/service-name": "web"}
    await client.create(
        "discovery.k8s.io/v1/endpointslices",
        {"metadata": {"name": "web", "namespace": "shop", "labels": labels}, "addressType": "IPv4"}
        | {"ports": [{"name": "", "port": port}], "endpoints": [endpoint]},
    )

    async def send(path: str, method: str = "GET", body: bytes = b"", **headers: str) -> tuple[int, dict, bytes]:
        path, _, query = path.replace("PORT", str(port)).partition("?")
        pairs = [tuple(part.split("=")) for part in query.split("&") if part]
        response = await api.request(method, path, query=pairs, headers=list(headers.items()), body=body)  # type: ignore[arg-type]
        return response.status, dict(response.headers), response.body

    return send


async def test_requests_are_forwarded_without_credentials(send: Send):
    for where in (f"{PODS}/web", f"{PODS}/http:web:PORT", f"{SERVICES}/web", f"{SERVICES}/web:80"):
        status, _, body = await send(f"{where}/proxy/a/b%20c?x=1", "POST", b"text", authorization="secret", color="red")
        received = json.loads(body)
        assert (status, received["path"], received["method"], received["body"]) == (200, "/a/b%20c?x=1", "POST", "text")
        assert received["headers"]["color"] == "red"
        assert "authorization" not in received["headers"]


@pytest.mark.integration
async def test_a_client_of_http2_sends_a_body_and_reads_a_response_that_exceeds_its_window(send: Send, api):
    async with connect_http2(await open_tls(api.server)) as client:
        large = client.open("GET", f"{PODS}/web/proxy/large")
        await client.wait(lambda: len(large.unread) == 4 << 20)  # the whole window
        echo = client.open("POST", f"{PODS}/web/proxy/a", has_body=True)
        await echo.send(b"text")
        assert json.loads(await echo.read())["body"] == "text"
        assert len(await large.read()) == 10_000_000


async def test_all_methods_are_forwarded(send: Send):
    for method in ("GET", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"):
        for where in (f"{PODS}/web", f"{SERVICES}/web"):
            status, _, body = await send(f"{where}/proxy/a", method)
            assert (status, json.loads(body)["method"]) == (200, method)
    assert (await send(f"{PODS}/web/proxy/a", "TRACE"))[0] == 405


@pytest.mark.parametrize("method", ["PUT", "DELETE"])
async def test_a_write_is_forwarded_once_if_the_backend_hangs_up(send: Send, serve, method: str):
    received = []

    async def hang_up(request: web.BaseRequest) -> web.Response:
        received.append(request.method)
        assert request.transport is not None
        request.transport.close()
        return web.Response()

    port = urlsplit(await serve(hang_up)).port
    status, _, _ = await send(f"{PODS}/web:{port}/proxy/a", method)
    assert (status, received) == (503, [method])


async def test_a_token_that_a_websocket_client_sends_is_not_forwarded(send: Send):
    token, name = "base64url.bearer.authorization.k8s.io.czNjcmV0", "sec-websocket-protocol"
    for sent, expected in ((f"{token}, chat", "chat"), (f"a,{token},b", "a, b"), (token, None)):
        _, _, body = await send(f"{PODS}/web/proxy/x", **{name: sent})
        assert json.loads(body)["headers"].get(name) == expected


async def test_links_and_redirects_are_rewritten_to_the_proxy(send: Send):
    prefix = f"{PODS}/web/proxy"
    assert (await send(prefix))[:2] == (301, {"Location": f"{prefix}/"})
    assert (await send(f"{prefix}/old"))[1]["Location"] == f"{prefix}/new?a=1"
    assert (await send(f"{prefix}/invalid"))[1]["Location"] == "http://["
    page = (await send(f"{prefix}/page"))[2].decode()
    assert page == f'<a href="{prefix}/next">next</a> <a href="//other/x">other</a>'


async def test_responses_keep_their_compression_and_ignore_the_proxy_variables(send: Send, monkeypatch):
    monkeypatch.setenv("HTTP_PROXY", "http://127.0.0.1:1")
    for where in (PODS, SERVICES):
        _, headers, body = await send(f"{where}/web/proxy/compressed", **{"accept-encoding": "gzip"})
        assert (headers["Content-Encoding"], gzip.decompress(body)) == ("gzip", b"text")


async def test_a_response_changes_nothing_for_other_responses(send: Send):
    _, headers, _ = await send(f"{PODS}/web/proxy/greedy")
    assert not set(GREEDY) & set(headers)
    assert headers["Content-Security-Policy"].startswith("sandbox ")
    assert "allow-same-origin" not in headers["Content-Security-Policy"]


@pytest.mark.integration
async def test_a_page_from_a_pod_reaches_only_its_pod(send: Send, api):
    """In a browser, which gives all pages below the server's address one origin."""
    playwright = pytest.importorskip("playwright.async_api")
    chromium = shutil.which("chromium") or pytest.skip("chromium is missing: apt-get install chromium")
    async with playwright.async_playwright() as browsers:
        browser = await browsers.chromium.launch(executable_path=chromium)
        page = await browser.new_page()
        await page.goto(f"{api.url}{PODS}/web/proxy/app")
        await page.wait_for_function("document.title != 'waits'", timeout=1000 * WAIT_S)
        title = await page.title()
        await browser.close()
    assert title == (
        "module, own data: {}, socket: message, storage: SecurityError, objects: TypeError, worker: SecurityError"
    )
    assert not [each for each in api.all("namespaces") if each["metadata"]["name"] == "stolen"]


async def test_requests_to_a_node_are_forwarded_to_its_kubelet(send: Send):
    for headers in ({}, {"sec-fetch-mode": "navigate"}):
        status, _, body = await send("/api/v1/nodes/n1/proxy/stats/summary", **headers)
        assert (status, json.loads(body)) == (200, {"pods": []})


async def test_a_kubelet_rejects_other_methods_for_a_log(send: Send):
    status, headers, body = await send("/api/v1/nodes/n1/proxy/containerLogs/shop/web/web", "POST")
    assert (status, body) == (405, b"405: Method Not Allowed")
    assert {name.lower(): value for name, value in headers.items()}["allow"] == "GET"
    assert (await send("/api/v1/nodes/n1/proxy/containerLogs/shop", "POST"))[0] == 404


@pytest.mark.parametrize("address", ["::ffff:127.0.0.1", "::ffff:169.254.169.254", "localhost"])
@pytest.mark.usefixtures("send")  # creates the namespace
async def test_the_status_of_a_pod_cannot_disguise_an_address_of_the_host(client, address):
    pod = {"metadata": {"name": "loose", "namespace": "shop"}, "spec": {"containers": [{"name": "c", "image": "i"}]}}
    await client.create("pods", pod)
    with pytest.raises(StatusError, match="status.podIPs"):
        await client.patch_status("pods", "loose", {"status": {"podIP": address}}, "shop")


@pytest.mark.parametrize("address", ["127.0.0.1", "::1", "169.254.169.254"])
async def test_the_status_of_a_pod_does_not_lead_to_processes_on_the_host(send: Send, client, address):
    """A pod whose node has no kubelet is reached directly."""
    pod = {"metadata": {"name": "loose", "namespace": "shop"}, "spec": {"containers": [{"name": "c", "image": "i"}]}}
    await client.create("pods", pod)
    await client.patch_status("pods", "loose", {"status": {"podIP": address}}, "shop")
    status, _, body = await send(f"{PODS}/loose:PORT/proxy/")
    assert (status, "address not allowed" in body.decode()) == (400, True)


async def test_errors_have_the_messages_of_kubernetes(send: Send):
    for path, status, text in (
        (f"{PODS}/other/proxy/", 503, "connect: simulated pods have no ports"),
        (f"{PODS}/gone/proxy/", 404, 'pods \\"gone\\" not found'),
        (f"{PODS}/a:b:c/proxy/", 400, 'invalid pod request \\"a:b:c\\"'),
        (f"{SERVICES}/web:81/proxy/", 503, 'no service port 81 found for service \\"web\\"'),
        (f"{SERVICES}/web:{'9' * 5000}/proxy/", 503, 'no endpoints available for service \\"web\\"'),
        (f"{SERVICES}/web:http/proxy/", 503, 'no endpoints available for service \\"web\\"'),
    ):
        found, _, body = await send(path)
        assert (found, text in body.decode()) == (status, True), body
