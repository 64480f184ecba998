"""The server side of a WebSocket (RFC 6455).

Unlike with aiohttp's WebSocket, everything that a client has sent can still be read after it has disconnected.

Upstream: apimachinery, pkg/util/httpstream/wsstream.
"""

from __future__ import annotations

import asyncio
import hashlib
from base64 import b64encode
from collections import deque
from contextlib import suppress
from typing import Any

from aiohttp import web
from wsproto.connection import Connection as Frames
from wsproto.connection import ConnectionState, ConnectionType
from wsproto.events import BytesMessage, CloseConnection, Message, Ping, TextMessage
from wsproto.frame_protocol import CloseReason

from apiserver.protocols.upgrading import LINGER_S, WEBSOCKET_HEADER, UpgradedConnection, upgrade

MAX_MESSAGE_BYTES = 32 * 1024 * 1024
"""The maximum message size, as in Kubernetes. A client that sends a longer message is disconnected."""
ACCEPT_GUID = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11"
"""What a server appends to the key of a handshake (RFC 6455, 1.3)."""


class WebSocket:
    """A WebSocket connection, which carries text and binary messages."""

    def __init__(self, connection: UpgradedConnection) -> None:
        self._connection = connection
        self._frames = Frames(ConnectionType.SERVER)
        self._partial = bytearray()
        self._messages: deque[bytes] = deque()
        self._is_closed = False

    @property
    def response(self) -> web.StreamResponse:
        """The response that the request handler must return when it is done."""
        return self._connection.response

    async def read(self) -> bytes | None:
        """Returns the next message, with a text message encoded as UTF-8; None once the client has disconnected."""
        while not self._messages:
            if self._is_closed or not (data := await self._connection.read()):
                return None
            self._frames.receive_data(data)
            for event in self._frames.events():
                if isinstance(event, Message):
                    self._add_fragment(event)
                elif isinstance(event, Ping) and self._frames.state is ConnectionState.OPEN:
                    with suppress(OSError):  # the client has disconnected, but earlier messages are unread
                        await self._connection.write(self._frames.send(event.response()))
                elif isinstance(event, CloseConnection):
                    self._close_with(event)
                if self._is_closed:
                    break
        return self._messages.popleft()

    def _add_fragment(self, event: Message[Any]) -> None:
        """Buffers a message fragment, and queues the message once it is complete."""
        self._partial += event.data.encode() if isinstance(event.data, str) else event.data
        if len(self._partial) > MAX_MESSAGE_BYTES:
            self._close_with(CloseConnection(CloseReason.MESSAGE_TOO_BIG))
        elif event.message_finished:
            self._messages.append(bytes(self._partial))
            self._partial.clear()

    def _close_with(self, reason: CloseConnection) -> None:
        """Closes the connection, after a Close frame if none was sent yet."""
        self._is_closed = True
        writer = self._connection.writer
        if self._frames.state in (ConnectionState.OPEN, ConnectionState.REMOTE_CLOSING) and not writer.is_closing():
            writer.write(self._frames.send(reason))
        writer.close()

    async def write(self, data: bytes, *, is_text: bool = False) -> None:
        """Sends a message with backpressure. Raises ConnectionError if the client has disconnected."""
        if self._frames.state is not ConnectionState.OPEN:
            raise ConnectionResetError("the client disconnected")
        await self._connection.write(self._frames.send(_message(data, is_text)))

    def write_nowait(self, data: bytes, *, is_text: bool = False) -> None:
        """Sends a message without backpressure; see buffered_bytes. Does nothing if the client has disconnected."""
        if self._frames.state is ConnectionState.OPEN and not self._connection.writer.is_closing():
            self._connection.writer.write(self._frames.send(_message(data, is_text)))

    async def drain(self) -> None:
        """Waits until the client has read most of the buffered bytes. Raises ConnectionError if it has disconnected."""
        await self._connection.writer.drain()

    @property
    def buffered_bytes(self) -> int:
        """The number of buffered bytes that the client has not read yet."""
        return self._connection.writer.transport.get_write_buffer_size()

    def abort(self) -> None:
        """Closes the connection immediately."""
        self._connection.writer.transport.abort()

    async def close(self) -> None:
        """Closes the connection after the client has read everything. Messages that it still sends are discarded."""
        try:
            if self._frames.state is ConnectionState.OPEN:
                await self._connection.write(self._frames.send(CloseConnection(CloseReason.NORMAL_CLOSURE)))
            async with asyncio.timeout(LINGER_S):
                while await self.read() is not None:
                    pass
        except OSError, TimeoutError:
            pass
        finally:
            self._connection.writer.close()


def _message(data: bytes, is_text: bool) -> Message[Any]:
    return TextMessage(data.decode()) if is_text else BytesMessage(data)


def check_handshake(request: web.BaseRequest) -> None:
    """Raises HTTPBadRequest unless the request has the key and the version that RFC 6455 requires."""
    if not request.headers.get("Sec-WebSocket-Key") or request.headers.get("Sec-WebSocket-Version") != "13":
        raise web.HTTPBadRequest(text="a WebSocket needs a key and version 13", headers={"Sec-WebSocket-Version": "13"})


async def upgrade_to_websocket(request: web.BaseRequest, protocol: str) -> WebSocket:
    """Upgrades to a WebSocket with the subprotocol from `choose_protocol`.

    Raises HTTPBadRequest if the request is not a valid handshake.
    """
    check_handshake(request)
    key = request.headers["Sec-WebSocket-Key"]
    accept = b64encode(hashlib.sha1(key.encode() + ACCEPT_GUID, usedforsecurity=False).digest()).decode()
    headers = {"Connection": "Upgrade", "Upgrade": "websocket", "Sec-WebSocket-Accept": accept}
    if protocol:
        headers[WEBSOCKET_HEADER] = protocol
    return WebSocket(await upgrade(request, headers))
