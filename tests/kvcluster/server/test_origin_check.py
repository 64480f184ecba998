"""Host and Origin checks against CSRF and DNS rebinding: any site in a browser can send requests to 127.0.0.1."""

from __future__ import annotations

import asyncio
from typing import Any

import aiohttp
import grpc
import pytest
from aiohttp.test_utils import make_mocked_request

from kvcluster.server import MemberServer
from kvcluster.server.http.origin_check import OriginPolicy

from .conftest import StartServer

PATHS = ("/v3/kv/range", "/health", "/readyz", "/version", "/metrics", "/debug/vars")


async def send(session: aiohttp.ClientSession, server: MemberServer, path: str, **headers: str) -> tuple[int, str, Any]:
    method = "POST" if path.startswith("/v3") else "GET"
    body = '{"key":"YQ=="}' if method == "POST" else None
    async with session.request(method, f"{server.client_url}{path}", data=body, headers=headers) as response:
        return response.status, await response.text(), response.headers


@pytest.mark.parametrize("path", PATHS)
async def test_unknown_host_name_is_rejected_on_a_loopback_address(
    server: MemberServer, session: aiohttp.ClientSession, path: str
) -> None:
    """Prevents DNS rebinding: a page points its own domain name at 127.0.0.1, and its requests then have no foreign origin."""
    status, text, _ = await send(session, server, path, Host="rebound.example:2379")
    assert status == 403 and '"rebound.example"' in text and "--host-whitelist" in text
    for host in ("localhost", "LOCALHOST:2379", "127.0.0.1:1", "127.1.2.3", "[::1]:2379", "[::ffff:127.0.0.1]"):
        assert (await send(session, server, path, Host=host))[0] == 200, host


async def test_names_that_proxies_send_are_accepted_only_without_an_origin_and_a_whitelist(
    start: StartServer, session: aiohttp.ClientSession
) -> None:
    server = await start(cors=("*",))
    listed = await start(host_whitelist=("proxy.example",))
    for host in ("etcd_backend", "host.docker.internal:2379"):
        assert (await send(session, server, "/v3/kv/put", Host=host))[0] == 200
        assert (await send(session, server, "/v3/kv/put", Host=host, Origin=f"http://{host}"))[0] == 403
        assert (await send(session, listed, "/v3/kv/put", Host=host))[0] == 421


async def test_advertised_and_whitelisted_host_names_are_accepted(
    start: StartServer, session: aiohttp.ClientSession
) -> None:
    server = await start(advertise_client_urls=("http://store.example:2379",))
    assert (await send(session, server, "/health", Host="store.example:2379"))[0] == 200
    listed = await start(host_whitelist=("proxy.example",))
    assert (await send(session, listed, "/health", Host="proxy.example"))[0] == 200
    assert (await send(session, listed, "/health", Host="localhost"))[0] == 200
    assert (await send(session, listed, "/health", Host="other.example"))[0] == 421  # etcd's status
    any_host = await start(host_whitelist=("*",))
    assert (await send(session, any_host, "/health", Host="other.example"))[0] == 200


@pytest.mark.parametrize("origin", ["http://evil.example", "null"])
async def test_cross_origin_requests_are_rejected(
    server: MemberServer, session: aiohttp.ClientSession, origin: str
) -> None:
    """Browsers send such a POST without a preflight request, and only hide the response from the page."""
    status, text, headers = await send(session, server, "/v3/kv/put", Origin=origin)
    assert status == 403 and "--cors" in text and "Access-Control-Allow-Origin" not in headers
    assert server.member.store.get(b"a") is None
    with pytest.raises(aiohttp.WSServerHandshakeError, match="403"):
        await session.ws_connect(f"{server.client_url}/v3/watch", headers={"Origin": origin})


async def test_allowed_origins_are_accepted(start: StartServer, session: aiohttp.ClientSession) -> None:
    server = await start(cors=("http://friend.example",))
    status, _, headers = await send(session, server, "/v3/kv/put", Origin="http://friend.example")
    assert status == 200 and headers["Access-Control-Allow-Origin"] == "http://friend.example"
    assert (await send(session, server, "/v3/kv/put", Origin="http://evil.example"))[0] == 403
    own = {"Origin": server.client_url, "Host": server.client_url.removeprefix("http://")}
    assert (await send(session, server, "/v3/kv/put", **own))[0] == 200
    async with session.ws_connect(
        f"{server.client_url}/v3/watch", headers={"Origin": "http://friend.example"}
    ) as socket:
        await socket.send_json({"create_request": {"key": "YQ=="}})
        assert (await socket.receive_json())["result"]["created"] is True


class NetworkTransport(asyncio.Transport):
    """A connection to the host's address in the local network."""

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return ("192.0.2.1", 2379) if name == "sockname" else default


def test_dns_rebinding_is_rejected_on_every_address() -> None:
    """A page may also point its name at the host's address in the local network. Other clients may use any name there."""
    rules = OriginPolicy(advertised_hosts=("store.example",))
    for host, is_rejected in (("rebound.example:2379", True), ("store.example:2379", False), ("192.0.2.1:2379", False)):
        own = {"Host": host, "Origin": f"http://{host}"}
        request = make_mocked_request("POST", "/v3/kv/put", own, transport=NetworkTransport())
        assert (rules.reject(request) is not None) == is_rejected, host
        api_request = make_mocked_request("POST", "/v3/kv/put", {"Host": host}, transport=NetworkTransport())
        assert rules.reject(api_request) is None


async def test_grpc_calls_are_accepted_with_any_host_name(server: MemberServer) -> None:
    options = [("grpc.default_authority", "anything.example")]
    async with grpc.aio.insecure_channel(server.client_url.removeprefix("http://"), options=options) as channel:
        assert await channel.unary_unary("/etcdserverpb.KV/Put")(b"\x0a\x01a\x12\x01b")
