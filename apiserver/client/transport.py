"""The transport interface, through which a client sends requests.

http_transport.py implements it over HTTP; `ApiServer.in_process_transport()` calls a server in the same process. Clients and
server do not import each other, so this module describes responses by protocols.

A transport does not interpret responses: a 404 is returned like any other. Without a response it raises ServerUnreachableError.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping, Sequence
from typing import Any, Protocol

Pairs = Sequence[tuple[str, str]]


class TransportResponse(Protocol):
    """A complete response: status code, headers and body."""

    @property
    def status(self) -> int: ...

    @property
    def headers(self) -> Mapping[str, str]: ...

    @property
    def body(self) -> bytes: ...


class LineStream(Protocol):
    """An open response that is read line by line, with or without newlines. It lasts until the server closes it.

    A server in the same process may send the events of a watch as tuples (type, object) in place of lines.
    """

    @property
    def status(self) -> int: ...

    def __aiter__(self) -> AsyncIterator[Any]: ...

    async def close(self) -> None: ...


class Transport(Protocol):
    """Sends requests to a server. A path is percent-encoded and starts with "/". Query and headers are (name, value)
    pairs.
    """

    async def request(
        self, method: str, path: str, *, query: Pairs = (), headers: Pairs = (), body: bytes = b""
    ) -> TransportResponse: ...

    async def stream(self, method: str, path: str, *, query: Pairs = (), headers: Pairs = ()) -> LineStream: ...

    async def close(self) -> None: ...
