"""The KV service: Range, Put, DeleteRange, Txn, Compact.

A response consists of the member's header for the revision and the body that kvcluster.apply encoded. Writes go through
the log; reads wait for a read barrier, unless the client requests a serializable read.

Upstream: server/etcdserver/api/v3rpc/key.go.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from time import perf_counter
from typing import Any, Final

from kvcluster import pb
from kvcluster.errors import EtcdError
from kvcluster.member import (
    Applied,
    KeyRead,
    Member,
    TxnPlan,
    check_delete_range,
    check_put,
    check_range,
    check_txn,
    check_txn_access,
    is_serializable,
    ops,
    parse_put,
    parse_range,
    parse_txn,
    scan_limit,
)
from kvcluster.rpc.authorizer import RpcAuthorizer
from kvcluster.rpc.decoding import decode_unary
from kvcluster.rpc.fair import FEW_KEYS, FairQueue
from kvcluster.rpc.quota import PUT_COST_BYTES, Quota, put_cost, txn_cost
from kvcluster.rpc.status import status_of
from kvcluster.steps import RECORD_COST, Steps
from kvcluster.support.timing.histogram import READ_BUCKETS_S, Histogram
from kvcluster.wire import ServiceCall

SMALL_BYTES: Final = 4096
"""Responses up to this size are not charged to the fair queue.

They cost less than 1 % of a turn's budget, and the usual small request avoids the bookkeeping.
"""
RESERVED_KEY_BYTES: Final = 64 * 1024
"""The room that a write reserves for each key that it reads.

