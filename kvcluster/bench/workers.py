"""Runs a load test in worker processes and returns the merged Result.

    result = asyncio.run(run_plan(Plan(workload="put", endpoints=["127.0.0.1:2379"], clients=32, conns=4, total=40_000)))
    print(result.throughput, result.latency_ms.p99)

    spawned ──all ready──▶ go ──▶ running ──results──▶ done
       │ one fails: LoadError        │ `stop` or a worker dies: "stop" to all workers, and a Result with `interrupted`

Even a single worker has its own process, so that the progress bar does not take CPU time from it. Workers exit with this process
(support/process/pool.py).
"""

from __future__ import annotations

import asyncio
import contextlib
import datetime
import logging
import math
import os
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import Any, NamedTuple

from kvcluster.bench.channels.connections import LoadError
from kvcluster.bench.clocks import SAME_CLOCK, ClockOffset
from kvcluster.bench.clusters import check_one_cluster
from kvcluster.bench.driver import make_tasks
from kvcluster.bench.engine.preparation import DRIVERS, prepared
from kvcluster.bench.host.environment import describe_host, find_server_version, metrics_sources
from kvcluster.bench.host.usage import CpuUsage
from kvcluster.bench.interruptions import Cause, Interruption, choose_interruption
from kvcluster.bench.leader import read_term, target_leader
from kvcluster.bench.measurements import STOPPED_BY_USER, RaftTerms
from kvcluster.bench.plan import WATCH_WORKLOADS, Plan
from kvcluster.bench.result import Result, WorkerResult, build_result
from kvcluster.bench.server_metrics import MetricsScraper
from kvcluster.bench.worker import run_worker
from kvcluster.bench.workload import clock_of
from kvcluster.bench.workloads import count_processes
from kvcluster.support.concurrency.event_loop import new_fastest_loop
from kvcluster.support.concurrency.tasks import Nursery
from kvcluster.support.errors import STORE_ERRORS
from kvcluster.support.predicates import check_callback
from kvcluster.support.process.free_memory import keep_free_memory
from kvcluster.support.process.gc_tuning import GcTuner
from kvcluster.support.process.pool import Connection, WorkerPool, WorkerProcess
from kvcluster.version import build_version

log = logging.getLogger(__name__)

PREPARE_S = 120.0
"""The timeout for the slowest worker to connect and write its keys, per million keys.

That requires about 8,000 puts per second. With a slower server, the run fails.
"""
MIN_PRELOAD_RATE = 20
"""A watch test gets a further second for this many preloaded writes or watchers. That is far below any server's rate."""
LEAD_S = 0.05
"""Delay between "go" and the start, so that all worker processes start together.

It is far above the latency of a local pipe. A worker that gets "go" later starts late.
"""
STOP_S = 10.0
"""The timeout for workers to return their results after "stop".

It is well above their grace period for responses. After it, the run stops waiting for them.
"""
PROGRESS_LAG_S = 0.1
"""Progress is reported this long after the workers' ticks, so that their messages have arrived."""
_POOL = WorkerPool([__name__, "kvcluster.bench.engine.workload", DRIVERS["etcd"]])
"""These imports cost 0.5 s of CPU time. The pool pays that once for all runs of this process, such as those of a sweep."""


class BenchProgress(NamedTuple):
    """The progress of a load test, reported once a second. A second is skipped if a worker is late with its counts.

    Attributes:
        elapsed_s: The seconds since the start, including the warm-up.
        operations: The measured operations so far. Those of the warm-up are never counted.
        errors: The measured errors so far.
        rate: The operations per second in the last second.
        is_warming_up: Whether the first second of the measurement is still to come.
    """

    elapsed_s: float
    operations: int
    errors: int
    rate: float = 0.0
    is_warming_up: bool = False


OnProgress = Callable[[BenchProgress], object]


