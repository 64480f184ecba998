"""KV.RangeStream (etcd 3.7): streams a Range response in chunks at one revision, with bounded memory.

    barrier ─▶ pin a view, count ─▶ chunk, chunk, …  whenever the client's buffer has room ─▶ chunk with header, more, count

The header has the revision of the store at the start, so a watch from the next revision misses nothing. The first chunk has
FIRST_KEYS keys; later ones grow or shrink toward the largest request size.

A compaction does not disturb a stream whose client reads. But the stream keeps the compacted records in memory, so from then on
it waits for its client only for MAX_STALL_S in total. Then it fails with CompactedError, as etcd's stream does at once.

If any user, role or permission changes while the stream of a user runs, the stream fails with AuthOldRevisionError, as in etcd.
etcd sends all remaining chunks before that error; this stream sends no further chunk.

Upstream: rangeStream and doSerialize in server/etcdserver/v3_server.go.
"""

from __future__ import annotations

from typing import Final

from kvcluster import pb
from kvcluster.auth import SYSTEM, AuthInfo
from kvcluster.errors import AuthOldRevisionError, CompactedError, EtcdError, NoLeaderError
from kvcluster.member import Member, check_range, has_filters, omits_leases, range_totals
from kvcluster.mvcc import ReadView, encode_pairs
from kvcluster.rpc.authorizer import RpcAuthorizer
from kvcluster.rpc.decoding import decode, is_required_leader_missing
from kvcluster.rpc.fair import FairQueue
from kvcluster.rpc.status import status_of
from kvcluster.steps import Steps
from kvcluster.support.encoding.varints import encode_varint
from kvcluster.wire import HIGH_WATER_BYTES, ServiceCall, codes

FIRST_KEYS: Final = 10
"""etcd's initialStreamChunkLimit. It is small, because the size of the values is not known yet."""
MAX_STALL_S: Final = 10
"""How long a stream may wait for its client while it holds back a compaction.

It is long enough for a pause of the client's garbage collector, and short against the five minutes between the compactions of
Kubernetes. A request for a physical compaction may have to wait this long.
"""


class RangeStreams:
    """The RangeStream calls of a member. Call `tick` with every tick of the member."""

    def __init__(self, member: Member, authorizer: RpcAuthorizer, fair_queue: FairQueue) -> None:
        self.member = member
        self.authorizer = authorizer
        self.fair_queue = fair_queue
        self.pinned: dict[RangeStream, ReadView] = {}
        """The streams that have started, with their views."""

    def open(self, call: ServiceCall) -> RangeStream:
        return RangeStream(call, self)

    def tick(self) -> None:
        for stream, view in list(self.pinned.items()):
            stream.tick(view)


