"""The watchers of one worker: connects them, applies the incidents, waits for their events, and has them checked."""

from __future__ import annotations

import asyncio
import contextlib
import math
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from kvcluster.bench.connections import LoadError
from kvcluster.bench.driver import Driver
from kvcluster.bench.engine.catch_up import POLL_S, CatchUp, CatchUpReport
from kvcluster.bench.engine.checker import Tally, check_watchers
from kvcluster.bench.engine.deliveries import Deliveries, Watcher
from kvcluster.bench.engine.events import Lineage
from kvcluster.bench.engine.history import History, Rules, WriteLog
from kvcluster.bench.engine.results import GroupReport
from kvcluster.bench.measurements import HEALTHY_EVENTS, SLOW_EVENTS, Violation
from kvcluster.bench.model import Model, Watchers
from kvcluster.bench.workload import WorkerContext
from kvcluster.support.process.tasks import Tasks, cancel_tasks

LINGER_POLLS = 5
"""How many polls the check waits after the last due event, so that it sees an event that is repeated or invented at the end.

That is 50 ms on an idle host. One sleep of that length would give a busy event loop only a single turn to read the event.
"""
ADVANCE_POLL_S = 0.25
"""How often the wait for missing events looks at every watcher. The timeout can be this much longer."""
STOPPED_QUIET_S = 1.0
"""How long a stopped run waits for missing events. It is short, because the user is waiting for the result."""


