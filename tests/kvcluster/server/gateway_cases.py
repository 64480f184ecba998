"""Requests to the JSON gateway, and the recorder of etcd's responses.

The gateway of etcd 3.7 differs from that of 3.5.1, which the tests can run. To record again, start an empty etcd 3.7:

    python -m tests.kvcluster.server.gateway_cases http://127.0.0.1:2379

Allowed differences: ids, terms and sizes, and the wording of messages about invalid JSON.
"""

from __future__ import annotations

import asyncio
import json
import sys
from pathlib import Path
from typing import Any

import aiohttp

RECORDING = Path(__file__).parent / "testdata" / "gateway-etcd-3.7.5.jsonl"


def post_request(path: str, body: Any = None, token: str = "") -> tuple[str, ...]:
    """Returns (method, path, body, token). `body` is a JSON string, or a value to encode as JSON."""
    return "POST", path, body if isinstance(body, str) else json.dumps(body or {}), token


KEY = {"key": "Zm9v"}
REQUESTS: list[tuple[str, ...]] = [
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
    post_request("/v3/kv/lease/revoke", {"ID": 77}),
    post_request("/v3/lease/revoke", {"ID": 77}),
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
    ("GET", "/v3/nothing", ""),
    ("GET", "/v3/watch", ""),
    post_request("/v3alpha/kv/range", KEY),
    post_request("/v3/kv/range", {"key": "YQ"}),
    post_request("/v3/kv/range", {"key": "YQ="}),
    post_request("/v3/kv/range", {"key": "Y"}),
    post_request("/v3/kv/range", {"key": ["YQ=="]}),
    post_request("/v3/kv/range", KEY | {"sort_order": True}),
    post_request("/v3/kv/range", KEY | {"sort_order": "9"}),
    post_request("/v3/kv/range", KEY | {"sort_order": 9}),
    post_request("/v3/kv/range", KEY | {"limit": True}),
    post_request("/v3/kv/txn", {"compare": [KEY | {"target": "mod", "mod_revision": "9"}]}),
    post_request("/v3/kv/txn", {"compare": {}}),
    post_request("/v3/kv/txn", {"success": [None]}),
    post_request("/v3/kv/txn", {"success": [{"request_range": []}]}),
    post_request("/v3/election/observe", "nope"),
    post_request("/v3/maintenance/snapshot", "{"),
    post_request("/v3/auth/user/add", {"name": "root", "password": "b"}),
    post_request("/v3/auth/user/grant", {"user": "root", "role": "root"}),
    post_request("/v3/auth/enable"),
    post_request("/v3/auth/authenticate", {"name": "root", "password": "wrong"}),
    post_request("/v3/kv/range", KEY),
    post_request("/v3/kv/range", KEY, token="invalid.1"),
    post_request("/v3/maintenance/snapshot"),
    post_request("/v3/maintenance/snapshot", token="invalid.1"),
]  # fmt: skip

HEADERS = ("Content-Type", "Grpc-Metadata-Content-Type", "Allow", "X-Content-Type-Options", "Access-Control-Allow-Origin",
           "Access-Control-Allow-Methods", "Access-Control-Allow-Headers", "WWW-Authenticate")  # fmt: skip
VARIABLE_FIELDS = ("cluster_id", "member_id", "raft_term", "TTL", "members")
EQUAL_MESSAGES = ("etcdserver: ", "election: ", '"leader" field', "Not Found", "Method Not Allowed")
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
    fields = {name: "…" if name in VARIABLE_FIELDS else _normalize_value(item) for name, item in value.items()}
    if not str(fields.get("message", "etcdserver: ")).startswith(EQUAL_MESSAGES):
        fields["message"] = "…"
    return fields


async def responses_of(url: str) -> list[Any]:
    """Returns [request, status, headers, normalized body] for each of REQUESTS."""
    responses = []
    async with aiohttp.ClientSession() as session:
        for method, path, body, *token in REQUESTS:
            sent = {"Authorization": token[0]} if any(token) else {}
            async with session.request(method, url + path, data=body or None, headers=sent) as response:
                text = normalize(await response.text())
                headers = {name: response.headers[name] for name in HEADERS if name in response.headers}
                responses.append([f"{method} {path} {body[:200]}", response.status, headers, text])
    return responses


if __name__ == "__main__":
    recorded = asyncio.run(responses_of(sys.argv[1]))
    RECORDING.write_text("".join(json.dumps(response) + "\n" for response in recorded))
