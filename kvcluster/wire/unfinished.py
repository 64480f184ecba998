"""Counts the unfinished requests of a gRPC connection, and slows its client down with flow control (intake.py).

    open ──the connection or the server holds too many unfinished bytes──▶ throttled ──a check finds room, and no grants──▶ open

While a connection is *throttled*, a stream gets only a small window, which is enough for a small request, or for the prefix that
tells the size of a large one. A request gets the window for its remaining bytes together with its grant.

To withhold the window of the connection instead would deadlock: clients spread it over all of their streams, so that no request
may be complete when it is used up.

A request that arrives within one packet is never counted, and costs no call of this module.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Final

from kvcluster.wire.http2 import THROTTLED_WINDOW_BYTES, Http2
from kvcluster.wire.intake import SMALL_BYTES, Grants, ServerIntake
from kvcluster.wire.messages import MessageStream
from kvcluster.wire.metadata import Metadata

CALL_BYTES: Final = 512
"""The memory of a call without its metadata and its request, in CPython 3.15."""
METADATA_ENTRY_BYTES: Final = 100
"""The memory of an entry of the metadata besides its characters: two strings."""
CONNECTION_HEADER_FACTOR: Final = 8
SERVER_HEADER_FACTOR: Final = 2
"""The limits on the headers of unfinished calls, as multiples of the limits on their requests: 128 MiB and 256 MiB by default.

