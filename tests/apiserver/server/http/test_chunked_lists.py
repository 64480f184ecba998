"""Long lists are encoded while they are sent, as fast as the client reads. Other large responses wait for their clients, too."""

from __future__ import annotations

import asyncio
import gzip
import json
import socket
from random import Random

import pytest

from apiserver.server.http import responses
from apiserver.server.http.encoding.chunked_lists import (
    MAX_JOINED_BYTES,
    MAX_JOINED_DEFLATED_BYTES,
    CompressedList,
    Encoding,
)
from apiserver.server.http.transport import connections as connections_module
from apiserver.server.storage import LongWork, SharedChunks, Stored
from apiserver.server.storage.watch_cache import MAX_PAGES
from tests.apiserver.server.http.conftest import CONFIGMAPS, HEADERS, TABLE, Http, Wire, open_wire, serve, until
from tests.helpers.call_counter import CountedCalls
from tests.helpers.clocks import ManualTimerClock

META = "as=PartialObjectMetadataList;v=v1;g=meta.k8s.io"
PROTOBUF = "application/vnd.kubernetes.protobuf"
FORMATS = [
    "application/json",
    "application/yaml",
    PROTOBUF,
    TABLE,
    TABLE.replace("json", "yaml"),
    f"application/json;{META}",
    f"application/yaml;{META}",
    f"{PROTOBUF};{META}",
]
LIST = f"GET {CONFIGMAPS} HTTP/1.1\r\n{HEADERS}\r\n"
OBJECTS, OBJECT_BYTES = 12, 40_000
SOCKET_BYTES = 4096
CHUNK_LIMITS = ("CHUNKED_LIST_BYTES", "SHARED_CHUNK_BYTES", "CHUNK_BYTES", "SLOW_CHUNK_BYTES", "MESSAGE_CHUNK_BYTES")


def shrink_chunks(monkeypatch: pytest.MonkeyPatch) -> None:
    """Makes every list long, with one object in each chunk."""
    for name in CHUNK_LIMITS:
        monkeypatch.setattr(responses, name, 1)


@pytest.mark.parametrize("query", ["", "?labelSelector=a!=b"], ids=["shared", "not shared"])
async def test_a_long_list_has_the_same_bytes_as_a_short_one(monkeypatch: pytest.MonkeyPatch, query: str) -> None:
    """All readers get the same list, so each must find only the shared chunks of its own format."""
    readers = [{"Accept": accept, "User_Agent": "kubectl/v1"} for accept in FORMATS]
    readers += [{**reader, "User_Agent": "curl/8"} for reader in readers if "json" in reader["Accept"]]  # indented
    async with serve(clock=ManualTimerClock()) as http:  # tables contain ages
        for names in ("a", "bc"):
            for name in names:
                await http.create(name, text="items: []\nrows: []\n")
            long_lists = []
            with monkeypatch.context() as limits:
                shrink_chunks(limits)
                for reader in readers:
                    _, long, headers = await http.raw("GET", CONFIGMAPS + query, **reader)
                    assert headers["Transfer-Encoding"] == "chunked"
                    long_lists.append(long)
            for reader, long in zip(readers, long_lists, strict=True):
                _, short, headers = await http.raw("GET", CONFIGMAPS + query, **reader)
                assert "Content-Length" in headers
                assert long == short, reader


