"""Long lists are encoded while they are sent, as fast as the client reads. Other large responses wait for their clients, too."""

from __future__ import annotations

import asyncio
import gzip
import json
import socket

import pytest

from apiserver.server.http import connections as connections_module
from apiserver.server.http.chunked_lists import CHUNKED_LIST_BYTES
from tests.apiserver.server.http.conftest import CONFIGMAPS, HEADERS, TABLE, Http, Wire, open_wire, serve, until
from tests.call_counter import CountedCalls
from tests.clocks import ManualTimerClock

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
OBJECTS, OBJECT_BYTES = 24, 1_000_000


@pytest.mark.parametrize("objects", [1, 5])
@pytest.mark.parametrize("accept", FORMATS)
async def test_a_long_list_has_the_same_bytes_as_a_short_one(
    monkeypatch: pytest.MonkeyPatch, accept: str, objects: int
) -> None:
    async with serve(clock=ManualTimerClock()) as http:  # tables contain ages
        for number in range(objects):
            await http.create(f"a{number}", text="items: []\nrows: []\n")
        path = f"{CONFIGMAPS}?labelSelector=a!=b"
        for agent in ("kubectl/v1", "curl/8"):  # curl gets indented JSON
            _, short, headers = await http.raw("GET", path, Accept=accept, User_Agent=agent)
            assert "Content-Length" in headers
            with monkeypatch.context() as limits:
                for name in ("CHUNKED_LIST_BYTES", "CHUNK_BYTES", "SLOW_CHUNK_BYTES", "MESSAGE_CHUNK_BYTES"):
                    limits.setattr(f"apiserver.server.http.responses.{name}", 1)
                _, long, headers = await http.raw("GET", path, Accept=accept, User_Agent=agent)
            assert headers["Transfer-Encoding"] == "chunked"
            assert long == short


@pytest.mark.pure
async def test_readers_of_the_same_list_share_its_compression(http: Http, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("apiserver.server.http.responses.CHUNKED_LIST_BYTES", 1)
    await http.create("a", text="x")
    for expected_calls in (3, 2):  # the head and the tail are not shared
        with CountedCalls("apiserver.server.http.compression") as calls:
            await http.raw("GET", CONFIGMAPS, Accept_Encoding="gzip")
        assert calls.names.count("deflate_chunk") == expected_calls
    with CountedCalls("apiserver.server.http.compression") as calls:
        await http.raw("GET", CONFIGMAPS, Accept=TABLE, Accept_Encoding="gzip")
    assert calls.names == ["create_compressor"], "a Table is not shared, so one stream saves socket writes"


@pytest.mark.pure
async def test_a_protobuf_list_is_measured_once_until_it_changes(http: Http, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in "ab":
        await http.create(name, text="x")
        _, whole, _ = await http.raw("GET", CONFIGMAPS, Accept=PROTOBUF)
        with monkeypatch.context() as patch, CountedCalls("apiserver.objects.protobuf.envelope") as calls:
            patch.setattr("apiserver.server.http.responses.CHUNKED_LIST_BYTES", 1)
            responses = await asyncio.gather(*(http.raw("GET", CONFIGMAPS, Accept=PROTOBUF) for _ in range(3)))
        assert [body for _, body, _ in responses] == [whole] * 3
        assert calls.names.count("measure_items") == 1


@pytest.fixture
async def many(http: Http) -> Http:
    """A server with a list of 24 MB, far more than the buffers of a connection."""
    for number in range(OBJECTS):
        await http.create(f"a{number}", text="x" * OBJECT_BYTES)
    return http


async def open_unread(http: Http, text: str) -> Wire:
    """Sends requests, and reads nothing."""
    connection = socket.create_connection(("127.0.0.1", int(http.server.url.rsplit(":", 1)[1])))
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    reader, writer = await asyncio.open_connection(sock=connection, limit=1)
    writer.write(text.encode())
    return Wire(reader, writer)


def unread_bytes(http: Http) -> list[int]:
    """Returns the size of the write buffer of each of the server's connections."""
    transports = [each.transport for each in http.connections.connections]
    return [each.get_write_buffer_size() for each in transports if each is not None]


@pytest.mark.integration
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


@pytest.mark.integration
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
    objects = CHUNKED_LIST_BYTES // 30_000 + 1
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
