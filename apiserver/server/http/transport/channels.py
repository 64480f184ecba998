"""Channel: what carries one exchange. It is an HTTP/1.1 connection (http1.py), or an HTTP/2 stream (http2.py).

A channel only frames. The rules about an exchange, such as deadlines, limits and common headers, are in exchanges.py.
"""

from __future__ import annotations

import asyncio
from typing import Protocol

from apiserver.server.http.requests import SharedConnection
from apiserver.server.storage import EncodedLines
from kvcluster.wire.intake import Grants

Fields = tuple[tuple[str, str], ...]
"""Header fields as (name, value). They contain no control characters."""

MAX_HEADER_BYTES = 256 * 1024
"""The size limit of the request target and of each header; in HTTP/2, of all of them together.

Selectors and tokens may be long. A request that exceeds the limit is rejected. kube-apiserver allows 1 MiB for all of them
together.
"""
IDLE_TIMEOUT_S = 90.0
"""kube-apiserver's IdleTimeout, which matches that of Go's clients. A connection without a request is closed after it."""


class Channel(Protocol):
    """The transport of one request and its response.

    A response is either one call of `respond`, or `send_head`, any number of `write` or `write_lines`, and `end`. These never
    wait or raise: `drain` applies the backpressure, and reports that the client is gone.

    Attributes:
        transport: The transport of the connection; None after it is lost.
        expires_s: The next deadline, on the clock of the event loop. The channel then calls `Exchange.expire`.
        certificate: The client certificate (DER), verified by TLS; b"" without one.
        is_tls: As in Request.
        is_from_pod: As in Request.
        http2_connection: As in Request.
        has_body: Whether the request has a body, as far as its head tells.
        grants: The room that the bodies of its connection have, or wait for (uploads.py).
    """

    transport: asyncio.Transport | None
    expires_s: float
    certificate: bytes
    is_tls: bool
    is_from_pod: bool
    has_body: bool
    grants: Grants

    @property
    def http2_connection(self) -> SharedConnection | None: ...

    @property
    def address(self) -> str:
        """The client's IP address."""

    # ---- the body of the request ----

    @property
    def is_body_complete(self) -> bool:
        """After `read_body`: whether that call has returned the end of the body."""

    def send_continue(self) -> None:
        """Sends status 100, for a client that waits for it before it sends the body."""

    async def read_body(self) -> bytes:
        """Waits for more of the body, and returns it. Raises BadRequest if the framing is invalid."""

    def reject_body(self) -> None:
        """Discards the body for lack of memory, so that `read_body` raises TooManyRequests. The client may send the rest."""

    # ---- the response ----

    def respond(self, status: int, common: Fields, own: Fields, body: bytes, rest: bytes) -> None:
        """Sends a whole response, whose body is `body` followed by `rest`.

        The encoding of the `common` headers is cached, because many responses have them. That of the `own` ones is not.
        """

    def send_head(self, status: int, common: Fields, own: Fields, *, has_length: bool) -> None:
        """Sends the head of a response whose body follows. `has_length` tells whether `own` has a Content-Length."""

    def write(self, data: bytes) -> int:
        """Sends a part of the body, which must not be empty. Returns the size with its framing; 0 if the client is gone."""

    def write_lines(self, lines: EncodedLines) -> int:
        """Like `write`, for events that many watches share. Increments `lines.shared_writes` if it needs no socket write."""

    def end(self) -> int:
        """Completes the body. Returns the size of the framing."""

    async def drain(self) -> None:
        """Waits until the client has taken most of what was written. Raises ConnectionError if the client is gone."""

    def abort(self) -> None:
        """Breaks the channel, so that the client knows that the response is incomplete. It cancels the request."""

    @property
    def buffered_bytes(self) -> int:
        """The written bytes that this process still holds."""

    @property
    def unread_bytes(self) -> int:
        """The written bytes that the client is known not to have read. It is at least `buffered_bytes`."""

    def count_acknowledged_bytes(self) -> int:
        """Returns a count that grows while the client's kernel accepts data on which this channel waits; or 0."""
