"""The etcd storage backend: reads and writes objects in any etcd v3, with one key per object, as in Kubernetes.

    /registry/pods/<namespace>/<name>      /registry/minions/<name>

Writes are optimistic: each names the revision that it is based on, and fails if the key has changed since. Nothing is cached.

A write takes effect at most once. If the store's leader fails during a write, the client gets "request timed out" or loses its
connection. The write may then have happened, and may still happen minutes later. The state of the key cannot settle that: another
client may have written the same value, or deleted the key and created it again. So the write fails with that error, as in
kube-apiserver. Only reads are retried, and writes that the store has certainly not accepted (decision 0058).

Upstream: apiserver/pkg/storage/etcd3/store.go.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Sequence
from functools import partial

from apiserver.errors import StatusError, too_large_resource_version
from apiserver.objects.meta import check_deadline
from apiserver.server.storage.pagination import ListPosition, Page, encode_continue, expired_list
from apiserver.server.storage.related import DEFERRABLE, DEFERRED_PREFIX, Replacement, plan_deferred, plan_write
from apiserver.server.storage.stored import Stored
from kvcluster.client import (
    Client,
    ClientClosedError,
    KeyValue,
    PutIfResult,
    RangeResult,
    TxnResult,
    is_retryable,
    prefix_end,
)
from kvcluster.errors import (
    CompactedError,
    ConnectionLostError,
    FutureRevisionError,
    LeaderChangedError,
    NoLeaderError,
    NotLeaderError,
    ProposalDroppedError,
    RequestTimeoutError,
    StoppedError,
)
from kvcluster.support.concurrency.tasks import run_all
from kvcluster.support.errors import STORE_ERRORS
from kvcluster.support.timing import unpatched
from kvcluster.support.timing.clock import backoff_s

log = logging.getLogger(__name__)


PAGE_KEYS = 1000
"""The batch size for reading a page with a selector, so that a short page does not read a whole long list.

It is twice the page size of kubectl and client-go; a rare match needs several batches.
"""
RETRY_FOR_S = 35.0
"""How long a call is retried. That outlasts the 34 s of a write request, which then gets 504, as from kube-apiserver."""
MIN_BACKOFF_S, MAX_BACKOFF_S = 0.02, 0.5
"""The first retry is quick, for a lost connection; later ones come twice in etcd's default election timeout."""

_FAILOVER_ERRORS = (
    TimeoutError,
    RequestTimeoutError,
    LeaderChangedError,
    NoLeaderError,
    NotLeaderError,
    ProposalDroppedError,
    StoppedError,
    ClientClosedError,
    ConnectionLostError,
)
"""The errors of store clients that a failover or a restart of the store causes."""


