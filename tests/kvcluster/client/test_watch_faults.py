"""The watches of a remote client, on streams that break at random, also while a watch is created, cancelled or resumed.

The server is a model whose messages are delivered one at a time, so that any event can fall between a request and its response.
"""

from __future__ import annotations

import asyncio
from collections import deque
from functools import partial
from random import Random
from typing import Any

import pytest

from kvcluster import errors, pb
from kvcluster.client import Watcher, parse_endpoints
from kvcluster.client.endpoints import Endpoint
from kvcluster.client.pool import ChannelPool
from kvcluster.client.queue import WatchQueue
from kvcluster.client.remote import RemoteClient
from kvcluster.client.watch import PROGRESS_RETRY_S
from tests.helpers.repetitions import divide_seeds
from tests.kvcluster.failover.virtual import in_virtual_time

KEYS = (b"a", b"b")


class ModelStream:
    """The server's side of a stream.

    Attributes:
        watches: The key and the next revision of each watch, by its ID.
    """

    def __init__(self, server: ModelServer, receiver: Any) -> None:
        self._server = server
        self._receiver = receiver
        self._requests: deque[pb.WatchRequest] = deque()
        self._responses: deque[pb.WatchResponse] = deque()
        self._created = 0
        self.watches: dict[int, tuple[bytes, int]] = {}
        self.is_open = True

    def send(self, payload: bytes) -> None:
        self._requests.append(pb.WatchRequest.FromString(payload))

    def cancel(self) -> None:
        self.is_open = False

    def end(self, error: Exception | None) -> None:
        self.is_open = False
        self._receiver.on_end(error)

    def respond(self, **fields: Any) -> None:
        self._responses.append(pb.WatchResponse(header=pb.ResponseHeader(revision=self._server.revision), **fields))

    def cancel_a_watch(self) -> None:
        """Cancels a watch as a member does that has lost its leader."""
        if self.watches:
            id, _ = self.watches.popitem()
            self.respond(watch_id=id, canceled=True, cancel_reason=errors.NoLeaderError.message)

    def handle_request(self) -> None:
        if not self._requests:
            return
        request = self._requests.popleft()
        if request.HasField("create_request"):
            create = request.create_request
            self.watches[self._created] = (create.key, create.start_revision or self._server.revision + 1)
            self.respond(watch_id=self._created, created=True)
            self._created += 1
        elif request.HasField("cancel_request"):
            self.watches.pop(request.cancel_request.watch_id, None)
            self.respond(watch_id=request.cancel_request.watch_id, canceled=True)
        elif all(revision > self._server.revision for _, revision in self.watches.values()):
            self.respond(watch_id=-1)

    def send_events(self) -> None:
        for id, (key, first) in self.watches.items():
            kvs = [pb.KeyValue(key=key, mod_revision=revision) for revision in self._server.find(key, first)]
            if kvs:
                self.respond(watch_id=id, events=[pb.Event(kv=kv) for kv in kvs])
            self.watches[id] = (key, max(first, self._server.revision + 1))

    def deliver(self) -> None:
        if self._responses and self.is_open:
            self._receiver.on_message(self._responses.popleft().SerializeToString())


class ModelServer:
    """A history of puts, and the client's newest stream. It is also the channel to each endpoint."""

    is_usable = True
    is_closed = False

    def __init__(self, random: Random) -> None:
        self._random = random
        self.puts: list[bytes] = [b""]
        self.stream: ModelStream | None = None
        self.is_faulty = True

    @property
    def revision(self) -> int:
        return len(self.puts)

    def find(self, key: bytes, first_revision: int) -> list[int]:
        return [revision for revision in range(first_revision, self.revision + 1) if self.puts[revision - 1] == key]

    async def open_channel(self, endpoint: Endpoint, *_: object) -> ModelServer:
        if self.is_faulty and self._random.random() < 0.3:
            raise errors.ConnectionLostError
        self.endpoint = endpoint
        return self

    def open_stream(self, path: str, receiver: Any, metadata: object) -> ModelStream:
        assert self.stream is None or not self.stream.is_open, "the client has two streams"
        if self.is_faulty and self._random.random() < 0.2:
            raise errors.ConnectionLostError
        self.stream = ModelStream(self, receiver)
        return self.stream

    async def wait_unresponsive(self) -> None:
        await asyncio.Event().wait()

    def close(self) -> None:
        pass

    drain = close

    def step(self) -> None:
        """Does one random thing on the open stream."""
        stream = self.stream
        if stream is None or not stream.is_open:
            return
        if self.is_faulty and self._random.random() < 0.03:
            error = self._random.choice([None, errors.ConnectionLostError(), errors.NoLeaderError(), TimeoutError()])
            self._random.choice([partial(stream.end, error), stream.cancel_a_watch])()
        else:
            self._random.choice([stream.handle_request, stream.send_events, stream.deliver, stream.deliver])()


