"""One worker process of a watch test. Its role (roles.py) says whether it has watchers, readers or a writer.

    prepare   the first writer preloads the data set ─▶ all workers connect
    run       the warm-up, and then the measurement. Each of the two phases has these steps:
              all workers are ready ─▶ writers and readers send ─▶ the writers send their logs ─▶ the watchers are checked

A phase ends only when the watchers have its events. So no event of the warm-up is measured, even if it is delivered late.
"""

from __future__ import annotations

import asyncio
import math
from collections import Counter
from typing import Any

from kvcluster.bench.connections import LoadError
from kvcluster.bench.driver import DriverContext
from kvcluster.bench.engine.clients import ConditionalWriter, PutWriter, Reader, Writer
from kvcluster.bench.engine.group import Group
from kvcluster.bench.engine.history import WriteLog
from kvcluster.bench.engine.incidents import INCIDENT, MEMBER_FAILED, Conductor
from kvcluster.bench.engine.peers import Peers
from kvcluster.bench.engine.preparation import make_driver
from kvcluster.bench.engine.results import WorkerReport, merge
from kvcluster.bench.engine.roles import assign_roles
from kvcluster.bench.measurements import READS, WRITES
from kvcluster.bench.model import Writers
from kvcluster.bench.plan import Plan
from kvcluster.bench.recorder import Recorder
from kvcluster.bench.workloads import BenchWorkload, WorkerContext
from kvcluster.bench.workloads.unary import wait_any
from kvcluster.support.process.tasks import Tasks, cancel_tasks

__all__ = ["make", "merge", "processes"]

PRELOAD_CLIENTS = 32
"""Enough concurrent writes to share the server's fsyncs, and far below an API server's limit of 200 mutating requests."""
LOG_GRACE_S = 3.0
"""How long the watchers of a stopped run wait for the writers' logs. A writer first waits for its responses (phases.py)."""


def processes(plan: Plan) -> int:
    return len(assign_roles(plan, plan.build_model()))


def make(context: WorkerContext) -> BenchWorkload:
    return ModelWorkload(context)


