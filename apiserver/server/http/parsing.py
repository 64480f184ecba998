"""Parses the path, query and headers of a request, and reads its body within limits.

Clients send the same headers and URLs repeatedly. Parsed ones are cached, up to a limit, so that most requests cost two
look-ups in dictionaries.

The pipeline reads the body after authorization. All unfinished bodies together have a limit: when it is reached, the connection
whose body began first is closed. So clients that send slowly cannot use up the memory.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from functools import lru_cache
from typing import NamedTuple, Protocol
from urllib.parse import parse_qsl, unquote

from aiohttp import StreamReader, web

from apiserver.errors import StatusError, bad_request, too_large
from apiserver.objects.meta import MAX_BODY_BYTES
from apiserver.server.http.media import MAX_ACCEPT_CHARS, accepts_gzip

MAX_KNOWN = 1024
"""The number of parsed header blocks, and of URLs, that are cached."""
MAX_KNOWN_BYTES = 4096
MAX_PARAMETERS = 1000
_ALL_VALUES = {"command": "\0", "ports": ","}
"""The only parameters of which all values are kept, and what is put between them. No argument of a command contains a NUL."""
_JOINED = ("accept", "accept-encoding", "sec-websocket-protocol", "x-stream-protocol-version")
_LISTS = ("impersonate-", "x-remote-")
"""Repeated headers with these prefixes are all kept."""


class RequestConnection(Protocol):
    """The connection that a request arrives on.

    Attributes:
        expires_s: The deadline for the response, on the clock of the event loop.
        certificate: The client certificate (DER), verified by TLS; b"" without one.
        is_from_pod: As in Request.
        address: The client's address.
        drain: Waits until the client has read most of what was written.
    """

    transport: asyncio.Transport | None
    expires_s: float
    certificate: bytes
    is_from_pod: bool

    @property
    def address(self) -> str: ...

    async def drain(self) -> None: ...


class Headers(NamedTuple):
    """Parsed headers. values: by lower-case name, see Request."""

    values: Mapping[str, str]
    accepts_gzip: bool
    expects_continue: bool


class ParsedUrl(NamedTuple):
    """A parsed URL. path: decoded. query: the first value of each name. Requests share it, so nobody may change it."""

    path: str
    query: Mapping[str, str]


_known_headers: dict[tuple[tuple[bytes, bytes], ...], Headers] = {}


def read_headers(raw: tuple[tuple[bytes, bytes], ...]) -> Headers:
    found = _known_headers.get(raw)
    if found is None:
        found = _read_headers(raw)
        if sum(len(name) + len(value) for name, value in raw) <= MAX_KNOWN_BYTES:
            if len(_known_headers) >= MAX_KNOWN:
                _known_headers.clear()
            _known_headers[raw] = found
    return found


def read_url(raw: str) -> ParsedUrl:
    """Raises ValueError for more than MAX_PARAMETERS."""
    return _read_known_url(raw) if len(raw) <= MAX_KNOWN_BYTES else _read_url(raw)


def _read_url(raw: str) -> ParsedUrl:
    text = raw.partition("#")[0]
    if not text.startswith("/"):
        scheme, separator, rest = text.partition("://")
        if separator and scheme.lower() in ("http", "https"):
            text = "/" + rest.partition("/")[2]  # absolute form, which clients send to proxies (RFC 9112 3.2.2)
    path, _, query_text = text.partition("?")
    query: dict[str, str] = {}
    if not query_text:
        return ParsedUrl(unquote(path), query)
    for name, value in parse_qsl(query_text, keep_blank_values=True, max_num_fields=MAX_PARAMETERS):
        if name in _ALL_VALUES and name in query:
            value = f"{query.pop(name)}{_ALL_VALUES[name]}{value}"
        query.setdefault(name, value)
    return ParsedUrl(unquote(path), query)


_read_known_url = lru_cache(maxsize=MAX_KNOWN)(_read_url)


def _read_headers(raw: tuple[tuple[bytes, bytes], ...]) -> Headers:
    values: dict[str, str] = {}
    for raw_name, raw_value in raw:
        name, text = raw_name.decode("utf-8", "replace").lower(), raw_value.decode("utf-8", "replace")
        if name in values:
            if name.startswith(_LISTS):
                text = f"{values[name]}\n{text}"  # header values have no newlines
            elif name in _JOINED:
                text = f"{values[name]}, {text}"
        values[name] = text
    if len(values.get("accept", "")) > MAX_ACCEPT_CHARS:  # because `negotiate` caches it
        values["accept"] = values["accept"][:MAX_ACCEPT_CHARS]
    expects = values.get("expect", "").lower() == "100-continue"
    return Headers(values, accepts_gzip(values.get("accept-encoding", "")), expects)


# Bodies ---------------------------------------------------------------------------------------------------------------

MAX_UNFINISHED_BYTES = 64 * 1024 * 1024


class Uploads:
    """Reads bodies. unfinished: the bytes that have arrived of each unfinished body, by connection, the oldest first."""

    def __init__(self) -> None:
        self.unfinished: dict[RequestConnection, int] = {}
        self._total = 0

    async def read(self, connection: RequestConnection, headers: Headers, content: StreamReader) -> bytes:
        """Raises RequestEntityTooLarge, and BadRequest if the body is not valid HTTP."""
        if int(headers.values.get("content-length", "0")) > MAX_BODY_BYTES:
            raise _rejection()
        if headers.expects_continue and connection.transport is not None:
            connection.transport.write(b"HTTP/1.1 100 Continue\r\n\r\n")
        parts: list[bytes] = []
        size = 0
        try:
            while not content.at_eof():
                part = await content.readany()
                size += len(part)
                if size > MAX_BODY_BYTES:
                    raise _rejection()
                parts.append(part)
                if not content.is_eof():
                    self._count(connection, len(part))
        except web.RequestPayloadError as error:
            raise bad_request(f"the body cannot be read: {error}") from None
        finally:
            self._total -= self.unfinished.pop(connection, 0)
        return parts[0] if len(parts) == 1 else b"".join(parts)

    def _count(self, connection: RequestConnection, size: int) -> None:
        self.unfinished[connection] = self.unfinished.get(connection, 0) + size
        self._total += size
        while self._total > MAX_UNFINISHED_BYTES:
            oldest = next(iter(self.unfinished))
            self._total -= self.unfinished.pop(oldest)
            if oldest.transport is not None:
                oldest.transport.abort()


def _rejection() -> StatusError:
    return too_large(f"Request entity too large: limit is {MAX_BODY_BYTES}")