class Group:
    """The watchers with the given numbers in one group of the model. `lineages` is that of `Rules`, and grows with the run.

    Attributes:
        history: The history of the last check, or None if the current phase has not been checked.
    """

    def __init__(
        self,
        context: WorkerContext,
        model: Model,
        settings: Watchers,
        numbers: range,
        driver: Driver,
        lineages: Mapping[int, Lineage] | None,
    ) -> None:
        actions = {incident.action for incident in model.incidents if incident.affects(settings)}
        self._must_catch_up = bool(actions & {"catch-up", "drop", "relist"})
        self._is_slow = settings.read_rate is not None or not settings.connected or bool(actions - {"catch-up"})
        self._context = context
        self._model = model
        self._settings = settings
        self._driver = driver
        self._lineages = lineages
        self._series = SLOW_EVENTS if self._is_slow else HEALTHY_EVENTS
        self.deliveries = Deliveries(
            context.recorder, context.now_ns, keeps_stamps=driver.keeps_stamps, series=self._series
        )
        self._watchers = [
            Watcher(number, settings.key_range(number, model.data), self.deliveries) for number in numbers
        ]
        self._connections = driver.open_watchers(settings, self._watchers, self.deliveries)
        self._is_connected = False
        self._is_throttled = False
        self._connecting: asyncio.Task[None] | None = None
        self._catch_ups: list[CatchUp] = []
        self._tasks = Tasks()
        self.history: History | None = None
        self._first_violation: Violation | None = None
        self._tally = Tally()
        self._warm_up_tally = Tally()
        self._is_complete = False
        """Whether the watchers had the time to receive all events, so that a missing one is a violation."""

    async def prepare(self, revision_before_preload: int, preloaded_ns: int) -> None:
        """Connects the watchers, unless they are to connect later. Raises LoadError."""
        self.deliveries.preloaded_ns = preloaded_ns
        if self._settings.since == "history":
            for watcher in self._watchers:
                watcher.start_after(revision_before_preload)
        if self._settings.connected:
            await self._connections.connect()
            self._is_connected = True

    def begin(self, revision: int) -> None:
        """Starts the measurement. `revision` is the last one before it."""
        self._warm_up_tally = self._tally
        self.history = None
        self.deliveries.begin()
        if self._settings.since == "start":
            for watcher in self._watchers:
                watcher.start_after(revision)
        if self._settings.read_rate is not None:
            self._throttle(self._settings.read_rate)

    def on_incident(self, data: list[Any]) -> None:
        """Handles a message with the topic INCIDENT (incidents.py)."""
        index, revision = data
        if index is None:
            self._catch_up(revision)
            return
        incident = self._model.incidents[index]
        if not incident.affects(self._settings):
            return
        if incident.action == "slow":
            self._throttle(incident.read_rate)
        if incident.action in ("disconnect", "drop", "relist"):
            self._disconnect(relist=incident.action == "relist")
        if incident.action == "catch-up":
            self._catch_up(revision)
            self._throttle(None)
        elif incident.action in ("drop", "relist"):
            self._catch_up(revision)

    async def finish_phase(self, logs: Sequence[WriteLog], compacted: int) -> None:
        """Waits until the watchers have the events of all writes, or until the timeout, and checks them.

        The check blocks the event loop, and the latencies would include that time. So it runs after the last delivery.
        """
        context, deliveries = self._context, self.deliveries
        last_revisions = self._find_last_revisions(logs)
        is_waiting = self._is_connected and not self._is_throttled
        checked = -1
        distance, advanced_s, measured_s = -1, context.now(), -math.inf
        while is_waiting:
            await asyncio.sleep(POLL_S)
            if deliveries.events != checked and self._have_reached(last_revisions):
                for _ in range(LINGER_POLLS):
                    await asyncio.sleep(POLL_S)
                checked = deliveries.events
                await self._check(logs, compacted, is_complete=True)
                if not self._tally.undelivered:
                    return
            # Only progress towards our last writes renews the timeout. Other clients may cause events for ever.
            if context.now() - measured_s >= ADVANCE_POLL_S:
                measured_s = context.now()
                remaining = sum(max(last_revisions[watcher.keys] - watcher.revision, 0) for watcher in self._watchers)
                if remaining != distance:
                    distance, advanced_s = remaining, measured_s
                if measured_s - advanced_s >= (STOPPED_QUIET_S if context.stop.is_set() else context.plan.timeout_s):
                    break
        await self._check(logs, compacted, is_complete=is_waiting and not context.stop.is_set())

    def report(self) -> GroupReport:
        """Returns the counts of the measurement. The violations include those of the warm-up."""
        deliveries, tally, warm_up = self.deliveries, self._tally, self._warm_up_tally
        tally = replace(tally, received=tally.received - warm_up.received, foreign=tally.foreign - warm_up.foreign)
        delivered = tally.received + tally.duplicates - warm_up.duplicates
        catch_up = None
        if self._must_catch_up or self._catch_ups:
            catch_up = CatchUpReport(behind=0 if self._catch_ups and self.history else len(self._watchers))
            for measured in self._catch_ups:
                if self.history is not None:
                    measured.evaluate(self.history, catch_up)
        unchecked = ""
        if self.history is not None and self.history.uncheckable:
            unchecked = (
                f"the server has acknowledged {self.history.uncheckable:,} writes without a revision of their own, "
                "so their events cannot be checked"
            )
        return GroupReport(
            name=self._settings.name,
            watchers=len(self._watchers),
            streams=len(self._watchers) // self._settings.per_stream,
            is_slow=self._is_slow,
            is_checked=self.history is not None,
            unchecked=unchecked,
            is_complete=self._is_complete,
            tally=tally,
            first_violation=self._first_violation,
            delivered=deliveries.events if self.history is None else delivered,
            responses=deliveries.responses,
            last_seen_ns=deliveries.last_seen_ns,
            sampling=deliveries.sampling,
            spreads=deliveries.spreads,
            lags=deliveries.lags,
            syncs_us=deliveries.syncs_us,
            catch_up=catch_up,
            unaffected=None if catch_up or self._is_slow else self._context.recorder.recording(),
        )

    async def close(self) -> None:
        await cancel_tasks(self._tasks)
        self._connections.disconnect()

    def _throttle(self, read_rate: float | None) -> None:
        self._is_throttled = read_rate is not None
        self._connections.throttle(read_rate)

    def _disconnect(self, *, relist: bool) -> None:
        if self._connecting is not None:
            self._connecting.cancel()
        self._is_connected = False
        self._connections.disconnect(relist=relist)
        for watcher in self._watchers:
            watcher.is_confirmed = False

    def _catch_up(self, revision: int) -> None:
        self._catch_ups.append(CatchUp(self._watchers, revision, self._context.now))
        self._tasks.start(self._catch_ups[-1].follow())
        if not self._is_connected:
            self._is_connected = True
            self._connecting = self._tasks.start(self._reconnect())

    async def _reconnect(self) -> None:
        try:
            await self._connections.connect()
        except LoadError as error:
            self._context.interrupt(f"the watchers could not reconnect: {error}")

    def _find_last_revisions(self, logs: Sequence[WriteLog]) -> dict[range, int]:
        """Returns the last acknowledged revision for each selection of keys."""
        by_key: dict[int, int] = {}
        for log in logs:
            for key, revision in zip(log.keys, log.revisions, strict=True):
                if revision > by_key.get(key, 0):
                    by_key[key] = revision
        selections = {watcher.keys for watcher in self._watchers}
        return {keys: max((by_key.get(key, 0) for key in keys), default=0) for keys in selections}

    def _have_reached(self, last_revisions: dict[range, int]) -> bool:
        return all(
            watcher.is_confirmed and watcher.revision >= last_revisions[watcher.keys] for watcher in self._watchers
        )

    async def _check(self, logs: Sequence[WriteLog], compacted: int, *, is_complete: bool) -> None:
        # A revision above all of our writes may be another client's, or invented. Only the server can tell.
        newest = math.inf
        highest = max(watcher.revision for watcher in self._watchers)
        if highest > max((max(log.revisions, default=0) for log in logs), default=0):
            with contextlib.suppress(LoadError, TimeoutError):
                async with asyncio.timeout(STOPPED_QUIET_S if self._context.stop.is_set() else None):
                    newest = await self._driver.revision()
            if newest >= highest:  # events may have arrived since the server's response
                newest = math.inf
        gaps = [gap + 1 for watcher in self._watchers for gap in watcher.gaps]
        items = [item for listing in self.deliveries.lists.listings() for item in listing.changes.values()]
        rules = Rules(
            has_prev_kv=self._settings.prev_kv,
            keeps_stamps=self._driver.keeps_stamps,
            compacted=max([compacted, *gaps]),
            newest=newest,
            precedes_writers=self._settings.connected,
            lineages=self._lineages,
            listed={item[0] for item in items if item is not None},
        )
        self._is_complete = is_complete
        self.history = History(logs, self.deliveries.tape, rules)
        self._tally, self._first_violation = check_watchers(
            self.history, self._watchers, self._settings.name, may_be_behind=not is_complete
        )
        if self.deliveries.strays:
            self._tally.wrong += self.deliveries.strays
            stray = Violation(kind="wrong", watcher=self._settings.name, detail=self.deliveries.first_stray)
            self._first_violation = self._first_violation or stray
