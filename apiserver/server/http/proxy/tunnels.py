"""Relays an upgraded connection, as for exec, attach and port-forward.

    backend ──▶ TunnelBody, the response's stream ──▶ client
    backend ◀── Tunnel.writer ◀────────────────────── client

The bytes of the backend are a BodyStream like the events of a watch. So faults and the audit log treat both alike.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, MutableMapping

from aiohttp import web

from apiserver.errors import ServerUnreachableError
from apiserver.protocols.upgrading import BUFFER_BYTES, upgrade_and_proxy
from apiserver.server.http.responses import BodyStream, Response, StreamSink, Tunnel
from apiserver.server.http.watches.watching import read_stream
from apiserver.server.storage import EncodedLines
from kvcluster.support.concurrency.tasks import Tasks

# The frames of a WebSocket server (RFC 6455 5.2) have no mask. The low bits of the first byte are the opcode.
_OPCODE_BITS = 0x0F
_CLOSE_OPCODE = 0x08
_LENGTH_FIELD_BYTES = {126: 2, 127: 8}
"""For these values of the second byte, the length of the payload follows in a field of its own."""
_NORMAL_CLOSURE = b"\x88\x02" + (1000).to_bytes(2, "big")
"""A Close frame with the status code 1000."""


class TunnelBody:
    """What the backend of an upgraded connection sends, as a BodyStream. The backend is read at the client's pace.

    With `has_frames`, the bytes are WebSocket frames, and each delivery is one whole frame. So a fault can end the stream
    between two frames.
    """

    def __init__(self, reader: asyncio.StreamReader, *, has_frames: bool) -> None:
        self._reader = reader
        self._has_frames = has_frames
        self._sink: StreamSink | None = None
        self._pump: asyncio.Task[None] | None = None

    async def initial(self) -> AsyncIterator[EncodedLines]:
        yield EncodedLines(0, b"", 0, is_fragment=True)

    def attach(self, sink: StreamSink) -> None:
        self._sink = sink
        if self._pump is None:
            self._pump = Tasks(on_failure=self._abort, expected=(OSError,)).start(self._push(), "tunnel")

    def _abort(self, error: Exception) -> None:
        assert self._sink is not None
        self._sink.abort()

    async def _push(self) -> None:
        assert self._sink is not None
        while data := await self._read():
            if not self._sink.deliver(EncodedLines(0, data, 1, is_fragment=True)):
                self._sink.abort()
                return
            if self._has_frames and data[0] & _OPCODE_BITS == _CLOSE_OPCODE:
                break  # nothing may follow, so no fault can have an effect any more
            await self._sink.drain()
        self._sink.finish()

    async def _read(self) -> bytes:
        """Returns the next frame or chunk, or b"" if the backend has disconnected."""
        try:
            if self._has_frames:
                return await self._read_frame()
            return await self._reader.read(BUFFER_BYTES)
        except OSError, asyncio.IncompleteReadError:
            return b""

    async def _read_frame(self) -> bytes:
        header = await self._reader.readexactly(2)
        payload_bytes = header[1]
        if payload_bytes in _LENGTH_FIELD_BYTES:
            length_field = await self._reader.readexactly(_LENGTH_FIELD_BYTES[payload_bytes])
            payload_bytes = int.from_bytes(length_field, "big")
            header += length_field
        return header + await self._reader.readexactly(payload_bytes)

    def close(self) -> None:
        if self._pump is not None:
            self._pump.cancel()


def upgraded_response(
    headers: MutableMapping[str, str],
    reader: asyncio.StreamReader,
    writer: asyncio.StreamWriter,
    *,
    is_kubelet: bool = False,
) -> Response:
    """Returns the response with status 101 that joins the client's connection to that of a backend.

    Args:
        headers: The headers of the backend's response.
        reader: The backend's connection, after those headers.
        writer: The other direction of that connection.
        is_kubelet: Whether the backend is a kubelet. Its frames are small enough to be read whole, and it disconnects by
            itself when it has read the client's last input.
    """
    protocol = next((value for name, value in headers.items() if name.lower() == "upgrade"), "")
    has_frames = is_kubelet and protocol.lower() == "websocket"
    tunnel = Tunnel(writer, waits=is_kubelet, close_frame=_NORMAL_CLOSURE if has_frames else b"")
    return Response(101, headers, stream=TunnelBody(reader, has_frames=has_frames), tunnel=tunnel)


class _BodyReader:
    """Reads a BodyStream like a connection. If the stream is aborted, so is the client's connection."""

    def __init__(self, stream: BodyStream, client: asyncio.Transport | None) -> None:
        self._chunks = read_stream(stream)
        self._client = client

    async def read(self, _size_bytes: int) -> bytes:
        try:
            async for lines in self._chunks:
                if lines.data:
                    return lines.data
        except ServerUnreachableError:
            if self._client is not None:
                self._client.abort()
        return b""


async def relay(incoming: web.BaseRequest, response: Response) -> web.StreamResponse:
    """Sends a response of `upgraded_response`, and relays bytes in both directions until one side disconnects."""
    assert response.stream is not None and response.tunnel is not None
    try:
        reader = _BodyReader(response.stream, incoming.transport)
        return await upgrade_and_proxy(
            incoming, response.headers, reader, response.tunnel.writer, response.tunnel.waits
        )
    finally:
        response.close()
