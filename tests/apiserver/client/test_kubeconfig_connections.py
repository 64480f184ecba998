"""The client and the load tester use the proxy of a kubeconfig, and renew its credentials."""

from __future__ import annotations

import asyncio
import json
import ssl
from contextlib import closing, suppress
from types import SimpleNamespace

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from apiserver.client import HttpTransport, ServerUnreachableError, load_kubeconfig
from apiserver.load.driver.servers import RequestError, Servers
from kvcluster.bench import Plan
from kvcluster.support.concurrency.tasks import Tasks, race
from kvcluster.support.kubeconfig import renewal
from kvcluster.support.security.pki import issue_client, issue_serving, make_ca
from kvcluster.support.security.trust import load_certificate
from tests.apiserver.client.test_kubeconfig import write_kubeconfig
from tests.helpers.exec_plugins import exec_credential, exec_user
from tests.helpers.ports import free_ports

AUTHORITY = make_ca("test")


@pytest.fixture
async def server(tmp_path):
    """Responds with what it knows of the client, or with status 401 to the token "revoked"."""

    async def respond(request):
        subject = (request.get_extra_info("peercert") or {}).get("subject", [[["", ""]]])
        seen = {
            "login": request.headers.get("Authorization") or subject[0][0][1],
            "as": [request.headers.get("Impersonate-User"), *request.headers.getall("Impersonate-Group", [])],
        }
        return web.json_response(seen, status=401 if seen["login"] == "Bearer revoked" else 200)

    (tmp_path / "ca.crt").write_bytes(AUTHORITY.certificate)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    load_certificate(context, b"".join(issue_serving(AUTHORITY, ["localhost"])))
    context.load_verify_locations(tmp_path / "ca.crt")
    context.verify_mode = ssl.CERT_OPTIONAL
    server = RawTestServer(respond)
    await server.start_server(ssl=context)
    yield server
    await server.close()


@pytest.fixture(params=["client", "bench"])
async def connect(request, server, tmp_path):
    """Returns a function from the entries of a kubeconfig to a function that sends a request."""
    transports, testers = [], []

    def connect(user, **cluster):
        cluster = {"server": f"https://localhost:{server.port}", "certificate-authority": "ca.crt", **cluster}
        path = write_kubeconfig(tmp_path / "k", cluster=cluster, user=user)
        if request.param == "client":
            transports.append(HttpTransport.from_kubeconfig(load_kubeconfig(path)))
        else:
            testers.append(Servers(Plan(workload="kube-watch", endpoints=[], kubeconfig=str(path))))
        return send

    async def send():
        if testers:
            return json.loads(await testers[0].request("GET", "/"))
        response = await transports[0].request("GET", "/")
        if response.status != 200:
            raise RequestError(str(response.status))
        return json.loads(response.body)

    yield connect
    for transport in transports:
        await transport.close()
    for tester in testers:
        tester.close()


@pytest.fixture
def plugin(tmp_path, monkeypatch):
    """A plugin that prints what the test has offered. `now_s` replaces the real time."""
    output, runs = tmp_path / "output", tmp_path / "runs"
    plugin = SimpleNamespace(
        user=exec_user("sh", "-c", 'echo >>"$0"; cat "$1"', runs, output),
        offer=lambda **status: output.write_text(exec_credential(**status)),
        count_runs=lambda: len(runs.read_text()),
        now_s=0,
    )
    monkeypatch.setattr(
        renewal, "unpatched", SimpleNamespace(time=lambda: plugin.now_s, monotonic=lambda: plugin.now_s)
    )
    return plugin


async def test_concurrent_requests_share_one_renewal_after_the_expiry(connect, plugin):
    plugin.offer(token="first", expirationTimestamp="1970-01-01T00:01:00Z")
    send = connect(plugin.user)
    plugin.offer(token="second")
    assert (await send())["login"] == "Bearer first"
    plugin.now_s = 60
    assert [seen["login"] for seen in await asyncio.gather(send(), send(), send())] == ["Bearer second"] * 3
    assert plugin.count_runs() == 2


async def test_a_rejected_token_is_renewed_but_not_for_each_request(connect, plugin):
    plugin.offer(token="revoked")
    send = connect(plugin.user)
    for _ in range(3):
        with pytest.raises(RequestError, match="401"):
            await send()
    assert plugin.count_runs() == 2
    plugin.offer(token="valid")
    plugin.now_s += renewal.RELOAD_S
    assert (await send())["login"] == "Bearer valid"


