"""Compares watch responses with those of etcd 3.7: their headers, how events are grouped, and the gateway's HTTP chunks.

    ETCD=/path/to/etcd python -m tests.kvcluster.differential.watch_responses [--record]

The tests use watch_responses.jsonl, which `--record` writes: the responses of etcd 3.7.1, one in each line.

The scenarios leave out our intended differences (docs/limits-etcd.md): responses above 16 MiB, and small concurrent writes for a
synced watcher on gRPC.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import sys
import tempfile
from collections.abc import Awaitable, Callable
from contextlib import closing
from difflib import unified_diff
from pathlib import Path
from typing import Any

from google.protobuf.json_format import MessageToJson, ParseDict

from benchmarks.servers import etcd_binary
from kvcluster import pb
from tests.helpers.waiting import WAIT_S
from tests.kvcluster.differential.sides import Connection, connect, serving

RECORDED = Path(__file__).with_suffix(".jsonl")
FLAGS = ("--watch-progress-notify-interval", "100ms")
NOPUT, NODELETE = pb.WatchCreateRequest.NOPUT, pb.WatchCreateRequest.NODELETE
BARRIER_ID = 99
Row = dict[str, Any]


def describe(response: pb.WatchResponse) -> Row:
    """Returns the fields of a response that are set. The IDs and the term differ between servers, so they are only counted."""
    row: Row = {"revision": response.header.revision, "header_fields": len(response.header.ListFields())}
    for field, value in response.ListFields():
        if field.name not in ("header", "events"):
            row[field.name] = value
    if response.events:
        row["events"] = len(response.events)
        row["of_revisions"] = [response.events[0].kv.mod_revision, response.events[-1].kv.mod_revision]
        row["deletes"] = sum(event.type == pb.Event.DELETE for event in response.events)
        row["prev_kvs"] = sum(event.HasField("prev_kv") for event in response.events)
    return row


class GrpcWatch:
    """A watch stream on gRPC."""

    def __init__(self, connection: Connection) -> None:
        self._payloads: asyncio.Queue[bytes] = asyncio.Queue()
        self._stream = connection.stream("/etcdserverpb.Watch/Watch", self._payloads.put_nowait, lambda outcome: None)

    def send(self, **fields: Any) -> None:
        self._stream.send(pb.WatchRequest(**fields).SerializeToString())

    async def read(self) -> Row:
        return describe(pb.WatchResponse.FromString(await self._payloads.get()))

    def close(self) -> None:
        self._stream.cancel()


class GatewayCall:
    """A call through the gateway, whose HTTP chunks are visible."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer

    @classmethod
    async def start(cls, port: int, path: str, request: Any) -> GatewayCall:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        body = MessageToJson(request)
        writer.write(
            f"POST /v3/{path} HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()
        )
        await reader.readuntil(b"\r\n\r\n")
        return cls(reader, writer)

    async def read_line(self) -> tuple[Any, list[str]]:
        """Returns the next document, and what each of its chunks contains."""
        chunks: list[bytes] = []
        while not chunks or not chunks[-1].endswith(b"\n"):
            size_bytes = int(await self._reader.readline(), 16)
            if not size_bytes:
                break
            chunks.append((await self._reader.readexactly(size_bytes + 2))[:-2])
        return json.loads(b"".join(chunks), object_hook=_drop_value), [_name_chunk(chunk) for chunk in chunks]

    async def read(self) -> Row:
        document, chunks = await self.read_line()
        return describe(ParseDict(document["result"], pb.WatchResponse())) | {"chunks": chunks}

    def close(self) -> None:
        self._writer.close()


def _drop_value(fields: Row) -> Row:
    """Leaves out the value of a key. No row has it, and parsing it takes most of the time."""
    fields.pop("value", None)
    return fields


def _name_chunk(chunk: bytes) -> str:
    if chunk == b"\n":
        return "newline"
    return "json and newline" if chunk.endswith(b"\n") else "json"