async def run_plan(plan: Plan, on_progress: OnProgress | None = None, *, stop: asyncio.Event | None = None) -> Result:
    """Runs a load test in worker processes on this host.

    If it is cancelled, it stops the workers and raises CancelledError. To end a run early and keep its result, set `stop`.

    Args:
        plan: The settings.
        on_progress: Called once a second with the progress.
        stop: When it is set, the run ends and returns what was measured.

    Returns:
        The merged result. Problems after the start are reported in its `interrupted`.

    Raises:
        LoadError: The run cannot start, or was stopped before it started.
        PlanError: A worker of a watch test would make more writes than it can check.
        TypeError: `on_progress` has other parameters, or is defined with `async def`.
    """
    check_callback("on_progress", on_progress, ["progress"], is_optional=True)
    return await _run_locally(plan, on_progress, stop)


async def run_side_by_side(plans: Sequence[Plan], stop: asyncio.Event) -> list[Result]:
    """Runs load tests that all begin to measure at the same moment, and reports the CPU time of each one's servers.

    Raises:
        LoadError: One of them cannot start. The others are then cancelled.
    """
    start = asyncio.Barrier(len(plans))
    async with Nursery(expected=STORE_ERRORS) as nursery:
        runs = [nursery.start(_run_locally(plan, None, stop, start), "side of a load test") for plan in plans]
    return [run.result() for run in runs]


async def _run_locally(
    plan: Plan, on_progress: OnProgress | None, stop: asyncio.Event | None, start: asyncio.Barrier | None = None
) -> Result:
    await check_one_cluster(plan)
    async with prepared(await target_leader(plan)) as prepared_plan:
        term = await read_term(plan)
        run = BenchRun(prepared_plan, on_progress or (lambda progress: None), stop, term=term, start=start)
        workers: list[_ProcessWorker] = []
        with contextlib.ExitStack() as started:
            for index in range(count_processes(plan)):
                worker = _ProcessWorker(_POOL.start_worker(_main, prepared_plan, index), run)
                started.callback(worker.process.kill)
                workers.append(worker)
            return await run.run_until_done(workers)


def find_prepare_timeout_s(plan: Plan) -> float:
    """Returns how long the workers may need to connect, to write their keys and to start their watchers."""
    if plan.workload not in WATCH_WORKLOADS:
        return PREPARE_S * max(plan.key_space_size / 1e6, 1)
    model = plan.build_model()
    watchers = sum(group.count for group in model.watchers)
    return PREPARE_S + (model.preload_writes + watchers) / MIN_PRELOAD_RATE


class Worker(ABC):
    """The coordinator's view of one worker. It has a `pid` if it runs on this host."""

    def __init__(self) -> None:
        self.result: WorkerResult | None = None
        self.pid: int | None = None
        self.progress: dict[str, Any] = {}
        self.is_progress_shown = False
        self.is_ready = self.is_finished = False

    @abstractmethod
    def send(self, kind: str, data: Any = None) -> None:
        """Sends the worker a message (see worker.WorkerChannel). Does nothing if it has exited."""


class _ProcessWorker(Worker):
    """A worker on this host. It passes its messages, and an early exit, on to `run`."""

    def __init__(self, process: WorkerProcess, run: BenchRun) -> None:
        super().__init__()
        self.process = process
        self.pid = process.pid
        self._run = run
        process.connection.receive_in_thread(lambda message: run.on_message(self, *message), self._on_exit)

    def send(self, kind: str, data: Any = None) -> None:
        self.process.connection.send((kind, data))

    def _on_exit(self) -> None:
        if not self.is_finished:
            reason = f"a worker of the load tester exited (exit code {self.process.kill()})"
            self._run.on_message(self, "lost", reason)


