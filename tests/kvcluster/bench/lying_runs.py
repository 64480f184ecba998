"""Runs load tests behind a lying proxy, and compares their results with the verdicts of the oracle (lies.py)."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import replace
from random import Random

import pytest

from kvcluster.bench import Plan
from tests.kvcluster.bench.lies import HARMLESS_CHANGES, Dialect, Liar
from tests.kvcluster.bench.stub import run_workers
from tests.waiting import WAIT_S

SEEDS = [0, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(1, 20))]
WRITES = 16
MISSING_EVENT_S = 3.0
"""The timeout of a run that is lied to, because it may wait that long for an event that never comes."""


async def check_all_changes(dialect: Dialect, seed: int, run: Callable[[Liar, Random], Awaitable[str | None]]) -> None:
    """Calls `run` once for each kind of change. The runs are concurrent, so that they wait for their timeouts together."""
    runs = []
    for change in dialect.changes():
        random = Random(f"{seed} {change}")
        runs.append(run(Liar(dialect, change, WRITES, random), random))
    misjudgments = [misjudgment for misjudgment in await asyncio.gather(*runs) if misjudgment]
    assert not misjudgments, "\n".join(misjudgments)


async def run_with(liar: Liar, plan: Plan) -> str | None:
    """Runs a plan whose endpoint is the proxy of `liar`. Returns a description if the result disagrees with the oracle."""
    timeout_s = WAIT_S if liar.change in HARMLESS_CHANGES else MISSING_EVENT_S
    result = await run_workers(replace(plan, warm_up_s=0.0, timeout_s=timeout_s))
    watch = result.watch
    assert watch is not None and liar.has_acted, (liar.change, result.interrupted, result.error_messages)
    if liar.has_broken_a_guarantee():
        if watch.violations and watch.first_violation is not None:
            return None
        return f"not reported: {liar.change} at event {liar.position}, in {plan.model}"
    if watch.violations or result.errors or result.interrupted:
        reason = watch.first_violation or result.interrupted or result.error_messages
        return f"false alarm: {liar.change} at event {liar.position}: {reason}, in {plan.model}"
    return None
