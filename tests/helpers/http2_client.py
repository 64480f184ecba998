"""An HTTP/2 client that gives a test control of streams, windows and frames.

It is built on the library h2, which rejects every frame that breaks RFC 9113.
"""

from __future__ import annotations

import asyncio
import json
import ssl
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from typing import Any
from urllib.parse import urlsplit

import h2.config
import h2.connection
import h2.events
import h2.exceptions
import h2.settings

from tests.helpers.waiting import WAIT_S

READ_BYTES = 1 << 16
Headers = Sequence[tuple[bytes | str, bytes | str]]


class StreamResetError(ConnectionError):
    def __init__(self, code: int) -> None:
        super().__init__(f"the stream was reset with code {code}")
        self.code = code


class _Connection(h2.connection.H2Connection):
    def _receive_goaway_frame(self, frame: Any) -> tuple[list[Any], list[Any]]:
        """h2 takes a graceful GOAWAY for the end of the connection, and then rejects the frames of open streams."""
        event = h2.events.ConnectionTerminated()
        event.error_code, event.last_stream_id = frame.error_code, frame.last_stream_id
        return [], [event]


class Stream:
    """A request and its response. The server gets more window only for what the test has read."""

    def __init__(self, client: Http2Client, id: int) -> None:
        self.id = id
        self.headers: list[tuple[bytes, bytes]] = []
        self.may_continue = False
        self.unread = bytearray()
        self.is_ended = False
        self.reset_code: int | None = None
        self._client = client

    async def status(self) -> int:
        await self._wait(lambda: self.headers)
        return int(self.headers[0][1])

    async def read_some(self) -> bytes:
        """Returns what has arrived; b"" at the end of the body. Raises StreamResetError or ConnectionError."""
        await self._wait(lambda: self.unread or self.is_ended)
        data, self.unread = bytes(self.unread), bytearray()
        if data:
            with suppress(h2.exceptions.StreamClosedError, KeyError):
                self._client.h2.increment_flow_control_window(len(data), self.id)
                self._client.flush()
        return data

    async def read(self) -> bytes:
        body = b""
        while data := await self.read_some():
            body += data
        return body

    async def read_event(self) -> dict[str, Any]:
        """Returns the next event of a watch. It gives the server no more window."""
        await self._wait(lambda: b"\n" in self.unread)
        line, _, self.unread = self.unread.partition(b"\n")
        return json.loads(line)

    async def send(self, body: bytes, *, end: bool = True) -> None:
        """Sends as the windows allow. It stops early if the server has reset the stream."""
        connection = self._client.h2
        while body:
            await self._client.wait(
                lambda: self.reset_code is not None or connection.local_flow_control_window(self.id) > 0
            )
            if self.reset_code is not None:
                return
            size = min(connection.local_flow_control_window(self.id), connection.max_outbound_frame_size)
            connection.send_data(self.id, body[:size])
            self._client.flush()
            body = body[size:]
        if end and self.reset_code is None:
            connection.end_stream(self.id)
            self._client.flush()

    def cancel(self) -> None:
        with suppress(h2.exceptions.StreamClosedError, KeyError):
            self._client.h2.reset_stream(self.id, h2.errors.ErrorCodes.CANCEL)
            self._client.flush()

    async def _wait(self, condition: Callable[[], object]) -> None:
        await self._client.wait(lambda: condition() or self.reset_code is not None)
        if not condition():
            assert self.reset_code is not None
            raise StreamResetError(self.reset_code)


