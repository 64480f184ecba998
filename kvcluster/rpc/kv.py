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
from kvcluster.auth import AuthInfo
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
    has_filters,
    is_serializable,
    ops,
    parse_put,
    parse_range,
    parse_txn,
)
from kvcluster.rpc.authorizer import RpcAuthorizer
from kvcluster.rpc.decoding import decode_unary
from kvcluster.rpc.fair import KEY_COST, FairQueue
from kvcluster.rpc.quota import PUT_COST_BYTES, Quota, put_cost, txn_cost
from kvcluster.rpc.status import status_of
from kvcluster.timing.histogram import READ_BUCKETS_S, Histogram
from kvcluster.wire import ServiceCall

SMALL_BYTES: Final = 4096
"""Responses up to this size are not charged to the fair queue.

They cost less than 1 % of a turn's budget, and the usual small request avoids the bookkeeping.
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
        if applied.error is None:
            size = len(applied.body)
            if size > SMALL_BYTES:
                self._fair_queue.charge(size)
            call.respond(self._member.header(applied.revision), applied.body)
        else:
            call.fail(*status_of(applied.error))

    def _propose(self, call: ServiceCall, op: int, payload: bytes, request: Any) -> None:
        if self._auth.is_enabled:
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
        if self._auth.is_enabled:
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
        if not isinstance(request, KeyRead):
            try:
                check_range(request)
            except EtcdError as error:
                call.fail(*status_of(error))
                return
        auth = self._auth
        check = (
            (lambda auth_info: auth.check_range(auth_info, request.key, request.range_end)) if auth.is_enabled else None
        )
        cost = partial(self._range_cost, request) if request.range_end else None
        self._read(call, partial(self._respond_range, call, request), request.serializable, check, cost)

    def _respond_range(self, call: ServiceCall, request: KeyRead | pb.RangeRequest) -> None:
        begun_s = perf_counter()
        try:
            revision, pieces = self._member.applier.range_chunks(request)
        except EtcdError as error:
            call.fail(*status_of(error))
            return
        size = 0
        for piece in pieces:
            size += len(piece)
        if request.range_end:
            self.range_times.add(perf_counter() - begun_s)
            self._fair_queue.charge(self._range_cost(request) + size)
        elif size > SMALL_BYTES:
            self._fair_queue.charge(size)
        call.respond(self._member.header(revision), *pieces)

    def _range_cost(self, request: KeyRead | pb.RangeRequest) -> int:
        """Returns the cost of the keys that a read visits.

        A limit reduces it only if nothing is sorted, filtered or read at an old revision.
        """
        is_current = not request.revision
        if request.count_only and is_current:
            return KEY_COST
        count = self._member.store.range(request.key, request.range_end, count_only=True).count
        if request.limit > 0 and is_current and not request.sort_order and not has_filters(request):
            count = min(count, request.limit)
        return KEY_COST * (count + 1)

    def _txn_cost(self, plan: TxnPlan) -> int:
        """Returns the cost of the ranges that a transaction may read, or 0. Consecutive equal ranges count once."""
        cost = 0
        counted = None
        for request in plan.ranges:
            if request != counted:
                cost += self._range_cost(request)
                counted = request
        return cost

    def _read(
        self,
        call: ServiceCall,
        respond: Callable[[], object],
        serializable: bool,
        check: Callable[[AuthInfo], None] | None,
        cost: Callable[[], int] | None = None,
    ) -> None:
        """Runs a read.

        `respond` reads and replies, `check` authorizes at the time of the read, and `cost` estimates the cost of a
        large read for the fair queue.
        """
        if check is not None:
            respond = partial(self._authorizer.check, call, check, respond)
        if serializable:
            self._begin_read(call, respond, cost, None)
        else:
            self._member.read_barrier(partial(self._begin_read, call, respond, cost))

    def _begin_read(
        self, call: ServiceCall, respond: Callable[[], object], cost: Callable[[], int] | None, error: EtcdError | None
    ) -> None:
        """Responds now, or when the fair queue serves this client. `error` is the read barrier's error, if any."""
        if error is not None:
            call.fail(*status_of(error))
        elif cost is not None or self._fair_queue.left <= 0:
            self._fair_queue.run(call, respond, cost or (lambda: KEY_COST))
        else:
            respond()

    def _read_txn(self, call: ServiceCall, plan: TxnPlan) -> None:
        state = self._member.applier.state
        check = (lambda auth_info: check_txn_access(state, auth_info, plan)) if self._auth.is_enabled else None

        def respond() -> None:
            applied = self._member.applier.read_txn(plan)
            self._fair_queue.charge(self._txn_cost(plan))
            self._respond(call, applied)

        self._read(call, respond, is_serializable(plan), check, lambda: self._txn_cost(plan))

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
            self._read_txn(call, plan)
            return
        if not plan.ranges:
            self._propose(call, ops.TXN, payload, plan)
            return
        cost = self._txn_cost(plan)

        def propose() -> None:
            self._fair_queue.charge(cost)
            self._propose(call, ops.TXN, payload, plan)

        self._fair_queue.run(call, propose, lambda: cost)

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
