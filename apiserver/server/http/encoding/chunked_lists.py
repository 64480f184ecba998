"""Streaming encoding of large list responses, in chunks.

    head ──▶ some objects ──▶ more objects ──▶ … ──▶ tail

A chunk is encoded when the client has read the previous one. So a list of 100 MB takes little memory, other requests
are served between its chunks (storage/long_work.py), and nothing is encoded for a client that has disconnected. Clients
that read the same list share its chunks until it changes.

Upstream: the feature gates StreamingCollectionEncodingToJSON and StreamingCollectionEncodingToProtobuf.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Hashable, Sequence
from typing import NamedTuple, Protocol

from apiserver.objects.meta import offload
from apiserver.server.http.encoding.compression import GZIP_HEADER, GzipTrailer, create_compressor, deflate_chunk
from apiserver.server.storage import STEP_CHUNK_BYTES, EncodedLines, LongWork, SharedChunks, Stored, end_of_chunk

CHUNKED_LIST_BYTES = 1024 * 1024
"""The size of the stored objects above which a list is sent in chunks.

A smaller list is cheaper as one write; a larger one would be copied whole for each reader, while other requests wait.
"""
THREAD_BYTES = 512 * 1024
"""The minimum size of a body or a chunk for compressing in a thread.

Below it, compression takes at most a few milliseconds, which is not worth the handover.
"""
MAX_JOINED_BYTES, MAX_JOINED_DEFLATED_BYTES = 4 * 1024 * 1024, 256 * 1024
"""The sizes, before and after compression, at which a reader sends the chunks that it has taken from other readers.

Such a chunk costs only its checksum and its encryption, so that much of them takes about one step of long work.
"""

Encode = Callable[[Sequence[Stored]], Awaitable[bytes]]


class Encoding(NamedTuple):
    """The encoding of a list: a head, the objects with separators between them, and a tail.

    `encode` encodes a batch of objects, with separators. `chunk_bytes` is the stored size of a batch that can be
    encoded in one step of long work. `is_slow` and `measure` are as in `end_of_chunk`.
    """

    head: bytes
    encode: Encode
    separator: bytes
    tail: bytes
    chunk_bytes: int
    is_slow: Callable[[Stored], bool] | None = None
    measure: Callable[[Stored], int] | None = None


class _StreamSink(Protocol):
    def finish(self) -> None: ...


class ChunkedList:
    """A chunked list response (a BodyStream). `shared` caches the chunks under `key`, for other readers of the list."""

    def __init__(
        self,
        items: Sequence[Stored],
        encoding: Encoding,
        long_work: LongWork,
        shared: SharedChunks | None = None,
        key: Hashable = None,
    ) -> None:
        self._items = items
        self._encoding = encoding
        self._long_work = long_work
        self._shared = shared
        self._key = key

    async def initial(self) -> AsyncIterator[EncodedLines]:
        yield EncodedLines(0, self._encoding.head, 1)
        async for chunk, _, _ in self._chunks():
            yield EncodedLines(0, chunk, 1)
        yield EncodedLines(0, self._encoding.tail, 1)

    async def _chunks(self) -> AsyncIterator[tuple[bytes, range, bool]]:
        """Yields the chunks between the head and the tail, each with the positions of its objects and whether it was cached."""
        encoding = self._encoding
        items = self._items
        shared = self._shared
        start = 0
        usual_bytes = min(STEP_CHUNK_BYTES, encoding.chunk_bytes)
        while start < len(items):
            chunk_and_end = None if shared is None else shared.find((self._key, start))
            is_cached = chunk_and_end is not None
            if chunk_and_end is None:
                chunk_bytes = self._long_work.choose_chunk_bytes(usual_bytes)
                end = end_of_chunk(items, start, chunk_bytes, encoding.is_slow, encoding.measure)
                chunk = await encoding.encode(items[start:end])
                chunk_and_end = (encoding.separator + chunk if start else chunk), end
                if shared is not None:
                    shared.put((self._key, start), *chunk_and_end)
            chunk, end = chunk_and_end
            self._long_work.count_step()
            yield chunk, range(start, end), is_cached
            start = end
            usual_bytes = min(2 * usual_bytes, encoding.chunk_bytes)

    def attach(self, sink: _StreamSink) -> None:
        sink.finish()

    def close(self) -> None:
        self._items = ()


class CompressedList(ChunkedList):
    """A ChunkedList that is compressed with gzip at level 1, as in kube-apiserver."""

    async def initial(self) -> AsyncIterator[EncodedLines]:
        parts = self._compress_stream() if self._shared is None else self._compress_chunks(self._shared)
        async for lines in parts:
            yield lines

    async def _compress_stream(self) -> AsyncIterator[EncodedLines]:
        """Compresses a list that only this reader gets, such as a Table. Small chunks then share a socket write."""
        compressor = create_compressor()
        async for lines in super().initial():
            if len(lines.data) < THREAD_BYTES:
                compressed = compressor.compress(lines.data)
            else:
                compressed = await offload(len(lines.data), compressor.compress, lines.data)
            if compressed:
                yield EncodedLines(0, compressed, 1)
            else:
                await self._long_work.give_way()  # as the sender of a chunk does
        yield EncodedLines(0, compressor.flush(), 1)

    async def _compress_chunks(self, shared: SharedChunks) -> AsyncIterator[EncodedLines]:
        """Compresses each chunk by itself, so that the other readers of the list can use the result.

        Chunks that another reader has compressed are sent together. If each took a turn of the event loop, the informers
        that list all pods after a restart would get their last chunk only after all other clients were served.
        """
        head, tail = self._encoding.head, self._encoding.tail
        trailer = GzipTrailer()
        trailer.add(head)
        yield EncodedLines(0, GZIP_HEADER + deflate_chunk(head), 1)

        unsent: list[bytes] = []
        plain_bytes = deflated_bytes = 0
        async for chunk, positions, is_cached in self._chunks():
            checksum = trailer.add(chunk)
            # The checksum is in the key because a webhook may convert the same objects differently for each reader.
            key = (self._key, positions, checksum)
            if (found := shared.find(key)) is not None:
                deflated = found[0]
            else:
                deflated = await _deflate(chunk)
                shared.put(key, deflated, positions.stop)
                is_cached = False
            unsent.append(deflated)
            plain_bytes += len(chunk)
            deflated_bytes += len(deflated)
            if not is_cached or plain_bytes >= MAX_JOINED_BYTES or deflated_bytes >= MAX_JOINED_DEFLATED_BYTES:
                yield EncodedLines(0, b"".join(unsent), 1)
                unsent.clear()
                plain_bytes = deflated_bytes = 0

        trailer.add(tail)
        yield EncodedLines(0, b"".join((*unsent, deflate_chunk(tail), trailer.encode())), 1)


async def _deflate(chunk: bytes) -> bytes:
    if len(chunk) < THREAD_BYTES:
        return deflate_chunk(chunk)
    return await offload(len(chunk), deflate_chunk, chunk)