class Player:
    """Makes the calls of the scenarios, and collects a row for each response."""

    def __init__(self, port: int, connection: Connection) -> None:
        self.port = port
        self.connection = connection
        self.rows: list[Row] = []
        self.revision = 1

    async def call(self, method: str, request: Any) -> None:
        outcome = await self.connection.call(f"/etcdserverpb.KV/{method}", request.SerializeToString())
        assert outcome.ok, outcome
        # Every response begins with its header.
        self.revision = max(self.revision, pb.CompactionResponse.FromString(outcome.payload).header.revision)

    async def put(self, key: bytes, value_bytes: int = 1, times: int = 1) -> None:
        """Puts a key, many times at once."""
        request = pb.PutRequest(key=key, value=bytes(value_bytes))
        for done in range(0, times, 200):
            await asyncio.gather(*(self.call("Put", request) for _ in range(min(200, times - done))))

    async def put_keys(self, prefix: bytes, count: int, value_bytes: int = 1) -> None:
        """Puts many keys in one revision."""
        puts = [
            {"request_put": {"key": prefix + b"%d" % number, "value": bytes(value_bytes)}} for number in range(count)
        ]
        await self.call("Txn", pb.TxnRequest(success=puts))

    async def delete(self, key: bytes, range_end: bytes = b"") -> None:
        await self.call("DeleteRange", pb.DeleteRangeRequest(key=key, range_end=range_end))

    async def open(self, via: str, **create: Any) -> GrpcWatch | GatewayCall:
        if via == "gateway":
            return await GatewayCall.start(self.port, "watch", pb.WatchRequest(create_request=create))
        watch = GrpcWatch(self.connection)
        watch.send(create_request=create)
        return watch

    async def record(self, name: str, watch: GrpcWatch | GatewayCall, *, responses: int = 0, events: int = 0) -> None:
        """Records at least this many responses, and as many as it takes to get this many events."""
        via = "gateway" if isinstance(watch, GatewayCall) else "grpc"
        while responses > 0 or events > 0:
            row = await watch.read()
            self.rows.append({"case": name, "via": via, **row})
            responses -= 1
            events -= row.get("events", 0)

    async def record_watch(self, name: str, *, responses: int = 1, events: int = 0, **create: Any) -> None:
        """Records a new watcher on gRPC, and an equal one through the gateway."""
        watches = [await self.open(via, **create) for via in ("grpc", "gateway")]
        for watch in watches:
            await self.record(name, watch, responses=responses, events=events)
            watch.close()

    async def record_until_barrier(self, name: str, watch: GrpcWatch) -> None:
        """Records the responses to the earlier requests, if there are any. The event of a new watcher follows them all."""
        watch.send(create_request={"key": b"barrier", "watch_id": BARRIER_ID})
        while not (row := await watch.read()).get("created"):
            self.rows.append({"case": name, "via": "grpc", **row})
        await self.put(b"barrier")
        await self.record(name, watch, events=1)
        watch.send(cancel_request={"watch_id": BARRIER_ID})
        await watch.read()


async def synced_watchers(player: Player) -> None:
    for via in ("grpc", "gateway"):
        with closing(await player.open(via, key=b"s/", range_end=b"s0", prev_kv=True)) as watch:
            await player.record("created", watch, responses=1)
            for value_bytes in (1, 1000, 2000, 70_000, 1_000_000):
                await player.put(b"s/%d" % value_bytes, value_bytes)
                await player.record(f"synced, {value_bytes} bytes", watch, events=1)
            await player.put_keys(b"s/txn/", 100, 5000)
            await player.record("synced, a transaction", watch, events=100)
            await player.delete(b"s/", b"s0")
            await player.record("synced, a large delete", watch, events=105)
            if via == "gateway":
                await player.put(b"s/small", times=12)
                await player.record("synced, concurrent writes", watch, events=12)
            await player.put(b"s/large", 600_000, times=6)
            await player.record("synced, concurrent large writes", watch, events=6)
        await player.delete(b"s/", b"s0")


async def many_revisions(player: Player) -> None:
    start = player.revision + 1
    for _ in range(3):
        await player.put(b"m/a", times=400)
        await player.delete(b"m/a")
        await player.put(b"m/b", times=300)
    await player.put(b"other")
    everything: Row = {"key": b"m/", "range_end": b"m0", "start_revision": start}
    await player.record_watch("catch-up, 2,103 revisions", events=2103, **everything)
    await player.record_watch("catch-up, 1,203 of 2,103 revisions", events=1203, key=b"m/a", start_revision=start)
    await player.record_watch("catch-up, 900 of 2,103 revisions", events=900, key=b"m/b", start_revision=start)
    await player.record_watch("catch-up without puts", events=3, filters=[NOPUT], **everything)
    await player.record_watch(
        "catch-up without deletes", events=1200, filters=[NODELETE], key=b"m/a", start_revision=start
    )


async def large_values(player: Player) -> None:
    start = player.revision + 1
    await player.put(b"l/a", 10_000, times=500)
    await player.put(b"other")
    watch: Row = {"key": b"l/a", "start_revision": start, "events": 500}
    await player.record_watch("catch-up, 5 MB", **watch)
    await player.record_watch("catch-up with prev_kv", events=10, key=b"l/a", start_revision=start + 490, prev_kv=True)
    await player.record_watch("catch-up, 5 MB in fragments", fragment=True, **watch)


