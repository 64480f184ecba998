"""Runs each task once, although several workers try. etcd stores the lock and the result."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

import aetcd


class LostLock(Exception):
    """The lock expired before the task was done, so another worker may hold it."""


async def run_once(etcd: aetcd.Client, task: str, do: Callable[[], Awaitable[bytes]], ttl_s: int = 10) -> bytes:
    """Runs the task, or returns its result if another worker has done it. Raises LostLock without storing the result."""
    key = f"results/{task}".encode()
    lock = etcd.lock(f"locks/{task}".encode(), ttl=ttl_s)
    await lock.acquire(timeout=None)
    try:
        if (found := await etcd.get(key)) is not None:
            return found.value
        result = await do()
        transactions = etcd.transactions
        still_held, _ = await etcd.transaction(
            compare=[transactions.value(lock.key) == lock.uuid], success=[transactions.put(key, result)], failure=[]
        )
        if not still_held:
            raise LostLock(task)
        return result
    finally:
        await lock.release()
