"""Runs the scenarios of a watch benchmark in the writer's process, which knows the progress of the run.

    progress   0 ────────────── 0.5 - outage ────────────── 0.5 ─────────────────────────────────────▶ 1
               old-revision:    reconnect: disconnect       compaction, then leader-change, then "catch_up":
               not connected    slow: throttle              the watchers return, and their catch-up time is measured

So a compaction happens while the watchers of another scenario are behind. The readers' side is in scenario_reader.py.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

from kvcluster import pb
from kvcluster.bench.connections import BenchChannel, LoadError, open_channels
from kvcluster.bench.environment import STATUS
from kvcluster.bench.plan import MAX_OUTAGE
from kvcluster.bench.watching.writer import TimestampWriter
from kvcluster.bench.workloads import WorkerContext
from kvcluster.bench.workloads.unary import RANGE
from kvcluster.support.process.tasks import cancel_tasks

MIDPOINT = MAX_OUTAGE
MOVE_LEADER = "/etcdserverpb.Maintenance/MoveLeader"
COMPACT = "/etcdserverpb.KV/Compact"


class ScenarioRunner:
    """Starts each step of plan.scenarios when the writer has made enough progress."""

    def __init__(self, context: WorkerContext, writer: TimestampWriter) -> None:
        self._context = context
        self._writer = writer
        self._channels: list[BenchChannel] = []
        self._outage_at = 0.0 if "old-revision" in context.plan.scenarios else MIDPOINT - context.plan.outage
        self._has_outage_begun = False
        self._midpoint_task: asyncio.Task[None] | None = None
        self._steps: list[dict[str, Any]] = []
        self._durations_ms: dict[str, float] = {}

    async def prepare(self) -> None:
        """Checks before the run that the leader can be changed, if that is planned. Raises LoadError."""
        if "leader-change" in self._context.plan.scenarios:
            await self._connect()
            await self._find_transfer()

    def advance(self, progress: float) -> None:
        """Starts the steps that are due at `progress`, the fraction of the measured phase that has passed."""
        if progress >= self._outage_at and not self._has_outage_begun:
            self._has_outage_begun = True
            if scenario := self._context.plan.watcher_scenario:
                self._record_step("disconnect" if scenario == "reconnect" else scenario)
                self._context.broadcast({"outage": True})
        if progress >= MIDPOINT and self._midpoint_task is None:
            self._midpoint_task = asyncio.ensure_future(self._run_midpoint())

    async def finish(self) -> None:
        """Returns when all steps are complete. If the run is stopped earlier, notifies the readers that no step follows."""
        if not self._context.stop.is_set():
            await self._complete_steps()
        if not any(step["name"] == "catch-up" for step in self._steps):
            await self.close()
            self._context.broadcast({"aborted": True})

    async def _complete_steps(self) -> None:
        self.advance(1.0)
        assert self._midpoint_task is not None
        stopping = asyncio.ensure_future(self._context.stop.wait())
        try:
            await asyncio.wait((self._midpoint_task, stopping), return_when=asyncio.FIRST_COMPLETED)
        finally:
            stopping.cancel()

    def partial_result(self) -> dict[str, Any]:
        """Returns the steps and the durations of the server's operations (metrics.py)."""
        return {"steps": self._steps, "durations_ms": self._durations_ms}

    async def close(self) -> None:
        await cancel_tasks([self._midpoint_task] if self._midpoint_task else [])
        for channel in self._channels:
            channel.close()

    async def _run_midpoint(self) -> None:
        try:
            await self._run_server_step("compaction", self._compact)
            await self._run_server_step("leader-change", self._change_leader)
        except LoadError as error:
            self._context.interrupt(str(error))
            return
        self._record_step("catch-up")
        self._context.broadcast({"catch_up": self._writer.acknowledged_puts()})

    async def _run_server_step(self, scenario: str, run: Callable[[], Awaitable[None]]) -> None:
        if scenario not in self._context.plan.scenarios:
            return
        await self._connect()
        self._record_step(scenario)
        started_s = self._context.now()
        await run()
        self._durations_ms[f"{scenario.replace('-', '_')}_ms"] = round((self._context.now() - started_s) * 1e3, 3)

    def _record_step(self, name: str) -> None:
        now_ns = self._context.now_ns()
        self._steps.append({"name": name, "s": round((now_ns - (self._writer.first_put_ns or now_ns)) / 1e9, 3)})

    async def _connect(self) -> None:
        """Opens a connection to each endpoint. Old ones are replaced, because their auth tokens may have expired."""
        for channel in self._channels:
            channel.close()
        self._channels = await open_channels(self._context.plan, len(self._context.plan.endpoints))

    async def _compact(self) -> None:
        """Compacts at the current revision, and waits until the server has removed the old revisions."""
        channel = self._channels[0]
        # A read gives the revision to every user; in etcd 3.6 a status request requires the root role.
        read = pb.RangeRequest(key=self._context.plan.prefix.encode(), count_only=True).SerializeToString()
        current = pb.RangeResponse.FromString(await self._call(channel, RANGE, read, "reading the revision"))
        request = pb.CompactionRequest(revision=current.header.revision, physical=True)
        await self._call(channel, COMPACT, request.SerializeToString(), "the compaction")

    async def _change_leader(self) -> None:
        leader, transferee_id = await self._find_transfer()
        request = pb.MoveLeaderRequest(targetID=transferee_id)
        await self._call(leader, MOVE_LEADER, request.SerializeToString(), "the leader change")

    async def _find_transfer(self) -> tuple[BenchChannel, int]:
        """Returns the channel to the leader, and the ID of another voting member among the endpoints."""
        statuses = [await self._status(channel) for channel in self._channels]
        for channel, status in zip(self._channels, statuses, strict=True):
            if status.header.member_id == status.leader:
                for other in statuses:
                    if other.header.member_id != status.leader and not other.isLearner:
                        return channel, other.header.member_id
        raise LoadError(
            "the scenario leader-change needs the leader and another voting member among the endpoints: "
            "list all members of a cluster that has several"
        )

    async def _status(self, channel: BenchChannel) -> pb.StatusResponse:
        return pb.StatusResponse.FromString(await self._call(channel, STATUS, b"", "a status request"))

    async def _call(self, channel: BenchChannel, path: str, request: bytes, description: str) -> bytes:
        outcome = await channel.call(path, request, self._context.plan.timeout_s)
        if not outcome.ok:
            raise LoadError(
                f"{description} failed at {channel.channel.endpoint}: {outcome.details} (code {outcome.code})"
            )
        return outcome.payload
