"""Calls to webhooks and OIDC issuers: proxies, responses, and the renewal of credentials."""

import asyncio
import gzip
import json
import ssl
from base64 import b64encode
from contextlib import closing, nullcontext, suppress
from types import SimpleNamespace

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from apiserver import AccessConfig
from apiserver.server.admission.webhooks import CallError
from apiserver.server.auth.authentication_config import load_authentication_config
from apiserver.server.configuration import oidc_issuers
from apiserver.server.configuration.webhook_calls import WebhookClient
from apiserver.server.upstreams.egress import Egress
from kvcluster.support.concurrency.tasks import Tasks, race
from kvcluster.support.kubeconfig import load_kubeconfig, renewal
from kvcluster.support.security.pki import issue_client, issue_serving, write_pair
from kvcluster.support.security.trust import load_certificate
from kvcluster.support.sockets.proxy_variables import choose_proxy
from kvcluster.support.timing.timers import LoopClock
from tests.apiserver.server.assembly.test_oidc import Provider
from tests.helpers.exec_plugins import exec_credential, exec_user
from tests.helpers.waiting import WAIT_S


def test_no_proxy_and_local_hosts_are_reached_directly():
    environment = {"HTTPS_PROXY": "proxy:1", "NO_PROXY": "192.0.2.0/25, a.test,.b.test,c.test:8"}
    for host in ("127.0.0.2", "[::1]", "web.shop.svc", "192.0.2.1", "x.a.test", "x.b.test", "c.test:8"):
        assert not choose_proxy(f"https://{host}", environment)
    for host in ("[::ffff:127.0.0.1]", "[::ffff:192.0.2.1]", "localhost.", "web.shop.svc.cluster.local."):
        assert not choose_proxy(f"https://{host}", environment)
    for host in ("192.0.2.200", "xa.test", "b.test", "c.test"):
        assert choose_proxy(f"https://{host}", environment) == "http://proxy:1"


def test_socks5h_is_the_same_as_socks5():
    assert choose_proxy("https://a.test", {"HTTPS_PROXY": "socks5h://u:p@proxy:1"}) == "socks5://u:p@proxy:1"


@pytest.mark.parametrize(("scheme", "used"), [("socks4", "http"), ("htp", "http"), ("HTTPS", "https")])
def test_a_proxy_with_an_unknown_scheme_is_an_http_proxy(scheme, used):
    """kubectl sends CONNECT to such a proxy, and never connects directly."""
    assert choose_proxy("https://a.test", {"HTTPS_PROXY": f"{scheme}://u:p@proxy:1"}) == f"{used}://u:p@proxy:1"


def open_client(tmp_path, cluster, user):
    (tmp_path / "config").write_text(json.dumps({"clusters": [{"cluster": cluster}], "users": [{"user": user}]}))
    return WebhookClient(Egress(), kubeconfig=load_kubeconfig(tmp_path / "config"))


async def require_new_token(request):
    return web.json_response({}, status=200 if request.headers.get("Authorization") == "Bearer new" else 401)


async def test_the_rejection_of_a_proxy_does_not_show_its_password(serve, tmp_path):
    url, proxy = "https://127.0.0.1:1", (await serve(require_new_token)).replace("//", "//ada:swordfish@")
    client = open_client(tmp_path, {"server": url, "proxy-url": proxy}, {})
    with pytest.raises(CallError, match=r'": Unauthorized$'):
        await client({"url": url}, {}, WAIT_S)
    await client.close()


async def test_a_rejected_token_is_renewed(serve, tmp_path):
    url = await serve(require_new_token, "https")
    (tmp_path / "token").write_text("old")
    client = open_client(tmp_path, {"server": url, "insecure-skip-tls-verify": True}, {"tokenFile": "token"})
    with pytest.raises(CallError, match="provide credentials"):
        await client({"url": url}, {}, WAIT_S)
    (tmp_path / "token").write_text("new")
    assert await client({"url": url}, {}, WAIT_S) == {}
    await client.close()


