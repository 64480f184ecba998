"""A SPDY/3.1 connection as a sans-I/O state machine.

    connection = SpdyConnection()
    stream = connection.open({"streamtype": "stdin"})       # clients only
    for event in connection.receive(data):                  # Opened, Received, Reset
        connection.accept(event.stream)                     # servers only, for Opened
        connection.send(event.stream, b"output", is_last=True)
    socket.write(connection.take_output())                  # the frames of these calls, and ping replies

    control frame   1 | version 15 bits | type 16 bits | flags 8 bits | length 24 bits | content
    data frame      0 | stream 31 bits                 | flags 8 bits | length 24 bits | data

HTTP/2 has replaced SPDY, but Kubernetes still uses it for exec and port forwarding. Its components do not use flow control,
so WINDOW_UPDATE frames are ignored. Source: SPDY protocol, draft 3.1.

Upstream: moby/spdystream, and apimachinery, pkg/util/httpstream/spdy.
"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Iterator, Mapping
from typing import NamedTuple

SYN_STREAM = 1
SYN_REPLY = 2
RST_STREAM = 3
PING = 6
HEADERS = 8
VERSION = 3
FIN = 1
MAX_FRAME_BYTES = 1024 * 1024
"""A frame is buffered whole, and the format allows 16 MiB.

kubectl copies data in pieces of 32 KiB; a frame above this limit is an error.
"""
MAX_HEADER_BYTES = 16 * 1024
"""The limit after decompression, against zlib bombs. Real streams have a few short headers; more is an error."""
MAX_HEADERS = 64
"""The maximum number of headers parsed per stream. A few compressed bytes can contain thousands of empty ones.

