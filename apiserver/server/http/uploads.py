"""Reads request bodies, and limits the memory of those that are still arriving.

Over HTTP/2, flow control makes clients wait, with the grants of the store (kvcluster/wire/intake.py):

    open ──the server is full, and the connection holds more than SMALL_BYTES──▶ throttled ──a check finds room──▶ open

On a *throttled* connection, a stream has a tiny window until its body gets a *grant*, which is room for all of it. So a body
with a grant can always be completed, and half-received bodies never wait for each other. Only a body that the pipeline reads
asks for a grant, so a client that is not authorized gets none.

Over HTTP/1.1, the request with the oldest unfinished body is aborted at the limit.
"""

from __future__ import annotations

from operator import methodcaller
from typing import Protocol

from apiserver.errors import StatusError, too_large
from apiserver.objects.meta import MAX_BODY_BYTES
from apiserver.server.http.channels import Channel
from apiserver.server.http.parsing import Headers
from kvcluster.wire.http2 import THROTTLED_WINDOW_BYTES, Http2
from kvcluster.wire.intake import SMALL_BYTES, Grants, ServerIntake
from kvcluster.wire.plain_requests import RequestStream

MAX_UNFINISHED_BYTES = 64 * 1024 * 1024
"""The total size of the bodies that are still arriving: 21 of the maximum size."""
THROTTLE_BYTES = 24 * 1024 * 1024
"""The size of the unfinished HTTP/2 bodies above which they need grants. The grants may take as much again.

That leaves a quarter of MAX_UNFINISHED_BYTES for HTTP/1.1, whatever the clients of HTTP/2 do.
"""


class BodyReader:
    """Reads the request bodies of one server.

    Attributes:
        intake: The unfinished bodies of all HTTP/2 connections. Call its `check` every second.
    """

    def __init__(self) -> None:
        self.intake = ServerIntake(THROTTLE_BYTES)
        self._http1_bodies: dict[Channel, int] = {}
        """The received bytes of each unfinished HTTP/1.1 body, the oldest first."""
        self._http1_bytes = 0

    async def read(self, channel: Channel, headers: Headers) -> bytes:
        """Reads a body. Raises RequestEntityTooLarge, or BadRequest if the body is not valid HTTP."""
        if int(headers.values.get("content-length", "0")) > MAX_BODY_BYTES:
            raise _too_large_error()
        if headers.expects_continue:
            channel.send_continue()
        chunks: list[bytes] = []
        size = 0
        try:
            while True:
                chunk = await channel.read_body()
                size += len(chunk)
                if size > MAX_BODY_BYTES:
                    raise _too_large_error()
                chunks.append(chunk)
                if channel.is_body_complete:
                    break
                if channel.http2_connection is None:
                    self._http1_bodies[channel] = size
                    self._http1_bytes += len(chunk)
                self._abort_excess()
        finally:
            self._http1_bytes -= self._http1_bodies.pop(channel, 0)
        return chunks[0] if len(chunks) == 1 else b"".join(chunks)

    def _abort_excess(self) -> None:
        """Aborts the oldest HTTP/1.1 requests until their bodies fit into the room that HTTP/2 leaves."""
        http2_bytes = min(self.intake.size_bytes, 2 * THROTTLE_BYTES)
        while self._http1_bodies and self._http1_bytes + http2_bytes > MAX_UNFINISHED_BYTES:
            oldest = next(iter(self._http1_bodies))
            self._http1_bytes -= self._http1_bodies.pop(oldest)
            oldest.abort()


def _too_large_error() -> StatusError:
    return too_large(f"Request entity too large: limit is {MAX_BODY_BYTES}")


class Upload(Protocol):
    """An HTTP/2 request whose body is arriving. Http2Channel implements it, and describes the attributes."""

    stream: RequestStream
    missing_body_bytes: int | None

    def wake(self) -> None:
        """Makes a task that waits for the body call `request_window` again."""

    def abort(self) -> None: ...


class Http2Uploads:
    """The unfinished bodies of one HTTP/2 connection. It decides which of them get a window.

    Args:
        server: The intake of the server, to which this connection contributes.
    """

    def __init__(self, http2: Http2, server: ServerIntake) -> None:
        self._http2 = http2
        self._server = server
        self._received_bytes: dict[Upload, int] = {}
        self._size_bytes = 0
        wake, abort = methodcaller("wake"), methodcaller("abort")
        self._large = Grants(server, server.limit_bytes, on_grant=wake, on_stall=abort)
        # Small bodies have room of their own. Further grants may use half of an intake, hence the factor.
        self._small_intake = ServerIntake(2 * SMALL_BYTES)
        self._small = Grants(self._small_intake, SMALL_BYTES, on_grant=wake, on_stall=abort)

    def record_data(self, upload: Upload, size_bytes: int) -> None:
        """Counts bytes of a body that have arrived, and throttles the connection if they are too many."""
        for grants in (self._large, self._small):
            if size_bytes and upload in grants.granted:
                grants.record_progress(size_bytes)
        if upload.stream.remote_ended:
            self.remove(upload)
            return
        self._received_bytes[upload] = self._received_bytes.get(upload, 0) + size_bytes
        self._size_bytes += size_bytes
        self._server.size_bytes += size_bytes
        if self._holds_too_much and not self._http2.is_throttled:
            self._http2.set_throttled(True)
            for unfinished in self._received_bytes:  # they have just lost their windows
                unfinished.wake()

    @property
    def _holds_too_much(self) -> bool:
        return self._server.is_full and self._size_bytes > SMALL_BYTES

    def request_window(self, upload: Upload) -> None:
        """Lets the client send more of a body whose reader waits, or queues the body for a grant."""
        http2 = self._http2
        received_bytes = self._received_bytes.setdefault(upload, 0)
        if not http2.is_throttled:
            http2.release(upload.stream)
            http2.hold(upload.stream)  # so the client is never more than one window ahead of the reader
            return

        if upload.missing_body_bytes is None:
            size_bytes = MAX_BODY_BYTES
        else:
            size_bytes = received_bytes + upload.missing_body_bytes
        grants = self._small if size_bytes <= SMALL_BYTES else self._large
        if upload not in grants.granted:
            grants.ask(upload, size_bytes)
        if upload in grants.granted:
            # With the surplus, no client hesitates to end its stream, and a body that is too large gets its error.
            http2.ensure_window(upload.stream, size_bytes - received_bytes + THROTTLED_WINDOW_BYTES)

    def remove(self, upload: Upload) -> None:
        """Frees the room of a body that is complete, discarded or cancelled. It is idempotent."""
        received_bytes = self._received_bytes.pop(upload, None)
        if received_bytes is None:
            return
        self._size_bytes -= received_bytes
        self._server.size_bytes -= received_bytes
        self._large.release(upload)
        self._small.release(upload)

    def check(self) -> None:
        """Drops stalled small bodies, and ends the throttling if it is no longer needed. Call it every second."""
        if not self._http2.is_throttled:
            return
        self._small_intake.check()
        # A granted window cannot be taken back. If it outlasted the throttling, a client could collect ever more of them.
        has_grants = bool(self._large.granted or self._large.waiting or self._small.granted)
        if not has_grants and not self._holds_too_much:
            self._http2.set_throttled(False)
