"""A timeout for judging whether another process responds, which stays correct if this process stalls.

`asyncio.timeout` compares two readings of the clock. If the host is busy, the garbage collector runs or the process is
suspended in between, it expires although the request may not even have been sent. Like Raft, this one counts ticks.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

TICKS = 10
"""The number of parts of a timeout. More parts tolerate more stalls, and cost a timer each."""


@asynccontextmanager
async def response_timeout(timeout_s: float) -> AsyncIterator[None]:
    """Like `asyncio.timeout`, but a stall of the event loop uses up only 1/TICKS of the time, however long it is."""
    loop, tick_s = asyncio.get_running_loop(), timeout_s / TICKS
    timer: asyncio.TimerHandle

    def on_tick(ticks: int) -> None:
        nonlocal timer
        if ticks < TICKS:
            timer = loop.call_later(tick_s, on_tick, ticks + 1)
        else:
            limit.reschedule(loop.time())

    async with asyncio.timeout(None) as limit:
        timer = loop.call_later(tick_s, on_tick, 1)
        try:
            yield
        finally:
            timer.cancel()