Values must be sixteen times as large, 1 MiB, before the responses can overrun a connection (wire/backlog.py).
"""


class KvService:
    """The handlers of the KV RPCs. `max_txn_ops` is etcd's --max-txn-ops; `range_times` records multi-key reads."""

    __slots__ = ("range_times", "_member", "_auth", "_authorizer", "_max_txn_ops", "_quota", "_fair_queue")

    def __init__(
        self, member: Member, authorizer: RpcAuthorizer, max_txn_ops: int, quota: Quota, fair_queue: FairQueue
    ) -> None:
        """Creates the service. `fair_queue` queues range reads and the transactions that contain them."""
        self._member = member
        self._auth = member.auth
        self._authorizer = authorizer
        self._max_txn_ops = max_txn_ops
        self._quota = quota
        self._fair_queue = fair_queue
        self.range_times = Histogram(READ_BUCKETS_S)

    def _respond(self, call: ServiceCall, applied: Applied) -> None:
        """Responds to a write."""
        if applied.error is not None or applied.tail:
            self._authorizer.respond(call, applied)
            return
        size = len(applied.body)
        if size > SMALL_BYTES:
            self._fair_queue.charge(size)
        call.respond(self._member.header(applied.revision), applied.body)

    def _propose(self, call: ServiceCall, op: int, payload: bytes, request: Any) -> None:
        if self._auth.is_enabled or not self._member.leader:
            self._authorizer.propose(call, op, payload, partial(self._respond, call), request)
        else:  # inlined from RpcAuthorizer.propose, to save a call
            self._member.propose(op, payload, partial(self._respond, call), request)

    def put(self, call: ServiceCall, payload: bytes) -> None:
        request = decode_unary(parse_put, payload, call, self._member)
        if request is None:
            return
        quota = self._quota
        quota.allowance_bytes -= len(payload) + PUT_COST_BYTES
        if quota.allowance_bytes < 0 and quota.is_exceeded_by(put_cost(request)):
            quota.reject(call, ops.PUT, request)
            return
        try:
            check_put(request)
        except EtcdError as error:
            call.fail(*status_of(error))
            return
        if self._auth.is_enabled or not self._member.leader:
            self._propose(call, ops.PUT, payload, request)
        else:  # inlined from RpcAuthorizer.propose, to save a call
            self._member.propose(ops.PUT, payload, partial(self._respond, call), request)

    def delete_range(self, call: ServiceCall, payload: bytes) -> None:
        request = decode_unary(pb.DeleteRangeRequest.FromString, payload, call, self._member)
        if request is None:
            return
        try:
            check_delete_range(request)
        except EtcdError as error:
            call.fail(*status_of(error))
            return
        self._propose(call, ops.DELETE_RANGE, payload, request)

    def range(self, call: ServiceCall, payload: bytes) -> None:
        request = decode_unary(parse_range, payload, call, self._member)
        if request is None:
            return
        if isinstance(request, KeyRead):
            if request.serializable:
                self._read_key(call, request, None)
            else:
                self._member.read_barrier(partial(self._read_key, call, request))
            return
        try:
            check_range(request)
        except EtcdError as error:
            call.fail(*status_of(error))
            return
        self._read(call, self._range_steps(call, request), partial(self._range_keys, request), request.serializable)

    def _read_key(self, call: ServiceCall, request: KeyRead, error: EtcdError | None) -> None:
        """The fast path for the newest version of one key. `error` is the read barrier's error, if any."""
        if error is not None or self._fair_queue.left <= 0:
            self._enqueue(call, self._range_steps(call, request), lambda: 1, error)
        elif self._auth.is_enabled:
            check = partial(self._auth.check_range, key=request.key)
            self._authorizer.check(call, check, partial(self._respond_key, call, request.key))
        else:
            self._respond_key(call, request.key)

    def _respond_key(self, call: ServiceCall, key: bytes) -> None:
        member = self._member
        pieces = member.applier.get(key)
        if len(pieces) > 1:  # a large value is a piece of its own
            self._fair_queue.charge(sum(map(len, pieces)))
        call.respond(member.header(member.store.revision), *pieces)

    def _read(
        self, call: ServiceCall, steps: Steps[None], estimate_keys: Callable[[], int], serializable: bool
    ) -> None:
        """Runs a read through the fair queue, after a read barrier unless it is serializable."""
        if serializable:
            self._enqueue(call, steps, estimate_keys, None)
        else:
            self._member.read_barrier(partial(self._enqueue, call, steps, estimate_keys))

    def _enqueue(
        self, call: ServiceCall, steps: Steps[None], estimate_keys: Callable[[], int], error: EtcdError | None
    ) -> None:
        if error is not None:
            call.fail(*status_of(error))
        elif self._auth.is_enabled:  # this member may have to wait for the token
            self._authorizer.resolve(call, lambda auth_info: self._fair_queue.run(call, steps, estimate_keys))
        else:
            self._fair_queue.run(call, steps, estimate_keys)

    def _range_steps(self, call: ServiceCall, request: KeyRead | pb.RangeRequest) -> Steps[None]:
        if self._auth.is_enabled:
            self._auth.check_range(self._authorizer.get_auth_info(call), request.key, request.range_end)
        begun_s = perf_counter()
        applied = yield from self._member.applier.range(request)
        if request.range_end and applied.error is None:
            self.range_times.add(perf_counter() - begun_s)
        self._authorizer.respond(call, applied)

    def _read_txn_steps(self, call: ServiceCall, plan: TxnPlan) -> Steps[None]:
        applier = self._member.applier
        if self._auth.is_enabled:
            check_txn_access(applier.state, self._authorizer.get_auth_info(call), plan)
        applied = yield from applier.read_txn(plan)
        self._authorizer.respond(call, applied)

    def _propose_txn_steps(self, call: ServiceCall, payload: bytes, plan: TxnPlan, key_count: int) -> Steps[None]:
        """Proposes a transaction that also reads ranges. The reads are charged now, so that the client's next ones wait."""
        call.reserve_room(RESERVED_KEY_BYTES * key_count)
        self._propose(call, ops.TXN, payload, plan)
        yield RECORD_COST * key_count

    def _range_keys(self, request: pb.RangeRequest) -> int:
        """Estimates the number of keys that a read visits."""
        if not request.range_end or (request.count_only and request.revision <= 0):
            return 1
        count = self._member.store.estimate_keys(request.key, request.range_end, request.revision)
        return min(count, scan_limit(request) or count)

    def _txn_keys(self, plan: TxnPlan) -> int:
        """Estimates the number of keys that a transaction reads, as far as the fair queue needs to know it."""
        store = self._member.store
        count = 1
        for compare in plan.compares:
            if compare.range_end:
                count += store.estimate_keys(compare.key, compare.range_end)
        counted = None
        for request in plan.ranges:
            if RECORD_COST * count > self._member.config.turn_cost:
                break
            if request != counted:  # a lock has the same range in both branches
                count += self._range_keys(request)
                counted = request
        return count

    def txn(self, call: ServiceCall, payload: bytes) -> None:
        plan = decode_unary(parse_txn, payload, call, self._member)
        if plan is None:
            return
        if not plan.is_swap or self._max_txn_ops < 1:
            try:
                check_txn(plan, self._max_txn_ops)
            except EtcdError as error:
                call.fail(*status_of(error))
                return
        quota = self._quota
        quota.allowance_bytes -= len(payload) + PUT_COST_BYTES * (len(plan.success) + len(plan.failure))
        if (quota.allowance_bytes < 0 or plan.has_nested) and quota.is_exceeded_by(txn_cost(plan)):
            quota.reject(call, ops.TXN, plan)
            return
        if not plan.writes and not plan.has_nested:  # as in etcd, a nested transaction counts as a write
            call.mark_read_only()
            self._read(call, self._read_txn_steps(call, plan), partial(self._txn_keys, plan), is_serializable(plan))
        elif plan.ranges:
            key_count = self._txn_keys(plan)
            if key_count <= FEW_KEYS:  # for example the keys of a lock
                self._propose(call, ops.TXN, payload, plan)
            else:
                self._fair_queue.run(call, self._propose_txn_steps(call, payload, plan, key_count), lambda: key_count)
        else:
            self._propose(call, ops.TXN, payload, plan)

    def compact(self, call: ServiceCall, payload: bytes) -> None:
        request = decode_unary(pb.CompactionRequest.FromString, payload, call, self._member)
        if request is None:
            return

        def done(applied: Applied) -> None:
            if applied.error is None and request.physical:
                self._member.when_compacted(lambda freed: self._respond(call, freed))
            else:
                self._respond(call, applied)

        self._authorizer.propose(call, ops.COMPACT, payload, done, request)