@pytest.mark.pure
async def test_readers_of_the_same_list_share_its_compression(http: Http, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("apiserver.server.http.responses.CHUNKED_LIST_BYTES", 1)
    await http.create("a", text="x")
    for expected_calls in (3, 2):  # the head and the tail are not shared
        with CountedCalls("apiserver.server.http.encoding.compression") as calls:
            await http.raw("GET", CONFIGMAPS, Accept_Encoding="gzip")
        assert calls.names.count("deflate_chunk") == expected_calls
    with CountedCalls("apiserver.server.http.encoding.compression") as calls:
        await http.raw("GET", CONFIGMAPS, Accept=TABLE, Accept_Encoding="gzip")
    assert calls.names == ["create_compressor"], "a Table is not shared, so one stream saves socket writes"


@pytest.mark.pure
async def test_a_protobuf_list_is_measured_once_until_it_changes(http: Http, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in "ab":
        await http.create(name, text="x")
        _, whole, _ = await http.raw("GET", CONFIGMAPS, Accept=PROTOBUF)
        with monkeypatch.context() as patch, CountedCalls("apiserver.objects.protobuf.envelope") as calls:
            patch.setattr("apiserver.server.http.responses.CHUNKED_LIST_BYTES", 1)
            lists = await asyncio.gather(*(http.raw("GET", CONFIGMAPS, Accept=PROTOBUF) for _ in range(3)))
        assert [body for _, body, _ in lists] == [whole] * 3
        assert calls.names.count("measure_items") == 1


@pytest.fixture
async def many(http: Http, monkeypatch: pytest.MonkeyPatch) -> Http:
    """A server with a list of 480 kB, far more than the buffers of `open_unread`. Each chunk has one object."""
    shrink_chunks(monkeypatch)
    for number in range(OBJECTS):
        await http.create(f"a{number}", text="x" * OBJECT_BYTES)
    return http


async def open_unread(http: Http, text: str) -> Wire:
    """Sends requests on a connection with small buffers in the kernel, and reads nothing."""
    known = set(http.connections.connections)
    connection = socket.socket()
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, SOCKET_BYTES)
    connection.connect(("127.0.0.1", int(http.server.url.rsplit(":", 1)[1])))
    reader, writer = await asyncio.open_connection(sock=connection, limit=1)
    await until(lambda: set(http.connections.connections) - known)
    (accepted,) = set(http.connections.connections) - known
    accepted.transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, SOCKET_BYTES)
    writer.write(text.encode())
    return Wire(reader, writer)


async def read_to_end(wire: Wire) -> bytes:
    """Works like `reader.read()`, which would read one byte at a time after `open_unread`."""
    parts = []
    while part := await wire.reader.read(OBJECT_BYTES):
        parts.append(part)
    return b"".join(parts)


def unread_bytes(http: Http) -> list[int]:
    """Returns the size of the write buffer of each of the server's connections."""
    transports = [each.transport for each in http.connections.connections]
    return [each.get_write_buffer_size() for each in transports if each is not None]


@pytest.mark.pure
async def test_clients_that_read_nothing_cost_little(many: Http) -> None:
    selected = LIST.replace(CONFIGMAPS, f"{CONFIGMAPS}?labelSelector=a!=b")  # such lists are not shared
    with CountedCalls("apiserver.server.storage.stored") as calls:
        wires = [await open_unread(many, selected * 3) for _ in range(5)]
        await until(lambda: sum(size > 0 for size in unread_bytes(many)) == len(wires))
        assert sum(unread_bytes(many)) < len(wires) * 3 * OBJECT_BYTES
        assert (await many.call("GET", f"{CONFIGMAPS}/a1"))[0] == 200
        for wire in wires:
            wire.close()
        await until(lambda: len(many.connections.connections) <= 1)
    assert calls.names.count("encoded") < len(wires) * OBJECTS / 2, "the lists were encoded, although nobody read them"


@pytest.mark.pure
async def test_readers_of_the_same_list_share_its_chunks(many: Http) -> None:
    with CountedCalls("apiserver.server.storage.stored") as calls:
        lists = await asyncio.gather(*(many.raw("GET", CONFIGMAPS) for _ in range(3)))
    plain = lists[0][1]
    assert [len(json.loads(body)["items"]) for _, body, _ in lists] == [OBJECTS] * 3
    assert OBJECTS <= calls.names.count("encoded") <= 2 * OBJECTS
    wire = await open_wire(many.server)
    wire.send(LIST[:-2].replace("1.1", "1.0") + "Accept-Encoding: gzip\r\n\r\n")
    head, _, body = (await wire.reader.read()).partition(b"\r\n\r\n")
    assert b"Content-Encoding: gzip" in head
    assert gzip.decompress(body) == plain


@pytest.mark.parametrize("ending", ["change", "too many lists", "eviction", "relist"])
async def test_a_slow_reader_keeps_no_shared_chunks_of_a_list_that_the_cache_dropped(many: Http, ending: str) -> None:
    registry = many.server.registry
    cache = await registry.cache(registry.catalog.builtin("", "v1", "configmaps"))
    _, whole, _ = await many.raw("GET", CONFIGMAPS, Accept_Encoding="identity")
    wire = await open_unread(many, LIST.replace("1.1", "1.0"))
    await until(lambda: any(unread_bytes(many)))
    shared = cache.page("default").shared
    assert len(shared._chunks) == OBJECTS

    if ending == "change":
        await many.create("new")
        await until(lambda: cache.find("default", "new"))
    elif ending == "too many lists":
        for number in range(MAX_PAGES):
            cache.page(f"namespace-{number}")
    elif ending == "eviction":
        cache.evict_changes(cache.revision)
    else:
        cache.reset()

    assert not shared._chunks
    assert (await read_to_end(wire)).partition(b"\r\n\r\n")[2] == whole
    assert not shared._chunks, "the reader shared its chunks, although no other reader can find them"
    wire.close()


