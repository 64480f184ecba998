"""Notices the failure of a member that has no clients of the run, by an idle connection to it."""

from __future__ import annotations

import asyncio
import contextlib
import ssl
from collections.abc import Callable

from kvcluster.bench.channels.connections import BenchChannel, LoadError
from kvcluster.bench.channels.dialing import RunContext, connect_once, connect_when_serving
from kvcluster.bench.outage_rule import MIN_BACKOFF_S


async def observe_member(
    context: RunContext,
    endpoint: int,
    tls_context: ssl.SSLContext | None,
    *,
    first: BenchChannel | None = None,
    on_failed: Callable[[], object] = lambda: None,
) -> None:
    """Reports each failure of the endpoint with this index, until it is cancelled.

    Args:
        first: A connection to take over. Without one, the member is observed from when it first serves a read.
        on_failed: Called after each report.
    """
    channel = first or await connect_when_serving(context, endpoint, tls_context, reads_back=False)
    while True:
        with contextlib.closing(channel):
            reason = await _wait_until_lost(channel)
        if channel.ends_gracefully:
            with contextlib.suppress(LoadError):
                channel = await connect_once(context, endpoint, tls_context=tls_context)
                continue
        context.member_failed(endpoint, reason)
        on_failed()
        await asyncio.sleep(MIN_BACKOFF_S)
        channel = await connect_when_serving(context, endpoint, tls_context)


async def _wait_until_lost(channel: BenchChannel) -> str:
    if channel.channel.is_closed:
        return f"{channel.channel.endpoint}: connection lost"
    reasons: asyncio.Queue[str] = asyncio.Queue()
    channel.channel.on_lost = reasons.put_nowait
    return await reasons.get()
