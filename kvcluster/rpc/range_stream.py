"""KV.RangeStream (etcd 3.7): streams a Range response in chunks at one revision, with bounded memory.

    barrier ─▶ pin the revision ─▶ chunk, chunk, …  until the client's buffer is full ─▶ header, more, count ─▶ end

The first chunk has FIRST_KEYS keys; later ones grow or shrink towards half of the largest request size. If the revision is
compacted before the end, the stream fails with CompactedError.
"""

from __future__ import annotations

from typing import Final

from kvcluster import pb
from kvcluster.errors import EtcdError, NoLeaderError
from kvcluster.member import Member, check_range, has_filters
from kvcluster.rpc.authorizer import RpcAuthorizer
from kvcluster.rpc.decoding import decode, is_required_leader_missing
from kvcluster.rpc.fair import KEY_COST, FairQueue
from kvcluster.rpc.status import status_of
from kvcluster.wire import HIGH_WATER_BYTES, ServiceCall, codes

FIRST_KEYS: Final = 10
"""etcd's initialStreamChunkLimit. It is small, because the size of the values is not known yet."""
MAX_KEYS: Final = 10_000
"""Chunks of tiny values stop growing here, because a chunk is read without a break."""


class RangeStream:
    """The handler of one RangeStream call (implements ServerStreamHandler)."""

    def __init__(self, call: ServiceCall, member: Member, authorizer: RpcAuthorizer, fair_queue: FairQueue) -> None:
        self._call = call
        self._member = member
        self._authorizer = authorizer
        self._fair_queue = fair_queue
        self._request: pb.RangeRequest | None = None
        self._key = b""
        self._remaining = 0
        self._count = 0
        self._chunk_keys = FIRST_KEYS
        self._is_reading = False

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
        rejection = _unsupported_reason(request)
        if rejection:
            self._call.finish(codes.UNIMPLEMENTED, rejection)
        elif request.serializable:
            self._begin(request, None)
        else:
            self._member.read_barrier(lambda error: self._begin(request, error))

    def _begin(self, request: pb.RangeRequest, error: EtcdError | None) -> None:
        if error is not None:
            self._call.finish(*status_of(error))
        else:
            self._authorizer.check(
                self._call,
                lambda auth_info: self._authorizer.auth.check_range(auth_info, request.key, request.range_end),
                lambda: self._fair_queue.run(self._call, lambda: self._start(request)),
            )

    def _start(self, request: pb.RangeRequest) -> None:
        """Pins the revision and starts reading."""
        store = self._member.store
        self._request = request
        self._key = request.key
        self._remaining = max(request.limit, 0)
        try:
            self._count = store.range(request.key, request.range_end, revision=request.revision, count_only=True).count
        except EtcdError as error:
            self._call.finish(*status_of(error))
            return
        if request.revision <= 0:
            request.revision = store.revision
        if request.count_only:
            self._finish(False)
        else:
            self._is_reading = True
            self._read()

    def _read(self) -> None:
        """Sends chunks until the client's buffer is full; `on_drain` continues."""
        request = self._request
        assert request is not None
        while self._is_reading and self._call.is_active and self._call.buffered_bytes <= HIGH_WATER_BYTES:
            wanted = min(self._chunk_keys, self._remaining) if self._remaining else self._chunk_keys
            chunk = pb.RangeRequest(
                key=self._key, range_end=request.range_end, revision=request.revision, limit=wanted,
                keys_only=request.keys_only,
            )  # fmt: skip
            applied = self._member.applier.range(chunk)
            if applied.error is not None:
                self._is_reading = False
                self._call.finish(*status_of(applied.error))
                return
            self._fair_queue.charge(KEY_COST * wanted + len(applied.body))
            self._send(pb.RangeResponse.FromString(applied.body), len(applied.body))

    def _send(self, page: pb.RangeResponse, size_bytes: int) -> None:
        target_bytes = self._member.config.max_request_bytes // 2
        if size_bytes > target_bytes:
            self._chunk_keys = max(self._chunk_keys // 2, 1)
        elif size_bytes * 2 <= target_bytes:
            self._chunk_keys = min(self._chunk_keys * 2, MAX_KEYS)
        if self._remaining:
            self._remaining -= len(page.kvs)
        is_last = not page.more or (not self._remaining and self._request is not None and self._request.limit > 0)
        if page.kvs:
            self._key = page.kvs[-1].key + b"\x00"
            message = pb.RangeStreamResponse(range_response=pb.RangeResponse(kvs=page.kvs))
            self._call.send(message.SerializeToString())
        if is_last:
            self._finish(page.more)

    def _finish(self, more: bool) -> None:
        """Sends the last chunk, with the fields that concern the whole response; its revision is the store's, as in etcd."""
        self._is_reading = False
        member = self._member
        response = pb.RangeResponse(more=more, count=self._count)
        response.MergeFromString(member.header(member.store.revision))
        self._call.send(pb.RangeStreamResponse(range_response=response).SerializeToString())
        self._call.finish()

    def on_half_close(self) -> None: ...

    def on_cancel(self) -> None:
        self._is_reading = False

    def on_drain(self) -> None:
        if self._is_reading:
            self._read()


def _unsupported_reason(request: pb.RangeRequest) -> str:
    """Returns etcd's error message if the request cannot be streamed, or an empty string."""
    if request.sort_target != pb.RangeRequest.KEY or request.sort_order == pb.RangeRequest.DESCEND:
        return "RangeStream does not support custom sort orders"
    if has_filters(request):
        return "RangeStream does not support revision filters"
    return ""
