"""Executes a RangeRequest on a view of the store, in steps, and can encode the response body.

Order of the stages: keys at the revision → revision filters → sort → limit → values dropped (keys_only). `count` is the number of
keys in the range, before filters and limit. Without filters and without a sort order the limit applies to the scan, as in etcd: a
sort target alone then sorts only the first limit + 1 keys. Keys with equal values stay in ascending order, even in a descending
sort.

Upstream: server/etcdserver/txn.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from itertools import batched, islice
from operator import attrgetter
from typing import Any, Final

from kvcluster import pb
from kvcluster.apply.requests import KeyRead
from kvcluster.apply.wire import range_totals
from kvcluster.mvcc import Cursor, KeyValue, ReadView, encode_pairs
from kvcluster.steps import RECORD_COST, Steps, merge_runs

NONE: Final = 0
ASCEND: Final = 1
DESCEND: Final = 2
BY_KEY: Final = 0
BY_VALUE: Final = 4

_SORT_KEYS: Final[dict[int, Callable[[KeyValue], Any]]] = {
    0: attrgetter("key"),
    1: attrgetter("version"),
    2: attrgetter("create_revision"),
    3: attrgetter("mod_revision"),
    4: attrgetter("value"),
}

_ONE_PAIR: Final = range_totals(1, False)

Emit = Callable[[Sequence[KeyValue]], int]
"""A callback that takes the next pairs of a response, with their values. It returns the number of bytes that it has produced."""


def has_filters(request: KeyRead | pb.RangeRequest) -> bool:
    """Whether the request filters keys by their revisions."""
    return bool(
        request.min_mod_revision
        or request.max_mod_revision
        or request.min_create_revision
        or request.max_create_revision
    )


def omits_leases(request: KeyRead | pb.RangeRequest) -> bool:
    """Whether the pairs have no lease. etcd serves keys_only from its index, which has none, unless it sorts by value."""
    return request.keys_only and request.sort_target != BY_VALUE


def _filter(kvs: list[KeyValue], request: KeyRead | pb.RangeRequest) -> list[KeyValue]:
    """Returns the pairs that pass the revision filters. A bound of 0 is no bound."""
    if min_mod := request.min_mod_revision:
        kvs = [kv for kv in kvs if kv.mod_revision >= min_mod]
    if max_mod := request.max_mod_revision:
        kvs = [kv for kv in kvs if kv.mod_revision <= max_mod]
    if min_create := request.min_create_revision:
        kvs = [kv for kv in kvs if kv.create_revision >= min_create]
    if max_create := request.max_create_revision:
        kvs = [kv for kv in kvs if kv.create_revision <= max_create]
    return kvs


def scan_limit(request: KeyRead | pb.RangeRequest) -> int:
    """Returns the number of pairs after which the scan of the range can stop, or 0 if it must read all of them."""
    is_by_key = request.sort_target == BY_KEY
    sorts_all = request.sort_order == DESCEND or (request.sort_order == ASCEND and not is_by_key)
    if request.limit <= 0 or sorts_all or has_filters(request):
        return 0
    return request.limit if is_by_key else request.limit + 1


def select_range(view: ReadView, request: KeyRead | pb.RangeRequest, emit: Emit) -> Steps[tuple[int, bool]]:
    """Passes the pairs that the request selects to `emit`, in order.

    Returns:
        The fields `count` and `more` of the response.

    Raises:
        CompactedError, FutureRevisionError: The view cannot read the requested revision.
    """
    key, range_end, revision = request.key, request.range_end, request.revision
    if request.count_only:
        return (yield from view.count(key, range_end, revision)), False

    # A scan that stops early does not find the count. Counting comes first, while the request holds no memory yet.
    count = 0
    max_scanned = scan_limit(request)
    if max_scanned:
        count = yield from view.count(key, range_end, revision)

    cursor = view.cursor(key, range_end, revision, max_scanned)
    limit = max(request.limit, 0)
    if request.sort_target != BY_KEY or request.sort_order == DESCEND:
        matching = yield from _emit_sorted(cursor, request, limit, view.step_records, emit)
    else:
        matching = 0
        while not cursor.is_done:
            kvs = _filter(cursor.read(), request)
            wanted = kvs[: max(limit - matching, 0)] if limit else kvs
            matching += len(kvs)
            yield cursor.cost + emit(wanted)

    if max_scanned:
        return count, count > limit
    return cursor.count, 0 < limit < matching


def _emit_sorted(
    cursor: Cursor, request: KeyRead | pb.RangeRequest, limit: int, step_records: int, emit: Emit
) -> Steps[int]:
    """Emits the first `limit` (0: all) pairs in the requested order. Returns the number of pairs that pass the filters."""
    sort_key = _SORT_KEYS[request.sort_target]
    is_descending = request.sort_order == DESCEND
    matching = 0

    # With a small limit, as in "the oldest key of a lock", it is enough to keep the best pairs so far.
    keeps_only_best = 0 < limit <= step_records
    best: list[KeyValue] = []
    runs: list[deque[KeyValue]] = []
    while not cursor.is_done:
        kvs = _filter(cursor.read(), request)
        matching += len(kvs)
        cost = cursor.cost
        if request.sort_target == BY_VALUE:
            # An old version may be compressed, and each read of its value may decompress a whole group of values.
            kvs = [kv.unpacked() for kv in kvs]
            cost += sum([kv.size_bytes for kv in kvs])
        if keeps_only_best:
            best = sorted(best + kvs, key=sort_key, reverse=is_descending)[:limit]
            if cursor.is_done:
                cost += emit(best)
        elif kvs:
            runs.append(deque(sorted(kvs, key=sort_key, reverse=is_descending)))
        yield cost
    if keeps_only_best:
        return matching

    ordered = yield from merge_runs(runs, sort_key, step_records, reverse=is_descending)
    for batch in batched(islice(ordered, limit or None), step_records, strict=False):
        yield RECORD_COST * len(batch) + emit(batch)
    # The pairs beyond the limit may be decompressed copies of records. Freeing all of them at once would be a long step.
    for batch in batched(ordered, step_records, strict=False):
        yield RECORD_COST * len(batch)
    return matching


def range_body(view: ReadView, request: KeyRead | pb.RangeRequest) -> Steps[list[bytes]]:
    """Encodes the response without its header, as pieces to concatenate. Raises the errors of `select_range`."""
    if isinstance(request, KeyRead):
        body = key_body(view.get(request.key))
        yield sum(map(len, body))
        return body
    pieces: list[bytes] = []
    keys_only, with_lease = request.keys_only, not omits_leases(request)

    def encode(kvs: Sequence[KeyValue]) -> int:
        encoded = encode_pairs(kvs, keys_only=keys_only, with_lease=with_lease)
        pieces.extend(encoded)
        return sum(map(len, encoded))

    count, more = yield from select_range(view, request, encode)
    pieces.append(range_totals(count, more))
    return pieces


def key_body(kv: KeyValue | None) -> list[bytes]:
    """Encodes the response to a KeyRead that has found `kv`, like `range_body`."""
    if kv is None:
        return []
    pieces = encode_pairs((kv,))
    pieces[-1] += _ONE_PAIR
    return pieces
