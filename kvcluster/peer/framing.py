"""Splits the bytes of a peer connection into its length-prefixed messages (protocol.py)."""

from __future__ import annotations

from collections.abc import Iterator

from kvcluster.peer.protocol import LENGTH

CHUNK_BYTES = 8 << 20
"""A larger message is kept in chunks of this size, because joining them would stall the member.

Such a message is the snapshot of a member that speaks version 2 of the protocol. Copying one chunk takes some milliseconds.
"""


class MessageSplitter:
    """The state of one connection. A message of more than `max_message_bytes` is an error."""

    def __init__(self, max_message_bytes: int) -> None:
        self._max_message_bytes = max_message_bytes
        self._buffer = bytearray()
        self._chunks: list[bytes] = []
        self._missing_bytes: int | None = None
        """The size of the current message without `_chunks`. None before its length has arrived."""

    def split(self, data: bytes) -> Iterator[list[bytes]]:
        """Yields the chunks of each message that `data` completes. Raises ValueError for one that is too large."""
        buffer = self._buffer
        buffer += data
        while True:
            if self._missing_bytes is None:
                if len(buffer) < LENGTH.size:
                    return
                (length,) = LENGTH.unpack_from(buffer)
                if length > self._max_message_bytes:
                    raise ValueError(f"a message of {length} bytes")
                self._missing_bytes = length
                del buffer[: LENGTH.size]
            size = min(self._missing_bytes, CHUNK_BYTES)
            if len(buffer) < size:
                return
            self._chunks.append(buffer.take_bytes(size))
            self._missing_bytes -= size
            if not self._missing_bytes:
                chunks, self._chunks, self._missing_bytes = self._chunks, [], None
                yield chunks
