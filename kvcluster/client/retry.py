"""The client's retry policy: failover to the next endpoint, with exponential backoff and jitter.

    call to the current endpoint
      fails, retryable (errors.py) --> next endpoint, after a backoff if all have been tried --> call ...
      fails otherwise              --> raises that error
      timeout_s expires            --> raises the last error, or TimeoutError if there was none

The backoff doubles from MIN_BACKOFF_S to MAX_BACKOFF_S, with 10 % jitter against a thundering herd (clientv3 waits 25
ms after it has tried a quorum). Each endpoint gets only a share of a read's timeout, because a frozen member accepts
connections and never responds.

Upstream: client/v3/retry_interceptor.go.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from random import SystemRandom
from typing import TypeVar

from kvcluster.client.channel import Channel
from kvcluster.client.errors import is_retryable
from kvcluster.client.pool import ChannelPool
from kvcluster.timing.clock import backoff_s

T = TypeVar("T")

MIN_BACKOFF_S = 0.025
MAX_BACKOFF_S = 0.4


class Backoff:
    """The backoff state of one call or watch stream. It waits once after each round of all endpoints."""

    __slots__ = ("_round", "_failures")

    def __init__(self, endpoints: int) -> None:
        self._round = endpoints
        self._failures = 0

    async def wait(self) -> None:
        """Records a failure, and sleeps if all endpoints have been tried."""
        self._failures += 1
        rounds, rest = divmod(self._failures, self._round)
        if not rest:
            await asyncio.sleep(backoff_s(rounds, MIN_BACKOFF_S, MAX_BACKOFF_S) * SystemRandom().uniform(0.9, 1.1))


async def call_with_retry(
    pool: ChannelPool, attempt: Callable[[Channel], Awaitable[T]], *, is_read: bool, timeout_s: float
) -> T:
    """Runs `attempt` on a connected channel until it succeeds or must not be retried.

    Raises the error of the last attempt, or TimeoutError if `timeout_s` expires before any attempt has failed.
    """
    last_error: Exception | None = None
    backoff = Backoff(len(pool))
    attempt_timeout_s = timeout_s / min(len(pool), 3) if is_read and len(pool) > 1 else None
    try:
        async with asyncio.timeout(timeout_s):
            while True:
                channel: Channel | None = None
                try:
                    channel = await pool.acquire()
                    async with asyncio.timeout(attempt_timeout_s):
                        return await attempt(channel)
                except Exception as error:
                    if not (isinstance(error, TimeoutError) and is_read) and not is_retryable(error, is_read=is_read):
                        raise
                    last_error = error
                    if channel is not None:
                        pool.fail_over(channel)
                await backoff.wait()
    except TimeoutError:
        if last_error is not None and not isinstance(last_error, TimeoutError):
            raise last_error from None
        raise
