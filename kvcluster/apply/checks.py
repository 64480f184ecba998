"""Validates requests before they are proposed, with etcd's errors in etcd's order.

Each function raises an EtcdError or returns. The checks do not depend on the store's content.

Upstream: server/etcdserver/api/v3rpc/key.go.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Collection
from itertools import accumulate
from typing import Final

from kvcluster import pb
from kvcluster.apply.requests import KeyRead, PutFields
from kvcluster.apply.txn_plan import DELETE_RANGE, PUT, RANGE, TXN, Op, TxnPlan
from kvcluster.errors import (
    DuplicateKeyError,
    EmptyKeyError,
    InvalidSortOptionError,
    KeyNotFoundError,
    LeaseProvidedError,
    TooManyOpsError,
    ValueProvidedError,
)

Interval = tuple[bytes, bytes]
"""A half-open key interval: [begin, end)."""


_MAX_SORT_ORDER: Final = int(pb.RangeRequest.DESCEND)
_MAX_SORT_TARGET: Final = int(pb.RangeRequest.VALUE)


def check_range(request: KeyRead | pb.RangeRequest) -> None:
    if isinstance(request, KeyRead):
        return
    if not request.key:
        raise EmptyKeyError
    if not (0 <= request.sort_order <= _MAX_SORT_ORDER and 0 <= request.sort_target <= _MAX_SORT_TARGET):
        raise InvalidSortOptionError


def check_put(request: PutFields) -> None:
    key, value, lease, _, ignore_value, ignore_lease = request
    if not key:
        raise EmptyKeyError
    if ignore_value and value:
        raise ValueProvidedError
    if ignore_lease and lease:
        raise LeaseProvidedError


def check_delete_range(request: pb.DeleteRangeRequest) -> None:
    if not request.key:
        raise EmptyKeyError


MAX_TXN_OPS: Final = 128
"""etcd's --max-txn-ops. A transaction with more operations is rejected."""


def check_txn(plan: TxnPlan, max_ops: int) -> None:
    """Validates operation counts and keys, then rejects duplicate writes. Nested transactions share `max_ops`."""
    _check_ops(plan, max_ops)
    if plan.writes > 1:
        _check_overlaps(plan.success)
        _check_overlaps(plan.failure)


def _check_ops(plan: TxnPlan, max_ops: int) -> None:
    compares = plan.compares
    success = plan.success
    failure = plan.failure
    count = max(len(compares), len(success), len(failure))
    if count > max_ops:
        raise TooManyOpsError
    for compare in compares:
        if not compare.key:
            raise EmptyKeyError
    for kind, request in success + failure:
        if kind == PUT:
            check_put(request)
        elif kind == RANGE:
            check_range(request)
        elif kind == DELETE_RANGE:
            check_delete_range(request)
        elif kind == TXN:
            _check_ops(request, max_ops - count)
        else:
            raise KeyNotFoundError  # an empty oneof; etcd returns this message


class _Deletes:
    """A set of deleted key ranges. Lookups use binary search, because a request may contain tens of thousands."""

    __slots__ = ("intervals", "_begins", "_furthest_ends")

    def __init__(self, intervals: list[Interval]) -> None:
        self.intervals = intervals
        self._begins: list[bytes] | None = None
        self._furthest_ends: list[bytes] = []

    def add(self, intervals: list[Interval]) -> None:
        if intervals:
            self.intervals += intervals
            self._begins = None

    def contains_any(self, keys: Collection[bytes]) -> bool:
        """Whether a key is in a deleted range: the ranges that begin at or before it are checked by their greatest end."""
        if not self.intervals or not keys:
            return False
        if self._begins is None:
            self.intervals.sort()
            self._begins = [begin for begin, _ in self.intervals]
            self._furthest_ends = list(accumulate((end for _, end in self.intervals), max))
        for key in keys:
            at = bisect_right(self._begins, key)
            if at > 0 and self._furthest_ends[at - 1] > key:
                return True
        return False


def _check_overlaps(ops: list[Op]) -> tuple[dict[bytes, None], list[Interval]]:
    """Returns (keys put, ranges deleted) of a branch with all nested transactions. Raises DuplicateKeyError.

    A key must not be put twice, nor be put and deleted; deletes may overlap. Only one branch of a nested transaction runs, so its
    branches are compared with everything else but not with each other. As in etcd, two combinations are not detected: a delete to
    the end of the key space, and a delete nested after a nested put.
    """
    puts: dict[bytes, None] = {}
    deletes = _Deletes([])
    nested: list[tuple[dict[bytes, None], list[Interval]]] = []
    own_keys: list[bytes] = []
    for kind, request in ops:
        if kind == PUT:
            own_keys.append(request.key)
        elif kind == DELETE_RANGE:
            deletes.add([_interval(request.key, request.range_end)])
        elif kind == TXN:
            nested.append(_merge_branches(request))
    for nested_puts, nested_deletes in nested:
        _add_puts(puts, nested_puts, deletes)
        deletes.add(nested_deletes)
    _add_puts(puts, own_keys, deletes)
    return puts, deletes.intervals


def _merge_branches(plan: TxnPlan) -> tuple[dict[bytes, None], list[Interval]]:
    success_puts, success_deletes = _check_overlaps(plan.success)
    failure_puts, failure_deletes = _check_overlaps(plan.failure)
    return success_puts | failure_puts, success_deletes + failure_deletes


def _add_puts(puts: dict[bytes, None], keys: Collection[bytes], deletes: _Deletes) -> None:
    expected_count = len(puts) + len(keys)
    puts.update(dict.fromkeys(keys))
    if len(puts) < expected_count or deletes.contains_any(keys):
        raise DuplicateKeyError


def _interval(key: bytes, range_end: bytes) -> Interval:
    return key, range_end or key + b"\x00"


def is_serializable(plan: TxnPlan) -> bool:
    """Whether a read-only transaction may be served from this member's own state; also true for an empty one."""
    return all(request.serializable for branch in (plan.success, plan.failure) for _, request in branch)
