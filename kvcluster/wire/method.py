"""The interface between services and transports: a table of methods, served by our own transport and by grpc.aio.

    Methods = {b"/etcdserverpb.KV/Put": RpcMethod(UNARY, put), …}

    unary      handler(call, payload) -> None; at once or later, exactly one of
               call.respond(*chunks)         the chunks concatenate to the response message
               call.fail(code, details)
    streaming  handler(call) -> ServerStreamHandler; then call.send(*chunks) per message and call.finish(code, details) at the end

Handlers are synchronous and never block. If the client cancels a call or its deadline passes, `is_active` becomes False, and
responses are ignored.

Upstream: grpc-go's ServiceDesc and ServerStream.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, Final, Protocol

from kvcluster.wire.metadata import Metadata

UNARY: Final = 0
SERVER_STREAM: Final = 1
BIDI: Final = 2

HIGH_WATER_BYTES: Final = 256 * 1024
"""The high-water mark of a stream's buffer. Above it, the handler should stop sending until `on_drain`.

It is four times the socket's write buffer, which keeps a fast reader busy. Each slow stream holds this much.
"""
LOW_WATER_BYTES: Final = 64 * 1024
"""A quarter of the high-water mark, as in asyncio. The gap keeps a stream from pausing after every message."""


class ServerStreamHandler(Protocol):
    """The service's side of a streaming call. For a SERVER_STREAM there is one message, then on_half_close."""

    def on_message(self, payload: bytes) -> None: ...

    def on_half_close(self) -> None:
        """Handles the client's half-close. Responses can still follow."""

    def on_cancel(self) -> None:
        """Handles a cancellation, an exceeded deadline or a lost connection. It is called at most once."""

    def on_drain(self) -> None:
        """Resumes sending: the buffer has fallen below LOW_WATER_BYTES after being above HIGH_WATER_BYTES."""


class ServiceCall(Protocol):
    """One call, as passed to a handler."""

    @property
    def metadata(self) -> Metadata: ...

    @property
    def peer(self) -> str: ...

    @property
    def common_name(self) -> str:
        """The Common Name of the client's certificate, if the transport has verified one; otherwise empty."""

    @property
    def is_active(self) -> bool: ...

    @property
    def code(self) -> int:
        """The status code, once the call is no longer active."""

    @property
    def buffered_bytes(self) -> int:
        """Bytes that were sent but not yet written to the socket."""

    def has_room(self, is_large: bool) -> bool:
        """Returns whether a read for this call may start, or too many responses are unsent (backlog.py).

        `is_large` is False for a read of a few keys. A streaming call always has room: it checks `buffered_bytes`.
        """

    def wait_for_room(self, callback: Callable[[], object]) -> None:
        """Calls `callback` once, when the connection may have room again, even if this call is cancelled before.

        Use it only after `has_room` has returned False. The callback must only schedule work.
        """

    def reserve_room(self, estimated_bytes: int) -> None:
        """Makes `has_room` count the response of a write from now on, because it cannot be delayed once it is proposed."""

    def mark_read_only(self) -> None:
        """Marks a transaction without writes, whose duration the metrics show separately."""

    def add_cancel_callback(self, callback: Callable[[], object]) -> None:
        """Registers a callback for a unary call that is cancelled before its response. Streams use `on_cancel`."""

    def respond(self, *chunks: bytes) -> None: ...

    def fail(self, code: int, details: str) -> None: ...

    def send(self, *chunks: bytes) -> None: ...

    def finish(self, code: int = 0, details: str = "") -> None: ...


@dataclass(frozen=True)
class RpcMethod:
    """A gRPC method. `kind` is UNARY, SERVER_STREAM or BIDI.

    `is_bulk` marks a SERVER_STREAM that sends as fast as its client reads, and then ends (WireLimits.max_bulk_streams).
    `can_wait` marks a BIDI method whose messages wait while the server is busy, so that other calls overtake them (waiting.py).
    """

    kind: int
    handler: Callable[..., Any]
    is_bulk: bool = False
    can_wait: bool = False


Methods = Mapping[bytes, RpcMethod]
