"""Maintenance.Snapshot: streams the store as a bbolt file, followed by its SHA-256.

    request ─▶ the member builds the file in the background ─▶ pieces, until the client's buffer is full ─▶ checksum ─▶ end

The pieces have no header; each contains the number of remaining bytes and the file's storage version.

Upstream: server/etcdserver/api/v3rpc/maintenance.go.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from typing import Final

from kvcluster import pb
from kvcluster.member import Backup, Member
from kvcluster.rpc.authorizer import RpcAuthorizer
from kvcluster.rpc.version import CLUSTER_VERSION
from kvcluster.wire import HIGH_WATER_BYTES, ServiceCall

CHUNK_BYTES: Final = 32 * 1024
"""etcd's snapshotSendBufferSize."""
STEP_ITEMS: Final = 1000
"""Number of items written in one background step: some milliseconds."""


class SnapshotStream:
    """The handler of one Snapshot call (implements ServerStreamHandler)."""

    def __init__(self, call: ServiceCall, member: Member, authorizer: RpcAuthorizer) -> None:
        self._call = call
        self._member = member
        self._authorizer = authorizer
        self._backup: Backup | None = None
        self._pieces: Iterator[bytes] | None = None
        self._left_bytes = 0

    def on_message(self, payload: bytes) -> None:
        self._authorizer.check(self._call, self._authorizer.auth.check_admin, self._begin)

    def _begin(self) -> None:
        member = self._member
        self._backup = Backup(member.applier.state, member.applied_index, member.applied_term)
        member.deferred_calls.append(self._write)

    def _write(self) -> None:
        """Writes the next items of the file in the background, and starts sending once the file is complete."""
        backup = self._backup
        if backup is None:  # the client has cancelled the call
            return
        if backup.step(STEP_ITEMS):
            self._member.deferred_calls.append(self._write)
            return
        self._left_bytes = backup.size_bytes
        self._pieces = _pieces(backup.chunks)
        self._send()

    def _send(self) -> None:
        while self._pieces is not None and self._call.is_active and self._call.buffered_bytes <= HIGH_WATER_BYTES:
            piece = next(self._pieces, None)
            if piece is None:
                self._pieces = self._backup = None
                self._call.finish()
                return
            self._left_bytes = max(self._left_bytes - len(piece), 0)
            response = pb.SnapshotResponse(blob=piece, remaining_bytes=self._left_bytes, version=CLUSTER_VERSION)
            self._call.send(response.SerializeToString())

    def on_half_close(self) -> None: ...

    def on_cancel(self) -> None:
        self._pieces = None
        if self._backup is not None:
            self._backup.close()
            self._backup = None

    def on_drain(self) -> None:
        self._send()


def _pieces(chunks: list[bytes]) -> Iterator[bytes]:
    """Yields the file in pieces of CHUNK_BYTES, then its checksum."""
    digest = hashlib.sha256()
    buffer: list[bytes] = []
    size = 0
    for chunk in chunks:
        digest.update(chunk)
        buffer.append(chunk)
        size += len(chunk)
        if size >= CHUNK_BYTES:
            data = b"".join(buffer)
            end = size - size % CHUNK_BYTES
            for offset in range(0, end, CHUNK_BYTES):
                yield data[offset : offset + CHUNK_BYTES]
            buffer, size = [data[end:]], size - end
    if size:
        yield b"".join(buffer)
    yield digest.digest()
