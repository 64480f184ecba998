"""The server side of a SPDY/3.1 session, which multiplexes streams over one connection.

Upstream: github.com/moby/spdystream.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection
from functools import partial

from apiserver.nodes.streaming.streams import Link, Stream
from apiserver.protocols.spdy import Opened, Received, Reset, SpdyConnection, SpdyError

MAX_STREAMS = 1000
"""The open streams of a connection: 500 forwarded connections. One more is a protocol error, which ends the session."""
CHUNK_BYTES = 64 * 1024
"""The size of a frame; longer data is split. It equals the chunk size of streams.py."""


class SpdySession:
    """The server's side of a SPDY connection."""

    def __init__(self, link: Link) -> None:
        self.disconnected = asyncio.Event()
        self._link = link
        self._opened: asyncio.Queue[Stream | None] = asyncio.Queue()
        self._connection = SpdyConnection()
        self._streams: dict[int, Stream] = {}

    @property
    def streams(self) -> Collection[Stream]:
        return self._streams.values()

    async def accept(self) -> Stream | None:
        """Returns the next stream that the client opens, or None after it has disconnected."""
        return await self._opened.get()

    async def run(self) -> None:
        """Reads from the client until it disconnects. Raises SpdyError for invalid frames or too many streams."""
        try:
            while data := await self._link.read():
                for event in self._connection.receive(data):
                    if isinstance(event, Opened):
                        await self._open(event)
                    elif event.stream in self._streams:
                        await self._receive(event)
                await self._flush()
        finally:
            self._opened.put_nowait(None)

    async def _open(self, event: Opened) -> None:
        if len(self._streams) >= MAX_STREAMS:
            raise SpdyError(f"more than {MAX_STREAMS} streams at once")
        stream = self._streams[event.stream] = Stream(
            event.headers, partial(self._send, event.stream), self.disconnected
        )
        await stream.receive(b"", is_last=event.is_last)
        self._connection.accept(event.stream)
        self._opened.put_nowait(stream)

    async def _receive(self, event: Received | Reset) -> None:
        stream = self._streams[event.stream]
        if isinstance(event, Reset):
            del self._streams[event.stream]
            await stream.receive(b"", is_last=True)
        else:
            await stream.receive(event.data, is_last=event.is_last)
            self._drop_if_closed(event.stream)

    async def _send(self, stream_id: int, data: bytes, is_last: bool) -> None:
        if stream_id not in self._streams:
            return  # The client has reset it.
        for start in range(0, len(data), CHUNK_BYTES):
            self._connection.send(stream_id, data[start : start + CHUNK_BYTES])
            await self._flush()
        if is_last:
            self._connection.send(stream_id, b"", is_last=True)
            self._drop_if_closed(stream_id)
            await self._flush()

    def _drop_if_closed(self, stream_id: int) -> None:
        if stream_id in self._streams and self._streams[stream_id].is_over:
            del self._streams[stream_id]

    async def _flush(self) -> None:
        if output := self._connection.take_output():
            await self._link.write(output)