def test_the_addresses_of_the_cluster_are_reached_directly(monkeypatch):
    objects = {
        "nodes": [{"status": {"addresses": [{"address": "192.0.2.1"}]}}],
        "servicecidrs.networking.k8s.io": [{"spec": {"cidrs": ["192.0.2.16/28"]}}],
        "pods": [{"status": {"podIPs": [{"ip": "2001:db8::3"}]}}],
    }
    monkeypatch.setenv("HTTPS_PROXY", "http://proxy")
    monkeypatch.setenv("NO_PROXY", "other.test")
    egress = Egress(objects.get, ["192.0.2.32/28"])
    for host in ("192.0.2.1", "192.0.2.17", "192.0.2.33", "[2001:DB8:0::3]"):
        assert not egress.find_proxy(f"https://{host}")
    assert egress.find_proxy("https://192.0.2.4") == "http://proxy"


async def echo(request):
    return web.json_response({"token": request.headers.get("Authorization"), "target": request.raw_path})


@pytest.fixture
def real_time(monkeypatch):
    """Replaces the real time of credentials with `now_s`."""
    clock = SimpleNamespace(now_s=0, time=lambda: clock.now_s, monotonic=lambda: clock.now_s)
    monkeypatch.setattr(renewal, "unpatched", clock)
    return clock


async def test_a_token_file_is_read_again_and_may_be_missing_meanwhile(serve, tmp_path, real_time):
    url, path = await serve(echo, "https"), tmp_path / "token"
    path.write_text("old")
    client = open_client(tmp_path, {"server": url, "insecure-skip-tls-verify": True}, {"tokenFile": "token"})
    for change, token in ((path.unlink, "old"), (path.touch, "old"), (lambda: path.write_text("new"), "new")):
        change()
        real_time.now_s += renewal.RELOAD_S
        assert (await client({"url": url}, {}, WAIT_S))["token"] == f"Bearer {token}"
    await client.close()


async def test_a_token_file_overrides_a_token_as_long_as_it_has_one(serve, tmp_path, real_time):
    url, path = await serve(echo, "https"), tmp_path / "token"
    user = {"token": "inline", "tokenFile": "token"}
    client = open_client(tmp_path, {"server": url, "insecure-skip-tls-verify": True}, user)
    assert (await client({"url": url}, {}, WAIT_S))["token"] == "Bearer inline"
    path.write_text("new")
    real_time.now_s += renewal.RELOAD_S
    assert (await client({"url": url}, {}, WAIT_S))["token"] == "Bearer new"
    await client.close()


async def test_a_plugin_runs_again_until_its_credentials_are_valid(serve, tmp_path, real_time):
    url, output = await serve(echo, "https"), tmp_path / "output"

    def offer(token, expiry):
        output.write_text(exec_credential(token=token, expirationTimestamp=expiry))

    async def send_token():
        return (await client({"url": url}, {}, WAIT_S))["token"]

    offer("expired", "1970-01-01T00:00:00Z")
    user = exec_user("cat", output)
    client = open_client(tmp_path, {"server": url, "insecure-skip-tls-verify": True}, user)
    offer("malformed", "tomorrow")
    with pytest.raises(CallError, match="getting credentials"):
        await send_token()
    offer("empty", "")
    with pytest.raises(CallError, match="getting credentials"):
        await send_token()
    offer("first", "1970-01-01T00:01:00Z")
    assert await send_token() == "Bearer first"

    offer("second", "1970-01-01T00:02:00Z")
    real_time.now_s = 59
    assert await send_token() == "Bearer first"
    real_time.now_s = 61
    assert await send_token() == "Bearer second"

    output.unlink()
    real_time.now_s = 121
    with pytest.raises(CallError, match="getting credentials"):
        await send_token()
    offer("third", None)
    assert await send_token() == "Bearer third"
    await client.close()


