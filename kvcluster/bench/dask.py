"""Distributed load generation on a Dask cluster, for `--dask ADDRESS`. Requires the extra `dask`.

Each worker is a Dask task that runs `run_worker`. Messages go through Dask's queues, so the Dask cluster needs only the same
version of kvcluster. The workers use their wall clocks, corrected for their offsets from that of Dask's scheduler (clocks.py).
The servers' CPU time and memory come only from their /metrics, because the servers run elsewhere.

Dask cannot stop a task that is running. So the coordinator sends heartbeats, and a task that gets none ends by itself.

If a Dask worker dies, Dask starts its tasks again on another one, or keeps them until there is one. Neither helps a run that
has begun. So a task runs only once, and the coordinator checks that the Dask worker of each task is still there.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import time
import uuid
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

from kvcluster import __version__
from kvcluster.bench.channels.connections import LoadError
from kvcluster.bench.clocks import ClockOffset, ClockSample, estimate_offset
from kvcluster.bench.clusters import check_one_cluster
from kvcluster.bench.driver import make_tasks
from kvcluster.bench.engine.preparation import prepared
from kvcluster.bench.leader import read_term, target_leader
from kvcluster.bench.plan import WATCH_WORKLOADS, Plan
from kvcluster.bench.result import Result, WorkerResult
from kvcluster.bench.worker import run_worker
from kvcluster.bench.workers import STOP_S, BenchRun, OnProgress, Worker
from kvcluster.bench.workloads import count_processes
from kvcluster.errors import ConfigError
from kvcluster.support.concurrency.tasks import Nursery, Tasks
from kvcluster.support.predicates import check_callback
from kvcluster.support.wording import join_first

log = logging.getLogger(__name__)

CONNECT_TIMEOUT_S = 10
"""A third of Dask's default, so that a wrong address is reported soon."""
LEAD_S = 1.0
"""The delay of the common start. "go" passes through Dask's scheduler, and a worker that gets it later starts late."""
POLL_S = 0.2
"""It delays only the start, so it can be long enough to cost Dask's scheduler little."""
LIVENESS_S = 1.0
"""How often the coordinator asks for the Dask workers. It delays only the end of a run that has failed."""
WORKER_LOST = "a Dask worker was lost"
HEARTBEAT_S = 1.0
SILENCE_S = 9.0
"""A task ends its load after this long without a message. It is many heartbeats, because the coordinator may be busy."""
ORPHAN_CLEANUP_S = 4.0
"""The time that such a task then has to delete its leases and objects, so that its thread is free within 15 s."""
COORDINATOR_LOST = "a Dask worker lost contact with the command"
MAX_PROBLEMS = 3
"""How many machines an error names. Usually all have the same installation."""
CLOCK_SAMPLES = 10
"""The round trips for an offset. Only the fastest counts, so a few may meet a busy scheduler."""
_PROCESS = uuid.uuid4().hex
"""Tells this process from one with the same PID on another machine."""


class _DaskChannel:
    """A WorkerChannel over two queues of the Dask cluster. The queues' calls block, so they run in threads."""

    def __init__(self, run: str, index: int) -> None:
        from distributed import Queue, get_client  # noqa: PLC0415 - Dask is optional

        client = get_client()
        self._index = index
        self._out = Queue(f"{run}-out", client=client)
        self._in = Queue(f"{run}-in-{index}", client=client)
        self._received: asyncio.Queue[tuple[str, Any]] = asyncio.Queue()
        self.is_orphaned = False

    def send(self, kind: str, data: Any = None) -> None:
        if not self.is_orphaned:
            self._out.put([self._index, kind, data])

    async def receive(self) -> tuple[str, Any]:
        return await self._received.get()

    async def listen(self, deadline: asyncio.Timeout) -> None:
        """Reads the coordinator's messages. If they cease, it sets the deadline of the cleanup and raises LoadError."""
        while True:
            try:
                kind, data = await self._read_message()
            except OSError as error:  # the timeout, or the scheduler is gone
                self.is_orphaned = True
                deadline.reschedule(asyncio.get_running_loop().time() + ORPHAN_CLEANUP_S)
                raise LoadError(COORDINATOR_LOST) from error
            if kind != "heartbeat":
                self._received.put_nowait((kind, data))

    async def _read_message(self) -> Any:
        """Raises TimeoutError after SILENCE_S. With the queue's own timeout, Dask's scheduler would log errors."""
        reading = asyncio.get_running_loop().run_in_executor(None, self._in.get)
        try:
            await asyncio.wait([reading], timeout=SILENCE_S)
            if not reading.done():
                raise TimeoutError
            return reading.result()
        finally:
            reading.cancel()

    def close(self) -> None:
        """Wakes the thread that still waits for a message, because the task cannot end before it."""
        with contextlib.suppress(OSError):
            self._in.put(["heartbeat", None])


def _read_wall_clock_ns() -> int:
    return time.time_ns()


