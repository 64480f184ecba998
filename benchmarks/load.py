"""Puts load on a server: with the load tester of this checkout, `kvcluster.bench`, or with a function that sends a request."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Awaitable, Callable, Collection
from dataclasses import replace
from typing import NamedTuple

from benchmarks.meters import CPU_TIME, Meter
from benchmarks.servers import Server
from kvcluster.bench import Plan, run_plan

PUTS = Plan(workload="put", conns=4, clients=32, total=20_000, warm_up_s=0.3, val_size=256, key_space_size=1000)
"""The load from which the cases derive theirs."""
CALLERS = 16
STRIDE = 7919
"""A prime. Request number N uses the key N * STRIDE, so that requests jump between keys as those of real clients do."""


class Load(NamedTuple):
    """The result of a load test. In a watch test, an operation is a delivered event.

    Attributes:
        per_s: The operations per second.
        cpu_us: The CPU time of all members per operation, in microseconds.
    """

    per_s: float
    cpu_us: float


def run_load(server: Server, plan: Plan, meter: Meter = CPU_TIME) -> Load:
    """Runs a load test, and prints the load tester's doubts about it.

    The load tester reads CPU times itself, and leaves out its setup and its warm-up. Another meter is read before and after the
    whole test, so the plan should then have no warm-up.

    Raises:
        RuntimeError: The test has not passed.
    """
    plan = replace(plan, endpoints=list(server.endpoints), server_pids=list(server.pids))
    work_before = meter.read(server.pids)
    result = asyncio.run(run_plan(plan)).to_json()
    if result["outcome"] != "passed" or result["errors"]:
        raise RuntimeError(f"{plan.workload} on {server.name}: {result['error_messages'] or result['claims']}")
    for doubt in result["doubts"]:
        print(f"  {plan.workload} on {server.name} is doubtful: {doubt}", file=sys.stderr)
    if meter is CPU_TIME:
        work = sum(member["cpu_s"] for member in result["servers"])
    else:
        work = meter.read(server.pids) - work_before
    return Load(result["throughput"], work / result["operations"] * 1e6)


async def call_all(
    request: Callable[[int], Awaitable[object]], numbers: range, pids: Collection[int], meter: Meter = CPU_TIME
) -> float:
    """Sends a request for each number, from concurrent callers.

    Returns:
        The CPU time of the processes `pids` per request, in microseconds.
    """
    remaining = iter(numbers)

    async def call() -> None:
        for number in remaining:
            await request(number)

    work_before = meter.read(pids)
    await asyncio.gather(*(call() for _ in range(CALLERS)))
    return (meter.read(pids) - work_before) / len(numbers) * 1e6