class ObjectStore:
    """The objects of one resource. Reads raise 410 Expired for a compacted revision, and 504 for a future one.

    Args:
        kv: The client of the store.
        prefix: The key prefix of the resource.
        to_json: Converts a stored value that is not JSON, such as one that kube-apiserver has written. It returns None
            for an unreadable value, which is then hidden from clients.
        on_write: A callback that receives the revision of each write.
    """

    def __init__(
        self,
        kv: Client,
        prefix: str,
        to_json: Callable[[bytes], bytes | None] = lambda _: None,
        on_write: Callable[[int], object] = lambda _: None,
    ) -> None:
        self.kv = kv
        self.prefix = prefix.rstrip("/") + "/"
        self._to_json = to_json
        self._on_write = on_write
        self._is_deferrable = self.prefix.encode() in DEFERRABLE

    def key(self, namespace: str, name: str) -> bytes:
        return f"{self.prefix}{namespace}/{name}".encode() if namespace else f"{self.prefix}{name}".encode()

    def key_prefix(self, namespace: str = "") -> bytes:
        """Returns the prefix of the keys of a namespace, or of all keys."""
        return f"{self.prefix}{namespace}/".encode() if namespace else self.prefix.encode()

    async def find(self, namespace: str, name: str) -> Stored | None:
        """Returns the newest state of an object, or None."""
        key = self.key(namespace, name)
        response = await read_with_retries(lambda: self.kv.get(key))
        return None if response.kv is None else self.read(response.kv)

    async def find_revision(self, key: bytes) -> int:
        """Returns the revision of a key's last change, even if its value cannot be read; 0 if there is no such key."""
        response = await read_with_retries(lambda: self.kv.get(key))
        return 0 if response.kv is None else response.kv.mod_revision

    async def settle(self, namespace: str, name: str) -> None:
        """Applies the deferred change of an object, if it has one, so that reads see it (related.py)."""
        deferred_key = DEFERRED_PREFIX + self.key(namespace, name)
        deferred = (await read_with_retries(lambda: self.kv.get(deferred_key))).kv
        if deferred is not None:
            await apply_deferred(self.kv, deferred.key, deferred.value, deferred.mod_revision)

    def read(self, kv: KeyValue) -> Stored | None:
        """Returns the object stored under a key, or None if its value cannot be read."""
        value = kv.value if kv.value.startswith(b"{") else self._to_json(kv.value)
        return None if value is None else Stored(kv.key, value, kv.mod_revision)

    async def create(
        self, namespace: str, name: str, value: bytes, *, lease: int = 0, related: Sequence[Replacement] = ()
    ) -> Stored | None:
        """Creates an object. Returns None if the key exists, or an object in `related` has changed."""
        key = self.key(namespace, name)
        result: PutIfResult | TxnResult
        if related or self._is_deferrable:
            result = await self._write_together([Replacement(key, value, 0), *related], lease)
        else:
            result = await put_if_unchanged(self.kv, key, value, mod_revision=0, lease=lease)
        return Stored(key, value, self._written(result)) if result.succeeded else None

    async def replace(
        self, old: Stored, value: bytes, *, lease: int = 0, related: Sequence[Replacement] = ()
    ) -> Stored | None:
        """Replaces an object. Returns None if it has changed since `old`, or an object in `related` has changed."""
        result: PutIfResult | TxnResult
        if related or self._is_deferrable:
            result = await self._write_together([Replacement(old.key, value, old.revision), *related], lease)
        else:
            result = await put_if_unchanged(self.kv, old.key, value, mod_revision=old.revision, lease=lease)
        return Stored(old.key, value, self._written(result)) if result.succeeded else None

    async def remove(self, old: Stored, *, related: Sequence[Replacement] = ()) -> Stored | None:
        """Deletes an object, and returns its last state at the deletion's revision.

        Returns None if the object has changed since `old`, or an object in `related` has changed.
        """
        # The event of the deletion may arrive before the response. The watch cache then drops the decoded forms of `old`.
        last = old.at(old.revision)
        result: PutIfResult | TxnResult
        if related or self._is_deferrable:
            result = await self._write_together([Replacement(old.key, None, old.revision), *related], lease=0)
        else:
            result = await _write_at_most_once(partial(self.kv.delete_if, old.key, mod_revision=old.revision))
        return last.at(self._written(result)) if result.succeeded else None

    async def replace_each(self, changes: Sequence[tuple[bytes, bytes, int]]) -> list[int]:
        """Replaces many objects independently. The arguments and the result are those of `put_each_if_unchanged`."""
        assert not self._is_deferrable
        revisions = await put_each_if_unchanged(self.kv, changes)
        for revision in filter(None, revisions):
            self._on_write(revision)
        return revisions

    async def _write_together(self, changes: Sequence[Replacement], lease: int) -> TxnResult:
        """Changes all keys, unless one of them has changed (related.py)."""
        result = await _write_at_most_once(partial(self.kv.txn, *plan_write(changes, lease)))
        reads = [read for read in result.results if isinstance(read, RangeResult) and read.kvs]
        try:
            for read in reads:
                (deferred,) = read.kvs
                applied = await apply_deferred(self.kv, deferred.key, deferred.value, deferred.mod_revision)
                if result.succeeded and applied.succeeded:
                    self._on_write(applied.revision)
        except STORE_ERRORS as error:
            if not result.succeeded:
                raise
            log.warning(
                "a change that belongs to the write of %s is left to the repair: %s", changes[0].key.decode(), error
            )
        return result

    def _written(self, result: PutIfResult | TxnResult) -> int:
        self._on_write(result.revision)
        return result.revision

    async def revision(self) -> int:
        """Returns the store's newest revision."""
        return (await read_with_retries(lambda: self.kv.get(self.prefix.encode()))).revision

    async def is_compacted(self, revision: int) -> bool:
        """Returns whether the store can no longer read at a revision."""
        try:
            await read_with_retries(lambda: self.kv.get(self.prefix.encode(), revision=revision))
        except CompactedError:
            return True
        except FutureRevisionError:
            return False
        return False

    async def list_all(self, step: int) -> tuple[list[Stored], int]:
        """Returns all objects at one revision, and that revision. Reads `step` keys at a time. Raises CompactedError."""
        range_start, end = self.key_prefix(), prefix_end(self.key_prefix())
        items: list[Stored] = []
        revision = 0
        while True:
            result = await self._range(range_start, end, revision, step)
            revision = revision or result.revision
            items += [stored for kv in result.kvs if (stored := self.read(kv)) is not None]
            if not result.more:
                return items, revision
            range_start = result.kvs[-1].key + b"\x00"

    async def _range(self, range_start: bytes, end: bytes, revision: int, limit: int) -> RangeResult:
        return await read_with_retries(lambda: self.kv.range(range_start, end, revision=revision, limit=limit))

    async def list(
        self,
        namespace: str = "",
        *,
        revision: int = 0,
        limit: int = 0,
        position: ListPosition | None = None,
        accepts: Callable[[Stored], bool] | None = None,
        known: Callable[[KeyValue], Stored | None] | None = None,
    ) -> Page:
        """Returns a page of objects.

        Args:
            namespace: The namespace, or "" for all.
            revision: The revision to read, or 0 for the newest.
            limit: The page size, or 0 for no limit.
            position: The start of the page.
            accepts: A predicate that selects objects.
            known: Returns the object if this version of it is cached, which saves decoding it.
        """
        prefix = self.key_prefix(namespace)
        range_start, end = prefix, prefix_end(prefix)
        if position is not None:
            range_start = prefix + position.start.encode()
            revision = max(position.revision, 0)
        items: list[Stored] = []
        while True:
            step = (limit if accepts is None else PAGE_KEYS) if limit else 0
            try:
                result = await self._range(range_start, end, revision, step)
            except CompactedError as error:
                raise expired_list(position) from error
            except FutureRevisionError as error:
                raise too_large_resource_version(revision, await self.revision()) from error
            revision = revision or result.revision
            for number, kv in enumerate(result.kvs, 1):
                stored = (known(kv) if known is not None else None) or self.read(kv)
                range_start = kv.key + b"\x00"
                if stored is None:
                    continue
                if accepts is None or accepts(stored):
                    items.append(stored)
                if limit and len(items) == limit:
                    remaining_count = result.count - number
                    if not remaining_count:
                        return Page(items, revision)
                    start = range_start[len(prefix) :].decode()
                    token = encode_continue(ListPosition(revision, start))
                    return Page(items, revision, token, remaining_count if accepts is None else None)
            if not result.more:
                return Page(items, revision)


