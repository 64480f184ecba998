"""One worker process of a watch test. Its role (roles.py) says whether it has watchers, readers or a writer.

    prepare   the first writer preloads the data set ─▶ all workers connect
    run       the warm-up, and then the measurement. Each of the two phases has these steps:
              all workers are ready ─▶ writers and readers send ─▶ the writers send their logs ─▶ events and lists are checked

A phase ends only when the watchers have its events. So no event of the warm-up is measured, even if it is delivered late.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
from collections import Counter
from typing import Any

from kvcluster.bench.channels.connections import LoadError
from kvcluster.bench.driver import DriverContext, make_tasks
from kvcluster.bench.engine.clients import ConditionalWriter, LeaseWriter, PutWriter, Reader, Writer
from kvcluster.bench.engine.events import Lineage
from kvcluster.bench.engine.expiries import Lease
from kvcluster.bench.engine.group import STOPPED_QUIET_S, Group
from kvcluster.bench.engine.history import History, Rules, WriteLog
from kvcluster.bench.engine.incidents import INCIDENT, MEMBER_FAILED, Conductor
from kvcluster.bench.engine.lists import Acknowledgments, ListTally, check_lists
from kvcluster.bench.engine.outages import find_partial_outage
from kvcluster.bench.engine.peers import Peers
from kvcluster.bench.engine.preparation import make_driver
from kvcluster.bench.engine.results import WorkerReport, merge
from kvcluster.bench.engine.roles import assign_roles
from kvcluster.bench.measurements import READS, WATCH_OPENS, WRITES
from kvcluster.bench.model import Model, Span, Writers
from kvcluster.bench.plan import Plan
from kvcluster.bench.recorder import Recorder
from kvcluster.bench.workload import BenchWorkload, WorkerContext
from kvcluster.support.concurrency.tasks import race

__all__ = ["make", "merge", "processes"]

PRELOAD_CLIENTS = 32
"""Enough concurrent writes to share the server's fsyncs, and far below an API server's limit of 200 mutating requests."""
LOG_GRACE_S = 3.0
"""How long the watchers of a stopped run wait for the writers' logs. A writer first waits for its responses (phases.py)."""


def processes(plan: Plan) -> int:
    return len(assign_roles(plan, plan.build_model()))


def make(context: WorkerContext) -> BenchWorkload:
    return ModelWorkload(context)


def _choose_writer(model: Model, writers: Writers) -> type[Writer]:
    if writers.lease_ttl_s:
        return LeaseWriter
    return ConditionalWriter if model.is_conditional(writers) else PutWriter


