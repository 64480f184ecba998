"""Runs one worker's share of a load test.

    run_worker(plan, index, channel):  prepare ─▶ "ready" ─▶ waits for "go" ─▶ warm-up ─▶ measurement ─▶ returns its result

Messages to and from the coordinator go through a WorkerChannel, so the same function runs in a worker process
(workers.py), on a Dask cluster (dask.py) and in tests.
"""

from __future__ import annotations

import asyncio
import math
import os
import time
from typing import Any, Protocol

from kvcluster.bench.clocks import SAME_CLOCK, ClockOffset
from kvcluster.bench.driver import make_tasks
from kvcluster.bench.host.cpu_quota import QuotaMeter
from kvcluster.bench.host.usage import read_waited_s
from kvcluster.bench.permissions import check_permissions
from kvcluster.bench.plan import Plan
from kvcluster.bench.recorder import Recorder
from kvcluster.bench.result import WorkerResult
from kvcluster.bench.workload import BenchWorkload, WorkerContext, clock_of
from kvcluster.bench.workloads import count_processes, import_workload
from kvcluster.support.concurrency.tasks import Nursery
from kvcluster.support.process import inspection

TICK_S = 1.0
LAG_SAMPLE_S = 0.02
"""How often a worker samples its event loop lag. Fifty samples a second cost little. Shorter stalls may fall between them."""


class WorkerChannel(Protocol):
    """A worker's message channel to the coordinator."""

    def send(self, kind: str, data: Any = None) -> None:
        """Sends a message.

        Args:
            kind: "ready", "measuring" (the warm-up is over), "progress" (the measured operations and errors so far, and
                the current rate) or "broadcast" (a message for the other workers).
        """

    async def receive(self) -> tuple[str, Any]:
        """Returns ("go", start time in the plan's clock), ("message", data of a broadcast) or ("stop", None)."""


async def run_worker(
    plan: Plan, index: int, channel: WorkerChannel, clock_offset: ClockOffset = SAME_CLOCK
) -> WorkerResult:
    """Runs worker `index` and returns its result. Raises LoadError or ConfigError if it cannot start."""
    await check_permissions(plan)
    recorder = Recorder(clock_of(plan, clock_offset), sending_s=plan.sending_s)
    context = WorkerContext(
        plan, index, count_processes(plan), recorder, lambda data: channel.send("broadcast", data), clock_offset
    )
    workload: BenchWorkload = import_workload(plan.workload).make(context)
    go: asyncio.Future[float] = asyncio.get_running_loop().create_future()
    try:
        async with Nursery() as nursery:
            # The workers of a watch test exchange messages while they prepare.
            nursery.start(_listen(channel, context, go), "messages of the coordinator", is_daemon=True)
            await workload.prepare()
            channel.send("ready")
            return await _measure(workload, context, channel, await go)
    finally:
        await workload.close()


async def _listen(channel: WorkerChannel, context: WorkerContext, go: asyncio.Future[float]) -> None:
    while True:
        kind, data = await channel.receive()
        if kind == "go" and not go.done():
            go.set_result(data)
        elif kind == "message":
            context.inbox.put_nowait(data)
        elif kind == "stop":
            context.stop.set()
            if not go.done():
                go.set_result(context.now())


class GeneratorMeter:
    """Measures the generator itself: its CPU time, its time waiting for a CPU, and its worst event loop lag.

    Latencies include these delays, although the server did not cause them.
    """

    def __init__(self, context: WorkerContext) -> None:
        self._context = context
        self.begun_s = 0.0
        self._delays: list[tuple[float, float]] = []
        """The start and the length of each delay that was longer than all before it."""
        self._cpu_s = 0.0
        self._waited_s = 0.0
        self._load_end: tuple[float, float, float] | None = None
        """The time, the CPU time and the time without a CPU at the last call of `mark_load`."""
        self.quota = QuotaMeter([os.getpid()])

    def begin(self) -> None:
        self.quota.begin()
        self._context.recorder.begin()
        self.begun_s = self._context.now()
        self._delays = []
        self._cpu_s = time.process_time()
        self._waited_s = read_waited_s()
        self._load_end = None

    def mark_load(self) -> None:
        self._load_end = (self._context.now(), time.process_time(), read_waited_s())

    async def sample_lag(self) -> None:
        """Samples the event loop lag until it is cancelled."""
        now = self._context.now
        while True:
            due_s = now() + LAG_SAMPLE_S
            await asyncio.sleep(LAG_SAMPLE_S)
            if (delay_s := now() - due_s) > (self._delays[-1][1] if self._delays else 0.0):
                self._delays.append((due_s, delay_s))

    def measurements(self, finished_s: float, last_operation_s: float) -> dict[str, Any]:
        """Returns the measurements. `cpu_share` and `waited_share` are fractions of one core, while there was load.

        A delay after the last operation, such as that of counting the lost events, is in no latency and is left out.
        """
        delays_s = [delay_s for due_s, delay_s in self._delays if due_s < last_operation_s]
        end_s, cpu_s, waited_s = self._load_end or (finished_s, time.process_time(), read_waited_s())
        span_s = max(end_s - self.begun_s, 1e-9)
        return {
            "cpu_s": time.process_time() - self._cpu_s,
            "cpu_share": (cpu_s - self._cpu_s) / span_s,
            "waited_share": (waited_s - self._waited_s) / span_s,
            "longest_delay_s": max(delays_s, default=0.0),
        }


async def _measure(
    workload: BenchWorkload, context: WorkerContext, channel: WorkerChannel, start_s: float
) -> WorkerResult:
    plan, recorder = context.plan, context.recorder
    await asyncio.sleep(max(start_s - context.now(), 0))
    meter = GeneratorMeter(context)
    meter.begin()
    tasks = make_tasks(context.interrupt)

    def begin_measurement() -> None:
        meter.begin()
        channel.send("measuring")
        tasks.start(_run_timer(context, channel, meter.begun_s), "timer of the measurement")

    context.begin_measurement = begin_measurement
    context.mark_load = meter.mark_load
    if not plan.warm_up_s:
        begin_measurement()
    tasks.start(meter.sample_lag(), "event loop lag")
    try:
        await workload.run()
        finished_s = context.now()
    finally:
        await tasks.stop()
    cpu_quotas = meter.quota.read()
    extra = workload.extra()
    measurements = meter.measurements(finished_s, workload.last_operation_s())
    return WorkerResult(
        recording=recorder.recording(),
        unit=workload.unit,
        begun_s=meter.begun_s,
        finished_s=finished_s,
        index=context.index,
        usable_cpus=len(inspection.read_affinity(os.getpid())),
        interruption=context.interruption,
        durability_gap=context.durability.gap,
        moves=context.moves,
        extra=extra,
        cpu_quotas=cpu_quotas,
        **measurements,
    )


async def _run_timer(context: WorkerContext, channel: WorkerChannel, begun_s: float) -> None:
    """Ticks and reports the progress once a second."""
    recorder = context.recorder
    now = context.now
    next_s = begun_s + TICK_S
    while True:
        await asyncio.sleep(max(next_s - now(), 0))
        next_s += TICK_S * max(1, math.ceil((now() - next_s) / TICK_S))  # skips missed ticks
        recorder.tick()
        rate = recorder.timeline[-1].ops / (recorder.timeline[-1].span_s or TICK_S)
        channel.send("progress", {"operations": recorder.finished, "errors": recorder.errors, "rate": rate})
