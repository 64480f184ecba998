"""The JSON gateway. A real etcd gets the same requests, and must give the same statuses, headers and bodies.

Allowed differences: ids, terms and sizes; the messages about invalid JSON; and what newer versions of etcd added (`details` in
errors, /v3/maintenance/hashkv, /v3alpha).
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import aiohttp
import pytest

from kvcluster.server import Server
from kvcluster.server.gateway import Gateway, build_routes
from kvcluster.server.queued_call import QueuedCall
from kvcluster.watch import WatcherState
from kvcluster.wire import codes
from tests.processes import run_etcd

from .conftest import StartServer, address_of, dial


def post_request(path: str, body: Any = None) -> tuple[str, str, str]:
    """Returns (method, path, body). `body` is a JSON string, or a value to encode as JSON."""
    return "POST", path, body if isinstance(body, str) else json.dumps(body or {})


KEY = {"key": "Zm9v"}
REQUESTS: list[tuple[str, str, str]] = [
    post_request("/v3/kv/range", KEY),
    post_request("/v3beta/kv/range", KEY),
    post_request("/v3/kv/put", KEY | {"value": "YmFy"}),
    post_request("/v3/kv/put", KEY | {"value": "YmFy", "prev_kv": True}),
    post_request("/v3/kv/put", KEY | {"value": "YmFy", "prevKv": True}),
    post_request("/v3/kv/put", KEY | {"value": "YmFy", "lease": "5"}),
    post_request("/v3/kv/put", {"value": "YmFy"}),
    post_request("/v3/kv/range", KEY),
    post_request("/v3/kv/range", ""),
    post_request("/v3/kv/range", "null"),
    post_request("/v3/kv/range", "{"),
    post_request("/v3/kv/range", "[]"),
    post_request("/v3/kv/range", '"x"'),
    post_request("/v3/kv/range", '{"key":5}'),
    post_request("/v3/kv/range", '{"key":"!!"}'),
    post_request("/v3/kv/range", KEY | {"nothing": 1}),
    post_request("/v3/kv/range", KEY | {"limit": "1"}),
    post_request("/v3/kv/range", KEY | {"limit": 1}),
    post_request("/v3/kv/range", KEY | {"limit": "x"}),
    post_request("/v3/kv/range", KEY | {"limit": 1.5}),
    post_request("/v3/kv/range", KEY | {"count_only": "true"}),
    post_request("/v3/kv/range", KEY | {"count_only": True}),
    post_request("/v3/kv/range", KEY | {"keys_only": True}),
    post_request("/v3/kv/range", KEY | {"sort_order": "DESCEND", "sort_target": "MOD"}),
    post_request("/v3/kv/range", KEY | {"sort_order": 2}),
    post_request("/v3/kv/range", KEY | {"sort_order": "X"}),
    post_request("/v3/kv/range", KEY | {"sortOrder": ""}),
    post_request("/v3/kv/range", KEY | {"sort_order": "X", "sortOrder": "DESCEND"}),
    post_request("/v3/kv/range", KEY | {"sort_order": "DESCEND", "sortOrder": "X"}),
    post_request("/v3/kv/range", '{"key":"YQ==","sort_order":1.0}'),
    post_request("/v3/kv/range", '{"key":"YQ==","key":"Zm9v"}'),
    post_request("/v3/kv/range", {"key": "YQ==", "rangeEnd": "eg==", "range_end": "!"}),
    post_request("/v3/kv/range", {"key": "YQ==", "range_end": "eg==", "rangeEnd": None}),
    post_request("/v3/kv/txn", {"success": [{"request_range": {"key": "YQ=="}, "requestRange": KEY}]}),
    post_request("/v3/kv/txn", {"success": [{"request_delete_range": KEY, "request_range": KEY}]}),
    post_request("/v3/kv/txn", {"success": [{"request_range": KEY, "request_delete_range": {"key": "YQ=="}}]}),
    post_request("/v3/kv/txn", {"compare": [KEY | {"target": "VALUE", "value": "YmFy", "version": "9"}]}),
    post_request("/v3/kv/range", KEY | {"revision": 100}),
    post_request("/v3/kv/range", KEY | {"range_end": "AA=="}),
    post_request("/v3/kv/range", '{"key":"Zm9v"} {"key":"YQ=="}'),
    post_request("/v3/kv/range", '{"key":"Zm9v"} garbage'),
    post_request("/v3/kv/range?key=Zm9v"),
    post_request("/v3/kv/txn", {"compare": [KEY | {"target": "VALUE", "value": "YmFy"}],
                       "success": [{"requestPut": KEY | {"value": "YmF6"}}], "failure": [{"request_range": KEY}]}),
    post_request("/v3/kv/txn", {"compare": [KEY | {"target": "VERSION", "version": "99"}],
                       "success": [{"request_put": KEY}], "failure": [{"request_range": KEY}]}),
    post_request("/v3/kv/txn", {"success": [{"request_put": KEY}, {"request_delete_range": KEY}]}),
    post_request("/v3/kv/txn", {"success": [{"request_txn": {"success": [{"request_range": KEY}]}}]}),
    post_request("/v3/kv/deleterange", {"key": "bm8="}),
    post_request("/v3/kv/deleterange", KEY | {"prev_kv": True}),
    post_request("/v3/kv/compaction", {"revision": "2"}),
    post_request("/v3/kv/compaction", {"revision": "2"}),
    post_request("/v3/kv/compaction", {"revision": "99"}),
    post_request("/v3/kv/range", KEY | {"revision": 1}),
    post_request("/v3/lease/grant", {"TTL": "1000", "ID": "77"}),
    post_request("/v3/lease/grant", {"TTL": 1000, "ID": 77}),
    post_request("/v3/lease/grant", {"TTL": "9000000001"}),
    post_request("/v3/lease/timetolive", {"ID": 77, "keys": True}),
    post_request("/v3/kv/lease/timetolive", {"ID": 77}),
    post_request("/v3/lease/timetolive", {"ID": 78}),
    post_request("/v3/lease/leases"),
    post_request("/v3/kv/lease/leases"),
    post_request("/v3/lease/keepalive", {"ID": 77}),
    post_request("/v3/lease/keepalive", '{"ID":77}{"ID":78}\n{"ID":77}'),
    post_request("/v3/lease/keepalive", "{"),
    post_request("/v3/lease/keepalive", '{"ID":"x"}'),
    post_request("/v3/kv/lease/revoke", {"ID": 77}),
    post_request("/v3/lease/revoke", {"ID": 77}),
    post_request("/v3/watch", "{"),
    post_request("/v3/watch", {"create_request": {"key": "!"}}),
    post_request("/v3/cluster/member/list"),
    post_request("/v3/maintenance/alarm"),
    post_request("/v3/maintenance/alarm", {"action": "ACTIVATE", "alarm": "NOSPACE", "memberID": "5"}),
    post_request("/v3/maintenance/alarm", {"action": "DEACTIVATE", "alarm": "NOSPACE", "memberID": "5"}),
    post_request("/v3/maintenance/defragment"),
    post_request("/v3/maintenance/transfer-leadership", {"targetID": 5}),
    post_request("/v3/maintenance/downgrade", {"version": "9.9"}),
    post_request("/v3/maintenance/downgrade", {"action": "CANCEL"}),
    post_request("/v3/auth/status"),
    post_request("/v3/auth/authenticate", {"name": "a", "password": "b"}),
    post_request("/v3/auth/role/add", {"name": "r"}),
    post_request("/v3/auth/role/grant", {"name": "r", "perm": {"permType": "READWRITE", "key": "YQ==", "range_end": "Yg=="}}),
    post_request("/v3/auth/role/get", {"role": "r"}),
    post_request("/v3/auth/role/list"),
    post_request("/v3/auth/role/revoke", {"role": "r", "key": "YQ=="}),
    post_request("/v3/auth/role/delete", {"role": "none"}),
    post_request("/v3/auth/user/add", {"name": "u", "options": {"no_password": True}}),
    post_request("/v3/auth/user/grant", {"user": "u", "role": "r"}),
    post_request("/v3/auth/user/get", {"name": "u"}),
    post_request("/v3/auth/user/list"),
    post_request("/v3/auth/user/revoke", {"name": "u", "role": "none"}),
    post_request("/v3/auth/user/delete", {"name": "u"}),
    post_request("/v3/auth/enable"),
    post_request("/v3/auth/disable"),
    post_request("/v3/election/leader", {"name": "eA=="}),
    post_request("/v3/election/proclaim"),
    post_request("/v3/lock/unlock", {"key": "eA=="}),
    ("GET", "/v3/kv/range", ""),
    ("PUT", "/v3/kv/range", "{}"),
    ("DELETE", "/v3/kv/range", ""),
    ("OPTIONS", "/v3/kv/range", ""),
    post_request("/v3/nothing"),
    post_request("/v3/kv/range/"),
    post_request("/nothing"),
    ("GET", "/", ""),
    ("POST", "/v3/kv/range", '{"key":"YQ==","limit":1e400}'),
    ("POST", "/v3/kv/range", '{"key":"YQ==","limit":1.5}'),
    ("POST", "/v3/kv/range", '{"key":"YQ==","limit":"one"}'),
    ("POST", "/v3/kv/range", '{"key":"YQ==","limit":""}'),
    ("POST", "/v3/kv/range", '{"key":"YQ==","limit":NaN}'),
    ("POST", "/v3/kv/range", '{"key":"YQ==","limit":"Infinity"}'),
    ("POST", "/v3/kv/range", '{"key":"YQ==","limit":9223372036854775808}'),
    ("POST", "/v3/kv/range", '{"key":"YQ==","limit":' + "9" * 5000 + "}"),
    ("POST", "/v3/kv/range", '{"key":"YQ==","sort_order":1e400}'),
    ("POST", "/v3/kv/range", '{"key":"YQ==","sort_order":99999999999}'),
    ("GET", "/v2/keys/x", ""),
    ("GET", "/health", ""),
    ("POST", "/health", ""),
    ("GET", "/health?serializable=true&exclude=NOSPACE", ""),
    ("POST", "/version", ""),
    ("OPTIONS", "/health", ""),
]  # fmt: skip

HEADERS = ("Content-Type", "Grpc-Metadata-Content-Type", "Allow", "X-Content-Type-Options", "Access-Control-Allow-Origin",
           "Access-Control-Allow-Methods", "Access-Control-Allow-Headers")  # fmt: skip
VARIABLE_FIELDS = ("cluster_id", "member_id", "raft_term", "TTL", "members")
EQUAL_MESSAGES = ("etcdserver: ", "election: ", '"leader" field', "unknown value ")
"""Error messages that begin with one of these must be equal."""


def normalize(body: str) -> Any:
    """Returns the decoded JSON lines of a body without the allowed differences, or the body itself if it is not JSON."""
    try:
        return [_normalize_value(json.loads(line)) for line in body.splitlines()]
    except json.JSONDecodeError:
        return body


def _normalize_value(value: Any) -> Any:
    if isinstance(value, list):
        return [_normalize_value(item) for item in value]
    if not isinstance(value, dict):
        return value
    fields = {
        name: "…" if name in VARIABLE_FIELDS else _normalize_value(item)
        for name, item in value.items()
        if name != "details"
    }
    if not str(fields.get("message", "etcdserver: ")).startswith(EQUAL_MESSAGES):
        fields["message"] = fields["error"] = "…"
    return fields


async def responses_of(url: str) -> list[Any]:
    """Returns (request, status, headers, normalized body) for each of REQUESTS."""
    responses = []
    async with aiohttp.ClientSession() as session:
        for method, path, body in REQUESTS:
            async with session.request(method, url + path, data=body or None, allow_redirects=False) as response:
                text = normalize(await response.text())
                headers = {name: response.headers[name] for name in HEADERS if name in response.headers}
                responses.append((f"{method} {path} {body}", response.status, headers, text))
    return responses


@pytest.fixture
def etcd(tmp_path: Path) -> Iterator[str]:
    """The client URL of a real etcd with an empty store."""
    with run_etcd(tmp_path) as url:
        yield url


async def test_gateway_gives_the_same_responses_as_etcd(start: StartServer, etcd: str):
    """By default, etcd accepts requests from every origin. Ours does that with --cors=*."""
    server = await start(cors=("*",))
    assert await responses_of(server.client_url) == await responses_of(etcd)


# ---- streams, timeouts and faults, which are not compared with etcd ----


async def post(session: aiohttp.ClientSession, server: Server, path: str, **body: Any) -> Any:
    async with session.post(f"{server.client_url}/v3/{path}", json=body) as response:
        return await response.json()


async def test_watch_sends_each_response_as_one_chunk(server: Server, session: aiohttp.ClientSession):
    """Some clients parse each chunk that they read as one JSON document."""
    create = {"create_request": {"key": "Zm9v", "progress_notify": True}}
    async with session.post(f"{server.client_url}/v3/watch", json=create) as response:
        chunk, _ = await response.content.readchunk()
        assert json.loads(chunk)["result"]["created"] is True
        for value in ("MQ==", "Mg=="):
            await post(session, server, "kv/put", key="Zm9v", value=value)
            chunk, _ = await response.content.readchunk()
            (event,) = json.loads(chunk)["result"]["events"]
            assert event["kv"]["value"] == value
        assert len(server.member.hub) == 1
    await server.driver.until(lambda: not len(server.member.hub))  # the client has disconnected


async def test_stream_requests_may_arrive_byte_by_byte(server: Server):
    """So they are also split within a character, a string and an escape sequence."""
    first = '{"create_request": {"key": "Zm9v", "nothing": "{\\"é}"}}'.encode()
    second = b'{"progress_request": {}}'
    reader, writer = await dial(server)
    writer.write(b"POST /v3/watch HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n")
    for at in range(len(first + second)):
        writer.write(b"1\r\n" + (first + second)[at : at + 1] + b"\r\n")
        await writer.drain()
    lines = []
    while len(lines) < 2:
        line = await reader.readline()
        if line.startswith(b'{"result"'):
            lines.append(json.loads(line)["result"])
    assert (lines[0]["created"], lines[1]["watch_id"]) == (True, "-1")
    writer.close()


async def test_watch_that_is_not_read_becomes_unsynced(server: Server, session: aiohttp.ClientSession):
    """So its events do not pile up in the server's memory."""
    reader, writer = await asyncio.open_connection(*address_of(server), limit=1024)
    create = json.dumps({"create_request": {"key": "Zm9v"}}).encode()
    writer.write(b"POST /v3/watch HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n%s" % (len(create), create))
    await reader.readuntil(b'"created":true')
    value = "A" * 400_000
    for _ in range(60):
        await post(session, server, "kv/put", key="Zm9v", value=value)
    assert server.member.hub.count(WatcherState.UNSYNCED) == 1
    writer.transport.abort()