class Reader:
    """Opens a watch, and checks what it reads. `permits` has one permit for each batch that it may read."""

    def __init__(self, client: RemoteClient, server: ModelServer, key: bytes, start_revision: int) -> None:
        self._server = server
        self._key = key
        self._start_revision = start_revision
        self.revisions: list[int] = []
        self.through = 0
        self.awaits_progress = False
        self.watcher: Watcher | None = None
        self.permits = asyncio.Semaphore(0)
        self.task = asyncio.create_task(self._read(client))

    async def _read(self, client: RemoteClient) -> None:
        async with await client.watch(self._key, start_revision=self._start_revision) as self.watcher:
            # A watch from now on includes at least the puts after its confirmation.
            latest_start = self._start_revision or self._server.revision + 1
            while True:
                await self.permits.acquire()
                batch = await anext(self.watcher)
                self.revisions += [event.kv.mod_revision for event in batch.events]
                self.awaits_progress = self.awaits_progress and bool(batch.events)
                assert batch.revision >= self.through
                self.through = batch.revision
                start = self._start_revision or min([latest_start, *self.revisions[:1]])
                assert self.revisions == [
                    found for found in self._server.find(self._key, start) if found <= self.through
                ]

    async def request_progress(self) -> None:
        if self.watcher is not None:
            self.awaits_progress = True
            await self.watcher.request_progress()

    async def close(self) -> None:
        self.task.cancel()
        await asyncio.wait([self.task])
        if not self.task.cancelled():
            self.task.result()


@pytest.mark.parametrize("seed", divide_seeds(test=4, ci=4, total=40))
def test_each_watcher_gets_each_event_once(seed: int, monkeypatch: pytest.MonkeyPatch):
    random = Random(seed)
    server = ModelServer(random)
    monkeypatch.setattr("kvcluster.client.pool.open_channel", server.open_channel)
    monkeypatch.setattr("kvcluster.client.watch.WatchQueue", partial(WatchQueue, max_batches=2))
    monkeypatch.setattr("kvcluster.client.retry.SystemRandom", lambda: random)

    async def run(client: RemoteClient, readers: list[Reader]) -> None:
        for _ in range(300):
            chance = random.random()
            if chance < 0.08 and len(readers) < 4:
                start_revision = random.choice([0, 0, max(1, server.revision - 3), server.revision + 3])
                readers.append(Reader(client, server, random.choice(KEYS), start_revision))
            elif 0.08 <= chance < 0.12 and readers:
                await readers.pop(random.randrange(len(readers))).close()
            elif chance < 0.2 and readers:
                await random.choice(readers).request_progress()
            elif chance < 0.4 and readers:
                random.choice(readers).permits.release()
            elif chance < 0.6:
                server.puts.append(random.choice(KEYS))
            for _ in range(random.choice([0, 0, 6])):
                server.step()
            await asyncio.sleep(random.choice([0, 0, 0, PROGRESS_RETRY_S / 2]))

    async def settle(readers: list[Reader]) -> None:
        """Without faults, all readers get the newest puts, and the server has no other watches."""
        server.is_faulty = False
        for number in range(80):
            if number == 40:
                server.puts += KEYS * 3
            for reader in readers:
                reader.permits.release()
            for _ in range(20):
                server.step()
            await asyncio.sleep(PROGRESS_RETRY_S / 2)
        for reader in readers:
            if reader.task.done():
                reader.task.result()
            assert reader.revisions[-1] >= server.revision - 1 and not reader.awaits_progress
        is_open = server.stream is not None and server.stream.is_open
        assert len(readers) == (len(server.stream.watches) if is_open else 0)

    async def main() -> None:
        readers: list[Reader] = []
        pool = ChannelPool(parse_endpoints(["a:1", "b:1"][: 1 + seed % 2]))
        async with RemoteClient(pool, timeout_s=1000) as client:
            for _ in range(3):
                server.is_faulty = True
                await run(client, readers)
                await settle(readers)
            for reader in readers:
                await reader.close()

    in_virtual_time(main())


@pytest.mark.parametrize("is_confirmed", [False, True])
def test_a_watch_that_is_closed_while_it_resumes_leaves_nothing_on_the_server(is_confirmed: bool, monkeypatch):
    server = ModelServer(Random(0))
    server.is_faulty = False
    monkeypatch.setattr("kvcluster.client.pool.open_channel", server.open_channel)

    async def serve() -> None:
        for _ in range(5):
            await asyncio.sleep(PROGRESS_RETRY_S / 2)
            server.stream.send_events()
            server.stream.handle_request()
            server.stream.deliver()

    async def main() -> None:
        async with RemoteClient(ChannelPool(parse_endpoints("a:1"))) as client:
            watcher, _ = await asyncio.gather(client.watch(b"a"), serve())
            # It resumes after its last progress notification, because earlier revisions may be compacted by then.
            server.puts += [b"b"] * 5
            await watcher.request_progress()
            await serve()
            server.stream.end(errors.ConnectionLostError())
            await asyncio.sleep(1)
            server.stream.handle_request()
            assert server.stream.watches == {0: (b"a", server.revision + 1)}

            if is_confirmed:
                server.stream.deliver()
            await watcher.close()
            await serve()
            assert not server.stream.watches

    in_virtual_time(main())


def test_events_that_a_server_sends_again_are_dropped(monkeypatch):
    server = ModelServer(Random(0))
    server.is_faulty = False
    monkeypatch.setattr("kvcluster.client.pool.open_channel", server.open_channel)

    async def serve() -> None:
        await asyncio.sleep(1)
        server.stream.handle_request()
        server.stream.deliver()
        for revisions in ([2, 3], [3], [2, 3, 4]):
            events = [pb.Event(kv=pb.KeyValue(key=b"a", mod_revision=revision)) for revision in revisions]
            server.stream.respond(watch_id=0, events=events)
            server.stream.deliver()

    async def main() -> None:
        async with RemoteClient(ChannelPool(parse_endpoints("a:1"))) as client:
            watcher, _ = await asyncio.gather(client.watch(b"a"), serve())
            first, second = await anext(watcher), await anext(watcher)
            assert [event.kv.mod_revision for event in first.events + second.events] == [2, 3, 4]

    in_virtual_time(main())
