"""The workloads: one module each, named like the workload, and imported on use.

Each worker process creates the workload from a Context and calls:

    make(context) ─▶ prepare() ─▶ ready ─▶ [go] ─▶ run() ─▶ extra() ─▶ close()
                     connects, writes keys          until it is finished, or context.stop is set

The module may also define `processes(plan)`, the number of worker processes (default: plan.workers), and `merge(shares)`, which
combines the results of `extra()` from all workers into the "watch" block of the result.
"""

from __future__ import annotations

import asyncio
import importlib
import time
from abc import ABC, abstractmethod
from collections.abc import Callable
from types import ModuleType
from typing import Any

from kvcluster.bench.plan import Plan
from kvcluster.bench.recorder import Recorder


class WorkerContext:
    """Passed to a workload. broadcast(data) sends plain values to all other workers of the run; theirs arrive in `inbox`."""

    def __init__(
        self, plan: Plan, index: int, processes: int, recorder: Recorder, broadcast: Callable[[Any], object]
    ) -> None:
        self.plan = plan
        self.index = index
        self.processes = processes
        self.recorder = recorder
        self.broadcast = broadcast
        self.inbox: asyncio.Queue[Any] = asyncio.Queue()
        self.stop = asyncio.Event()
        self.interrupted: str | None = None
        self.now: Callable[[], float] = time.perf_counter if plan.clock == "perf_counter" else time.time
        """Seconds; the same clock for all workers of the run."""
        self.now_ns: Callable[[], int] = time.perf_counter_ns if plan.clock == "perf_counter" else time.time_ns

    def interrupt(self, reason: str) -> None:
        """Ends the run early; the result contains what was measured until now."""
        if self.interrupted is None:
            self.interrupted = reason
        self.stop.set()


class BenchWorkload(ABC):
    """Base class of all workloads."""

    unit = "events"
    """Name of the operations, in the plural: "puts"."""
    is_timed = False
    """Whether the plan's warm-up and duration apply to it. If not, it ends by itself, as watch tests do (watching/phases.py)."""

    @abstractmethod
    async def prepare(self) -> None:
        """Connects and writes the initial data. Raises LoadError."""

    @abstractmethod
    async def run(self) -> None: ...

    def begin(self) -> None:
        """Called at the end of the warm-up, when the recorder has just been emptied."""
        return

    def extra(self) -> dict[str, Any]:
        """Data to add to the recorder's share, as plain JSON."""
        return {}

    @abstractmethod
    async def close(self) -> None: ...


def module_of(workload: str) -> ModuleType:
    """The workload's module, which has `make(context) -> BenchWorkload`. workload: as in a Plan."""
    return importlib.import_module(f"kvcluster.bench.workloads.{workload.replace('-', '_')}")


def processes_of(plan: Plan) -> int:
    processes = getattr(module_of(plan.workload), "processes", None)
    return int(processes(plan)) if processes is not None else plan.workers