async def test_stream_ends_if_its_client_sends_on_without_reading(server: Server):
    call = QueuedCall({}, "")
    handler = SimpleNamespace(on_message=lambda payload: call.send(bytes(10_000)), on_cancel=lambda: None)

    async def requests() -> AsyncIterator[bytes]:
        for _ in range(2000):
            yield b'{"ID":"1"}'

    gateway = Gateway(server.driver, {}, max_message_bytes=1000)
    await gateway._feed(requests(), build_routes()["lease/keepalive"], handler, call)  # type: ignore[arg-type]
    assert call.status == (codes.RESOURCE_EXHAUSTED, "the client does not read its responses")


async def test_lock_request_is_withdrawn_when_its_client_disconnects(server: Server, session: aiohttp.ClientSession):
    held = await post(session, server, "lock/lock", name="bg==")
    waiting = asyncio.ensure_future(post(session, server, "lock/lock", name="bg=="))
    while (await post(session, server, "kv/range", key="bi8=", range_end="bjA="))["count"] != "2":
        pass
    waiting.cancel()
    while (await post(session, server, "kv/range", key="bi8=", range_end="bjA="))["count"] != "1":
        pass
    await post(session, server, "lock/unlock", key=held["key"])


async def test_grpc_timeout_header_limits_a_request(server: Server, session: aiohttp.ClientSession):
    await post(session, server, "lock/lock", name="bg==")
    async with session.post(
        f"{server.client_url}/v3/lock/lock", json={"name": "bg=="}, headers={"Grpc-Timeout": "10m"}
    ) as response:
        assert (response.status, (await response.json())["message"]) == (504, "context deadline exceeded")


