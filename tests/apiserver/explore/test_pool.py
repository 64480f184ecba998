"""When the pool lets a run start. Stand-ins replace the clusters and the drivers."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from typing import Any
from unittest.mock import Mock

import pytest

from apiserver.explore.running import pool
from apiserver.explore.running.driver import InterferenceError
from apiserver.explore.running.experiment import Experiment


class ClusterInThisLoop:
    def start(self) -> None:
        pass

    def submit(self, execute: Callable[[], Coroutine[Any, Any, Any]]) -> Future[Any]:
        return asyncio.run_coroutine_threadsafe(execute(), asyncio.get_running_loop())


@pytest.mark.parametrize("jobs", [None, 1])
async def test_with_a_fixed_port_the_runs_take_turns_even_while_they_wait(monkeypatch: pytest.MonkeyPatch, jobs):
    """A run that waits for a timer of its operator does not count as a job, but that operator keeps its port."""
    listeners: list[object] = []
    conflicts: list[bool] = []  # for each, whether the runs were already taking turns
    has_met_others = asyncio.Event()

    class WaitingDriver:
        is_busy, is_waiting, interim = False, True, None

        def __init__(self, *arguments: object) -> None:
            self.has_turn = clusters.takes_turns

        async def execute(self) -> str:
            if listeners:
                conflicts.append(self.has_turn)
                if len(conflicts) == pool.MAX_INTERFERENCES:
                    has_met_others.set()
                raise InterferenceError("the operator exited with code 1")
            listeners.append(self)
            await has_met_others.wait()
            for _ in range(100):  # the other runs get their chance to start
                await asyncio.sleep(0)
            listeners.remove(self)
            return "finished"

    monkeypatch.setattr(pool, "RunDriver", WaitingDriver)
    monkeypatch.setattr(pool, "POLL_S", 0)
    clusters = pool.ClusterPool(ClusterInThisLoop, Mock(), jobs)
    results = await asyncio.gather(*(clusters.run(Experiment("run", print)) for _ in range(3)))
    assert results == ["finished"] * 3
    assert not any(conflicts)
    assert clusters.list_notes() == [pool.TURNS_NOTE]
