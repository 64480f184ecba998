"""The channel.k8s.io WebSocket protocols: the first byte of each message is the number of its stream.

The client chooses a subprotocol:

    (none), channel.k8s.io      binary frames
    base64.channel.k8s.io       text frames: the channel's digit, then the data in base64
    v4.channel.k8s.io, v4.…     the same, but the result of a command is a Status instead of an error message
    v5.channel.k8s.io           the same, and the client can half-close a stream with [CLOSE, channel]

Before v5, the client's streams close only with the connection. The server never closes a single stream.

Upstream: k8s.io/apimachinery/pkg/util/httpstream/wsstream and k8s.io/kubelet/pkg/cri/streaming.
"""

from __future__ import annotations

import asyncio
import base64
import binascii
from collections.abc import Sequence
from contextlib import suppress
from functools import partial

from apiserver.nodes.streaming.streams import Stream
from apiserver.protocols.web_sockets import WebSocket

V5 = "v5.channel.k8s.io"
CLOSE = 255
ZERO = ord("0")
CHUNK_BYTES = 32 * 1024
"""The size of a message: the buffer of Go's io.Copy, with which the kubelet sends. Longer data is split."""


class ChannelSession:
    """The streams of one WebSocket, by channel number. `protocol` is the negotiated subprotocol, or ""."""

    def __init__(self, socket: WebSocket, protocol: str, count: int) -> None:
        self._socket = socket
        self._is_text = "base64" in protocol
        self._can_close = protocol == V5
        self.disconnected = asyncio.Event()
        self.streams: Sequence[Stream] = [
            Stream({}, partial(self._send, number), self.disconnected) for number in range(count)
        ]

    async def send_ready(self, number: int) -> None:
        """Sends an empty message, which signals to the client that it is connected."""
        with suppress(OSError):  # the client has already disconnected
            await self._socket.write(self._encode(number, b""), is_text=self._is_text)

    async def run(self) -> None:
        """Reads from the client until it disconnects."""
        while (message := await self._socket.read()) is not None:
            if len(message) == 2 and message[0] == CLOSE and self._can_close:
                await self._receive(message[1], b"", is_last=True)
            elif message and self._is_text:
                with suppress(binascii.Error):  # such a message is ignored, as in Kubernetes
                    data = base64.b64decode(message[1:].translate(None, b"\r\n"), validate=True)
                    await self._receive(message[0] - ZERO, data)
            elif message:
                await self._receive(message[0], message[1:])

    async def _receive(self, number: int, data: bytes, *, is_last: bool = False) -> None:
        if 0 <= number < len(self.streams):
            await self.streams[number].receive(data, is_last=is_last)

    async def _send(self, number: int, data: bytes, is_last: bool) -> None:
        for start in range(0, len(data), CHUNK_BYTES):
            await self._socket.write(self._encode(number, data[start : start + CHUNK_BYTES]), is_text=self._is_text)

    def _encode(self, number: int, data: bytes) -> bytes:
        return bytes([ZERO + number]) + base64.b64encode(data) if self._is_text else bytes([number]) + data