async def test_a_renewed_certificate_gets_a_new_connection(connect, plugin):
    def offer(name, **status):
        pair = issue_client(AUTHORITY, name)
        plugin.offer(clientCertificateData=pair.certificate.decode(), clientKeyData=pair.key.decode(), **status)

    offer("first", expirationTimestamp="1970-01-01T00:01:00Z")
    send = connect(plugin.user)
    assert (await send())["login"] == "first"
    plugin.now_s = 60
    plugin.offer()
    with pytest.raises((ServerUnreachableError, RequestError), match="printed neither a token nor a certificate"):
        await send()
    offer("second")
    assert (await send())["login"] == "second"


async def test_closing_kills_a_plugin_that_hangs(tmp_path):
    expired = exec_credential(token="t", expirationTimestamp="1970-01-01T00:00:00Z")
    user = exec_user("sh", "-c", 'test -e "$0" && exec sleep 1000; touch "$0"; echo "$1"', tmp_path / "ran", expired)
    transport = HttpTransport.from_kubeconfig(load_kubeconfig(write_kubeconfig(tmp_path / "k", user=user)))
    results = await asyncio.gather(transport.request("GET", "/"), transport.close(), return_exceptions=True)
    assert isinstance(results[0], ServerUnreachableError) and "did not exit" in str(results[0])


async def test_a_password_and_impersonation_are_sent(connect):
    send = connect({"username": "a", "password": "b", "as": "jane", "as-groups": ["dev", "ops"]})
    assert await send() == {"login": "Basic YTpi", "as": ["jane", "dev", "ops"]}


@pytest.mark.parametrize("scheme", ["http", "socks5"])
async def test_connections_go_through_the_proxy(connect, server, scheme):
    """Nothing listens on the port in the kubeconfig. The proxy leads to the server."""
    requests = []

    async def copy(reader, writer):
        with closing(writer), suppress(OSError):
            while chunk := await reader.read(65536):
                writer.write(chunk)

    async def tunnel(reader, writer):
        if scheme == "http":
            requests.append(await reader.readuntil(b"\r\n\r\n"))
            writer.write(b"HTTP/1.1 200 OK\r\n\r\n")
        else:
            for size, response in ((4, b"\5\2"), (5, b"\1\0"), (16, b"\5\0\0\1" + bytes(6))):
                requests.append(await reader.readexactly(size))
                writer.write(response)
        server_reader, server_writer = await asyncio.open_connection("127.0.0.1", server.port)
        await race(copy(reader, server_writer), copy(server_reader, writer))

    tasks = Tasks(on_failure=requests.append)
    proxy = await asyncio.start_server(lambda *streams: tasks.start(tunnel(*streams), "tunnel"), "127.0.0.1", 0)
    url = f"{scheme}://a:b@127.0.0.1:{proxy.sockets[0].getsockname()[1]}"
    send = connect({"token": "t"}, server=f"https://localhost:{free_ports(1)[0]}", **{"proxy-url": url})
    assert (await send())["login"] == "Bearer t"
    if scheme == "http":
        assert requests[0].startswith(b"CONNECT localhost:") and b"Proxy-Authorization: Basic YTpi" in requests[0]
    else:
        assert b"".join(requests).startswith(b"\5\2\0\2" + b"\1\1a\1b" + b"\5\1\0\3\x09localhost")
    proxy.close()
    await tasks.stop()


@pytest.mark.parametrize(
    ("host", "no_proxy", "is_proxied"),
    [("0.0.0.0", "", True), ("0.0.0.0", "a,0.0.0.0/8", False), ("localhost", "", False)],
)
async def test_the_variables_choose_a_proxy_except_for_loopback(connect, monkeypatch, host, no_proxy, is_proxied):
    """Nothing listens on the port in the kubeconfig, and the proxy closes each connection."""
    requests = []

    async def record(reader, writer):
        with closing(writer):
            requests.append(await reader.readuntil(b"\r\n\r\n"))

    async with await asyncio.start_server(record, "127.0.0.1", 0) as proxy:
        monkeypatch.setenv("HTTPS_PROXY", f"127.0.0.1:{proxy.sockets[0].getsockname()[1]}")
        monkeypatch.setenv("NO_PROXY", no_proxy or "example.com")
        send = connect({"token": "t"}, server=f"https://{host}:{free_ports(1)[0]}")
        with pytest.raises((ServerUnreachableError, RequestError)):
            await send()
    assert any(request.startswith(f"CONNECT {host}:".encode()) for request in requests) == is_proxied
