"""Bad requests to the API server: each gets the right error status, and none changes what is stored."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator
from typing import Any, NamedTuple

import aiohttp
import pytest
import yarl

from apiserver.config import ApiServerConfig
from apiserver.server import ApiServer
from kvcluster import AsyncCluster
from tests.helpers.waiting import WAIT_S

MAPS = "/api/v1/namespaces/default/configmaps"
PODS = "/api/v1/namespaces/default/pods"
DEPLOYMENTS = "/apis/apps/v1/namespaces/default/deployments"
CRDS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
JSON, YAML, PROTOBUF = "application/json", "application/yaml", "application/vnd.kubernetes.protobuf"
MERGE, STRATEGIC, JSON_PATCH, APPLY = (
    "application/merge-patch+json",
    "application/strategic-merge-patch+json",
    "application/json-patch+json",
    "application/apply-patch+yaml",
)
MIB = 1024 * 1024


class Case(NamedTuple):
    """A request, and the `statuses` that are right for it."""

    name: str
    method: str
    path: str
    statuses: tuple[int, ...]
    body: bytes | None = None
    type: str = JSON
    accept: str = JSON


def nested_objects(depth: int) -> bytes:
    return b'{"a":' * depth + b"1" + b"}" * depth


def nested_lists(depth: int) -> bytes:
    return b"[" * depth + b"]" * depth


def with_data(data: bytes) -> bytes:
    return b'{"metadata":{"name":"deep"},"data":' + data + b"}"


def yaml_bomb() -> bytes:
    """Nine levels of ten aliases each, which would expand to 10^10 strings."""
    lines = ["a0: &a0 [x,x,x,x,x,x,x,x,x,x]"]
    lines += [f"a{n}: &a{n} [{','.join([f'*a{n - 1}'] * 10)}]" for n in range(1, 10)]
    return ("apiVersion: v1\nkind: ConfigMap\nmetadata: {name: bomb}\n" + "\n".join(lines)).encode()


def config_map_json(name: str, **fields: Any) -> bytes:
    return json.dumps({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, **fields}).encode()


def doubling_patch(count: int) -> bytes:
    """A JSON patch that doubles the object with each operation."""
    operations = [{"op": "add", "path": "/data/b", "value": "x" * 1000}]
    operations += [{"op": "copy", "from": "/data", "path": f"/data/c{n}"} for n in range(count)]
    return json.dumps(operations).encode()


def protobuf(raw: bytes) -> bytes:
    """Kubernetes' protobuf envelope (runtime.Unknown) for a v1 ConfigMap whose encoded object is `raw`."""
    type_meta = b"\x0a\x02v1\x12\x09ConfigMap"
    return b"k8s\x00\x0a" + bytes([len(type_meta)]) + type_meta + b"\x12" + _varint(len(raw)) + raw


def _varint(number: int) -> bytes:
    out = bytearray()
    while number > 0x7F:
        out.append(number & 0x7F | 0x80)
        number >>= 7
    out.append(number)
    return bytes(out)


def nested_message(depth: int) -> bytes:
    """A protobuf message that contains a message, and so on."""
    raw = b""
    for _ in range(depth):
        raw = b"\x0a" + _varint(len(raw)) + raw
    return raw


