"""Executes a RangeRequest on the store or inside a transaction, and can encode the response body.

Order of the steps: keys at the revision → revision filters → sort → limit → values dropped (keys_only). `count` is the number of
keys in the range, before filters and limit. Without filters and without a sort order the limit applies to the scan, as in etcd: a
sort target alone then sorts only the first limit + 1 keys. Keys with equal values stay in ascending order, even in a descending
sort.

Upstream: server/etcdserver/txn.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, Protocol

from kvcluster import pb
from kvcluster.apply.requests import KeyRead
from kvcluster.mvcc import KeyValue, RangeResult, WireCache, encode_range_body

NONE: Final = 0
ASCEND: Final = 1
DESCEND: Final = 2
BY_KEY: Final = 0

_SORT_KEYS: Final[dict[int, Callable[[KeyValue], Any]]] = {
    0: lambda kv: kv.key,
    1: lambda kv: kv.version,
    2: lambda kv: kv.create_revision,
    3: lambda kv: kv.mod_revision,
    4: lambda kv: kv.value,
}


class Source(Protocol):
    """A Store or one of its transactions."""

    def get(self, key: bytes) -> KeyValue | None: ...

    def range(
        self, key: bytes, range_end: bytes = b"", *, revision: int = 0, limit: int = 0, count_only: bool = False
    ) -> RangeResult: ...


def has_filters(request: KeyRead | pb.RangeRequest) -> bool:
    """Whether the request filters keys by their revisions."""
    return bool(
        request.min_mod_revision
        or request.max_mod_revision
        or request.min_create_revision
        or request.max_create_revision
    )


def _matches_filters(kv: KeyValue, request: KeyRead | pb.RangeRequest) -> bool:
    return not (
        (request.max_mod_revision and kv.mod_revision > request.max_mod_revision)
        or (request.min_mod_revision and kv.mod_revision < request.min_mod_revision)
        or (request.max_create_revision and kv.create_revision > request.max_create_revision)
        or (request.min_create_revision and kv.create_revision < request.min_create_revision)
    )


def select_range(source: Source, request: KeyRead | pb.RangeRequest) -> RangeResult:
    """Returns the key-value pairs that the request selects. Raises CompactedError or FutureRevisionError."""
    if request.count_only:
        return source.range(request.key, request.range_end, revision=request.revision, count_only=True)
    is_sorted = request.sort_target != BY_KEY or request.sort_order == DESCEND
    is_filtered = has_filters(request)
    limit = max(request.limit, 0)
    is_pushed_down = limit and request.sort_order == NONE and not is_filtered
    pushed_limit = limit + is_sorted if is_pushed_down else 0
    scan = source.range(request.key, request.range_end, revision=request.revision, limit=pushed_limit)
    kvs, more = scan.kvs, scan.more
    if is_filtered:
        kvs = [kv for kv in kvs if _matches_filters(kv, request)]
    if is_sorted:
        kvs = sorted(kvs, key=_SORT_KEYS[request.sort_target], reverse=request.sort_order == DESCEND)
    if limit and len(kvs) > limit:
        kvs, more = kvs[:limit], True
    if request.keys_only:
        kvs = [kv.without_value() for kv in kvs]
    return RangeResult(kvs, scan.count, scan.revision, more)


def range_body(source: Source, request: KeyRead | pb.RangeRequest, cache: WireCache) -> list[bytes]:
    """Encodes the response without its header, as chunks to concatenate. Raises the errors of `select_range`."""
    if isinstance(request, KeyRead):
        kv = source.get(request.key)
        return [] if kv is None else encode_range_body((kv,), cache, more=False, count=1)
    selection = select_range(source, request)
    return encode_range_body(selection.kvs, cache, more=selection.more, count=selection.count)
