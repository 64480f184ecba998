"""The interface between a worker process and its workload. workloads/__init__.py describes the order of the calls."""

from __future__ import annotations

import asyncio
import math
import time
from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import Any

from kvcluster.bench.clocks import SAME_CLOCK, ClockOffset
from kvcluster.bench.durability import Durability
from kvcluster.bench.interruptions import Cause, Interruption, choose_interruption
from kvcluster.bench.outage_rule import Move
from kvcluster.bench.plan import Plan
from kvcluster.bench.recorder import Recorder

MAX_MOVES = 100_000
"""A hundred restarts under a thousand connections. A worker does not record further moves."""


def clock_of(plan: Plan, offset: ClockOffset = SAME_CLOCK) -> Callable[[], float]:
    """Returns the clock that all processes of a run share, in seconds. `offset` is that of this host's wall clock."""
    if plan.clock == "perf_counter":
        return time.perf_counter
    offset_s = offset.offset_ns / 1e9
    return lambda: time.time() + offset_s


def _nanosecond_clock_of(plan: Plan, offset: ClockOffset) -> Callable[[], int]:
    if plan.clock == "perf_counter":
        return time.perf_counter_ns
    return lambda: time.time_ns() + offset.offset_ns


class WorkerContext:
    """A workload's environment in one worker.

    `broadcast(data)` sends plain values to all other workers of the run. Their broadcasts arrive in `inbox`.
    """

    def __init__(
        self,
        plan: Plan,
        index: int,
        processes: int,
        recorder: Recorder,
        broadcast: Callable[[Any], object],
        clock_offset: ClockOffset = SAME_CLOCK,
    ) -> None:
        self.plan = plan
        self.index = index
        self.processes = processes
        self.recorder = recorder
        self.broadcast = broadcast
        self.inbox: asyncio.Queue[Any] = asyncio.Queue()
        self.stop = asyncio.Event()
        self.interruption: Interruption | None = None
        self.durability = Durability()
        self.moves: list[Move] = []
        self.begin_measurement: Callable[[], object] = recorder.begin
        """Discards what was measured so far. A workload calls it at the end of its warm-up."""
        self.mark_load: Callable[[], object] = lambda: None
        """Says that the load has lasted until now. What follows the last call, such as a check, cannot saturate the worker."""
        self.now = clock_of(plan, clock_offset)
        self.now_ns = _nanosecond_clock_of(plan, clock_offset)

    def member_failed(self, endpoint: int, reason: str, drained_age_s: float = 0.0) -> None:
        """Records that a connection to the endpoint with this index is being replaced."""
        if len(self.moves) < MAX_MOVES:
            self.moves.append(Move(self.now(), endpoint, reason, drained_age_s))

    @property
    def interrupted(self) -> str | None:
        """Why this worker has stopped the run, or None."""
        return self.interruption.reason if self.interruption else None

    def interrupt(self, reason: str, cause: Cause = Cause.SERVER) -> None:
        """Stops the run early; the result contains what was measured until now."""
        self.interruption = choose_interruption(self.interruption, Interruption(reason, cause))
        self.stop.set()


class BenchWorkload(ABC):
    """Base class of all workloads."""

    unit = "events"
    """Name of the operations, in the plural: "puts"."""

    @abstractmethod
    async def prepare(self) -> None:
        """Connects and writes the initial data. Raises LoadError."""

    @abstractmethod
    async def run(self) -> None: ...

    def last_operation_s(self) -> float:
        """Returns the time of the last measured operation, if `run` does other work after it."""
        return math.inf

    def extra(self) -> Any:
        """Returns what the module's `merge` needs from this worker. It must be picklable."""
        return {}

    @abstractmethod
    async def close(self) -> None: ...
