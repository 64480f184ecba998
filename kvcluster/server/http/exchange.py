"""One HTTP request and its response, as the handlers see them over HTTP/1.1 (gateway_body.py) and HTTP/2 (http2_exchange.py)."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import AbstractAsyncContextManager
from typing import Protocol

from kvcluster.server.http.plain_http import Request
from kvcluster.server.queued_call import QueuedCall
from kvcluster.wire import Backlog

Pieces = Callable[[], AsyncIterator[bytes]]
"""Returns the pieces of a large document, which are ASCII. Each call begins anew."""


class DocumentWriter(Protocol):
    """Writes the documents of a stream, each followed by a newline. Raises ConnectionError if the client has disconnected."""

    async def write_line(self, document: str) -> None: ...

    async def write_large_line(self, pieces: Pieces) -> None: ...


class Exchange(ABC):
    """A request, and the means to stream its response. The task that serves it is cancelled if the client disconnects.

    Attributes:
        peer: The client's address.
        backlog: The unsent responses of the request's connection.
        call: The gateway's call, while it is open.
    """

    def __init__(self, request: Request, peer: str, backlog: Backlog) -> None:
        self.request = request
        self.peer = peer
        self.backlog = backlog
        self.call: QueuedCall | None = None

    @abstractmethod
    def body_chunks(self) -> AsyncIterator[bytes]:
        """Yields the body as it arrives."""

    @abstractmethod
    def receiving_body(self, timeout_s: float) -> AbstractAsyncContextManager[None]:
        """Surrounds the reading of a whole body, and then finishes the request.

        Raises TimeoutError after `timeout_s`, unless the server has made the client wait.
        """

    @abstractmethod
    def finish_request(self) -> None:
        """Stops counting the body so far toward the limits on unfinished requests."""

    @abstractmethod
    def abort(self) -> None:
        """Breaks the exchange off, without an effect on others."""

    @abstractmethod
    def set_head(self, status: int, headers: Mapping[str, str]) -> None:
        """Sets the head of a streamed response. The first write sends it; until then it can be replaced."""

    @abstractmethod
    async def write(self, data: bytes) -> None:
        """Writes a part of the response, and waits while the client is behind."""

    @abstractmethod
    async def end(self) -> None:
        """Ends a streamed response."""

    async def write_chunk(self, pieces: Pieces) -> None:
        """Writes a large document, as fast as the client reads it."""
        async for piece in pieces():
            await self.write(piece)

    async def write_line(self, document: str) -> None:
        await self.write(f"{document}\n".encode())

    async def write_large_line(self, pieces: Pieces) -> None:
        await self.write_chunk(pieces)
        await self.write(b"\n")