class RangeStream:
    """The handler of one RangeStream call (implements ServerStreamHandler)."""

    def __init__(self, call: ServiceCall, streams: RangeStreams) -> None:
        self._call = call
        self._streams = streams
        self._member = streams.member
        self._request = pb.RangeRequest()
        self._next_key = b""
        self._unsent_keys = 0
        self._totals = b""
        """The encoded fields `more` and `count` of the last chunk."""
        self._chunk_keys = FIRST_KEYS
        self._is_stalled = False
        self._stalled_ticks = 0
        self._auth_revision: int | None = None
        """The auth revision at which the user was authorized. None without authentication, and for the server itself."""

    def on_message(self, payload: bytes) -> None:
        request = decode(pb.RangeRequest, payload, self._call)
        if request is None:
            return
        if is_required_leader_missing(self._call, self._member):
            self._call.finish(*status_of(NoLeaderError()))
            return
        try:
            check_range(request)
        except EtcdError as error:
            self._call.finish(*status_of(error))
            return
        self._request = request
        rejection = _unsupported_reason(request)
        if rejection:
            self._call.finish(codes.UNIMPLEMENTED, rejection)
        elif request.serializable:
            self._authorize(None)
        else:
            self._member.read_barrier(self._authorize)

    def _authorize(self, error: EtcdError | None) -> None:
        if error is not None:
            self._call.finish(*status_of(error))
            return
        self._streams.authorizer.check(self._call, self._check_permission, self._start)

    def _check_permission(self, auth_info: AuthInfo) -> None:
        auth = self._member.auth
        auth.check_range(auth_info, self._request.key, self._request.range_end)
        if auth_info != SYSTEM:
            self._auth_revision = auth.revision

    def _start(self) -> None:
        """Fixes the revision of the stream."""
        if not self._call.is_active:
            return
        view = self._member.store.view()
        try:
            view.pin(view.resolve(self._request.revision))
        except EtcdError as error:
            if (outcomes := self._member.outcomes) is not None:
                request = self._request
                outcomes.add_rejection("RangeStream", error, request.key, request.range_end, revision=request.revision)
            self._call.finish(*status_of(error))
            return
        self._streams.pinned[self] = view
        self._streams.fair_queue.run(self._call, self._count(view), None)

    def _count(self, view: ReadView) -> Steps[None]:
        """Counts the keys first, which tells the stream which chunk is its last."""
        request = self._request
        count = yield from view.count(request.key, request.range_end, request.revision)
        if not count and self._member.outcomes is not None:
            self._member.outcomes.add_empty_range(request.key, request.range_end, request.revision, request.count_only)
        more = not request.count_only and 0 < request.limit < count
        if not request.count_only:
            self._unsent_keys = request.limit if more else count
        self._totals = range_totals(count, more)
        self._next_key = request.key
        self._member.deferred_calls.append(self._continue)

    def _continue(self) -> None:
        """Queues the next chunk, or waits for `on_drain` if the client's buffer is full."""
        view = self._streams.pinned.get(self)
        self._is_stalled = self._call.buffered_bytes > HIGH_WATER_BYTES
        if view is not None and not self._is_stalled:
            self._streams.fair_queue.run(self._call, self._send_chunk(view), None)

    def _send_chunk(self, view: ReadView) -> Steps[None]:
        request = self._request
        self._member.applier.state.range_count += 1
        pieces: list[bytes] = []
        if self._unsent_keys:
            key_count = min(self._chunk_keys, self._unsent_keys)
            cursor = view.cursor(self._next_key, request.range_end, request.revision, key_count)
            while not cursor.is_done:
                kvs = cursor.read()
                encoded = encode_pairs(kvs, keys_only=request.keys_only, with_lease=not omits_leases(request))
                pieces += encoded
                if kvs:
                    self._next_key = kvs[-1].key + b"\0"
                yield cursor.cost + sum(map(len, encoded))
            assert cursor.count == key_count, "the view changed since it was counted"
            self._unsent_keys -= key_count

        if self._auth_revision not in (None, self._member.auth.revision):
            self._unpin()
            self._call.finish(*status_of(AuthOldRevisionError()))
            return

        is_last = not self._unsent_keys
        if is_last:
            pieces = [self._member.header(view.revision), *pieces, self._totals]
        size_bytes = sum(map(len, pieces))
        self._call.send(b"\x0a" + encode_varint(size_bytes), *pieces)  # RangeStreamResponse: 1 range_response
        if is_last:
            self._unpin()
            self._call.finish()
            return

        # etcd's adjustChunkLimit.
        target_bytes = self._member.config.max_request_bytes
        if size_bytes < target_bytes // 2:
            self._chunk_keys *= 2
        elif size_bytes > target_bytes * 2:
            self._chunk_keys = max(self._chunk_keys // 2, 1)
        self._member.deferred_calls.append(self._continue)

    def tick(self, view: ReadView) -> None:
        """Fails the stream if it has held back a compaction for too long."""
        store = self._member.store
        if self._is_stalled and store.is_held_back_by(view):
            self._stalled_ticks += 1
            if self._stalled_ticks * self._member.config.tick_ms >= MAX_STALL_S * 1000:
                self._call.finish(*status_of(CompactedError(compact_revision=store.compacted_revision)))
        if not self._call.is_active:  # also if the fair queue has failed the call
            self._unpin()

    def _unpin(self) -> None:
        view = self._streams.pinned.pop(self, None)
        if view is not None:
            view.unpin()

    def on_half_close(self) -> None: ...

    def on_cancel(self) -> None:
        self._unpin()

    def on_drain(self) -> None:
        if self._is_stalled:
            self._continue()


def _unsupported_reason(request: pb.RangeRequest) -> str:
    """Returns etcd's error message if the request cannot be streamed, or an empty string."""
    if request.sort_target != pb.RangeRequest.KEY or request.sort_order == pb.RangeRequest.DESCEND:
        return "RangeStream does not support custom sort orders"
    if has_filters(request):
        return "RangeStream does not support revision filters"
    return ""