class ModelWorkload(BenchWorkload):
    def __init__(self, context: WorkerContext) -> None:
        plan = context.plan
        self._context = context
        self._model = model = plan.build_model()
        roles = assign_roles(plan, model)
        self._role = role = roles[context.index]
        self._writer_count = sum(1 for other in roles if other.is_writer)
        writer_index = context.index - (len(roles) - self._writer_count)
        self._peers = Peers(context)
        self._tasks = make_tasks(context.interrupt)
        self._counters: Counter[str] = Counter()
        self._logs: list[WriteLog] = []
        """The writes of all workers, in the preload and in the phases that have ended."""
        self._marks: list[list[int]] = []
        """The `Writer.marks` for those writes."""
        self._lineages: dict[int, Lineage] | None = None if model.protocol == "etcd" else {}
        self._leases: dict[int, Lease] = {}
        self._measured_logs: list[tuple[int, WriteLog]] = []
        """The argument of `find_partial_outage`. Only the first writer keeps it."""
        self._list_tally = ListTally()
        self._flow_control = ""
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
                member_failed=self._on_member_failed,
                durability=context.durability,
            )
        )
        if not model.watchers:
            self.unit = "requests"
            context.recorder.headline = (WRITES, READS, WATCH_OPENS)

        self._group: Group | None = None
        if role.group is not None:
            self._group = Group(
                context, model, role.group, role.watcher_numbers, self._driver, self._lineages, self._leases
            )
            self._peers.handlers[INCIDENT] = self._group.on_incident
        self._readers: list[Reader] = []
        for readers in role.readers:
            series = context.recorder.series(WATCH_OPENS if readers.request == "watch" else READS)
            self._readers.append(Reader(context, series, readers, model.spans[readers.part], role.offset_s))
        self._writer: Writer | None = None
        if role.writers is not None:
            turn = (writer_index, self._writer_count)
            series = context.recorder.series(WRITES)
            self._writer = _choose_writer(model, role.writers)(
                context, series, role.writers, role.keys, turn, role.offset_s
            )
            self._writer.checks_revisions = model.protocol == "etcd"
        self._conductor: Conductor | None = None
        if writer_index == 0:
            self._conductor = Conductor(context, model, self._driver, self._peers, self._writer)

    def _on_member_failed(self, endpoint: int, reason: str, drained_age_s: float = 0.0) -> None:
        self._context.member_failed(endpoint, reason, drained_age_s)
        self._peers.send(MEMBER_FAILED, [endpoint, reason])

    async def prepare(self) -> None:
        if self._conductor is not None:
            self._flow_control = await self._driver.describe_flow_control()
            revision = await self._driver.revision()
            preloads = [await self._preload(span) for span in self._model.disjoint_spans if span.data.preloaded]
            self._peers.send("preloaded", [revision, preloads])
        messages = await self._peers.gather("preloaded", 1)
        if messages is None:
            raise LoadError(self._context.interrupted or "the run was stopped before it began")
        revision_before, preloads = messages[0]
        self._revision = revision_before
        preload = WriteLog([], [], [], [])
        for message in preloads:
            for column, values in zip(preload, self._add_writes(message), strict=True):
                column.extend(values)
        self._context.durability.acknowledge(self._revision)
        if self._group is not None:
            await self._group.prepare(revision_before, max(preload.stamps, default=0))
        for reader in self._readers:
            await reader.connect(self._driver)
        if self._writer is not None:
            await self._writer.connect(self._driver, preload)

    async def _preload(self, span: Span) -> dict[str, Any]:
        """Writes the preloaded keys and their history, and returns the message about them. Raises LoadError if a write fails."""
        data = span.data
        # A store that only serves Kubernetes, such as kine, may have transactions but no puts.
        transactions = any(writers.transactions for writers in self._model.writers)
        settings = Writers(clients=PRELOAD_CLIENTS, transactions=transactions)
        writer_class = _choose_writer(self._model, settings)
        recorder = Recorder(self._context.now)
        writer = writer_class(self._context, recorder, settings, span.keys[: data.preloaded])
        writer.is_preload = True
        await writer.connect(self._driver, WriteLog([], [], [], []))
        await writer.runner.run(total=data.preloaded + data.history, until_failure=True)
        if recorder.errors:
            raise LoadError(f"the data set could not be preloaded: {next(iter(recorder.error_messages))}")
        return self._describe_writes(writer, 0)

    def _describe_writes(self, writer: Writer | None, first_ticket: int) -> dict[str, Any]:
        """Returns the message that tells the other workers about the writes of a phase."""
        if writer is None:
            return {"log": [[], [], [], []], "marks": [], "lineages": [], "leases": []}
        marks = [*writer.marks, (self._context.now_ns(), writer.highest_revision)]
        writer.marks.clear()
        leases, writer.leases = writer.leases, []
        log = [column[first_ticket:] for column in writer.log]
        return {"log": log, "marks": marks, "lineages": self._driver.take_lineages(), "leases": leases}

    def _add_writes(self, message: dict[str, Any]) -> WriteLog:
        """Takes note of a message from `_describe_writes`, and returns its log."""
        log = WriteLog(*message["log"])
        self._logs.append(log)
        self._revision = max([self._revision, *log.revisions])
        if (
            self._context.plan.clock == "perf_counter"
        ):  # the clocks of several hosts cannot tell what has happened first
            self._marks += message["marks"]
        if self._lineages is not None:
            self._lineages.update((revision, (origin, version)) for revision, origin, version in message["lineages"])
        self._leases.update((stamp, Lease(*lease)) for stamp, *lease in message["leases"])
        return log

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
        reading = [self._tasks.start(reader.runner.run(seconds=seconds), "readers") for reader in self._readers]
        await asyncio.sleep(0)  # the readers must have started before they are told to finish
        if self._role.is_writer:
            self._peers.send(phase, await self._write(phase, total, seconds))
        messages = await self._peers.gather(phase, self._writer_count, grace_s=LOG_GRACE_S)
        if seconds == math.inf:  # without a duration, the readers read for as long as the writers write
            for reader in self._readers:
                reader.runner.finish()
        for task in reading:
            await task
        self._context.mark_load()
        if messages is not None and self._conductor is not None and phase == "measurement":
            self._measured_logs = [(message["entry"], WriteLog(*message["log"])) for message in messages]
        has_lists = any(readers.request == "list" for readers in self._role.readers)
        if messages is None or (self._group is None and not has_lists):
            return
        for message in messages:
            self._add_writes(message)
        if self._group is not None:
            await self._group.finish_phase(self._logs, max(message["compacted"] for message in messages))
        await self._check_lists()

    async def _check_lists(self) -> None:
        """Checks all lists of this worker so far. The server answers what the logs leave open."""
        logs = [reader.lists for reader in self._readers]
        history = None
        if self._group is not None:
            logs.append(self._group.deliveries.lists)
            history = self._group.history
        highest = max((listing.revision for log in logs for listing in log.listings()), default=None)
        if highest is None:
            return
        if history is None:
            history = History(
                self._logs,
                [],
                Rules(keeps_stamps=self._driver.keeps_stamps, lineages=self._lineages, leases=self._leases),
            )
        acknowledgments = Acknowledgments(self._marks)
        timeout_s = STOPPED_QUIET_S if self._context.stop.is_set() else None

        # A revision above all of our writes may be another client's, or invented.
        newest = math.inf
        unconfirmed = 0
        if highest > self._revision:
            try:
                async with asyncio.timeout(timeout_s):
                    newest = await self._driver.revision()
            except LoadError, TimeoutError:
                unconfirmed = sum(1 for log in logs for listing in log.listings() if listing.revision > self._revision)
            if newest >= highest:  # a watcher may have listed again since the server's response
                newest = math.inf
        tally = check_lists(logs, history, acknowledgments, newest)

        # A key that a list lacks may have been deleted by another client. One key that still exists proves a violation.
        gone: set[int] = set()
        with contextlib.suppress(LoadError, TimeoutError):
            async with asyncio.timeout(timeout_s):
                for key in sorted(tally.unexplained):
                    if await self._driver.has_key(key):
                        break
                    gone.add(key)
        self._list_tally = check_lists(logs, history, acknowledgments, newest, gone) if gone else tally
        self._list_tally.unconfirmed = unconfirmed

    async def _write(self, phase: str, total: float, seconds: float) -> dict[str, Any]:
        """Sends this worker's writes of a phase, runs the incidents, and returns the message with the log."""
        context, writer, conductor = self._context, self._writer, self._conductor
        incidents_done = asyncio.Event()
        incidents = None
        if conductor is not None and phase == "measurement":
            incidents = self._tasks.start(conductor.run(self._role.total, self._revision), "incidents")
            incidents.add_done_callback(lambda task: incidents_done.set())

        first_ticket = 0
        if writer is not None:
            first_ticket = len(writer.log.keys)
            await writer.runner.run(total=total, seconds=seconds)
        else:
            await race(asyncio.sleep(seconds), context.stop.wait())

        message = self._describe_writes(writer, first_ticket)

        if conductor is not None and incidents is not None:
            await race(incidents_done.wait(), context.stop.wait())
            incidents.cancel()
            await race(conductor.check_recovery(), context.stop.wait())
        return {**message, "entry": self._role.entry, "compacted": conductor.compacted if conductor else 0}

    def last_operation_s(self) -> float:
        runners = [client.runner for client in (*self._readers, self._writer) if client is not None]
        last_event_ns = self._group.deliveries.last_seen_ns if self._group else 0
        return max([last_event_ns, *(runner.last_ns for runner in runners)]) / 1e9

    def extra(self) -> WorkerReport:
        runner = self._writer.runner if self._writer else None
        return WorkerReport(
            begun_ns=runner.first_ns if runner else self._begun_ns,
            entry=self._role.entry,
            sent=runner.sent if runner else 0,
            puts=runner.sent - runner.failed if runner else 0,
            writing_s=runner.duration_s() if runner else 0.0,
            group=self._group.report() if self._group else None,
            lists=self._list_tally,
            partial_outage=find_partial_outage(self._model, self._measured_logs),
            steps=self._conductor.steps if self._conductor else [],
            durations_ms=self._conductor.durations_ms if self._conductor else {},
            counters=self._counters,
            flow_control=self._flow_control,
            transport=self._driver.transport,
        )

    async def close(self) -> None:
        await self._tasks.stop()
        await self._peers.close()
        if self._group is not None:
            await self._group.close()
        if self._writer is not None:
            await self._writer.close()
        await self._driver.close()
