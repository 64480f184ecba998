"""Runs load tests behind a lying proxy, and compares their results with the verdicts of the oracle (lies.py)."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from dataclasses import replace
from random import Random
from unittest import mock

import pytest

from kvcluster.bench import LoadError, Plan, Result
from tests.helpers.waiting import WAIT_S
from tests.kvcluster.bench.lies import HARMLESS_CHANGES, Dialect, Liar, ListLiar
from tests.kvcluster.bench.stub import run_workers

SEEDS = [0, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(1, 20))]
WRITES = 16
PRELOADED = 5
SHORT_TIMEOUTS_S = (2.0, 8.0, 32.0)
"""A run that is lied to may wait until its timeout for an event that never comes. So it tries these before WAIT_S."""
LINGER_POLLS = 100
"""The oracle counts an event when the liar has made it up, and a busy host may take long to carry it to the watcher.

The load tester cannot know that an event follows the last one, so these runs must keep watching for longer than it does.
"""

OpenProxy = Callable[[Liar, Random], AbstractAsyncContextManager[Plan]]
"""Starts a proxy with this liar, and yields a random plan for it."""


async def check_all_changes(dialect: Dialect, seed: int, open_proxy: OpenProxy) -> None:
    """Runs one load test for each kind of change. The runs are concurrent, so that they wait for their timeouts together."""

    async def run(change: str, timeout_s: float) -> tuple[Liar, Result]:
        random = Random(f"{seed} {change}")
        liar = Liar(dialect, change, WRITES, random)
        async with open_proxy(liar, random) as plan:
            return liar, await run_workers(replace(plan, put_total=WRITES, warm_up_s=0.0, timeout_s=timeout_s))

    async def check(change: str) -> str | None:
        # On a busy host, requests may exceed the short timeout too. Such a run proves nothing, and is repeated.
        for timeout_s in () if change in HARMLESS_CHANGES else SHORT_TIMEOUTS_S:
            with contextlib.suppress(LoadError):
                liar, result = await run(change, timeout_s)
                if liar.has_acted and not result.errors and not result.interrupted:
                    return _compare_with_oracle(liar, result)
        return _compare_with_oracle(*await run(change, WAIT_S))

    with mock.patch("kvcluster.bench.engine.group.LINGER_POLLS", LINGER_POLLS):
        misjudgments = [problem for problem in await asyncio.gather(*map(check, dialect.changes())) if problem]
    assert not misjudgments, "\n".join(misjudgments)


async def check_all_list_changes(
    dialect: Dialect, seed: int, open_proxy: Callable[[ListLiar, Random], AbstractAsyncContextManager[Plan]]
) -> None:
    """Runs one load test for each kind of change of a list. Its model must be as ListLiar describes, with PRELOADED keys."""
    misjudgments = []
    for change in dialect.list_changes():
        random = Random(f"{seed} {change}")
        liar = ListLiar(dialect, change, PRELOADED, random)
        async with open_proxy(liar, random) as plan:
            result = await run_workers(replace(plan, put_total=PRELOADED, warm_up_s=0.0, timeout_s=WAIT_S))
        assert liar.has_acted and result.watch is not None, (change, result.interrupted, result.error_messages)
        expected = ("failed", 1) if liar.has_lied else ("passed", 0)
        if (result.outcome, result.watch.wrong_lists) != expected:
            misjudgments.append(f"{change}: {result.outcome}, {result.watch.first_violation}, in {result.plan.model}")
    assert not misjudgments, "\n".join(misjudgments)


def _compare_with_oracle(liar: Liar, result: Result) -> str | None:
    """Returns a description if the result disagrees with the oracle."""
    watch = result.watch
    assert watch is not None and liar.has_acted, (liar.change, result.interrupted, result.error_messages)
    case = f"{liar.change} at event {liar.position}, in {result.plan.model}"
    if liar.has_broken_a_guarantee():
        if not watch.violations or watch.first_violation is None:
            return f"not reported: {case}"
    elif watch.violations or result.errors or result.interrupted:
        return f"false alarm ({watch.first_violation or result.interrupted or result.error_messages}): {case}"
    return None
