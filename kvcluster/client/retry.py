"""Decides whether a failed call is repeated, on which endpoint, and after what pause.

    call to the current endpoint
      fails, safe to repeat (errors.py) --> next endpoint, after a pause if all have been tried --> call ...
      fails otherwise                   --> raises that error
      timeout_s is over                 --> raises the last error, or TimeoutError if there was none

The pause doubles from MIN_PAUSE_S to MAX_PAUSE_S, with 10 % jitter, so that clients that lost the same server do not all return
at once (clientv3 pauses 25 ms after it has tried a quorum). Each endpoint gets a share of a read's time, because a frozen member
accepts connections and never answers.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from random import SystemRandom
from typing import TypeVar

from kvcluster.client.channel import Channel
from kvcluster.client.errors import is_safe_to_repeat
from kvcluster.client.pool import ChannelPool
from kvcluster.timing.clock import back_off_s

T = TypeVar("T")

MIN_PAUSE_S = 0.025
MAX_PAUSE_S = 0.4


class Pauses:
    """The pauses of one call, or of one watch that is being resumed: one pause after each round of all endpoints."""

    __slots__ = ("_round", "_failures")

    def __init__(self, endpoints: int) -> None:
        self._round = endpoints
        self._failures = 0

    async def wait(self) -> None:
        """Call it after each failure; sleeps if all endpoints have been tried."""
        self._failures += 1
        rounds, rest = divmod(self._failures, self._round)
        if not rest:
            await asyncio.sleep(back_off_s(rounds, MIN_PAUSE_S, MAX_PAUSE_S) * SystemRandom().uniform(0.9, 1.1))


async def call_with_retry(
    pool: ChannelPool, attempt: Callable[[Channel], Awaitable[T]], *, is_read: bool, timeout_s: float
) -> T:
    """Runs `attempt` on a connected channel until it succeeds or must not be repeated.

    Raises the error of the last attempt, or TimeoutError if `timeout_s` ends before any attempt has failed.
    """
    last: Exception | None = None
    pauses = Pauses(len(pool))
    share_s = timeout_s / min(len(pool), 3) if is_read and len(pool) > 1 else None
    try:
        async with asyncio.timeout(timeout_s):
            while True:
                channel: Channel | None = None
                try:
                    channel = await pool.acquire()
                    async with asyncio.timeout(share_s):
                        return await attempt(channel)
                except Exception as error:
                    if not (isinstance(error, TimeoutError) and is_read) and not is_safe_to_repeat(
                        error, is_read=is_read
                    ):
                        raise
                    last = error
                    if channel is not None:
                        pool.leave(channel)
                await pauses.wait()
    except TimeoutError:
        if last is not None and not isinstance(last, TimeoutError):
            raise last from None
        raise
