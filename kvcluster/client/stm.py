"""Software transactional memory (STM): a function that reads and writes keys as one transaction.

Upstream: client/v3/concurrency/stm.go.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress

from kvcluster.client.interface import Client, Compare, DeleteOp, KeyValue, PutOp, RangeOp, RangeResult
from kvcluster.errors import CompactedError
from kvcluster.support.predicates import check_callback


class Stm:
    """The reads and writes of one transaction of `run_stm`. Nothing is written before the commit.

    All reads see the store at one revision, so the function never finds a state that did not exist.

    Example:

        async def increment(stm: Stm) -> None:
            count = int(await stm.get(b"count") or 0)
            stm.put(b"count", b"%d" % (count + 1))

        await run_stm(client, increment)
    """

    def __init__(self, client: Client) -> None:
        self._client = client
        self._reads: dict[bytes, KeyValue | None] = {}
        self._writes: dict[bytes, bytes | None] = {}
        self._revision = 0
        """The revision at which all of `_reads` are true; 0 before the first read."""
        self._revision_lock = asyncio.Lock()
        """Held while `_revision` is being chosen, because the function may gather its reads."""
        self._is_outdated = False
        """Whether a read failed because that revision is gone. The attempt is then void, whatever the function does."""

    async def get(self, key: bytes) -> bytes | None:
        """Returns the key's buffered write, or else the value first read. Returns None if the key does not exist."""
        if key in self._writes:
            return self._writes[key]
        while key not in self._reads:
            await self._try_read(key)
        kv = self._reads[key]
        return None if kv is None else kv.value

    async def _try_read(self, key: bytes) -> None:
        """Adds a key to `_reads`, unless a concurrent read changes the revision meanwhile."""
        revision = self._revision
        read = None
        if revision:
            with suppress(CompactedError):
                read = await self._client.get(key, revision=revision)
        async with self._revision_lock:
            if self._revision != revision:
                return
            if read is not None:
                self._reads[key] = read.kv
            elif revision:
                await self._read_after_compaction(key)
            else:
                self._reads[key], self._revision = await self._client.get(key)

    async def _read_after_compaction(self, key: bytes) -> None:
        """Moves to the latest revision if the earlier reads are still true there, and reads the key.

        If each compaction restarted the function, a slow function would never finish beside a frequent compaction.
        """
        result = await self._client.txn(self._compare_reads(), [RangeOp(key)])
        if not result.succeeded:
            self._is_outdated = True
            raise CompactedError
        (read,) = result.results
        assert isinstance(read, RangeResult)
        self._reads[key] = read.kvs[0] if read.kvs else None
        self._revision = result.revision

    def _compare_reads(self) -> list[Compare]:
        return [Compare(key, "mod", "==", 0 if kv is None else kv.mod_revision) for key, kv in self._reads.items()]

    def put(self, key: bytes, value: bytes) -> None:
        """Buffers a write of the key until the commit."""
        self._writes[key] = value

    def delete(self, key: bytes) -> None:
        """Buffers a deletion of the key until the commit."""
        self._writes[key] = None

    async def _commit(self) -> bool:
        """Commits the buffered writes. Returns False on a conflict: a key that was read has changed."""
        ops = [DeleteOp(key) if value is None else PutOp(key, value) for key, value in self._writes.items()]
        return (await self._client.txn(self._compare_reads(), ops)).succeeded


async def run_stm[T](client: Client, transaction: Callable[[Stm], Awaitable[T]]) -> T:
    """Runs a function as a serializable transaction, and retries it on conflict.

    Every key that the function read is compared at commit. The function may run several times, so it should have no
    side effects except through its argument.

    Args:
        client: An etcd client.
        transaction: The function. It reads and writes through the Stm that it receives.

    Returns:
        The result of the run that was committed.

    Raises:
        TypeError: `transaction` has other parameters.
    """
    check_callback("transaction", transaction, ["stm"], is_awaited=True)
    while True:
        stm = Stm(client)
        try:
            result = await transaction(stm)
        except Exception:
            if stm._is_outdated:
                continue
            raise
        if not stm._is_outdated and await stm._commit():
            return result