HTTP/2 has no flow control for headers, so further calls fail. The limits are high because a healthy client may send the headers
of 100,000 calls before their requests.
"""
FREE_HEADER_BYTES: Final = 256 * 1024
"""The headers that a connection may have even if the server is at its limit: those of some hundred calls."""


class IncomingCall(MessageStream):
    """What this module needs to know about a call. ServerCall implements it."""

    __slots__ = ("metadata",)
    metadata: Metadata

    @property
    def is_active(self) -> bool:
        raise NotImplementedError

    @property
    def is_receiving(self) -> bool:
        """Whether a request is unfinished. A bidirectional stream has none between two messages."""
        raise NotImplementedError

    @property
    def has_request(self) -> bool:
        """Whether the only message of the call has arrived, but the end of its stream has not."""
        raise NotImplementedError

    @property
    def received_bytes(self) -> int:
        """The size of the unfinished request so far."""
        raise NotImplementedError

    @property
    def granted_window_bytes(self) -> int:
        """The window that the request needs while it has a grant."""
        return self.missing_bytes


class UnfinishedCalls:
    """The calls of one connection whose request has not arrived completely.

    Args:
        server: The intake of the server, to which this connection contributes.
        limit_bytes: The received bytes above which the connection is throttled, and the limit of its grants.
        fail: Fails a call with RESOURCE_EXHAUSTED and this message, and closes its stream.
    """

    __deletable__ = ("_fail", "_large", "_small")  # required by mypyc

    def __init__(
        self, http2: Http2, server: ServerIntake, limit_bytes: int, fail: Callable[[Any, str], object]
    ) -> None:
        self.size_bytes = 0
        """The received bytes of the unfinished requests."""
        self._http2 = http2
        self._server = server
        self._limit_bytes = limit_bytes
        self._fail = fail
        self._received_bytes: dict[IncomingCall, int] = {}
        self._header_bytes = 0
        self._large = Grants(server, limit_bytes, self._open_window, self._fail_stalled)
        # Small requests have room of their own. Further grants may use half of an intake, hence the factor.
        self._small_intake = ServerIntake(2 * SMALL_BYTES)
        self._small = Grants(self._small_intake, SMALL_BYTES, self._open_window, self._fail_stalled)

    def update(self, calls: Sequence[IncomingCall]) -> None:
        """Counts what these calls have received, and gives them windows if the connection is throttled."""
        http2 = self._http2
        for call in calls:
            self._count(call)
        if not http2.is_throttled:
            if self.size_bytes <= self._limit_bytes and not (self._server.is_full and self.size_bytes > SMALL_BYTES):
                return
            http2.set_throttled(True)
            calls = list(http2.streams.values())
        for call in calls:
            self._give_window(call)

    def _count(self, call: IncomingCall) -> None:
        if call.id not in self._http2.streams:
            return
        if not call.is_receiving:
            self.remove(call)
            return
        if not call.is_unfinished:
            header_bytes = _estimate_header_bytes(call)
            if not self._has_room_for_headers(header_bytes):
                self._fail(call, "too many unfinished requests")
                return
            call.is_unfinished = True
            self._received_bytes[call] = 0
            self._header_bytes += header_bytes
            self._server.header_bytes += header_bytes
        growth_bytes = call.received_bytes - self._received_bytes[call]
        self._received_bytes[call] += growth_bytes
        self.size_bytes += growth_bytes
        self._server.size_bytes += growth_bytes
        for grants in (self._large, self._small):
            if growth_bytes > 0 and call in grants.granted:
                grants.record_progress(growth_bytes)

    def _has_room_for_headers(self, added_bytes: int) -> bool:
        header_bytes = self._header_bytes + added_bytes
        if header_bytes <= FREE_HEADER_BYTES:
            return True
        if header_bytes > CONNECTION_HEADER_FACTOR * self._limit_bytes:
            return False
        return self._server.header_bytes + added_bytes <= SERVER_HEADER_FACTOR * self._server.limit_bytes

    def _give_window(self, call: IncomingCall) -> None:
        """Lets the client of a throttled call go on, or makes the call wait for a grant."""
        if call.remote_ended or call.is_paused or not call.is_active or call.id not in self._http2.streams:
            return
        size_bytes = call.received_bytes + call.missing_bytes
        if not call.missing_bytes and not call.has_request:  # the size of the next message is not known yet
            self._http2.ensure_window(call, THROTTLED_WINDOW_BYTES)
        elif call in self._large.granted or call in self._small.granted:
            self._open_window(call)  # padding may have used up some of the window
        elif call in self._large.waiting or call in self._small.waiting:
            return
        elif size_bytes <= SMALL_BYTES:
            self._small.ask(call, size_bytes)
        else:
            self._large.ask(call, size_bytes)

    def _open_window(self, call: IncomingCall) -> None:
        # The window stays above zero after the request, so that no client hesitates to end its stream.
        self._http2.ensure_window(call, call.granted_window_bytes + THROTTLED_WINDOW_BYTES)

    def _fail_stalled(self, call: IncomingCall) -> None:
        self._fail(call, "the request was sent too slowly while others waited")

    def remove(self, call: IncomingCall) -> None:
        """Stops counting a call, because its message is complete or its stream is closed. It is idempotent."""
        if not call.is_unfinished:
            return
        call.is_unfinished = False
        received_bytes = self._received_bytes.pop(call)
        self.size_bytes -= received_bytes
        self._server.size_bytes -= received_bytes
        header_bytes = _estimate_header_bytes(call)
        self._header_bytes -= header_bytes
        self._server.header_bytes -= header_bytes
        for grants in (self._large, self._small):
            if (
                call in grants.granted and call.partial is None and call.remote_ended
            ):  # its last bytes are not recorded yet
                grants.record_progress(max(grants.granted[call] - received_bytes, 0))
            grants.release(call)

    def check(self) -> None:
        """Drops stalled small requests, and ends the throttling if it is no longer needed. Call it every second."""
        self._small_intake.check()
        # A granted window cannot be taken back. If it outlasted the throttling, a client could collect ever more of them.
        has_grants = bool(self._large.granted or self._large.waiting or self._small.granted)
        if not has_grants and self.size_bytes <= self._limit_bytes // 2 and not self._server.is_full:
            self._http2.set_throttled(False)

    def release_grants(self) -> None:
        """Gives up all grants and waits at once, because the connection is lost."""
        self._large.release_all()
        self._small.release_all()

    def break_cycles(self) -> None:
        """Breaks reference cycles. The object cannot be used afterward."""
        del self._fail, self._large, self._small


def _estimate_header_bytes(call: IncomingCall) -> int:
    size_bytes = CALL_BYTES
    for name, value in call.metadata.items():
        size_bytes += METADATA_ENTRY_BYTES + len(name) + len(value)
    return size_bytes
