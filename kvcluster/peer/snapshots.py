"""Transfers a snapshot in chunks, between the other messages of a peer connection (protocol.py).

    dialer   → BEGIN   kind u8, size of the data u64, the SNAP message without its data
    dialer   → CHUNK   kind u8, the next bytes of the data
    acceptor → ACK     when its member has consumed a chunk

At most WINDOW_CHUNKS are unacknowledged. That bounds the memory of both sides, and the data that a heartbeat waits behind. A
BEGIN or the end of the connection aborts an unfinished transfer; Raft then sends another snapshot if one is still needed.

Upstream: server/etcdserver/api/rafthttp/snapshot_sender.go, which uses an HTTP request of its own.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from struct import Struct

from kvcluster.member import IncomingSnapshot, decode_peer_message, encode_peer_message
from kvcluster.peer.protocol import LENGTH
from kvcluster.raft import Message, MessageType, chunks_of
from kvcluster.support.concurrency.tasks import Tasks
from kvcluster.support.encoding.chunking import resize_chunks
from kvcluster.support.timing import unpatched

log = logging.getLogger(__name__)

# The kinds of messages that follow those in member/peer_messages.py.
BEGIN = 3
CHUNK = 4

CHUNK_BYTES = 256 << 10
"""The size of a chunk. One is sent in each turn of the event loop; with the smallest records, that takes some milliseconds."""

WINDOW_CHUNKS = 16
"""The limit on unacknowledged chunks, which is part of the protocol. It allows 80 MB/s with a round trip of 50 ms."""

_BEGIN = Struct(">BQ")


class SnapshotSender:
    """Sends the snapshots of one connection, one at a time.

    Args:
        write: Writes to the connection. Returns False if it has dropped the bytes.
        abort: Closes the connection, which tells the receiver that the transfer has failed.
        stall_s: A transfer fails after this time without an acknowledgment.
    """

    def __init__(self, write: Callable[[list[bytes]], bool], abort: Callable[[], object], stall_s: float) -> None:
        self._write = write
        self._abort = abort
        self._stall_s = stall_s
        self._window = asyncio.Semaphore(WINDOW_CHUNKS)
        self._tasks = Tasks(on_failure=lambda error: abort())

    def start(self, message: Message) -> bool:
        """Starts the transfer of a SNAP message, in place of the current one. Returns False if the message was dropped."""
        snapshot = message.snapshot
        assert snapshot is not None
        without_data = message._replace(snapshot=snapshot._replace(data=b""))
        if not self._write_message(_BEGIN.pack(BEGIN, snapshot.size_bytes), encode_peer_message(without_data)):
            return False
        self.cancel()
        self._tasks.start(self._send_chunks(message), f"snapshot to {message.to:x}")
        return True

    def on_acknowledged(self) -> None:
        self._window.release()

    def cancel(self) -> None:
        """Stops the current transfer, if there is one."""
        self._tasks.cancel()

    async def _send_chunks(self, message: Message) -> None:
        assert message.snapshot is not None
        try:
            for chunk in resize_chunks(chunks_of(message.snapshot.data), CHUNK_BYTES):
                async with asyncio.timeout(self._stall_s):
                    await self._window.acquire()
                if not self._write_message(bytes([CHUNK]), chunk):
                    raise ConnectionError("the connection is closed or congested")
                await unpatched.sleep(0)  # lets the event loop serve others while the window is open
        except OSError as error:  # includes the timeout, and a snapshot file that cannot be read
            log.warning("failed to send a snapshot to member %x: %r", message.to, error)
            self._abort()

    def _write_message(self, header: bytes, body: bytes) -> bool:
        return self._write([LENGTH.pack(len(header) + len(body)), header, body])


class SnapshotAcceptor:
    """Receives the snapshots of one connection. `send_ack` writes an ACK."""

    def __init__(self, send_ack: Callable[[], object]) -> None:
        self._send_ack = send_ack
        self._unacknowledged = 0
        self._incoming: IncomingSnapshot | None = None

    def on_begin(self, data: bytes) -> Message:
        """Returns the SNAP message of a BEGIN, with an IncomingSnapshot as its data. Raises ValueError if it is invalid."""
        message = decode_peer_message(data[_BEGIN.size :])
        if not isinstance(message, Message) or message.type is not MessageType.SNAP or message.snapshot is None:
            raise ValueError("a transfer begins without a snapshot")
        self.abort()
        _, size_bytes = _BEGIN.unpack_from(data)
        self._incoming = IncomingSnapshot(size_bytes, self._acknowledge)
        return message._replace(snapshot=message.snapshot._replace(data=self._incoming))

    def on_chunk(self, data: bytes) -> bool:
        """Queues a CHUNK for the member, and returns whether it is the last one. Raises ValueError if it is invalid."""
        chunk = data[1:]
        if self._incoming is None:
            raise ValueError("a chunk without a snapshot")
        if self._unacknowledged >= WINDOW_CHUNKS or not 0 < len(chunk) <= CHUNK_BYTES:
            raise ValueError("a chunk of a snapshot is empty, or exceeds the window")
        self._unacknowledged += 1
        self._incoming.add(chunk)
        return not self._incoming.missing_bytes

    def abort(self) -> None:
        """Discards an unfinished snapshot. The member can still use one that has arrived completely."""
        if self._incoming is not None and self._incoming.missing_bytes:
            self._incoming.discard()
        self._incoming = None

    def _acknowledge(self) -> None:
        self._unacknowledged -= 1
        self._send_ack()