CASES = [
    # bodies that cannot be decoded, or are not objects
    Case("not JSON", "POST", MAPS, (400,), b"{nonsense"),
    Case("unfinished JSON", "POST", MAPS, (400,), b'{"metadata":{"name":"x'),
    Case("two objects", "POST", MAPS, (400,), b"{}{}"),
    Case("an empty body", "POST", MAPS, (400,), b""),
    Case("a list", "POST", MAPS, (400,), b"[1,2]"),
    Case("null", "POST", MAPS, (400, 422), b"null"),
    Case("not UTF-8", "POST", MAPS, (400,), b'{"metadata":{"name":"\xff\xfe"}}'),
    Case("half a surrogate", "POST", MAPS, (400, 422, 201), rb'{"metadata":{"name":"surrogate"},"data":{"a":"\ud800"}}'),
    Case("NaN", "POST", MAPS, (400,), b'{"metadata":{"name":"x"},"data":NaN}'),
    Case("a huge number", "POST", PODS, (400,), b'{"metadata":{"name":"x"},"spec":{"priority":1e400}}'),
    Case("an integer of many digits", "POST", PODS, (400,), b'{"metadata":{"name":"x","generation":' + b"9" * 5000 + b"}}"),
    Case("a number instead of a string", "POST", MAPS, (400,), b'{"metadata":{"name":1}}'),
    Case("a string instead of an object", "POST", MAPS, (400,), b'{"metadata":"x"}'),
    Case("zero bytes", "POST", MAPS, (400,), b"\x00" * 100),
    Case("broken YAML", "POST", MAPS, (400,), b"a: [1, 2\nb: }", YAML),
    Case("YAML tags", "POST", MAPS, (400,), b"!!python/object/apply:os.system ['true']", YAML),
    Case("a YAML bomb", "POST", MAPS, (400, 413, 422), yaml_bomb(), YAML),
    Case("a YAML value that contains itself", "POST", MAPS, (400,), b"kind: ConfigMap\nmetadata: &a {name: x, b: *a}", YAML),
    Case("protobuf without its prefix", "POST", MAPS, (400,), b"\x0a\x02v1", PROTOBUF),
    Case("protobuf: only the prefix", "POST", MAPS, (400, 422), b"k8s\x00", PROTOBUF),
    Case("protobuf: unfinished", "POST", MAPS, (400,), protobuf(b"\x0a\x7fabc"), PROTOBUF),
    Case("protobuf: random bytes", "POST", MAPS, (400, 422), protobuf(bytes(range(256)) * 4), PROTOBUF),
    Case("protobuf: an endless varint", "POST", MAPS, (400,), protobuf(b"\x08" + b"\xff" * 50), PROTOBUF),
    # deep nesting
    Case("10,000 nested objects", "POST", MAPS, (400,), with_data(nested_objects(10_000))),
    Case("10,000 nested lists", "POST", MAPS, (400,), with_data(nested_lists(10_000))),
    Case("100,000 nested lists", "POST", MAPS, (400,), with_data(nested_lists(100_000))),
    Case("nested YAML", "POST", MAPS, (400,), b"data: " + b"[" * 10_000, YAML),
    Case("a nested merge patch", "PATCH", f"{MAPS}/kept", (400, 422), nested_objects(10_000), MERGE),
    Case("a nested strategic patch", "PATCH", f"{MAPS}/kept", (400, 422), nested_objects(10_000), STRATEGIC),
    Case("a nested apply", "PATCH", f"{MAPS}/kept?fieldManager=m", (400,), nested_objects(10_000), APPLY),
    Case("nested protobuf", "POST", CRDS, (400, 415, 422), protobuf(nested_message(3_000)), PROTOBUF),
    # size
    Case("a body of 4 MiB", "POST", MAPS, (413,), config_map_json("big", data={"a": "x" * 4 * MIB})),
    Case("a JSON patch of 4 MiB", "PATCH", f"{MAPS}/kept", (413,), b"[" + b" " * 4 * MIB + b"]", JSON_PATCH),
    Case("a config map of 2 MiB", "POST", MAPS, (422,), config_map_json("big", data={"a": "x" * 2 * MIB})),
    Case("a JSON patch that doubles its object", "PATCH", f"{MAPS}/kept", (400, 413, 422), doubling_patch(60), JSON_PATCH),
    Case("a JSON patch of 20,000 operations", "PATCH", f"{MAPS}/kept", (413,), json.dumps([{"op": "test", "path": "/kind", "value": "ConfigMap"}] * 20_000).encode(), JSON_PATCH),  # noqa: E501
    Case("annotations of 300 KiB", "POST", MAPS, (422,), json.dumps({"metadata": {"name": "a", "annotations": {"a": "x" * 300_000}}}).encode()),  # noqa: E501
    # methods, content types and paths
    Case("an unknown method", "BREW", MAPS, (400, 405)),
    Case("a WebDAV method", "PROPFIND", MAPS, (405,)),
    Case("a WebDAV method for an unknown path", "PROPFIND", "/nothing", (403, 404, 405)),
    Case("POST to an object", "POST", f"{MAPS}/kept", (405,), b"{}"),
    Case("PUT to a collection", "PUT", MAPS, (405,), b"{}"),
    Case("PATCH of a collection", "PATCH", MAPS, (405,), b"{}", MERGE),
    Case("text/plain", "POST", MAPS, (415,), b"{}", "text/plain"),
    Case("a form", "POST", MAPS, (415,), b"a=1", "application/x-www-form-urlencoded"),
    Case("a broken content type", "POST", MAPS, (400, 415), b"{}", ";;;"),
    Case("CBOR", "POST", MAPS, (415,), b"\xa0", "application/cbor"),
    Case("a patch without a patch type", "PATCH", f"{MAPS}/kept", (415,), b"{}", JSON),
    Case("an unsupported Accept", "GET", MAPS, (406,), accept="image/png"),
    Case("a broken Accept", "GET", MAPS, (200, 400, 406), accept=";;,,;q=x"),
    Case("an unknown version of Table", "GET", MAPS, (406,), accept="application/json;as=Table;v=v9;g=meta.k8s.io"),
    Case("an unknown group", "GET", "/apis/nothing/v1/things", (404,)),
    Case("an unknown resource", "GET", "/api/v1/things", (404,)),
    Case("an unknown subresource", "GET", f"{MAPS}/kept/nothing", (404,)),
    Case("a path of 1 MiB", "GET", f"{MAPS}/{'a' * MIB}", (400, 404, 414, 431)),
    Case("a path with ..", "GET", "/api/v1/namespaces/default/../../v1/configmaps/%2e%2e", (400, 404)),
    Case("a zero byte in a name", "GET", f"{MAPS}/a%00b", (400, 404)),
    Case("a slash in a name", "GET", f"{MAPS}/a%2Fb", (400, 404)),
    Case("a percent-encoded name that is not UTF-8", "GET", f"{MAPS}/%ff%fe", (400, 404)),
    Case("an upper-case name", "POST", MAPS, (422,), config_map_json("UPPER")),
    Case("another kind of object", "POST", MAPS, (400,), b'{"apiVersion":"v1","kind":"Pod","metadata":{"name":"x"}}'),
    Case("an unknown apiVersion", "POST", MAPS, (400,), b'{"apiVersion":"v9","kind":"ConfigMap","metadata":{"name":"x"}}'),
    # query parameters
    Case("limit=abc", "GET", f"{MAPS}?limit=abc", (400,)),
    Case("a broken continue token", "GET", f"{MAPS}?limit=1&continue=!!!", (400,)),
    Case("a continue token with other fields", "GET", f"{MAPS}?continue=eyJ2IjoxfQ", (400,)),
    Case("resourceVersion=abc", "GET", f"{MAPS}?resourceVersion=abc", (400,)),
    Case("a negative resourceVersion", "GET", f"{MAPS}?resourceVersion=-1", (400,)),
    Case("a resourceVersion of 100 digits", "GET", f"{MAPS}?resourceVersion={'9' * 100}", (400,)),
    Case("a broken label selector", "GET", f"{MAPS}?labelSelector=((,", (400,)),
    Case("a broken field selector", "GET", f"{MAPS}?fieldSelector=a", (400,)),
    Case("an unknown field selector", "GET", f"{MAPS}?fieldSelector=spec.x=1", (400,)),
    Case("timeoutSeconds=abc", "GET", f"{MAPS}?watch=1&timeoutSeconds=abc", (400,)),
    Case("resourceVersionMatch=Maybe", "GET", f"{MAPS}?resourceVersion=1&resourceVersionMatch=Maybe", (422,)),
    Case("sendInitialEvents without watch", "GET", f"{MAPS}?sendInitialEvents=true", (422,)),
    Case("dryRun=Some", "POST", f"{MAPS}?dryRun=Some", (400, 422), config_map_json("dry")),
    Case("fieldValidation=Maybe", "POST", f"{MAPS}?fieldValidation=Maybe", (400, 422), config_map_json("dry")),
    Case("a fieldManager of 300 letters", "POST", f"{MAPS}?fieldManager={'m' * 300}", (400, 422), config_map_json("dry")),
    # patches and options
    Case("a merge patch that is a list", "PATCH", f"{MAPS}/kept", (400, 422), b"[]", MERGE),
    Case("a JSON patch that is an object", "PATCH", f"{MAPS}/kept", (400,), b"{}", JSON_PATCH),
    Case("a JSON patch of a missing field", "PATCH", f"{MAPS}/kept", (422,), b'[{"op":"remove","path":"/x/y"}]', JSON_PATCH),
    Case("a patch that changes the type of a field", "PATCH", f"{MAPS}/kept", (400, 422), b'{"data":[1]}', MERGE),
    Case("a patch that changes the kind", "PATCH", f"{MAPS}/kept", (400, 422), b'{"kind":"Pod"}', MERGE),
    Case("an apply without fieldManager", "PATCH", f"{MAPS}/kept", (400, 422), config_map_json("kept"), APPLY),
    Case("an apply that is a list", "PATCH", f"{MAPS}/kept?fieldManager=m", (400,), b"- 1", APPLY),
    Case("delete with a broken body", "DELETE", f"{MAPS}/kept", (400,), b"{nonsense"),
    Case("delete with an unknown policy", "DELETE", f"{MAPS}/kept", (400, 422), b'{"propagationPolicy":"Perhaps"}'),
    Case("delete with the uid of another object", "DELETE", f"{MAPS}/kept", (409,), b'{"preconditions":{"uid":"x"}}'),
    Case("an eviction of a missing pod", "POST", f"{PODS}/nobody/eviction", (404,), b'{"metadata":{"name":"nobody"}}'),
    Case("a scale that is not a number", "PUT", f"{DEPLOYMENTS}/x/scale", (400,), b'{"spec":{"replicas":"x"}}'),
]  # fmt: skip