Real streams have fewer than ten; further ones are ignored.
"""

_NAMES = """options head post put delete trace accept accept-charset accept-encoding accept-language accept-ranges age allow
authorization cache-control connection content-base content-encoding content-language content-length content-location content-md5
content-range content-type date etag expect expires from host if-match if-modified-since if-none-match if-range
if-unmodified-since last-modified location max-forwards pragma proxy-authenticate proxy-authorization range referer retry-after
server te trailer transfer-encoding upgrade user-agent vary via warning www-authenticate method get status 200_OK version HTTP/1.1
url public set-cookie keep-alive origin"""
_CODES = "100 101 201 202 205 206 300 302 303 304 305 306 307 402 405 406 407 408 409 410 411 412 413 414 415 416 417 502 504 505"
_PHRASES = (
    "203 Non-Authoritative Information",
    "204 No Content",
    "301 Moved Permanently",
    "400 Bad Request",
    "401 Unauthorized",
    "403 Forbidden",
    "404 Not Found",
    "500 Internal Server Error",
    "501 Not Implemented",
    "503 Service Unavailable",
    "Jan Feb Mar Apr May Jun Jul Aug Sept Oct Nov Dec 00:00:00 Mon, Tue, Wed, Thu, Fri, Sat, Sun, GMT",
    "chunked,text/html,image/png,image/jpg,image/gif,application/xml,application/xhtml+xml,text/plain,text/javascript,public",
    "privatemax-age=gzip,deflate,sdchcharset=utf-8charset=iso-8859-1,utf-,*,enq=0.",
)
DICTIONARY = (
    b"".join(struct.pack(">I", len(name)) + name.replace("_", " ").encode() for name in _NAMES.split())
    + (_CODES.replace(" ", "") + "".join(_PHRASES)).encode()
)
"""The zlib dictionary for header compression, which the protocol defines (section 2.6.10.1)."""


class SpdyError(Exception):
    """The peer has violated the SPDY/3.1 protocol."""


class Opened(NamedTuple):
    """The client has opened a stream. `is_last` is the FIN flag: it will send no data."""

    stream: int
    headers: Mapping[str, str]
    is_last: bool


class Received(NamedTuple):
    """Data has arrived. `is_last` is the FIN flag: the peer will send no more on this stream."""

    stream: int
    data: bytes
    is_last: bool


class Reset(NamedTuple):
    """The peer has aborted the stream."""

    stream: int


Event = Opened | Received | Reset


class SpdyConnection:
    """The state of a connection, for a client or a server."""

    def __init__(self) -> None:
        self._input = bytearray()
        self._output: list[bytes] = []
        self._inflate = zlib.decompressobj(zdict=DICTIONARY)
        self._deflate = zlib.compressobj(zdict=DICTIONARY)
        self._next_stream = 1

    def receive(self, data: bytes) -> Iterator[Event]:
        """Yields the events in the data, and buffers incomplete frames.

        Raises SpdyError for an invalid or oversized frame.
        """
        self._input += data
        while len(self._input) >= 8:
            first, second = struct.unpack_from(">II", self._input)
            length, flags = second & 0xFFFFFF, second >> 24
            if length > MAX_FRAME_BYTES:
                raise SpdyError(f"a frame of {length} bytes is too large")
            if len(self._input) < 8 + length:
                return
            content = bytes(self._input[8 : 8 + length])
            del self._input[: 8 + length]
            is_last = bool(flags & FIN)
            if first >> 31:
                yield from self._control(first, content, is_last)
            else:
                yield Received(first, content, is_last)

    def _control(self, first: int, content: bytes, is_last: bool) -> Iterator[Event]:
        if first >> 16 & 0x7FFF != VERSION:
            raise SpdyError("unsupported SPDY version")
        type = first & 0xFFFF
        min_length = 10 if type == SYN_STREAM else 4
        if type in (SYN_STREAM, SYN_REPLY, RST_STREAM, PING, HEADERS) and len(content) < min_length:
            raise SpdyError("the frame is too short")
        if type == PING:
            self._send_control(PING, content)
        elif type == RST_STREAM:
            yield Reset(_read_uint31(content))
        elif type == SYN_STREAM:
            yield Opened(_read_uint31(content), self._read_headers(content[10:]), is_last)
        elif type in (SYN_REPLY, HEADERS):
            self._read_headers(content[4:])  # the headers are unused, but the zlib stream needs them

    def _read_headers(self, block: bytes) -> dict[str, str]:
        try:
            plain = self._inflate.decompress(block, MAX_HEADER_BYTES)
        except zlib.error as error:
            raise SpdyError(f"headers: {error}") from error
        if self._inflate.unconsumed_tail:
            raise SpdyError(f"the headers exceed {MAX_HEADER_BYTES} bytes")
        strings: list[str] = []
        offset = 4
        while offset + 4 <= len(plain) and len(strings) < 2 * MAX_HEADERS:
            end = offset + 4 + _read_uint31(plain[offset : offset + 4])
            strings.append(plain[offset + 4 : end].decode("utf-8", "replace"))
            offset = end
        return {name.lower(): value for name, value in zip(strings[::2], strings[1::2], strict=False)}

    # ---- sending ----

    def open(self, headers: Mapping[str, str]) -> int:
        """Opens a stream to the server and returns its ID. Header names must be lowercase."""
        stream, self._next_stream = self._next_stream, self._next_stream + 2
        self._send_control(SYN_STREAM, struct.pack(">IIH", stream, 0, 0) + self._write_headers(headers))
        return stream

    def accept(self, stream: int) -> None:
        """Accepts a stream that the client has opened, with a SYN_REPLY."""
        self._send_control(SYN_REPLY, struct.pack(">I", stream) + self._write_headers({}))

    def _write_headers(self, headers: Mapping[str, str]) -> bytes:
        strings = [string.encode() for pair in headers.items() for string in pair]
        block = struct.pack(">I", len(headers)) + b"".join(
            struct.pack(">I", len(string)) + string for string in strings
        )
        return self._deflate.compress(block) + self._deflate.flush(zlib.Z_SYNC_FLUSH)

    def send(self, stream: int, data: bytes, *, is_last: bool = False) -> None:
        flags = FIN if is_last else 0
        self._output.append(struct.pack(">II", stream, flags << 24 | len(data)) + data)

    def take_output(self) -> bytes:
        """Returns the buffered bytes to send to the peer, and clears the buffer."""
        output, self._output = b"".join(self._output), []
        return output

    def _send_control(self, type: int, content: bytes) -> None:
        self._output.append(struct.pack(">II", 1 << 31 | VERSION << 16 | type, len(content)) + content)


def _read_uint31(data: bytes) -> int:
    return int.from_bytes(data[:4], "big") & 0x7FFFFFFF
