"""Maintenance.Snapshot: streams the store as a bbolt file, followed by its SHA-256.

    request ─▶ the member measures the file ─▶ pieces, each built when the client's buffer has room ─▶ checksum ─▶ end

A download delays compactions only during its first steps, which do not depend on the client. But it keeps its records in
memory, even after a compaction. So it fails if the client reads nothing for MAX_STALL_S.

The pieces have no header; each contains the number of remaining bytes and the file's storage version.

Upstream: server/etcdserver/api/v3rpc/maintenance.go.
"""

from __future__ import annotations

import hashlib
from typing import Final

from kvcluster import pb
from kvcluster.member import Member
from kvcluster.member.backup import STORAGE_VERSION, Backup
from kvcluster.rpc.authorizer import RpcAuthorizer
from kvcluster.rpc.fair import FairQueue
from kvcluster.steps import Steps
from kvcluster.support.encoding.chunking import resize_chunks
from kvcluster.wire import HIGH_WATER_BYTES, ServiceCall, codes

CHUNK_BYTES: Final = 32 * 1024
"""etcd's snapshotSendBufferSize."""
MAX_STALL_S: Final = 30
"""How long a download waits for a client that does not read. It is as long as a member waits for a peer (PeerLimits)."""


class SnapshotService:
    """The downloads of one member."""

    def __init__(self, member: Member, authorizer: RpcAuthorizer, fair_queue: FairQueue) -> None:
        self._member = member
        self._authorizer = authorizer
        self._fair_queue = fair_queue
        self._stalled: dict[SnapshotStream, int] = {}
        """The downloads that wait for their clients, and the tick at which each has begun to wait."""

    def open(self, call: ServiceCall) -> SnapshotStream:
        return SnapshotStream(call, self._member, self._authorizer, self._fair_queue, self._stalled)

    def tick(self) -> None:
        """Fails the downloads that have waited for MAX_STALL_S."""
        member = self._member
        for stream, since_tick in list(self._stalled.items()):
            if (member.now_tick - since_tick) * member.config.tick_ms >= MAX_STALL_S * 1000:
                stream.expire()


class SnapshotStream:
    """The handler of one Snapshot call (implements ServerStreamHandler). It is in `stalled` while it waits for its client."""

    def __init__(
        self,
        call: ServiceCall,
        member: Member,
        authorizer: RpcAuthorizer,
        fair_queue: FairQueue,
        stalled: dict[SnapshotStream, int],
    ) -> None:
        self._call = call
        self._member = member
        self._authorizer = authorizer
        self._fair_queue = fair_queue
        self._stalled = stalled
        self._backup: Backup | None = None
        self._digest = hashlib.sha256()
        self._sent_bytes = 0

    def on_message(self, payload: bytes) -> None:
        self._authorizer.check(self._call, self._authorizer.auth.check_admin, self._begin)

    def _begin(self) -> None:
        member = self._member
        if self._backup is None:  # a second request would leave the first backup open
            self._backup = Backup(member.applier.state, member.applied_index, member.applied_term)
            member.deferred_calls.append(self._enqueue)

    def _enqueue(self) -> None:
        """Queues the next step, so that many downloads together do no more work in a turn than other reads."""
        if self._backup is not None:
            self._fair_queue.run(self._call, self._step(self._backup), None)
        if not self._call.is_active:
            self.on_cancel()

    def _step(self, backup: Backup) -> Steps[None]:
        """Builds and sends the next bytes of the file."""
        config = self._member.config
        has_more = backup.step(config.step_records)
        pieces = list(resize_chunks(backup.chunks, CHUNK_BYTES))
        backup.chunks.clear()
        if has_more and pieces and len(pieces[-1]) < CHUNK_BYTES:  # as in etcd, only the last piece is shorter
            backup.chunks.append(pieces.pop())
        for piece in pieces:
            self._digest.update(piece)
            self._sent_bytes += len(piece)
            self._send(piece, backup.size_bytes - self._sent_bytes)
        if not has_more:
            self._send(self._digest.digest(), 0)
            backup.close()
            self._backup = None
            self._call.finish()
        elif pieces and self._call.buffered_bytes > HIGH_WATER_BYTES:
            self._stalled[self] = self._member.now_tick
        else:
            self._member.deferred_calls.append(self._enqueue)
        yield config.turn_cost // 4  # a step takes some milliseconds, whether it measures the file or sends it

    def _send(self, blob: bytes, remaining_bytes: int) -> None:
        response = pb.SnapshotResponse(blob=blob, remaining_bytes=remaining_bytes, version=STORAGE_VERSION.decode())
        self._call.send(response.SerializeToString())

    def expire(self) -> None:
        """Fails the call, because its client does not read."""
        self.on_cancel()
        self._call.finish(codes.DEADLINE_EXCEEDED, f"the client did not read the snapshot for {MAX_STALL_S} s")

    def on_half_close(self) -> None: ...

    def on_cancel(self) -> None:
        self._stalled.pop(self, None)
        if self._backup is not None:
            self._backup.close()
            self._backup = None

    def on_drain(self) -> None:
        if self._stalled.pop(self, None) is not None:
            self._enqueue()