async def test_readers_whose_objects_are_converted_differently_share_no_compressed_chunk() -> None:
    """They read at the same time, so each encodes the chunk. A conversion webhook need not give them the same result."""
    shared, both_encode = SharedChunks(), asyncio.Barrier(2)

    async def read(converted: bytes) -> bytes:
        async def encode(items: object) -> bytes:
            await both_encode.wait()
            return converted

        body = CompressedList([Stored(b"a", b"{}", 1)], Encoding(b"[", encode, b",", b"]", 1), LongWork(), shared)
        return gzip.decompress(b"".join([lines.data async for lines in body.initial()]))

    assert await asyncio.gather(read(b"1"), read(b"2")) == [b"[1]", b"[2]"]


@pytest.mark.parametrize(
    ("size_bytes", "is_compressible", "later_writes"),
    [(10, True, 2), (MAX_JOINED_BYTES // 2, True, 4), (MAX_JOINED_DEFLATED_BYTES // 2, False, 4)],
    ids=["small", "large", "incompressible"],
)
async def test_chunks_that_another_reader_has_compressed_are_sent_together_up_to_a_limit(
    size_bytes: int, is_compressible: bool, later_writes: int
) -> None:
    item = bytes(size_bytes) if is_compressible else Random(1).randbytes(size_bytes)
    items, shared = [Stored(b"a", b"{}", 1)] * 5, SharedChunks()

    async def encode(batch: object) -> bytes:
        return item

    for expected_writes in (len(items) + 2, later_writes):  # the first write has the head, and the last one the tail
        body = CompressedList(items, Encoding(b"[", encode, b",", b"]", 1), LongWork(), shared)
        writes = [lines.data async for lines in body.initial()]
        assert len(writes) == expected_writes
        assert gzip.decompress(b"".join(writes)) == b"[%b]" % b",".join([item] * len(items))


@pytest.mark.parametrize("path", [CONFIGMAPS, f"{CONFIGMAPS}?watch=1"])
async def test_a_client_that_reads_nothing_for_a_minute_is_disconnected(many: Http, path: str) -> None:
    wire = await open_unread(many, LIST.replace(CONFIGMAPS, path))
    await until(lambda: any(unread_bytes(many)))
    many.connections.expire(asyncio.get_running_loop().time() + 61)
    await until(lambda: not any(unread_bytes(many)))
    wire.close()


async def test_all_unread_responses_together_are_limited(many: Http, monkeypatch: pytest.MonkeyPatch) -> None:
    wires = [await open_unread(many, LIST) for _ in range(4)]
    await until(lambda: sum(size > 0 for size in unread_bytes(many)) == len(wires))
    monkeypatch.setattr(connections_module, "MAX_UNREAD_BYTES", sum(unread_bytes(many)) // 2)
    many.connections.expire(0)
    await until(lambda: sum(unread_bytes(many)) <= connections_module.MAX_UNREAD_BYTES)
    assert any(unread_bytes(many)), "more connections were closed than necessary"
    for wire in wires:
        wire.close()


@pytest.mark.pure
async def test_a_long_table_of_usual_objects_needs_no_thread(http: Http) -> None:
    """A thread for each chunk would cost more than the chunk."""
    objects = responses.CHUNKED_LIST_BYTES // 30_000 + 1
    for number in range(objects):
        await http.create(f"a{number}", text="x" * 30_000)
    with CountedCalls("apiserver.objects.meta.offloading") as calls:
        _, table, headers = await http.call("GET", f"{CONFIGMAPS}?includeObject=Object", Accept=TABLE)
    assert (len(table["rows"]), headers["Content-Encoding"], headers["Transfer-Encoding"]) == (
        objects,
        "gzip",
        "chunked",
    )
    assert "_call_in_thread" not in calls.names
