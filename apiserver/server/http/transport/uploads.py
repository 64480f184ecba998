"""Reads request bodies, and limits the memory of those that are still arriving.

    the unfinished bodies of the server    what happens
    up to WAITING_BYTES                    all bodies are read
    above WAITING_BYTES                    a large body is read further only with a *grant*, which is room for all of it
    above MAX_UNFINISHED_BYTES             the oldest bodies that have no grant are discarded, and get status 429

A body with a grant can always be completed, so half-received bodies never wait for each other (kvcluster/wire/intake.py). Only a
body that the pipeline reads asks for a grant, so a client that is not authorized gets none.

While a body is not read, flow control makes its client wait: that of TCP, or in HTTP/2 the window of its stream, which is not
replenished. A window is never taken back, because some clients fail if it becomes negative. So each new request can still send
one window, and only the second limit bounds their sum. docs/decisions/0050-backpressure.md has the reasons.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict

from apiserver.errors import StatusError, too_large
from apiserver.objects.meta import MAX_BODY_BYTES
from apiserver.server.http.transport.channels import Channel
from apiserver.server.http.transport.parsing import Headers
from kvcluster.support.process.free_memory import return_free_memory
from kvcluster.wire.intake import SMALL_BYTES, Grants, ServerIntake

WAITING_BYTES = 64 * 1024 * 1024
"""The total size of the unfinished bodies above which large ones need a grant: 21 bodies of the maximum size."""
GRANTED_BYTES = 24 * 1024 * 1024
"""The total size of the bodies that have a grant: eight of the maximum size, of which one connection gets up to four."""
MAX_UNFINISHED_BYTES = 128 * 1024 * 1024
"""The total size of the unfinished bodies above which requests are rejected.

Beyond the two sizes above, it has room for the first windows of 160 HTTP/2 streams. A connection has up to 100 streams by
default, so the burst of a single connection only waits.
"""


class _Upload:
    """A body of which a part has arrived.

    Attributes:
        changed: Set when the body gets a grant, or is no longer unfinished.
    """

    def __init__(self, channel: Channel) -> None:
        self.channel = channel
        self.size_bytes = 0
        self.changed = asyncio.Event()

    @property
    def has_grant(self) -> bool:
        return self in self.channel.grants.granted

    def on_grant(self) -> None:
        self.changed.set()

    def on_stall(self) -> None:
        self.channel.abort()


class BodyReader:
    """Reads the request bodies of one server. Channels report the bytes that arrive with `record_data`.

    Attributes:
        intake: It gives out the grants.
        size_bytes: The received bytes of all unfinished bodies.
    """

    def __init__(self) -> None:
        self.intake = ServerIntake(GRANTED_BYTES)
        self.size_bytes = 0
        self._uploads: OrderedDict[Channel, _Upload] = OrderedDict()
        """The unfinished bodies, the oldest first."""
        self._was_full = False

    def check(self) -> None:
        """Aborts the stalled bodies that block others, and returns the memory of a burst that is over. Call it every second."""
        self.intake.check()
        if self._was_full and self.size_bytes <= SMALL_BYTES:
            self._was_full = False
            return_free_memory()

    def create_grants(self) -> Grants:
        """Returns the `Channel.grants` for a new connection."""
        return Grants(self.intake, GRANTED_BYTES, _Upload.on_grant, _Upload.on_stall)

    async def read(self, channel: Channel, headers: Headers) -> bytes:
        """Reads a body.

        Raises:
            StatusError: RequestEntityTooLarge; TooManyRequests if the server has no room for the body; BadRequest if the
                body is not valid HTTP.
        """
        expected_bytes = int(headers.values.get("content-length", MAX_BODY_BYTES))
        if expected_bytes > MAX_BODY_BYTES:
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
                    return chunks[0] if len(chunks) == 1 else b"".join(chunks)
                if size > SMALL_BYTES and self.size_bytes > WAITING_BYTES:
                    await self._wait_for_grant(channel, expected_bytes)
        finally:
            chunks.clear()  # the traceback of an error refers to them
            if channel in self._uploads:  # most bodies arrive at once, and are never counted
                self.remove(channel)

    async def _wait_for_grant(self, channel: Channel, expected_bytes: int) -> None:
        """Returns when the body has a grant, or needs none because it is complete or was rejected."""
        upload = self._uploads.get(channel)
        if upload is not None and not upload.has_grant:
            channel.grants.ask(upload, expected_bytes)
            await upload.changed.wait()

    def record_data(self, channel: Channel, size_bytes: int) -> None:
        """Counts bytes of a body that have arrived, and that are not its last ones. It may reject this body, or others."""
        upload = self._uploads.get(channel)
        if upload is None:
            upload = self._uploads[channel] = _Upload(channel)
        upload.size_bytes += size_bytes
        self.size_bytes += size_bytes
        if self.size_bytes > WAITING_BYTES:
            self._was_full = True
        if size_bytes and upload.has_grant:
            channel.grants.record_progress(size_bytes)

        # The oldest bodies go first, so those that have stalled make room for the requests of other clients. The bodies
        # with a grant stay, so some requests succeed under any load. They cannot fill the server by themselves.
        while self.size_bytes > MAX_UNFINISHED_BYTES:
            oldest = next(unfinished for unfinished in self._uploads.values() if not unfinished.has_grant)
            self.remove(oldest.channel)
            oldest.channel.reject_body()

    def remove(self, channel: Channel) -> None:
        """Frees the room of a body that is complete, discarded or cancelled. It is idempotent."""
        upload = self._uploads.pop(channel, None)
        if upload is not None:
            self.size_bytes -= upload.size_bytes
            channel.grants.release(upload)
            upload.changed.set()


def no_room_error() -> StatusError:
    """Returns the error for a body that was rejected. client-go sends such a request again after a second."""
    return StatusError(429, "TooManyRequests", "Too many requests, please try again later.", {"retryAfterSeconds": 1})


def _too_large_error() -> StatusError:
    return too_large(f"Request entity too large: limit is {MAX_BODY_BYTES}")