@pytest.fixture
async def server() -> AsyncIterator[ApiServer]:
    async with AsyncCluster(members=1) as store:
        running = ApiServer(ApiServerConfig(), store.client())
        await running.start()
        yield running
        await running.stop()


@pytest.fixture
async def session(server: ApiServer) -> AsyncIterator[aiohttp.ClientSession]:
    async with aiohttp.ClientSession() as opened:
        yield opened


async def send(session: aiohttp.ClientSession, server: ApiServer, case: Case) -> tuple[int, bytes]:
    headers = {"Accept": case.accept}
    if case.body is not None:
        headers["Content-Type"] = case.type
    url = yarl.URL(server.url + case.path, encoded=True)
    async with session.request(case.method, url, data=case.body, headers=headers) as response:
        return response.status, await response.read()


@pytest.mark.integration
async def test_bad_requests_get_their_status_and_change_nothing(server, session):
    kept = Case("", "POST", MAPS, (201,), config_map_json("kept", data={"a": "1"}))
    before = json.loads((await send(session, server, kept))[1])
    wrong = []
    for case in CASES:
        status, body = await send(session, server, case)
        if status not in case.statuses:
            wrong.append(f"{case.name}: {status} instead of {case.statuses}: {body[:200]!r}")
        elif status >= 400 and body.startswith(b"{"):
            document = json.loads(body)
            if document.get("kind") != "Status" or document.get("code") != status or not document.get("message"):
                wrong.append(f"{case.name}: not a complete Status: {body[:200]!r}")
    assert not wrong, "\n".join(wrong)
    _, body = await send(session, server, Case("", "GET", f"{MAPS}/kept", (200,)))
    assert json.loads(body) == before


