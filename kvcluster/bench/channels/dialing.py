"""Opens connections during a run. Each is used only after a read, which also checks the acknowledged writes (durability.py).

A read shows that there is a leader. A follower would forward writes to a dead one, and fail them only after 7 s.
The read also shows that the member is no learner, which would reject all requests except serializable reads.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import ssl
from collections.abc import Sequence
from typing import Protocol

from kvcluster import pb
from kvcluster.bench.channels.connections import (
    BenchChannel,
    LoadError,
    RevisionReader,
    build_tls_context,
    open_channels,
)
from kvcluster.bench.channels.read_back import read, read_back
from kvcluster.bench.durability import LOST_WRITES, Durability, Fate
from kvcluster.bench.interruptions import Interrupt
from kvcluster.bench.outage_rule import MemberFailed, Outage, find_check_interval_s
from kvcluster.bench.plan import Plan
from kvcluster.support.concurrency.tasks import race
from kvcluster.wire import CLIENT_LIMITS, WireLimits

HEAD_START_S = 0.25
"""How long an endpoint is tried before the next one is tried too, as in Happy Eyeballs (RFC 8305)."""


class RunContext(Protocol):
    """What a channel needs from a DriverContext or a WorkerContext."""

    @property
    def plan(self) -> Plan: ...
    @property
    def durability(self) -> Durability: ...
    @property
    def interrupt(self) -> Interrupt: ...
    @property
    def member_failed(self) -> MemberFailed: ...


async def connect_once(
    context: RunContext,
    endpoint: int,
    limits: WireLimits = CLIENT_LIMITS,
    *,
    tls_context: ssl.SSLContext | None,
    reads_back: bool = True,
) -> BenchChannel:
    """Returns a connection to the endpoint with this index, after it has served a read. Raises LoadError."""
    (channel,) = await open_channels(context.plan, 1, offset=endpoint, limits=limits, tls_context=tls_context)
    try:
        await check_member(context, channel, reads_back=reads_back)
    except BaseException:
        channel.close()
        raise
    return channel


async def connect_when_serving(
    context: RunContext, endpoint: int, tls_context: ssl.SSLContext | None, *, reads_back: bool = True
) -> BenchChannel:
    """Waits for an endpoint that the run can do without. The attempts are rare, because the measurement goes on."""
    while True:
        with contextlib.suppress(LoadError):
            return await connect_once(context, endpoint, tls_context=tls_context, reads_back=reads_back)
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


async def check_member(context: RunContext, channel: BenchChannel, *, reads_back: bool = True) -> None:
    """Raises LoadError if the member cannot serve the workload, and interrupts the run if the store has lost writes.

    Args:
        reads_back: Whether the newest acknowledged write is read back. A connection that replaces no other needs no such check.
    """
    plan, durability = context.plan, context.durability
    floor = durability.floor
    write = durability.newest_write if reads_back else None

    # A test that sends only serializable reads needs no quorum, and a learner can serve it.
    # But only a linearizable read tells a follower's lag from a loss.
    if _reads_only_serializably(plan) and await _fetch_revision(plan, channel, serializable=True) >= floor:
        if write is None:
            return
        verdict = await read_back(channel, write, plan.timeout_s, serializable=True)
        if verdict.fate is Fate.UNKNOWN:
            durability.record_gap(verdict.reason)
        if verdict.fate is not Fate.LOST:
            return

    revision = await _fetch_revision(plan, channel, serializable=False)
    if loss := durability.check(revision, floor):
        context.interrupt(loss)
    elif write is not None:
        verdict = await read_back(channel, write, plan.timeout_s, serializable=False)
        if verdict.fate is Fate.LOST:
            context.interrupt(f"{LOST_WRITES}: {verdict.reason}")
        elif verdict.fate is Fate.UNKNOWN:
            durability.record_gap(verdict.reason)


def _reads_only_serializably(plan: Plan) -> bool:
    has_only_reads = plan.workload == "range" or (plan.workload == "mixed" and plan.read_ratio == 1)
    return has_only_reads and plan.consistency == "s"


async def _fetch_revision(plan: Plan, channel: BenchChannel, *, serializable: bool) -> int:
    """Returns 0 if the read is rejected. The user may be allowed only to write, and the writes then show an older revision."""
    key = os.fsencode(plan.range_key) or plan.prefix.encode()
    request = pb.RangeRequest(key=key, count_only=True, serializable=serializable)
    outcome = await read(channel, request, plan.timeout_s)
    return RevisionReader().read(outcome.payload)