@pytest.fixture
async def outside(authority, tmp_path, monkeypatch):
    """https://outside.test, which only HTTPS_PROXY reaches. The test sets its `handler`; ca.crt has its CA."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    load_certificate(context, b"".join(issue_serving(authority, ["outside.test"])))
    context.load_verify_locations(cadata=authority.certificate.decode())
    context.verify_mode = ssl.CERT_OPTIONAL
    write_pair(tmp_path, "ca", authority)
    site = SimpleNamespace(url="https://outside.test", handler=echo)

    async def respond(request):
        return await site.handler(request)

    async def copy(reader, writer):
        with closing(writer), suppress(OSError):
            while chunk := await reader.read(65536):
                writer.write(chunk)

    async def tunnel(reader, writer):
        assert (await reader.readuntil(b"\r\n\r\n")).startswith(b"CONNECT ")
        server_reader, server_writer = await asyncio.open_connection("127.0.0.1", server.port)
        writer.write(b"HTTP/1.1 200 OK\r\n\r\n")
        await race(copy(reader, server_writer), copy(server_reader, writer))

    server, failures = RawTestServer(respond), []
    await server.start_server(ssl=context)
    tasks = Tasks(on_failure=failures.append)
    proxy = await asyncio.start_server(lambda *streams: tasks.start(tunnel(*streams), "tunnel"), "127.0.0.1", 0)
    monkeypatch.setenv("HTTPS_PROXY", f"127.0.0.1:{proxy.sockets[0].getsockname()[1]}")
    monkeypatch.setenv("NO_PROXY", "other.test")
    yield site
    proxy.close()
    await tasks.stop()
    await server.close()
    assert not failures


async def test_a_rotated_certificate_gets_a_new_connection(outside, authority, tmp_path, real_time):
    async def echo_subject(request):
        return web.json_response(dict(request.get_extra_info("peercert")["subject"][0]))

    outside.handler = echo_subject
    write_pair(tmp_path, "client", issue_client(authority, "old"))
    user = {"client-certificate": "client.crt", "client-key": "client.key"}
    client = open_client(tmp_path, {"server": outside.url, "certificate-authority": "ca.crt"}, user)
    assert await client({"url": outside.url}, {}, WAIT_S) == {"commonName": "old"}
    write_pair(tmp_path, "client", issue_client(authority, "new"))
    real_time.now_s += renewal.RELOAD_S
    assert await client({"url": outside.url}, {}, WAIT_S) == {"commonName": "new"}
    await client.close()


async def test_an_admission_webhook_is_verified_through_the_proxy(outside, authority):
    client, trust = WebhookClient(Egress()), {"caBundle": b64encode(authority.certificate).decode()}
    assert (await client({"url": f"{outside.url}/admit", **trust}, {}, WAIT_S))["target"].startswith("/admit?")
    with pytest.raises(CallError, match="certificate"):
        await client({"url": "https://wrong.test", **trust}, {}, WAIT_S)
    await client.close()


async def test_an_issuer_with_gzip_is_reached_through_the_proxy(outside, tmp_path, monkeypatch):
    async def compress(request):
        response = await provider.serve(request)
        return web.Response(body=gzip.compress(response.body), headers={"Content-Encoding": "gzip"})

    monkeypatch.setattr(oidc_issuers, "FIRST_DISCOVERY_WAIT_S", WAIT_S)
    outside.handler, provider = compress, Provider()
    provider.access = AccessConfig(
        oidc_issuer_url=outside.url,
        oidc_client_id="kubernetes",
        oidc_ca_file=str(tmp_path / "ca.crt"),
        oidc_signing_algs=("ES256",),
    )
    issuers = oidc_issuers.OidcIssuers(load_authentication_config(provider.access).issuers, LoopClock(), Egress())
    issuers.start()
    assert (await issuers.find_user(provider.token())).name == f"{outside.url}#ada"
    await issuers.stop()


async def test_a_redirect_keeps_its_encoding(serve):
    target = "/%7ea%2fb?signature=%2F%7e"

    async def redirect(request):
        return web.Response(status=307, headers={"Location": target}) if request.path == "/" else await echo(request)

    client = WebhookClient(Egress())
    assert (await client({"url": await serve(redirect)}, {}, WAIT_S))["target"] == target
    await client.close()


@pytest.mark.parametrize(
    ("content_type", "error"),
    [
        ("json", ""),
        ('a/b ; x = "1;2" ;', ""),
        ("/b", "no media type"),
        ("a b", "expected slash after first token"),
        ("a/", "expected token after slash"),
        ("a/b, a/b", "unexpected content after media subtype"),
        ("a/b; x=", "invalid media parameter"),
        ("a/b; x=1; X=2", "duplicate parameter name"),
    ],
)
async def test_a_malformed_content_type_fails_the_call(serve, content_type, error):
    async def respond(request):
        return web.Response(body=b"{}", headers={"Content-Type": content_type})

    client = WebhookClient(Egress())
    with pytest.raises(CallError, match=f"mime: {error}$") if error else nullcontext():
        await client({"url": await serve(respond)}, {}, WAIT_S)
    await client.close()
