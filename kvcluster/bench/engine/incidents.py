"""Runs the incidents of a model, and times the recovery from the failure of a member. The first writer's process does both.

An incident of the server is a request of the driver. An incident of watchers is a message to their processes (group.py).

    a member fails ─▶ the drivers reconnect ─▶ a new write succeeds ─▶ catch-up of all watchers
"""

from __future__ import annotations

import asyncio
import math
from typing import Any

from kvcluster.bench.channels.connections import LoadError
from kvcluster.bench.driver import Driver
from kvcluster.bench.engine.clients import Writer
from kvcluster.bench.engine.peers import Peers
from kvcluster.bench.measurements import WRITES, ScenarioStep
from kvcluster.bench.model import Incident, Model
from kvcluster.bench.outage_rule import SAME_FAILURE_S
from kvcluster.bench.workload import WorkerContext

INCIDENT = "incident"
"""The topic of [the incident's index, or None after a failover; the revision up to which the watchers must catch up]."""
MEMBER_FAILED = "member failed"
"""The topic of [the endpoint's index, the reason]."""


class Conductor:
    """Runs the incidents during the measurement.

    Args:
        writer: This process's writer, which knows the progress of the run, and the newest revision.

    Attributes:
        steps: What has happened so far.
        durations_ms: The durations of the server's operations, by their names in ScenarioResult.
        compacted: The revision of the last compaction, or 0.
    """

    def __init__(
        self, context: WorkerContext, model: Model, driver: Driver, peers: Peers, writer: Writer | None
    ) -> None:
        self.steps: list[ScenarioStep] = []
        self.durations_ms: dict[str, float] = {}
        self.compacted = 0
        self._context = context
        self._model = model
        self._driver = driver
        self._peers = peers
        self._writer = writer
        self._begun_s: float | None = None
        self._has_member_failed = False
        self._reported_s: dict[int, float] = {}
        """When the last failure of each endpoint was recorded."""
        peers.handlers[MEMBER_FAILED] = self._on_member_failed

    async def run(self, total: int, start_revision: int) -> None:
        """Runs all incidents. `total` is the number of this process's writes, if the plan has no duration."""
        self._begun_s = self._context.now()
        if any(not group.connected and group.since != "now" for group in self._model.watchers):
            self._record_step("old-revision")
        try:
            for index, incident in enumerate(self._model.incidents):
                await self._wait_for(incident, total)
                # The check before a compaction reads all keys, which must not count as the time of the compaction.
                revision = await self._driver.prepare_compaction() if incident.action == "compaction" else 0
                self._record_step(incident.action)
                started_s = self._context.now()
                if incident.action == "compaction":
                    await self._driver.compact(revision)
                    self.compacted = revision
                    self._record_duration("compaction_ms", started_s)
                elif incident.action == "leader-change":
                    await self._driver.change_leader()
                    self._record_duration("leader_change_ms", started_s)
                else:
                    newest = self._writer.highest_revision if self._writer else 0
                    self._peers.send(INCIDENT, [index, max(newest, start_revision)])
        except LoadError as error:
            self._context.interrupt(str(error))

    async def check_recovery(self) -> None:
        """Interrupts the run if its last outage outlasts the timeout, or has lost writes. Call it after the last write."""
        writer = self._writer
        if writer is None:
            is_unconfirmed = self._has_member_failed
        else:
            is_unconfirmed = writer.on_success is not None or self._context.recorder.series(WRITES).final_errors > 0
        # Without writes, only a read shows that the store has restarted behind a proxy that kept the connections.
        may_hide_loss = writer is None and self._model.protocol == "etcd"
        if not (is_unconfirmed or may_hide_loss) or self._context.stop.is_set():
            return
        acknowledged = self._context.durability.floor
        try:
            revision = await self._driver.revision()
        except LoadError as error:
            if is_unconfirmed:
                self._context.interrupt(f"the server did not recover: {error}")
        else:
            self._check_revision(revision, acknowledged)

    def _check_revision(self, revision: int, acknowledged: int) -> None:
        if loss := self._context.durability.check(revision, acknowledged):
            self._context.interrupt(loss)

    async def _wait_for(self, incident: Incident, total: int) -> None:
        plan = self._context.plan
        assert self._begun_s is not None
        if incident.share is None or plan.duration_s or plan.rate:
            at_s = incident.find_time_s(plan.duration_s or plan.sending_s)
        else:
            assert self._writer is not None, "a plan without writers has a duration"
            await self._writer.runner.wait_until_sent(round(incident.share * total) + 1)
            return
        await asyncio.sleep(max(self._begun_s + at_s - self._context.now(), 0))

    def _on_member_failed(self, data: list[Any]) -> None:
        endpoint, now_s = data[0], self._context.now()
        self._has_member_failed = True
        is_new = now_s - self._reported_s.get(endpoint, -math.inf) > SAME_FAILURE_S
        is_measured = is_new and self._begun_s is not None
        if is_measured:
            self._reported_s[endpoint] = now_s
            self._record_step("member-failure")
        if self._writer is not None and self._writer.on_success is None:
            self._await_recovery(self._writer, has_catch_up=is_measured)

    def _await_recovery(self, writer: Writer, *, has_catch_up: bool) -> None:
        failed_s, first_new_ticket = self._context.now(), len(writer.log.keys)
        acknowledged = self._context.durability.floor

        def on_success(ticket: int) -> None:
            if ticket < first_new_ticket:
                return
            writer.on_success = None
            revisions = [revision for revision in writer.log.revisions[first_new_ticket:] if revision > 0]
            self._check_revision(min(revisions, default=acknowledged), acknowledged)
            if self._begun_s is not None:
                self._record_duration("failover_ms", failed_s)
            if not has_catch_up:
                return
            self._record_step("catch-up")
            # The later writes that are in flight became due during the failover, so they are part of the backlog.
            later_writes = len(writer.log.keys) - ticket - 1
            self._peers.send(INCIDENT, [None, writer.highest_revision + later_writes])

        writer.on_success = on_success

    def _record_step(self, name: str) -> None:
        assert self._begun_s is not None
        self.steps.append(ScenarioStep(name=name, s=round(self._context.now() - self._begun_s, 3)))

    def _record_duration(self, name: str, started_s: float) -> None:
        """Keeps the longest duration, if an incident happens several times."""
        duration_ms = round((self._context.now() - started_s) * 1e3, 3)
        self.durations_ms[name] = max(self.durations_ms.get(name, 0.0), duration_ms)