class ModelWorkload(BenchWorkload):
    def __init__(self, context: WorkerContext) -> None:
        plan = context.plan
        self._context = context
        self._model = model = plan.build_model()
        roles = assign_roles(plan, model)
        self._role = role = roles[context.index]
        self._writer_count = sum(other.is_writer for other in roles)
        writer_index = context.index - (len(roles) - self._writer_count)
        self._peers = Peers(context)
        self._tasks = Tasks()
        self._counters: Counter[str] = Counter()
        self._logs: list[WriteLog] = []
        """The writes of all workers, in the preload and in the phases that have ended."""
        self._revision = 0
        """The highest revision in `_logs`, or the server's revision before the preload."""
        self._begun_ns = 0
        self._driver = make_driver(
            DriverContext(
                plan=plan,
                model=model,
                run_id=plan.run_id,
                fail=context.recorder.fail,
                interrupt=context.interrupt,
                count=lambda name: self._counters.update((name,)),
                member_failed=lambda endpoint, reason: self._peers.send(MEMBER_FAILED, [endpoint, reason]),
            )
        )
        if not model.watchers:
            self.unit = "requests"
            context.recorder.headline = (WRITES, READS)

        self._group: Group | None = None
        if role.group is not None:
            self._group = Group(context, model, role.group, role.watcher_numbers, self._driver)
            self._peers.handlers[INCIDENT] = self._group.on_incident
        keys = range(model.data.preloaded or model.data.keys)
        self._readers = [
            Reader(context, context.recorder.series(READS), readers, keys, role.offset_s) for readers in role.readers
        ]
        self._writer: Writer | None = None
        if role.writers is not None:
            writer_class = ConditionalWriter if model.is_conditional(role.writers) else PutWriter
            turn = (writer_index, self._writer_count)
            series = context.recorder.series(WRITES)
            self._writer = writer_class(context, series, role.writers, role.keys, turn, role.offset_s)
        self._conductor: Conductor | None = None
        if writer_index == 0:
            self._conductor = Conductor(context, model, self._driver, self._peers, self._writer)

    async def prepare(self) -> None:
        if self._conductor is not None:
            revision = await self._driver.revision()
            self._peers.send("preloaded", [revision, list(await self._preload())])
        messages = await self._peers.gather("preloaded", 1)
        if messages is None:
            raise LoadError(self._context.interrupted or "the run was stopped before it began")
        revision_before, columns = messages[0]
        preload = WriteLog(*columns)
        self._logs.append(preload)
        self._revision = max([revision_before, *preload.revisions])
        if self._group is not None:
            await self._group.prepare(revision_before, max(preload.stamps, default=0))
        for reader in self._readers:
            await reader.connect(self._driver)
        if self._writer is not None:
            await self._writer.connect(self._driver, preload)

    async def _preload(self) -> WriteLog:
        """Writes the preloaded keys and their history. Raises LoadError if a write fails."""
        data = self._model.data
        if not data.preloaded:
            return WriteLog([], [], [], [])
        # A store that only serves Kubernetes, such as kine, may have transactions but no puts.
        transactions = any(writers.transactions for writers in self._model.writers)
        settings = Writers(clients=PRELOAD_CLIENTS, transactions=transactions)
        writer_class = ConditionalWriter if self._model.is_conditional(settings) else PutWriter
        recorder = Recorder(self._context.now)
        writer = writer_class(self._context, recorder, settings, range(data.preloaded))
        await writer.connect(self._driver, WriteLog([], [], [], []))
        await writer.runner.run(total=data.preloaded + data.history, until_failure=True)
        if recorder.errors:
            raise LoadError(f"the data set could not be preloaded: {next(iter(recorder.error_messages))}")
        return writer.log

    async def run(self) -> None:
        context, plan = self._context, self._context.plan
        if plan.warm_up_s:
            await self._wait_for_all("ready for the warm-up")
            await self._run_phase("warm-up", seconds=plan.warm_up_s)
        if context.stop.is_set():  # the errors of the warm-up say why the run has stopped
            return
        # The watchers begin before they report that they are ready, because the first event may overtake the last report.
        if self._group is not None:
            self._group.begin(self._revision)
            if plan.warm_up_s:
                context.begin_measurement()
        await self._wait_for_all("ready")
        if plan.warm_up_s and self._group is None:
            context.begin_measurement()
        self._begun_ns = context.now_ns()
        if plan.duration_s:
            await self._run_phase("measurement", seconds=plan.duration_s)
        else:
            await self._run_phase("measurement", total=self._role.total)

    async def _wait_for_all(self, topic: str) -> None:
        self._peers.send(topic)
        await self._peers.gather(topic, self._context.processes)

    async def _run_phase(self, phase: str, *, total: float = math.inf, seconds: float = math.inf) -> None:
        reading = [self._tasks.start(reader.runner.run(seconds=seconds)) for reader in self._readers]
        await asyncio.sleep(0)  # the readers must have started before they are told to finish
        if self._role.is_writer:
            self._peers.send(phase, await self._write(phase, total, seconds))
        messages = await self._peers.gather(phase, self._writer_count, grace_s=LOG_GRACE_S)
        if seconds == math.inf:  # without a duration, the readers read for as long as the writers write
            for reader in self._readers:
                reader.runner.finish()
        await asyncio.gather(*reading)
        if messages is None or self._group is None:
            return
        logs = [WriteLog(*message["log"]) for message in messages]
        self._logs += logs
        self._revision = max([self._revision, *(max(log.revisions, default=0) for log in logs)])
        await self._group.finish_phase(self._logs, max(message["compacted"] for message in messages))

    async def _write(self, phase: str, total: float, seconds: float) -> dict[str, Any]:
        """Sends this worker's writes of a phase, runs the incidents, and returns the message with the log."""
        context, writer, conductor = self._context, self._writer, self._conductor
        incidents_done = asyncio.Event()
        incidents = None
        if conductor is not None and phase == "measurement":
            incidents = self._tasks.start(conductor.run(self._role.total, self._revision))
            incidents.add_done_callback(lambda task: incidents_done.set())

        log = WriteLog([], [], [], [])
        if writer is not None:
            first = len(writer.log.keys)
            await writer.runner.run(total=total, seconds=seconds)
            log = WriteLog(*(column[first:] for column in writer.log))
        else:
            time_is_up = asyncio.Event()
            asyncio.get_running_loop().call_later(seconds, time_is_up.set)
            await wait_any(time_is_up, context.stop)

        if conductor is not None and incidents is not None:
            await wait_any(incidents_done, context.stop)
            incidents.cancel()
            conductor.check_recovery()
        return {"log": list(log), "compacted": conductor.compacted if conductor else 0}

    def last_operation_s(self) -> float:
        runners = [client.runner for client in (*self._readers, self._writer) if client is not None]
        last_event_ns = self._group.deliveries.last_seen_ns if self._group else 0
        return max([last_event_ns, *(runner.last_ns for runner in runners)]) / 1e9

    def extra(self) -> WorkerReport:
        runner = self._writer.runner if self._writer else None
        return WorkerReport(
            begun_ns=runner.first_ns if runner else self._begun_ns,
            sent=runner.sent if runner else 0,
            puts=runner.sent - runner.failed if runner else 0,
            writing_s=runner.duration_s() if runner else 0.0,
            group=self._group.report() if self._group else None,
            steps=self._conductor.steps if self._conductor else [],
            durations_ms=self._conductor.durations_ms if self._conductor else {},
            counters=self._counters,
            transport=self._driver.transport,
        )

    async def close(self) -> None:
        await cancel_tasks(self._tasks)
        await self._peers.close()
        if self._group is not None:
            await self._group.close()
        await self._driver.close()