async def test_a_body_of_100_mib_is_rejected_before_it_is_read(server):
    """With Content-Length the server can reject at once; a chunked body is rejected when it exceeds the limit."""
    host, port = server.url.removeprefix("http://").split(":")
    for framing in (b"Content-Length: 104857600", b"Transfer-Encoding: chunked"):
        reader, writer = await asyncio.open_connection(host, int(port))
        head = b"POST %b HTTP/1.1\r\nHost: x\r\nContent-Type: application/json\r\n%b\r\n\r\n"
        writer.write(head % (MAPS.encode(), framing))
        sent = 0
        piece = b" " * 65536
        try:
            async with asyncio.timeout(WAIT_S):
                status_line = asyncio.ensure_future(reader.readline())
                while not status_line.done() and sent < 100 * MIB:
                    writer.write(b"10000\r\n" + piece + b"\r\n" if b"chunked" in framing else piece)
                    await writer.drain()
                    sent += len(piece)
                    await asyncio.sleep(0)
                status = await status_line
        except ConnectionError:
            status = b"closed"  # the server closed the connection before its response was read
        finally:
            writer.close()
        assert b" 413 " in status or status == b"closed", status
        assert sent < 32 * MIB


async def test_bytes_that_are_not_http_get_400_or_a_closed_connection(server, session):
    host, port = server.url.removeprefix("http://").split(":")
    for data in (
        b"\x16\x03\x01\x02\x00",
        b"GET\r\n\r\n",
        b"\x00" * 1000,
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
        b"A" * 100_000,
    ):
        reader, writer = await asyncio.open_connection(host, int(port))
        writer.write(data)
        writer.write_eof()
        async with asyncio.timeout(WAIT_S):
            response = await reader.read()
        assert response == b"" or b" 400 " in response.split(b"\r\n", 1)[0] or b"HTTP/2" in response, response[:100]
        writer.close()
    assert (await send(session, server, Case("", "GET", "/readyz", (200,))))[0] == 200


async def test_watches_end_when_their_clients_disconnect(server, session):
    cache = await server.registry.cache(server.registry.catalog.find("", "v1", "configmaps"))
    responses = [await session.get(f"{server.url}{MAPS}?watch=1") for _ in range(20)]
    assert cache.watches.count() == 20
    for response in responses:
        response.close()
    async with asyncio.timeout(WAIT_S):
        while cache.watches.count():
            await send(session, server, Case("", "GET", "/readyz", (200,)))


async def test_strict_validation_reports_unknown_and_duplicate_fields(server, session):
    spec = {"containers": [{"name": "c", "image": "i", "typo": 1}]}
    body = json.dumps({"metadata": {"name": "x", "labels": {"a": "b"}, "bogus": 1}, "spec": spec})
    body = body.replace('"labels"', '"labels":{"a":"b"},"labels"', 1)
    case = Case("", "POST", f"{PODS}?fieldValidation=Strict", (400,), body.encode())
    status, response = await send(session, server, case)
    assert status == 400
    message = json.loads(response)["message"]
    for part in ('unknown field "metadata.bogus"', 'unknown field "spec.containers[0].typo"'):
        assert part in message
    assert 'duplicate field "metadata.labels"' in message
