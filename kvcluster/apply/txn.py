"""Applies transactions: evaluates the compares, checks the chosen operations, then executes them.

    1. choose    all compares, nested ones too, are evaluated on the state before the transaction
    2. check     the chosen operations are checked on that state: leases exist, ignore_* keys exist, revisions can be read
    3. execute   one operation after the other; later ones see the changes of earlier ones; all get one revision

So a rejected transaction changes nothing. The results of the compares are kept as a list, in the order in which the transactions
are visited.

Upstream: server/etcdserver/txn.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from operator import eq, gt, lt, ne
from typing import Any, Final

from kvcluster import pb
from kvcluster.apply.applied import Applied
from kvcluster.apply.kv import apply_put, publish
from kvcluster.apply.ranges import range_body
from kvcluster.apply.requests import ParsedCompare, PutFields
from kvcluster.apply.state import State
from kvcluster.apply.txn_plan import DELETE_RANGE, PUT, RANGE, TXN, Op, TxnPlan, plan_txn
from kvcluster.apply.wire import (
    EMPTY_HEADER,
    delete_body,
    encode_response,
    put_body,
    put_txn_body,
    revision_header,
    txn_body,
)
from kvcluster.errors import CompactedError, FutureRevisionError, KeyNotFoundError
from kvcluster.mvcc import KeyValue, Store, Txn, WireCache

# Compare.target
VERSION_TARGET: Final = 0
CREATE_TARGET: Final = 1
MOD_TARGET: Final = 2
VALUE_TARGET: Final = 3
LEASE_TARGET: Final = 4

# The comparison operators, indexed by Compare.result.
_OPERATORS: Final[tuple[Callable[[Any, Any], bool], ...]] = (eq, gt, lt, ne)


def _compare_kv(kv: KeyValue | None, condition: ParsedCompare) -> bool:
    """Evaluates a compare for one key.

    A missing operand counts as zero or empty. As in etcd, an unknown target compares as equal, and an unknown operator
    yields true.
    """
    _, _, target, result, expected = condition
    if kv is None and target == VALUE_TARGET:
        return False  # a missing key has no value, whatever the operator
    actual: int | bytes = 0
    if kv is None:
        pass
    elif target == VERSION_TARGET:
        actual = kv.version
    elif target == CREATE_TARGET:
        actual = kv.create_revision
    elif target == MOD_TARGET:
        actual = kv.mod_revision
    elif target == VALUE_TARGET:
        actual = kv.value
    elif target == LEASE_TARGET:
        actual = kv.lease
    return _OPERATORS[result](actual, expected) if 0 <= result <= 3 else True


def evaluate_compare(store: Store, condition: ParsedCompare) -> bool:
    """Evaluates a compare. It must hold for all keys of a range; an empty range counts as one missing key."""
    key, range_end, _, _, _ = condition
    if not range_end:
        return _compare_kv(store.get(key), condition)
    kvs = store.range(key, range_end).kvs
    return all(_compare_kv(kv, condition) for kv in kvs) if kvs else _compare_kv(None, condition)


def _choose_branch(store: Store, plan: TxnPlan, choices: list[bool]) -> list[Op]:
    """Appends the compare results of a transaction and its nested ones to `choices`. Returns the branch that runs."""
    succeeded = True
    for compare in plan.compares:
        if not evaluate_compare(store, compare):
            succeeded = False
            break
    choices.append(succeeded)
    branch = plan.success if succeeded else plan.failure
    if plan.has_nested:
        for kind, request in branch:
            if kind == TXN:
                _choose_branch(store, request, choices)
    return branch


def _check(state: State, path: list[Op]) -> None:
    """Validates and counts the operations that will run.

    Puts are checked before ranges, as in etcd, so that a transaction with two errors gets the same response.
    """
    reads = puts = deletes = 0
    for kind, request in path:
        if kind == PUT:
            _check_put(state, request)
            puts += 1
            reads += request.prev_kv
        elif kind == RANGE:
            reads += 1
        else:
            deletes += 1
            reads += request.prev_kv
    if reads:
        for kind, request in path:
            if kind == RANGE and request.revision:
                _check_range(state.store, request.revision)
    state.count(ranges=reads, puts=puts, deletes=deletes)


def _chosen_ops(plan: TxnPlan, choices: Iterator[bool]) -> Iterator[Op]:
    """Yields the operations that will run, including those of nested transactions."""
    for op in plan.success if next(choices) else plan.failure:
        if op[0] == TXN:
            yield from _chosen_ops(op[1], choices)
        else:
            yield op


def _check_put(state: State, request: PutFields) -> None:
    key, _, lease, _, ignore_value, ignore_lease = request
    if (ignore_value or ignore_lease) and state.store.get(key) is None:
        raise KeyNotFoundError
    if lease:
        state.lessor.get(lease)


def _check_range(store: Store, revision: int) -> None:
    if revision > store.revision:
        raise FutureRevisionError
    if revision < store.compacted_revision:
        raise CompactedError(compact_revision=store.compacted_revision)


def _put(txn: Txn, request: PutFields) -> bytes:
    key, value, lease, prev_kv, ignore_value, ignore_lease = request
    prev = txn.get(key)
    if prev is not None:
        value = prev.value if ignore_value else value
        lease = prev.lease if ignore_lease else lease
    txn.put(key, value, lease)
    return put_body(prev if prev_kv else None)


def _delete_range(txn: Txn, request: pb.DeleteRangeRequest) -> bytes:
    prevs = txn.delete_range(request.key, request.range_end)
    return delete_body(len(prevs), prevs if request.prev_kv else ())


def _execute(txn: Txn, plan: TxnPlan, choices: Iterator[bool], cache: WireCache) -> bytes:
    """Executes the chosen branch and returns the TxnResponse body. Nested response headers hold only the revision."""
    succeeded = next(choices)
    responses = []
    revision = 0
    header = b""
    for kind, request in plan.success if succeeded else plan.failure:
        if kind == RANGE:
            tag, body = b"\x0a", b"".join(range_body(txn, request, cache))
        elif kind == PUT:
            tag, body = b"\x12", _put(txn, request)
        elif kind == DELETE_RANGE:
            tag, body = b"\x1a", _delete_range(txn, request)
        else:
            responses.append(encode_response(b"\x22", EMPTY_HEADER, _execute(txn, request, choices, cache)))
            continue
        if txn.revision != revision:
            revision = txn.revision
            header = revision_header(revision)
        responses.append(encode_response(tag, header, body))
    return txn_body(succeeded, responses)


def apply_txn(state: State, request: pb.TxnRequest | TxnPlan) -> Applied:
    """Applies a transaction, or runs a read-only one that bypasses the log. Raises the errors of its operations."""
    plan = request if isinstance(request, TxnPlan) else plan_txn(request)
    store = state.store
    state.range_count += len(plan.compares)
    if plan.is_swap and evaluate_compare(store, plan.compares[0]):
        applied = apply_put(state, plan.success[0][1])
        applied.body = put_txn_body(True, applied.revision, applied.body)
        return applied
    choices: list[bool] = []
    branch = _choose_branch(store, plan, choices)
    if len(branch) == 1 and branch[0][0] == PUT:
        _check_put(state, branch[0][1])
        # A single put does not need a store transaction.
        applied = apply_put(state, branch[0][1])
        applied.body = put_txn_body(choices[0], applied.revision, applied.body)
        return applied
    path = list(_chosen_ops(plan, iter(choices))) if plan.has_nested else branch
    _check(state, path)
    txn = store.begin()
    try:
        body = _execute(txn, plan, iter(choices), store.wire_cache)
    except BaseException:
        txn.rollback()
        raise
    publish(state, txn.commit())
    return Applied(store.revision, body)
