"""The transport interface, through which a client sends requests.

http_transport.py implements it over HTTP; `ApiServer.in_process_transport()` calls a server in the same process. Clients and
server do not import each other, so this module describes responses by protocols.

A transport does not interpret responses: a 404 is returned like any other. Without a response it raises ServerUnreachableError.

Upstream: Go's http.RoundTripper, as client-go uses it.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping, Sequence
from typing import Any, Protocol, runtime_checkable

Pairs = Sequence[tuple[str, str]]


class TransportResponse(Protocol):
    """A complete response: status code, headers and body."""

    @property
    def status(self) -> int:
        """The HTTP status code."""
        ...

    @property
    def headers(self) -> Mapping[str, str]:
        """The response headers."""
        ...

    @property
    def body(self) -> bytes:
        """The whole body."""
        ...


class LineStream(Protocol):
    """An open response that is read line by line, with or without newlines. It lasts until the server closes it.

    A server in the same process may send the events of a watch as tuples (type, object) in place of lines.
    """

    @property
    def status(self) -> int:
        """The HTTP status code."""
        ...

    def __aiter__(self) -> AsyncIterator[Any]: ...

    async def close(self) -> None:
        """Closes the response."""


class Transport(Protocol):
    """Sends requests to a server.

    A path is percent-encoded and starts with "/". Query and headers are (name, value) pairs.

    A transport whose connections can go silent also has the attribute `watch_timeout_s`, as `HttpTransport` has.
    """

    async def request(
        self, method: str, path: str, *, query: Pairs = (), headers: Pairs = (), body: bytes = b""
    ) -> TransportResponse:
        """Sends a request and returns the complete response, whatever its status code.

        Args:
            method: The HTTP method.
            path: The percent-encoded path, starting with "/".
            query: The query parameters, as (name, value) pairs.
            headers: The request headers, as (name, value) pairs.
            body: The request body.

        Raises:
            ServerUnreachableError: No response arrived.
        """

    async def stream(self, method: str, path: str, *, query: Pairs = (), headers: Pairs = ()) -> LineStream:
        """Sends a request and returns the open response, such as a watch. The caller must close it.

        Args:
            method: The HTTP method.
            path: The percent-encoded path, starting with "/".
            query: The query parameters, as (name, value) pairs.
            headers: The request headers, as (name, value) pairs.

        Raises:
            ServerUnreachableError: No response arrived.
        """

    async def close(self) -> None:
        """Closes the transport and releases its connections."""


@runtime_checkable
class SharingTransport(Protocol):
    """A transport to a server in the same process. If `shares_objects` is true, its lists need no encoding."""

    shares_objects: bool

    async def list_shared(self, path: str, headers: Pairs) -> tuple[TransportResponse, list[dict[str, Any]] | None]:
        """Sends a list request. Returns the response, and the shared objects if the server's cache has served it."""
