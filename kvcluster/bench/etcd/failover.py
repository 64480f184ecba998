"""Finds another member when one has failed, and waits for the election."""

from __future__ import annotations

import asyncio

from kvcluster import pb
from kvcluster.bench.connections import BenchChannel, LoadError, open_channels
from kvcluster.bench.driver import DriverContext
from kvcluster.bench.plan import Plan
from kvcluster.bench.workloads.unary import RANGE
from kvcluster.errors import ConnectionLostError, LeaderChangedError, RequestTimeoutError

RETRY_S = 0.05
"""It adds up to this much to the measured recovery: 5 % of a default election timeout."""


def can_fail_over(context: DriverContext) -> bool:
    """Returns whether a run survives a member's failure. A run with incidents measures its own catch-up, so it does not."""
    return len(context.plan.endpoints) > 1 and not context.model.incidents


async def find_other_endpoint(plan: Plan, failed: int) -> tuple[int, BenchChannel]:
    """Connects to the next endpoint after number `failed` that works, and returns its number and the channel.

    Logging in fails during an election, so it is retried for plan.timeout_s.

    Raises:
        LoadError: No other endpoint accepts a connection, or none accepts the user in time.
    """
    loop, count = asyncio.get_running_loop(), len(plan.endpoints)
    deadline = loop.time() + plan.timeout_s
    while True:
        errors: list[LoadError] = []
        for number in range(failed + 1, failed + count):
            try:
                (channel,) = await open_channels(plan, 1, offset=number)
            except LoadError as error:
                errors.append(error)
            else:
                return number % count, channel
        if loop.time() > deadline or all(isinstance(error.__cause__, ConnectionLostError) for error in errors):
            raise LoadError(f"{plan.endpoints[failed % count]} failed, and no other endpoint works: {errors[0]}")
        await asyncio.sleep(RETRY_S)


async def read_key(plan: Plan, channel: BenchChannel, key: bytes) -> pb.RangeResponse:
    """Makes a linearizable read, which is retried during an election for plan.timeout_s. Raises LoadError."""
    loop = asyncio.get_running_loop()
    deadline = loop.time() + plan.timeout_s
    request = pb.RangeRequest(key=key).SerializeToString()
    while True:
        outcome = await channel.call(RANGE, request, plan.timeout_s)
        if outcome.ok:
            return pb.RangeResponse.FromString(outcome.payload)
        # No backoff is needed, because the member reports these errors only after it has waited itself.
        is_election = outcome.details in (LeaderChangedError.message, RequestTimeoutError.message)
        if not is_election or loop.time() > deadline:
            endpoint = channel.channel.endpoint
            raise LoadError(f"reading a key failed at {endpoint}: {outcome.details} (code {outcome.code})")
