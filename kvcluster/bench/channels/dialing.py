"""Opens connections during a run. Each is used only after a read, which also checks the acknowledged writes (durability.py).

A read shows that there is a leader. A follower would forward writes to a dead one, and fail them only after 7 s.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import ssl
from collections.abc import Callable, Sequence
from typing import Protocol

from kvcluster import pb
from kvcluster.bench.channels.connections import (
    RANGE,
    BenchChannel,
    LoadError,
    RevisionReader,
    build_tls_context,
    open_channels,
)
from kvcluster.bench.durability import Durability
from kvcluster.bench.outage_rule import MemberFailed, Outage, find_check_interval_s
from kvcluster.bench.plan import Plan
from kvcluster.support.concurrency.tasks import race
from kvcluster.wire import CLIENT_LIMITS, WireLimits, codes

OUTAGE_CODES = (codes.UNAVAILABLE, codes.DEADLINE_EXCEEDED, codes.CANCELLED, codes.INTERNAL)
"""A read that fails with one of these may succeed later, so the check of the revision must wait for that."""
HEAD_START_S = 0.25
"""How long an endpoint is tried before the next one is tried too, as in Happy Eyeballs (RFC 8305)."""


class RunContext(Protocol):
    """What a channel needs from a DriverContext or a WorkerContext."""

    @property
    def plan(self) -> Plan: ...
    @property
    def durability(self) -> Durability: ...
    @property
    def interrupt(self) -> Callable[[str], object]: ...
    @property
    def member_failed(self) -> MemberFailed: ...


async def connect_once(
    context: RunContext, endpoint: int, limits: WireLimits = CLIENT_LIMITS, *, tls_context: ssl.SSLContext | None
) -> BenchChannel:
    """Returns a connection to the endpoint with this index, after it has served a read. Raises LoadError."""
    (channel,) = await open_channels(context.plan, 1, offset=endpoint, limits=limits, tls_context=tls_context)
    try:
        await check_member(context, channel)
    except BaseException:
        channel.close()
        raise
    return channel


async def connect_when_serving(context: RunContext, endpoint: int, tls_context: ssl.SSLContext | None) -> BenchChannel:
    """Waits for an endpoint that the run can do without. The attempts are rare, because the measurement goes on."""
    while True:
        with contextlib.suppress(LoadError):
            return await connect_once(context, endpoint, tls_context=tls_context)
        await asyncio.sleep(find_check_interval_s(context.plan.timeout_s))


async def connect_to_any(
    context: RunContext,
    reason: str,
    endpoints: Sequence[int] = (),
    limits: WireLimits = CLIENT_LIMITS,
    *,
    tls_context: ssl.SSLContext | None = None,
) -> BenchChannel:
    """Returns a connection to the first endpoint that serves a read.

    Args:
        reason: Why a connection is needed, for the error.
        endpoints: The indexes of the endpoints, in the order of preference. By default, all.
        tls_context: That of an earlier connection. By default, a new one.

    Raises:
        LoadError: No endpoint has worked within the plan's timeout.
    """
    plan = context.plan
    tls_context = tls_context or build_tls_context(plan)
    now = asyncio.get_running_loop().time
    outage = Outage(reason=reason, began_s=now(), timeout_s=plan.timeout_s)
    opened: dict[int, BenchChannel] = {}
    last_error = "no response"

    async def keep_trying(rank: int, index: int) -> int:
        nonlocal last_error
        await asyncio.sleep(rank * min(HEAD_START_S, find_check_interval_s(plan.timeout_s)))
        while True:
            try:
                opened[index] = await connect_once(context, index, limits, tls_context=tls_context)
            except LoadError as error:
                last_error = str(error)
            else:
                return index
            await asyncio.sleep(outage.find_backoff_s(now()))

    attempts = [keep_trying(rank, index) for rank, index in enumerate(endpoints or range(len(plan.endpoints)))]
    try:
        async with asyncio.timeout(outage.find_remaining_s(now())):
            winner = await race(*attempts)
        return opened.pop(winner)
    except TimeoutError:
        raise LoadError(outage.describe_timeout(last_error)) from None
    finally:
        for channel in opened.values():
            channel.close()


async def check_member(context: RunContext, channel: BenchChannel) -> None:
    """Raises LoadError if the member is unavailable, and interrupts the run if the store has lost writes."""
    plan, floor = context.plan, context.durability.floor
    # A test of serializable reads needs no quorum. But only a linearizable read tells a follower's lag from a loss.
    if plan.consistency == "s" and await _fetch_revision(plan, channel, serializable=True) >= floor:
        return
    revision = await _fetch_revision(plan, channel, serializable=False)
    if loss := context.durability.check(revision, floor):
        context.interrupt(loss)


async def _fetch_revision(plan: Plan, channel: BenchChannel, *, serializable: bool) -> int:
    """Returns 0 if the read is rejected. The user may be allowed only to write, and the writes then show a loss."""
    key = os.fsencode(plan.range_key) or plan.prefix.encode()
    request = pb.RangeRequest(key=key, count_only=True, serializable=serializable)
    outcome = await channel.call(RANGE, request.SerializeToString(), plan.timeout_s)
    if outcome.code in OUTAGE_CODES:
        raise LoadError(f"{channel.channel.endpoint}: {outcome.details}")
    return RevisionReader().read(outcome.payload)