async def test_watch_over_a_websocket(server: Server, session: aiohttp.ClientSession):
    async with session.ws_connect(f"{server.client_url}/v3/watch") as socket:
        await socket.send_json({"create_request": {"key": "Zm9v"}})
        assert (await socket.receive_json())["result"]["created"] is True
        await post(session, server, "kv/put", key="Zm9v", value="MQ==")
        assert (await socket.receive_json())["result"]["events"][0]["kv"]["value"] == "MQ=="
        await socket.send_str("[")
        assert (await socket.receive_json())["error"]["code"] == 2
    await server.driver.until(lambda: not len(server.member.hub))


@pytest.mark.parametrize(
    ("body", "status"),
    [
        (b"\xff\xfe", 400),
        (b'{"key":"' + b"A" * 12_000_000 + b'"}', 429),
        (b"[" * 100_000, 400),
        (b'{"success":' * 3_000, 400),
        (b'{"success":[{"request_txn":' * 240 + b"{}" + b"}]}" * 240, 400),
    ],
)
async def test_invalid_bodies_are_rejected(server: Server, session: aiohttp.ClientSession, body: bytes, status: int):
    async with session.post(f"{server.client_url}/v3/kv/txn", data=body) as response:
        assert response.status == status
    assert (await post(session, server, "kv/range", key="Zm9v"))["header"]["revision"] == "1"