# Calls of the store ----------------------------------------------------------------------------------------------------


def put_if_unchanged(
    kv: Client, key: bytes, value: bytes, *, mod_revision: int, lease: int = 0
) -> Awaitable[PutIfResult]:
    """Puts a key if it still has `mod_revision`. See `_write_at_most_once` for errors."""
    return _write_at_most_once(partial(kv.put_if, key, value, mod_revision=mod_revision, lease=lease))


async def put_each_if_unchanged(kv: Client, puts: Sequence[tuple[bytes, bytes, int]]) -> list[int]:
    """Sends a transaction for each (key, value, mod_revision), without waiting for one before it sends the next.

    Returns the revision of each put, or 0 if its key had changed. After an error of the store, any of them may be applied.
    """
    put_each_if = getattr(kv, "put_each_if", None)  # an in-process store needs no task for each
    revisions: list[int] | None = None if put_each_if is None else await put_each_if(puts)
    if revisions is not None:
        return revisions

    async def put(key: bytes, value: bytes, mod_revision: int) -> int:
        result = await put_if_unchanged(kv, key, value, mod_revision=mod_revision)
        return result.revision if result.succeeded else 0

    return await run_all(*(put(*arguments) for arguments in puts), expected=(StatusError,))


def apply_deferred(kv: Client, deferred_key: bytes, value: bytes, revision: int) -> Awaitable[TxnResult]:
    """Applies a deferred change, unless another writer has (related.py). Raises store errors."""
    return kv.txn(*plan_deferred(deferred_key, value, revision))


async def _write_at_most_once[T](write: Callable[[], Awaitable[T]]) -> T:
    """Sends a write, and sends it again only while the store has certainly not accepted it.

    Raises the store's error if the outcome is unknown, and StatusError 504 if the request's deadline has expired.
    """
    try:
        return await write()
    except _FAILOVER_ERRORS as error:
        if not _has_had_no_effect(error):
            raise
        first = error

    async def write_before_deadline() -> T:
        check_deadline()
        return await write()

    return await _retry(write_before_deadline, first, may_retry=_has_had_no_effect)


def _has_had_no_effect(error: Exception) -> bool:
    return is_retryable(error, is_read=False)


async def read_with_retries[T](read: Callable[[], Awaitable[T]]) -> T:
    """Retries a read, or any other idempotent call, while the store has no leader."""
    try:
        return await read()
    except _FAILOVER_ERRORS as error:
        return await _retry(read, error, may_retry=lambda _: True)


async def _retry[T](
    attempt: Callable[[], Awaitable[T]], first: Exception, *, may_retry: Callable[[Exception], bool]
) -> T:
    """Retries a call that has failed with `first`, for up to RETRY_FOR_S. Raises the last error."""
    loop = asyncio.get_running_loop()
    deadline_s = loop.time() + RETRY_FOR_S
    failures, last = 0, first
    while loop.time() < deadline_s and may_retry(last):
        failures += 1
        await unpatched.sleep(backoff_s(failures, MIN_BACKOFF_S, MAX_BACKOFF_S))
        try:
            return await attempt()
        except _FAILOVER_ERRORS as error:
            last = error
    raise last