class BenchRun:
    """Coordinates the started workers of a run, local or remote.

    Args:
        stop: Ends the run early.
        term: The cluster's Raft term before the workers started, if it is known.
        lead_s: The delay between "go" and the start.
        clock_offset: The offset of this host from the clock of the workers.
        start: Where the run waits for others that are compared with it.
    """

    def __init__(
        self,
        plan: Plan,
        on_progress: OnProgress,
        stop: asyncio.Event | None,
        *,
        term: int | None = None,
        lead_s: float = LEAD_S,
        clock_offset: ClockOffset = SAME_CLOCK,
        start: asyncio.Barrier | None = None,
    ) -> None:
        self._start = start
        self._term = term
        self._plan = plan
        self._on_progress = on_progress
        self._stop = stop or asyncio.Event()
        self._lead_s = lead_s
        self._now = clock_of(plan, clock_offset)
        self._changed = asyncio.Event()
        self._failure: Interruption | None = None
        self._interruption: Interruption | None = None
        """The failure that has ended the measurement. Later ones are its consequences."""
        self._tasks = make_tasks(self.interrupt)
        self._workers: Sequence[Worker] = ()
        self._usage: CpuUsage | None = None
        self._measuring_since_s = math.inf
        """The `time.monotonic` at which the first worker ended its warm-up."""

    async def run_until_done(self, workers: Sequence[Worker]) -> Result:
        """Coordinates the run, as `run_plan` describes. The caller passes the workers' messages to `on_message`.

        If the workers run on this host, the result describes the host and the servers in plan.server_pids.
        """
        self._workers = workers
        self._tasks.start(self._fail_on_stop(), "stop of the run")
        try:
            return await self._run()
        finally:
            await self._tasks.stop()

    def interrupt(self, reason: str, cause: Cause = Cause.SERVER) -> None:
        """Ends the run early. The result has the reason; before the start, `run_until_done` raises it as a LoadError."""
        self._failure = choose_interruption(self._failure, Interruption(reason, cause))
        self._changed.set()

    async def _fail_on_stop(self) -> None:
        await self._stop.wait()
        self.interrupt(STOPPED_BY_USER, Cause.USER)

    async def _run(self) -> Result:
        plan = self._plan
        started_at = datetime.datetime.now(datetime.UTC).isoformat(timespec="seconds")
        timeout_s = find_prepare_timeout_s(plan)
        try:
            async with asyncio.timeout(timeout_s):
                await self._wait_until(lambda: all(worker.is_ready for worker in self._workers))
        except TimeoutError:
            raise LoadError(f"the workers were not ready within {timeout_s:.0f} s") from None
        server_version = await find_server_version(plan)
        terms = RaftTerms(before=self._term, ready=await self._read_term())
        host = None
        async with metrics_sources(plan) as sources, MetricsScraper(sources) as scraper:
            if pids := [worker.pid for worker in self._workers if worker.pid is not None]:
                host = describe_host()
                self._usage = await asyncio.to_thread(CpuUsage, plan.server_pids, pids, self._start is not None)
            if self._start is not None and self._usage is not None:
                await self._start.wait()
                self._usage.begin()
            await self._measure()
        if host is not None and self._usage is not None:
            host = replace(self._usage.add_to(host), load=host.load + describe_host().load)
        terms = replace(terms, after=await self._read_term())
        return build_result(
            plan,
            [worker.result for worker in self._workers if worker.result is not None],
            servers=self._usage.servers() if self._usage else (),
            cpu_quotas=self._usage.quotas if self._usage else (),
            server_metrics=scraper.results(self._measuring_since_s),
            interruption=self._interruption,
            started_at=started_at,
            tool=build_version(),
            host=host,
            server_version=server_version,
            raft_terms=None if plan.workload == "kube-watch" else terms,
        )

    async def _read_term(self) -> int | None:
        """A later term says nothing without the first one, and a user who has stopped the run must not wait for it."""
        if self._term is None or self._stop.is_set():
            return None
        return await read_term(self._plan)

    async def _measure(self) -> None:
        start_s = self._now() + self._lead_s
        for worker in self._workers:
            worker.send("go", start_s)
        ticker = self._tasks.start(self._tick(time.monotonic() + self._lead_s), "progress")
        try:
            await self._wait_until(lambda: self._all_finished() or self._failure is not None)
            self._interruption = self._failure
        finally:
            ticker.cancel()
            if self._usage is not None:
                self._usage.sample()
            await self._stop_workers()  # also if the run is cancelled: they delete their leases and objects

    async def _stop_workers(self) -> None:
        for worker in self._workers:
            if not worker.is_finished:
                worker.send("stop")
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(STOP_S):
                while not self._all_finished():
                    self._changed.clear()
                    await self._changed.wait()

    def _all_finished(self) -> bool:
        return all(worker.is_finished for worker in self._workers)

    async def _wait_until(self, condition: Callable[[], bool]) -> None:
        """Waits for the condition. Raises LoadError if a worker has failed, or the run is stopped."""
        while not condition():
            if self._failure is not None:
                raise LoadError(self._failure.reason)
            self._changed.clear()
            await self._changed.wait()

    async def _tick(self, start_s: float) -> None:
        has_skipped = False
        while True:
            next_s = start_s + max(round(time.monotonic() - start_s), 0) + 1 + PROGRESS_LAG_S
            await asyncio.sleep(next_s - time.monotonic())
            if self._usage is not None:
                self._usage.sample()
            # The workers tick from the end of their warm-up, so a message may just miss this tick.
            # Only one tick is skipped, so that a stalled worker does not hide the progress of the others.
            is_late = any(worker.is_progress_shown and not worker.is_finished for worker in self._workers)
            has_skipped = is_late and not has_skipped
            if has_skipped:
                continue
            for worker in self._workers:
                worker.is_progress_shown = bool(worker.progress)
            reports = [worker.progress for worker in self._workers if worker.progress]
            totals = {name: sum(report[name] for report in reports) for name in ("operations", "errors", "rate")}
            is_warming_up = bool(self._plan.warm_up_s) and not reports
            try:
                self._on_progress(BenchProgress(time.monotonic() - start_s, **totals, is_warming_up=is_warming_up))
            except Exception:  # the caller's display does not affect the measurement
                log.exception("on_progress failed, and is not called again")
                self._on_progress = lambda progress: None

    def on_message(self, worker: Worker, kind: str, data: Any) -> None:
        """Handles a worker's message: a kind from WorkerChannel.send, or the final "result".

        Instead of a result, "failed" has the error that the worker has raised, and "lost" says how the worker has died.
        """
        self._changed.set()
        if kind == "ready":
            worker.is_ready = True
        elif kind == "measuring":
            if self._measuring_since_s == math.inf:
                self._measuring_since_s = time.monotonic()
                if self._usage is not None and self._plan.warm_up_s:
                    self._usage.begin()
        elif kind == "progress":
            worker.progress = data
            worker.is_progress_shown = False
        elif kind == "broadcast":
            for other in self._workers:
                if other is not worker:
                    other.send("message", data)
        elif kind == "result":
            worker.result = data
            worker.is_finished = True
        elif kind in ("failed", "lost"):
            worker.is_finished = True
            self.interrupt(data, Cause.LOST_WORKER if kind == "lost" else Cause.SERVER)


# -- in the worker's process --------------------------------------------------------------------------------------------


class _ParentChannel:
    """A worker.WorkerChannel over the connection to the parent. This process exits when that connection ends."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._received: asyncio.Queue[tuple[str, Any]] = asyncio.Queue()
        # Without the parent there is nothing left to do.
        connection.receive_in_thread(self._received.put_nowait, partial(os._exit, 1))

    def send(self, kind: str, data: Any = None) -> None:
        self._connection.send((kind, data))

    async def receive(self) -> tuple[str, Any]:
        return await self._received.get()


def _main(connection: Connection, plan: Plan, index: int) -> None:
    GcTuner().start()  # collections would cost CPU time, and their pauses would count as latency
    keep_free_memory()  # otherwise the page faults of large events cost more than their checks
    with asyncio.Runner(loop_factory=new_fastest_loop) as runner:
        runner.run(_report(plan, index, connection))


async def _report(plan: Plan, index: int, connection: Connection) -> None:
    channel = _ParentChannel(connection)
    try:
        channel.send("result", await run_worker(plan, index, channel))
    except STORE_ERRORS as error:
        channel.send("failed", str(error))
    await asyncio.Event().wait()  # the coordinator kills this process after it has read its CPU time