async def _measure_clock_offset(run_on_scheduler: Callable[[Callable[[], int]], Awaitable[int]]) -> ClockOffset:
    """The scheduler has the reference clock, because it is near the workers, while the command may run far away."""
    samples = []
    for _ in range(CLOCK_SAMPLES):
        sent_ns = time.time_ns()
        reference_ns = await run_on_scheduler(_read_wall_clock_ns)
        samples.append(ClockSample(sent_ns, reference_ns, time.time_ns()))
    return estimate_offset(samples)


async def _run_with_corrected_clock(plan: Plan, index: int, channel: _DaskChannel) -> WorkerResult:
    from distributed import get_client  # noqa: PLC0415 - Dask is optional

    run_on_scheduler = partial(asyncio.to_thread, get_client().run_on_scheduler)
    offset = await _measure_clock_offset(run_on_scheduler)
    result = await run_worker(plan, index, channel, offset)
    # A clock that moves can also raise the latencies of events, or lower them without making one negative.
    has_moved = plan.workload in WATCH_WORKLOADS and offset.contradicts(await _measure_clock_offset(run_on_scheduler))
    return replace(result, clock_offset=offset, has_clock_moved=has_moved, process=f"{_PROCESS}-{os.getpid()}")


def _task(plan: Plan, run: str, index: int) -> tuple[str, Any]:
    """Runs one worker as a Dask task, and returns its final message."""
    from distributed import Event, get_worker  # noqa: PLC0415 - Dask is optional

    has_started = Event(f"{run}-started-{index}")
    if has_started.is_set():
        return "lost", WORKER_LOST
    has_started.set()
    address = get_worker().address

    async def work() -> tuple[str, Any]:
        channel = _DaskChannel(run, index)
        channel.send("started", address)
        try:
            async with asyncio.timeout(None) as deadline, Nursery() as nursery:
                nursery.start(channel.listen(deadline), "queue of the coordinator", is_daemon=True)
                return "result", await _run_with_corrected_clock(plan, index, channel)
        except (LoadError, ConfigError, OSError) as error:
            if channel.is_orphaned:
                return "lost", COORDINATOR_LOST
            return "failed", str(error)
        finally:
            channel.close()

    return asyncio.run(work())


class _DaskWorker(Worker):
    """The coordinator's handle of a worker on Dask. `messages` is the worker's input queue."""

    def __init__(self, messages: Any, tasks: Tasks) -> None:
        super().__init__()
        self.address = ""
        """The address of the Dask worker that runs the task, once the task has started."""
        self._messages = messages
        self._send_lock = asyncio.Lock()
        self._tasks = tasks

    def send(self, kind: str, data: Any = None) -> None:
        self._tasks.start(self._send([kind, data]), "message to a worker")

    async def _send(self, message: list[Any]) -> None:
        async with self._send_lock:  # keeps the messages in order
            with contextlib.suppress(OSError):
                await self._messages.put(message)


async def run_on_dask(
    plan: Plan, address: str, on_progress: OnProgress, *, stop: asyncio.Event | None = None
) -> Result:
    """Runs a load test on a Dask cluster, to generate load from several hosts.

    Args:
        plan: The settings. Its `clock` is replaced by "time".
        address: The address of the Dask scheduler.
        on_progress: Called once a second with the progress.
        stop: When it is set, the run ends and returns what was measured.

    Returns:
        The merged result of all workers.

    Raises:
        ConfigError: The `distributed` package is not installed.
        LoadError: The scheduler is unreachable, the cluster has too few free threads or lacks kvcluster, or a worker
            cannot start.
        TypeError: `on_progress` has other parameters, or is defined with `async def`.
    """
    check_callback("on_progress", on_progress, ["progress"])
    try:
        from distributed import Client, Queue  # noqa: PLC0415 - Dask is optional
    except ImportError as error:
        raise ConfigError("--dask requires the distributed package: pip install distributed") from error
    try:
        client = await Client(address, asynchronous=True, timeout=CONNECT_TIMEOUT_S)
    except (OSError, TimeoutError, ValueError) as error:
        raise LoadError(f"no Dask scheduler at {address}: {error}") from error
    async with client, contextlib.AsyncExitStack() as stack:
        addresses = await _wait_for_threads(client, plan)
        await _check_installations(client, addresses)
        plan = replace(plan, clock="time")
        clock_offset = await _measure_clock_offset(client.run_on_scheduler)
        await check_one_cluster(plan)
        plan = await stack.enter_async_context(prepared(await target_leader(plan)))
        name = f"kvcluster-bench-{uuid.uuid4().hex}"
        messages = await Queue(f"{name}-out", client=client)
        run = BenchRun(plan, on_progress, stop, term=await read_term(plan), lead_s=LEAD_S, clock_offset=clock_offset)
        tasks = make_tasks(run.interrupt)
        stack.push_async_callback(tasks.stop)
        queues = [await Queue(f"{name}-in-{index}", client=client) for index in range(count_processes(plan))]
        workers = [_DaskWorker(queue, tasks) for queue in queues]
        tasks.start(_listen(run, messages, workers), "messages of the workers")
        tasks.start(_report_lost_workers(client, run, workers, addresses), "liveness of the workers")
        tasks.start(_send_heartbeats(workers), "heartbeats")
        finish_tasks = []
        for index, worker in enumerate(workers):
            key = f"{name}-{index}"
            # A Dask worker that joins later has not been checked, and would exit if it cannot unpickle the task.
            submitted = client.submit(
                _task, _with_absolute_paths(plan), name, index, key=key, workers=addresses, pure=False, retries=0
            )
            finish_tasks.append(tasks.start(_finish(run, worker, submitted), "result of a worker"))
        try:
            return await run.run_until_done(workers)
        finally:
            for worker in workers:
                worker.send("stop")
            running = [task for task, worker in zip(finish_tasks, workers, strict=True) if not worker.is_finished]
            if running:
                await asyncio.wait(running, timeout=STOP_S)  # a task that never got a thread does not finish


