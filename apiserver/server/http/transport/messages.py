"""Streams a watch or a log over a WebSocket.

    watch in JSON        text: an event in each message
    watch in protobuf    bytes: an event in each message, without its length
    log                  bytes as they arrive, after an empty message; in the subprotocol base64.binary.k8s.io, text in base64

Messages from the client are ignored.

Upstream: apiserver/pkg/endpoints/handlers/watch.go and apimachinery/pkg/util/httpstream/wsstream.
"""

from __future__ import annotations

import asyncio
import base64
from collections.abc import Callable, Iterator
from contextlib import suppress

from aiohttp import web

from apiserver.errors import StatusError, bad_request
from apiserver.objects.meta import parse_request_uri
from apiserver.protocols.web_sockets import WebSocket, check_handshake, upgrade_to_websocket
from apiserver.server.http.responses import WATCH_BUFFER_BYTES, Response
from apiserver.server.storage import EncodedLines
from kvcluster.support.concurrency.tasks import race

LOG_TYPE = "text/plain"
LOG_PROTOCOLS = ("", "binary.k8s.io", "base64.binary.k8s.io")
CHUNK_BYTES = 32 * 1024
"""The size of a WebSocket message: the buffer of Go's io.Copy, with which upstream sends. Longer data is split."""


async def send_messages(
    incoming: web.BaseRequest, response: Response, offered: str, count_written: Callable[[int], None]
) -> web.StreamResponse:
    """Sends a response over a WebSocket, until it is complete or the client disconnects.

    `offered` lists the client's subprotocols, separated by commas. `count_written` is called with the size of each
    message, in bytes. Raises Forbidden or BadRequest for a handshake that upstream rejects.
    """
    is_log = response.headers["Content-Type"] == LOG_TYPE
    try:
        check_handshake(incoming)
        if is_log:
            protocol = _choose_log_protocol(offered)
        else:
            _check_watch_handshake(incoming.headers.get("Origin", ""), offered)
            protocol = offered.strip()
        socket = await upgrade_to_websocket(incoming, protocol)
        is_base64 = is_log and protocol == LOG_PROTOCOLS[-1]
        messages = _MessageSink(socket, response.headers["Content-Type"], count_written, is_base64=is_base64)
        with suppress(ConnectionError):
            await race(messages.send(response), _ignore_messages(socket), expected=(StatusError,))
        await socket.close()
        return socket.response
    finally:
        if response.stream is not None:
            response.stream.close()


def _choose_log_protocol(offered: str) -> str:
    for name in offered.split(","):
        if name.strip() in LOG_PROTOCOLS:
            return name.strip()
    raise StatusError(403, "Forbidden", f"the server does not support the requested protocols: {offered}", {})


def _check_watch_handshake(origin: str, offered: str) -> None:
    """Applies the default handshake of golang.org/x/net/websocket, which upstream uses only for watches."""
    try:
        parse_request_uri(origin)
    except ValueError:
        raise StatusError(403, "Forbidden", "a watch over a WebSocket needs an Origin header with a URL", {}) from None
    if "," in offered:
        raise bad_request("a watch over a WebSocket may offer only one subprotocol")


async def _ignore_messages(socket: WebSocket) -> None:
    while await socket.read() is not None:
        pass


class _MessageSink:
    """Splits the body of a response into messages. It is the StreamSink of a live stream."""

    def __init__(
        self, socket: WebSocket, content_type: str, count_written: Callable[[int], None], *, is_base64: bool
    ) -> None:
        self._count_written = count_written
        self._socket = socket
        self._type = content_type
        self._is_base64 = is_base64
        self._is_text = is_base64 or content_type == "application/json"
        self._closed = asyncio.Event()

    async def send(self, response: Response) -> None:
        if self._type == LOG_TYPE:
            await self._socket.write(b"", is_text=self._is_text)
        await self._write(response.whole_body)
        if response.stream is not None:
            async for lines in response.stream.initial():
                await self._write(lines.data)
            response.stream.attach(self)
            await self._closed.wait()

    async def _write(self, data: bytes) -> None:
        for message in self._split(data):
            self._count_written(len(message))
            await self._socket.write(message, is_text=self._is_text)

    def _split(self, data: bytes) -> Iterator[bytes]:
        if self._type == LOG_TYPE:
            for start in range(0, len(data), CHUNK_BYTES):
                chunk = data[start : start + CHUNK_BYTES]
                yield base64.b64encode(chunk) if self._is_base64 else chunk
        elif self._is_text:
            yield from data.splitlines(keepends=True)
        else:
            start = 0
            while start < len(data):
                end = start + 4 + int.from_bytes(data[start : start + 4], "big")
                yield data[start + 4 : end]
                start = end

    def deliver(self, lines: EncodedLines) -> bool:
        if self._socket.buffered_bytes > WATCH_BUFFER_BYTES or self._closed.is_set():
            return False
        for message in self._split(lines.data):
            self._count_written(len(message))
            self._socket.write_nowait(message, is_text=self._is_text)
        return True

    async def drain(self) -> None:
        with suppress(ConnectionError):  # `send_messages` notices it
            await self._socket.drain()

    def finish(self) -> None:
        self._closed.set()

    def abort(self) -> None:
        self._socket.abort()
        self._closed.set()