async def test_livez_and_readyz(server: Server, session: aiohttp.ClientSession):
    async def get(path: str) -> tuple[int, str]:
        async with session.get(server.client_url + path) as response:
            return response.status, await response.text()

    assert await get("/livez") == (200, "ok\n")
    assert await get("/livez?verbose") == (200, "[+]serializable_read ok\nok\n")
    everything = "[+]data_corruption ok\n[+]serializable_read ok\n[+]linearizable_read ok\n[+]non_learner ok\nok\n"
    assert await get("/readyz?verbose=1") == (200, everything)
    assert await get("/readyz/linearizable_read") == (200, "ok\n")
    assert (await get("/readyz/nothing"))[0] == 404
    server.member.applier.state.alarms[2, 1] = None
    status, text = await get("/readyz")
    assert (status, text.splitlines()[0]) == (503, "[-]data_corruption failed: alarm activated: CORRUPT")
    assert (await get("/readyz?exclude=data_corruption"))[0] == 200
    assert (await get("/readyz/data_corruption"))[0] == 503


async def test_debug_vars_have_the_raft_status(server: Server, session: aiohttp.ClientSession):
    async with session.get(f"{server.client_url}/debug/vars") as response:
        raft = (await response.json())["raft.status"]
    assert (raft["id"], raft["raftState"]) == (f"{server.member.id:x}", "StateLeader")
