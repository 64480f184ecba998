"""Compacts the store's history periodically, up to the revision of one interval ago, as kube-apiserver does.

The history thus covers at least one interval, and at most two. An interval ends early when the store has grown by
MAX_GROWTH_BYTES, which limits the memory for the history of a busy cluster.

With several API servers, only one compacts: the first that writes the key compact_rev_key after an interval.

Upstream: apiserver/pkg/storage/etcd3/compact.go.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable

from kvcluster.client import Client, Compare, PutOp, RangeOp, RangeResult
from kvcluster.support.errors import STORE_ERRORS
from kvcluster.support.process.free_memory import return_free_memory
from kvcluster.support.timing import unpatched

log = logging.getLogger(__name__)

KEY = b"compact_rev_key"
MAX_GROWTH_BYTES = 256 * 1024 * 1024
"""The growth of the store that triggers an early compaction.

It is an eighth of etcd's default quota. A lower value would expire resourceVersions and continue tokens sooner.
"""
CHECKS = 20
"""The number of times that the size of the store is read per interval.

With the default interval of five minutes, growth is noticed within 15 s.
"""


async def compact_once(kv: Client, version: int, revision: int) -> tuple[int, int]:
    """Compacts up to `revision`, unless another server has done it. Returns the version of the key and the store's revision."""
    response = await kv.txn(
        [Compare(KEY, "version", "==", version)], [PutOp(KEY, str(revision).encode())], [RangeOp(KEY)]
    )
    if not response.succeeded:
        key_range = response.results[0]
        assert isinstance(key_range, RangeResult)
        return (key_range.kvs[0].version if key_range.kvs else 0), response.revision
    if revision > 0:
        await kv.compact(revision)
    return version + 1, response.revision


async def compact_periodically(
    kv: Client,
    interval_s: float,
    on_compact: Callable[[int], object],
    sleep: Callable[[float], Awaitable[object]] = unpatched.sleep,
) -> None:
    """Compacts periodically until cancelled. If the store is unreachable, retries after an interval.

    `on_compact` is called with the revision up to which changes are no longer needed.
    """
    version = revision = 0
    while True:
        await _wait_interval(kv, interval_s, sleep)
        on_compact(revision)
        # This also frees the memory of large responses. The store frees its own memory after the compaction.
        return_free_memory()
        try:
            version, revision = await compact_once(kv, version, revision)
        except STORE_ERRORS as error:
            log.warning("compaction: %s", error)


async def _wait_interval(kv: Client, interval_s: float, sleep: Callable[[float], Awaitable[object]]) -> None:
    """Sleeps for one interval, or until the store has grown too much."""
    smallest_bytes = 0
    for _ in range(CHECKS):
        await sleep(interval_s / CHECKS)
        try:
            # Not the size of etcd's file, which hides all growth below its earlier peak.
            size_bytes = (await kv.status()).db_size_in_use_bytes
        except STORE_ERRORS:
            continue  # the compaction will report that the store is unreachable
        smallest_bytes = min(smallest_bytes or size_bytes, size_bytes)
        if size_bytes - smallest_bytes > MAX_GROWTH_BYTES:
            return