async def large_revisions(player: Player) -> None:
    start = player.revision + 1
    for number in range(40):
        await player.put_keys(b"r/%d/" % number, 120)
    await player.put_keys(b"r/heavy/", 100, 12_000)
    await player.put_keys(b"r/heavier/", 100, 14_000)
    await player.delete(b"r/", b"r0")
    await player.put(b"r/last")
    await player.record_watch(
        "catch-up, large revisions", events=10_001, key=b"r/", range_end=b"r0", start_revision=start
    )
    watch: Row = {"key": b"r/h", "range_end": b"r0", "start_revision": start, "events": 401}
    await player.record_watch("catch-up, large revisions in fragments", fragment=True, prev_kv=True, **watch)


async def progress(player: Player) -> None:
    await player.record_watch("periodic progress", responses=2, key=b"p", progress_notify=True, watch_id=5)
    with closing(GrpcWatch(player.connection)) as watch:
        watch.send(progress_request={})
        await player.record_until_barrier("requested progress, no watcher", watch)
        watch.send(create_request={"key": b"p"})
        await player.record("created", watch, responses=1)
        watch.send(progress_request={})
        await player.record_until_barrier("requested progress", watch)
        for name, ahead in (("the next revision", 1), ("a future revision", 100)):
            watch.send(create_request={"key": b"p", "start_revision": player.revision + ahead, "watch_id": 7})
            await player.record(f"created at {name}", watch, responses=1)
            watch.send(progress_request={})
            await player.record_until_barrier(f"requested progress, a watcher at {name}", watch)
            watch.send(cancel_request={"watch_id": 7})
            await player.record("cancelled by the client", watch, responses=1)


async def cancellations(player: Player) -> None:
    await player.record_watch("rejected, empty range", key=b"b", range_end=b"a")
    await player.record_watch("rejected, negative revision", key=b"c", start_revision=-1)
    await player.put(b"c", times=3)
    compacted = player.revision - 1
    await player.call("Compact", pb.CompactionRequest(revision=compacted, physical=True))
    await player.record_watch("compacted", responses=2, key=b"c", start_revision=compacted - 1)
    await player.record_watch("at the compacted revision", events=2, key=b"c", start_revision=compacted, prev_kv=True)
    with closing(GrpcWatch(player.connection)) as watch:
        for name in ("created", "rejected, duplicate ID"):
            watch.send(create_request={"key": b"c", "watch_id": 3})
            await player.record(name, watch, responses=1)
        watch.send(cancel_request={"watch_id": 42})
        await player.record_until_barrier("cancelled, unknown ID", watch)
        watch.send(create_request={"key": b"c", "watch_id": 4, "start_revision": 2})
        await player.record("compacted", watch, responses=2)
        watch.send(progress_request={})
        await player.record_until_barrier("requested progress, a compacted watcher", watch)
        watch.send(cancel_request={"watch_id": 4})
        await player.record("cancelled by the client after a compaction", watch, responses=1)
        watch.send(progress_request={})
        await player.record_until_barrier("requested progress after that", watch)


async def other_large_responses(player: Player) -> None:
    await player.put(b"election/1", 500_000)
    for path, request in (
        ("kv/range", pb.RangeRequest(key=b"election/1")),
        ("election/observe", pb.LeaderRequest(name=b"election")),
    ):
        with closing(await GatewayCall.start(player.port, path, request)) as call:
            _, chunks = await call.read_line()
            player.rows.append({"case": path, "via": "gateway", "chunks": chunks})


SCENARIOS: tuple[Callable[[Player], Awaitable[None]], ...] = (
    synced_watchers,
    many_revisions,
    large_values,
    large_revisions,
    progress,
    cancellations,
    other_large_responses,
)


async def play(kind: str, directory: Path) -> list[str]:
    """Plays all scenarios on a new server (see `serving` for `kind`). Returns a line of JSON for each response."""
    async with serving(kind, directory, *FLAGS, binary=etcd_binary()) as port:
        with closing(await connect(port)) as connection:
            player = Player(port, connection)
            for scenario in SCENARIOS:
                await asyncio.wait_for(scenario(player), WAIT_S)
    return [json.dumps(row) for row in player.rows]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--record", action="store_true", help=f"write {RECORDED.name}")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        theirs = asyncio.run(play("etcd", Path(directory)))
        if arguments.record:
            RECORDED.write_text("\n".join(theirs) + "\n")
        ours = asyncio.run(play("native", Path(directory)))
    for line in unified_diff(theirs, ours, "etcd", "ours", n=0, lineterm=""):
        print(line)
    print(f"{len(theirs)} responses of etcd, {len(ours)} of ours")
    return 0 if ours == theirs else 1


if __name__ == "__main__":
    sys.exit(main())
