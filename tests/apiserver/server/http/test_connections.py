"""HTTP/1.1 connections: valid, unusual and malicious requests, timeouts, and slow or vanished clients."""

from __future__ import annotations

import asyncio
import gc
import gzip
import json
import os
import weakref
from collections.abc import AsyncIterator
from unittest.mock import AsyncMock

import pytest
from multidict import CIMultiDict

from apiserver.objects.meta import MAX_BODY_BYTES
from apiserver.server.auth import LOOPBACK_USER
from apiserver.server.http import Pipeline, Request, Response, Serve
from apiserver.server.http.transport.http1 import Http1Connection
from apiserver.server.storage import EncodedLines
from tests.apiserver.server.http.conftest import CONFIGMAPS, HEADERS, open_wire, until
from tests.helpers.waiting import WAIT_S


async def test_a_request_can_arrive_byte_by_byte(http, wire):
    body = json.dumps({"metadata": {"name": "a"}})
    raw = f"POST {CONFIGMAPS} HTTP/1.1\r\n{HEADERS}Content-Type: application/json\r\nContent-Length: {len(body)}\r\n\r\n{body}"
    for character in raw:
        wire.send(character)
        await asyncio.sleep(0)
    status, headers, _ = await wire.response()
    assert status == 201
    assert headers["content-type"] == "application/json"
    assert headers["cache-control"] == "no-cache, private"
    assert len(headers["audit-id"]) == 36
    assert headers["date"].endswith("GMT")


async def test_pipelined_requests_are_served_in_order(http, wire):
    first, *others = (f"GET {path} HTTP/1.1\r\n{HEADERS}\r\n" for path in ("/healthz", "/nope", "/version"))
    wire.send(first + "\r\n\r\n" + "".join(others))  # RFC 9112, 2.2: empty lines before a request are ignored
    assert [(await wire.response())[0] for _ in range(3)] == [200, 404, 200]


async def test_a_connection_takes_pipelined_requests_after_many_single_ones(http, wire):
    one = f"GET /healthz HTTP/1.1\r\n{HEADERS}\r\n"
    for _ in range(40):  # aiohttp stops reading when 32 requests are in its queue
        wire.send(one)
        assert (await wire.response())[0] == 200
    wire.send(one * 40)
    assert [(await wire.response())[0] for _ in range(40)] == [200] * 40
    wire.send(one)
    assert (await wire.response())[0] == 200


async def test_chunked_bodies_are_accepted(http, wire):
    body = json.dumps({"metadata": {"name": "chunked"}}).encode()
    wire.send(f"POST {CONFIGMAPS} HTTP/1.1\r\n{HEADERS}Transfer-Encoding: chunked\r\n\r\n")
    for at in range(0, len(body), 7):
        piece = body[at : at + 7]
        wire.send(b"%x\r\n%b\r\n" % (len(piece), piece))
        await asyncio.sleep(0)
    wire.send("0\r\n\r\n")
    assert (await wire.response())[0] == 201


async def test_expect_100_continue_is_served(http, wire):
    body = json.dumps({"metadata": {"name": "expected"}})
    wire.send(f"POST {CONFIGMAPS} HTTP/1.1\r\n{HEADERS}Expect: 100-continue\r\nContent-Length: {len(body)}\r\n\r\n")
    assert await wire.reader.readuntil(b"\r\n\r\n") == b"HTTP/1.1 100 Continue\r\n\r\n"
    wire.send(body)
    assert (await wire.response())[0] == 201