class Http2Client:
    """One connection.

    Attributes:
        goaway: The (error code, last stream) of the server's GOAWAY, once it has arrived.
        open_at_goaway: The streams whose response had not ended by then.
    """

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, window_bytes: int) -> None:
        config = h2.config.H2Configuration(validate_outbound_headers=False, normalize_outbound_headers=False)
        self.h2 = _Connection(config)
        self.writer = writer
        self.goaway: tuple[int, int] | None = None
        self.open_at_goaway: list[Stream] = []
        self.pongs = 0
        self.has_settings = self.is_closed = False
        self._streams: dict[int, Stream] = {}
        self._changed = asyncio.Event()
        self.h2.initiate_connection()
        self.h2.update_settings({h2.settings.SettingCodes.INITIAL_WINDOW_SIZE: window_bytes})
        self.h2.increment_flow_control_window(1 << 30)
        self.flush()
        self.receiving = asyncio.create_task(self._receive(reader))

    def flush(self) -> None:
        data = self.h2.data_to_send()
        if not self.writer.is_closing():
            self.writer.write(data)

    def open(self, method: str, path: str, headers: Headers = (), *, has_body: bool = False) -> Stream:
        pseudo = [(":method", method), (":scheme", "https"), (":authority", "localhost"), (":path", path)]
        return self.open_with([*pseudo, *headers], has_body=has_body)

    def open_with(self, headers: Headers, *, has_body: bool = False) -> Stream:
        """Opens a stream with exactly these headers."""
        stream = Stream(self, self.h2.get_next_available_stream_id())
        self._streams[stream.id] = stream
        self.h2.send_headers(stream.id, headers, end_stream=not has_body)
        self.flush()
        return stream

    async def ping(self) -> None:
        """Returns when the server has handled all frames so far."""
        expected = self.pongs + 1
        self.h2.ping(b"12345678")
        self.flush()
        await self.wait(lambda: self.pongs >= expected)

    async def wait(self, condition: Callable[[], object]) -> None:
        """Waits until frames have made the condition true. Raises ConnectionError if the connection closes first."""
        async with asyncio.timeout(WAIT_S):
            while not condition():
                if self.is_closed:
                    raise ConnectionResetError("the HTTP/2 connection is closed")
                self._changed.clear()
                await self._changed.wait()

    async def _receive(self, reader: asyncio.StreamReader) -> None:
        try:
            with suppress(OSError):
                while data := await reader.read(READ_BYTES):
                    for event in self.h2.receive_data(data):
                        self._handle(event)
                    self.flush()
                    self._changed.set()
        finally:
            self.is_closed = True
            self._changed.set()

    def _handle(self, event: Any) -> None:
        match event:
            case h2.events.RemoteSettingsChanged():
                self.has_settings = True
            case h2.events.ConnectionTerminated():
                self.goaway = event.error_code, event.last_stream_id
                self.open_at_goaway = [stream for stream in self._streams.values() if not stream.is_ended]
            case h2.events.PingAckReceived():
                self.pongs += 1
            case h2.events.InformationalResponseReceived():
                self._streams[event.stream_id].may_continue = True
            case h2.events.ResponseReceived():
                self._streams[event.stream_id].headers = event.headers
            case h2.events.DataReceived():
                self._streams[event.stream_id].unread += event.data
            case h2.events.StreamEnded():
                self._streams[event.stream_id].is_ended = True
            case h2.events.StreamReset():
                self._streams[event.stream_id].reset_code = event.error_code


@asynccontextmanager
async def connect_http2(
    url: str,
    *,
    window_bytes: int = 4 << 20,
    waits_for_settings: bool = True,
    certificate: tuple[str, str] | None = None,
) -> AsyncIterator[Http2Client]:
    """Connects to an HTTPS URL. `certificate` has the paths of a pair. The default window of a stream is that of client-go."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.set_alpn_protocols(["h2", "http/1.1"])
    if certificate is not None:
        context.load_cert_chain(*certificate)
    address = urlsplit(url)
    reader, writer = await asyncio.open_connection(address.hostname, address.port, ssl=context)
    assert writer.get_extra_info("ssl_object").selected_alpn_protocol() == "h2"
    client = Http2Client(reader, writer, window_bytes)
    try:
        if waits_for_settings:
            await client.wait(lambda: client.has_settings)
        yield client
    finally:
        writer.transport.abort()
        await client.receiving  # raises if the server has broken the protocol