async def _wait_for_threads(client: Any, plan: Plan) -> list[str]:
    """Waits briefly for a free thread for each worker, because all must run at the same time. Raises LoadError.

    Returns the addresses of the Dask workers.
    """
    needed = count_processes(plan)
    loop = asyncio.get_running_loop()
    deadline_s = loop.time() + min(plan.timeout_s, CONNECT_TIMEOUT_S)
    while True:
        threads, tasks = await client.nthreads(), await client.processing()
        free = sum(max(count - len(tasks.get(address, ())), 0) for address, count in threads.items())
        if free >= needed:
            return list(threads)
        if loop.time() >= deadline_s:
            purpose = "one for each worker" + (
                " of the watchers and the writers" if plan.workload in WATCH_WORKLOADS else ""
            )
            raise LoadError(
                f"too few free threads in the Dask cluster: it has {free}, and this test needs {needed} ({purpose}); "
                "add Dask workers, or use fewer --workers"
            )
        await asyncio.sleep(POLL_S)


async def _check_installations(client: Any, addresses: Sequence[str]) -> None:
    """Raises LoadError unless Dask's scheduler and these Dask workers have this version of kvcluster."""

    # Dask sends a nested function by value, so it runs without kvcluster. It must use no global name of this module.
    def describe_installation() -> str:
        try:
            import kvcluster.bench.dask  # noqa: PLC0415 - it runs on another machine
        except ImportError as error:
            return f"cannot import kvcluster ({error})"
        return f"has kvcluster {kvcluster.__version__}"

    try:
        found = {"the scheduler": await client.run_on_scheduler(describe_installation)}
        by_address = await client.run(describe_installation, workers=addresses)
    except OSError as error:
        raise LoadError(f"cannot check the installations of the Dask cluster: {error}") from error
    found |= {f"the worker {address}": description for address, description in by_address.items()}
    problems = [f"{who} {description}" for who, description in found.items() if description != describe_installation()]
    if problems:
        raise LoadError(
            f"each machine of the Dask cluster needs kvcluster {__version__} with the extra `dask`, "
            f"but {join_first(problems, MAX_PROBLEMS, separator='; ')}"
        )


def _with_absolute_paths(plan: Plan) -> Plan:
    """Resolves the plan's files, because the Dask workers have other working directories."""
    names = ("ca_file", "cert_file", "key_file", "kubeconfig", "token_file")
    paths: dict[str, Any] = {name: os.path.abspath(path) for name in names if (path := getattr(plan, name))}
    return replace(plan, **paths)


async def _listen(run: BenchRun, messages: Any, workers: Sequence[_DaskWorker]) -> None:
    while True:
        try:
            index, kind, data = await messages.get()
        except OSError:  # the scheduler is gone, which `_report_lost_workers` reports
            return
        if kind == "started":
            workers[index].address = data
            addresses = [worker.address for worker in workers]
            if all(addresses) and len(set(addresses)) < len(addresses):
                log.warning(
                    "several workers are threads of one Dask process, and share one core; "
                    "start Dask with `dask worker --nworkers auto --nthreads 1`"
                )
        else:
            run.on_message(workers[index], kind, data)


async def _send_heartbeats(workers: Sequence[_DaskWorker]) -> None:
    while True:
        await asyncio.sleep(HEARTBEAT_S)
        for worker in workers:
            if not worker.is_finished:
                worker.send("heartbeat")


async def _report_lost_workers(
    client: Any, run: BenchRun, workers: Sequence[_DaskWorker], candidates: Sequence[str]
) -> None:
    """Fails each worker whose Dask worker has left the cluster, and all workers if the scheduler is gone.

    A task that has not started may have been given to any of the Dask workers in `candidates`.
    """
    while True:
        await asyncio.sleep(LIVENESS_S)
        try:
            present = await client.nthreads()
        except OSError:
            present = {}
        for worker in workers:
            needed = [worker.address] if worker.address else candidates
            if not worker.is_finished and any(address not in present for address in needed):
                run.on_message(worker, "lost", WORKER_LOST)


async def _finish(run: BenchRun, worker: Worker, task: Any) -> None:
    """Forwards the final message of a worker, or reports that the worker was lost."""
    try:
        kind, data = await task
    except Exception:
        kind, data = "lost", WORKER_LOST
    run.on_message(worker, kind, data)