@pytest.mark.parametrize("is_chunked", [False, True])
async def test_a_body_that_is_too_large_gets_413_and_closes_the_connection(http, wire, is_chunked: bool):
    size = MAX_BODY_BYTES + 1
    length = "Transfer-Encoding: chunked" if is_chunked else f"Content-Length: {size}"
    wire.send(f"POST {CONFIGMAPS} HTTP/1.1\r\n{HEADERS}{length}\r\n\r\n")
    filler = b"x" * 65536
    for _ in range(size // len(filler) + 1):
        wire.send(b"%x\r\n%b\r\n" % (len(filler), filler) if is_chunked else filler)
    status, headers, body = await wire.response()
    assert (status, headers["connection"]) == (413, "close")
    assert json.loads(body)["reason"] == "RequestEntityTooLarge"
    if is_chunked:  # the server would wait for further chunks
        wire.writer.write_eof()
    assert await wire.is_closed()


@pytest.mark.parametrize(
    "raw",
    [
        b"nonsense\r\n\r\n",
        b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03",  # the beginning of a TLS handshake
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
        b"GET / HTTP/1.1\r\nHost: h\r\nContent-Length: x\r\n\r\n",
    ],
)
async def test_invalid_http_closes_the_connection(http, wire, raw: bytes):
    wire.send(raw)
    wire.writer.write_eof()
    async with asyncio.timeout(WAIT_S):
        response = await wire.reader.read()
    assert response == b"" or response.split(b" ")[1] in (b"400", b"505")


async def test_too_long_headers_are_rejected(http, wire):
    wire.send(b"GET / HTTP/1.1\r\n" + b"X: " + b"x" * (300 * 1024))
    assert (await wire.response())[0] in (400, 431)


@pytest.mark.parametrize(
    ("version", "header", "stays_open"),
    [
        ("HTTP/1.1", "", True),
        ("HTTP/1.1", "Connection: close\r\n", False),
        ("HTTP/1.0", "", False),
        ("HTTP/1.0", "Connection: keep-alive\r\n", True),
    ],
)
async def test_connections_stay_open_unless_closed_by_the_request(
    http, wire, version: str, header: str, stays_open: bool
):
    wire.send(f"GET /healthz {version}\r\n{HEADERS}{header}\r\n")
    assert (await wire.response())[0] == 200
    if stays_open:
        wire.send(f"GET /healthz HTTP/1.1\r\n{HEADERS}\r\n")
        assert (await wire.response())[0] == 200
    else:
        assert await wire.is_closed()


async def test_a_head_request_has_a_length_and_no_body(http, wire):
    wire.send(f"HEAD /version HTTP/1.1\r\n{HEADERS}\r\n")
    head = (await wire.reader.readuntil(b"\r\n\r\n")).decode().lower()
    assert int(head.split("content-length: ")[1].split("\r\n")[0]) > 100
    wire.send(f"GET /healthz HTTP/1.1\r\n{HEADERS}\r\n")
    assert (await wire.response())[2] == b"ok"


async def test_the_audit_id_of_the_client_is_kept(http, wire):
    wire.send(f"GET /healthz HTTP/1.1\r\n{HEADERS}Audit-ID: own\r\n\r\n")
    assert (await wire.response())[1]["audit-id"] == "own"
    wire.send(f"GET /healthz HTTP/1.1\r\n{HEADERS}\r\n" * 2)
    first, second = [(await wire.response())[1]["audit-id"] for _ in range(2)]
    assert first != second


async def test_large_responses_are_compressed_if_the_client_accepts_gzip(http, wire):
    for name in ("a", "b"):
        await http.create(name, filler="x" * 100_000)
    plain = f"GET {CONFIGMAPS} HTTP/1.1\r\n{HEADERS}\r\n"
    wire.send(plain)
    _, headers, body = await wire.response()
    assert "content-encoding" not in headers
    wire.send(plain[:-2] + "Accept-Encoding: gzip\r\n\r\n")
    _, headers, compressed = await wire.response()
    assert (headers["content-encoding"], headers["vary"]) == ("gzip", "Accept-Encoding")
    assert gzip.decompress(compressed) == body
    assert len(compressed) < len(body) / 10
    wire.send(f"GET {CONFIGMAPS}/a HTTP/1.1\r\n{HEADERS}Accept-Encoding: gzip\r\n\r\n")
    assert "content-encoding" not in (await wire.response())[1], "a response of only 100 KB was compressed"


async def test_the_timeout_parameter_limits_a_request(http, wire):
    future = 10**9  # a revision that the server waits for
    wire.send(f"GET {CONFIGMAPS}/a?resourceVersion={future}&timeout=20ms HTTP/1.1\r\n{HEADERS}\r\n")
    status, _, body = await wire.response()
    error = json.loads(body)
    assert (status, error["reason"]) == (504, "Timeout")
    assert error["message"].startswith("Timeout: request did not complete within requested timeout")
    wire.send(f"GET {CONFIGMAPS}/a?timeout=soon HTTP/1.1\r\n{HEADERS}\r\n")
    assert (await wire.response())[0] == 400


async def test_an_incomplete_request_times_out(http, wire):
    wire.send("GET / HT")
    await until(lambda: http.server.web and http.server.web.connections)
    http.connections.expire(float("inf"))
    assert await wire.is_closed()


@pytest.mark.integration
async def test_watches_end_when_their_clients_disappear(http):
    cache = await http.server.registry.cache(http.server.registry.catalog.find("", "v1", "configmaps"))
    wires = [await open_wire(http.server) for _ in range(5)]
    for wire in wires:
        wire.send(f"GET {CONFIGMAPS}?watch=1 HTTP/1.1\r\n{HEADERS}\r\n")
        await wire.reader.readuntil(b"\r\n\r\n")
    await until(lambda: cache.watches.count() == 5)
    for wire in wires:
        wire.writer.transport.abort()
    await until(lambda: not cache.watches.count() and not http.connections.connections)
    assert len(cache.watches) == 0


async def test_a_watch_over_http_1_0_is_not_chunked(http, wire):
    """The lines are sent as they are, and closing the connection delimits the body."""
    await http.create("a")
    wire.send(f"GET {CONFIGMAPS}?watch=1&timeoutSeconds=1 HTTP/1.0\r\n\r\n")
    async with asyncio.timeout(WAIT_S):
        head, _, body = (await wire.reader.read()).partition(b"\r\n\r\n")
    assert b"Transfer-Encoding" not in head
    assert json.loads(body)["object"]["metadata"]["name"] == "a"


async def test_a_connection_can_be_used_again_after_a_watch(http, wire):
    wire.send(
        f"GET {CONFIGMAPS}?watch=1&timeoutSeconds=1 HTTP/1.1\r\n{HEADERS}\r\nGET /healthz HTTP/1.1\r\n{HEADERS}\r\n"
    )
    async with asyncio.timeout(WAIT_S):
        head = await wire.reader.readuntil(b"\r\n\r\n")
        assert b"Transfer-Encoding: chunked" in head
        assert await wire.reader.readuntil(b"0\r\n\r\n") == b"0\r\n\r\n"
    assert (await wire.response())[2] == b"ok"


@pytest.mark.integration
async def test_a_watcher_that_does_not_read_is_disconnected(http):
    cache = await http.server.registry.cache(http.server.registry.catalog.find("", "v1", "configmaps"))
    slow = await open_wire(http.server)
    slow.writer.transport.pause_reading()
    slow.send(f"GET {CONFIGMAPS}?watch=1 HTTP/1.1\r\n{HEADERS}\r\n")
    other = await http.watch("")
    await until(lambda: cache.watches.count() == 2)
    number = 0
    while cache.watches.count() == 2:
        assert number < 100, "the server buffers much more than WATCH_BUFFER_BYTES"
        await http.create(f"n{number}", filler="x" * 500_000)
        assert await other.names(1) == [("ADDED", f"n{number}")], "another watcher was affected"
        number += 1
    slow.close()


async def test_stopping_the_server_closes_idle_connections(http, wire):
    wire.send(f"GET /healthz HTTP/1.1\r\n{HEADERS}\r\n")
    await wire.response()
    async with asyncio.timeout(WAIT_S):
        await http.server.stop()
    assert await wire.is_closed()


async def test_control_characters_from_clients_cannot_break_headers(http):
    """Warning headers contain the names of unknown fields, and Location headers contain the path."""
    body = json.dumps({"metadata": {"name": "odd"}, "a\x00\x1f\x7f\r\nb\u00e9": 1}).encode()
    status, _, headers = await http.call("POST", CONFIGMAPS, body)
    assert (status, headers["Warning"].count("unknown field")) == (201, 1)
    wire = await open_wire(http.server)
    wire.send(b"GET /openapi/v3/apis/apps/v1?hash=%00\xff HTTP/1.1\r\nHost: h\r\n\r\n")
    assert (await wire.response())[0] in (301, 400)
    wire.close()


@pytest.mark.parametrize("method", ["OPTIONS", "TRACE", "PROPFIND", "PURGE"])
async def test_unsupported_methods_get_405(http, wire, method: str):
    wire.send(f"{method} {CONFIGMAPS} HTTP/1.1\r\n{HEADERS}\r\n")
    status, _, body = await wire.response()
    assert (status, json.loads(body)["reason"]) == (405, "MethodNotAllowed")


async def test_a_timeout_of_100000_digits_is_rejected(http, wire):
    """Parsing long integers is slow, and unauthenticated clients can send this parameter too."""
    wire.send(f"GET /healthz?timeout={'1' * 100_000} HTTP/1.1\r\n{HEADERS}\r\n")
    assert (await wire.response())[0] == 400


async def test_a_head_request_for_a_watch_gets_no_events(http, wire):
    wire.send(f"HEAD {CONFIGMAPS}?watch=1 HTTP/1.1\r\n{HEADERS}\r\nGET /healthz HTTP/1.1\r\n{HEADERS}\r\n")
    assert (await wire.reader.readuntil(b"\r\n\r\n")).startswith(b"HTTP/1.1 405")
    assert (await wire.response())[2] == b"ok"


async def test_a_response_that_another_server_has_compressed_is_passed_on_as_it_is(http, wire):
    body = os.urandom(200_000)

    async def forward(request: Request, serve: Serve) -> Response:
        headers = CIMultiDict([("Content-Encoding", "gzip"), ("Set-Cookie", "a=1"), ("Set-Cookie", "b=2")])
        return Response(200, headers, gzip.compress(body))

    http.server.interceptor = forward
    wire.send(f"GET /apis/metrics.k8s.io/v1beta1/pods HTTP/1.1\r\n{HEADERS}Accept-Encoding: gzip\r\n\r\n")
    assert gzip.decompress((await wire.response())[2]) == body


async def test_a_stream_is_closed_if_the_client_has_left_before_it_begins(http):
    class Stream:
        closed = asyncio.Event()

        def close(self) -> None:
            self.closed.set()

    forwarding, may_respond = asyncio.Event(), asyncio.Event()

    async def forward(request: Request, serve: Serve) -> Response:
        forwarding.set()
        await may_respond.wait()
        return Response(200, {}, stream=Stream())  # type: ignore[arg-type]

    pipeline = Pipeline(http.server.registry, "h", AsyncMock(), AsyncMock(), handlers=dict, extension=forward)
    sent = Request("POST", "/apis/metrics.k8s.io/v1/pods", {}, {}, b"", LOOPBACK_USER)
    request = asyncio.create_task(pipeline.handle(sent))
    await forwarding.wait()
    request.cancel()
    await asyncio.wait({request})
    may_respond.set()
    async with asyncio.timeout(WAIT_S):
        await Stream.closed.wait()


async def test_a_response_is_freed_at_once_when_its_client_disconnects(http):
    """Lists can have 100 MB. The garbage collector runs late, because it counts objects and not their bytes."""

    class Stream:
        async def initial(self) -> AsyncIterator[EncodedLines]:
            while True:
                yield EncodedLines(0, b"x" * 1_000_000, 1)

        def close(self) -> None:
            pass

    streams = weakref.WeakSet[Stream]()

    async def intercept(request: Request, serve: Serve) -> Response:
        stream = Stream()
        streams.add(stream)
        return Response(200, {}, stream=stream)  # type: ignore[arg-type]

    http.server.interceptor = intercept
    client = await open_wire(http.server)
    client.writer.transport.pause_reading()
    client.send(f"GET {CONFIGMAPS} HTTP/1.1\r\n{HEADERS}\r\n")
    gc.disable()
    try:
        await until(lambda: streams)
        client.close()
        await until(lambda: not streams)
    finally:
        gc.enable()


async def test_closed_connections_are_freed_at_once(http):
    """The garbage collector does not visit old objects, so those in reference cycles would stay until the server stops."""

    def count() -> int:
        return sum(issubclass(type(each), Http1Connection) for each in gc.get_objects())

    gc.freeze()  # so that `count` visits only new objects
    gc.disable()
    try:
        before = count()
        for path in ("/healthz", CONFIGMAPS, f"{CONFIGMAPS}?watch=1", "/nope"):
            client = await open_wire(http.server)
            client.send(f"GET {path} HTTP/1.1\r\n{HEADERS}\r\n")
            await client.reader.readline()
            client.close()
        await until(lambda: count() == before)
    finally:
        gc.enable()
        gc.unfreeze()
