"""The watchers of one worker: connects them, applies the incidents, waits for their events, and has them checked."""

from __future__ import annotations

import asyncio
import contextlib
import math
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace
from operator import attrgetter
from typing import Any

from kvcluster.bench.channels.connections import LoadError
from kvcluster.bench.driver import Driver, make_tasks
from kvcluster.bench.engine.catch_up import POLL_S, CatchUp, CatchUpReport
from kvcluster.bench.engine.checker import Tally, check_watchers
from kvcluster.bench.engine.deliveries import Deliveries, Watcher
from kvcluster.bench.engine.events import Lineage
from kvcluster.bench.engine.expiries import AwaitedExpiries, Lease
from kvcluster.bench.engine.history import History, Rules, WriteLog
from kvcluster.bench.engine.key_index import KeyIndex
from kvcluster.bench.engine.results import GroupReport
from kvcluster.bench.measurements import HEALTHY_EVENTS, SLOW_EVENTS, Violation
from kvcluster.bench.model import Model, Watchers
from kvcluster.bench.workload import WorkerContext

LINGER_POLLS = 5
"""How many polls the check waits after the last due event, so that it sees an event that is repeated or invented at the end.

That is 50 ms on an idle host. One sleep of that length would give a busy event loop only a single turn to read the event.
"""
ADVANCE_POLL_S = 0.25
"""How often the wait for missing events looks at every watcher. The timeout can be this much longer."""
STOPPED_QUIET_S = 1.0
"""How long a stopped run waits for missing events. It is short, because the user is waiting for the result."""
_IS_CONFIRMED = attrgetter("is_confirmed")


class Group:
    """The watchers with the given numbers in one group of the model. `lineages` and `leases` are as in `Rules`, and grow.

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
        leases: Mapping[int, Lease],
    ) -> None:
        actions = {incident.action for incident in model.incidents if incident.affects(settings)}
        self._must_catch_up = bool(actions & {"catch-up", "drop", "relist"})
        self._is_slow = settings.read_rate is not None or not settings.connected or bool(actions - {"catch-up"})
        self._context = context
        self._model = model
        self._settings = settings
        self._driver = driver
        self._lineages = lineages
        self._leases = leases
        self._begun_ns = 0
        self._opening_ns: tuple[int, int] | None = None
        self._series = SLOW_EVENTS if self._is_slow else HEALTHY_EVENTS
        self.deliveries = Deliveries(
            context.recorder, context.now_ns, keeps_stamps=driver.keeps_stamps, series=self._series
        )
        if any(writers.lease_ttl_s for writers in model.writers):
            self.deliveries.untimed_arrivals = []
        self._watchers = [
            Watcher(number, model.find_watched_keys(settings, number), self.deliveries) for number in numbers
        ]
        self._connections = driver.open_watchers(settings, self._watchers, self.deliveries)
        self._is_connected = False
        self._is_throttled = False
        self._connecting: asyncio.Task[None] | None = None
        self._catch_ups: list[CatchUp] = []
        self._tasks = make_tasks(context.interrupt)
        self.history: History | None = None
        self._first_violation: Violation | None = None
        self._tally = Tally()
        self._warm_up_tally = Tally()
        self._final_expiries = 0
        self._load_ended_ns = 0
        """With `_final_expiries`: when the last other event arrived."""
        self._is_complete = False
        """Whether the watchers had the time to receive all events, so that a missing one is a violation."""

    async def prepare(self, revision_before_preload: int, preloaded_ns: int) -> None:
        """Connects the watchers, unless they are to connect later. Raises LoadError."""
        self.deliveries.preloaded_ns = preloaded_ns
        if self._settings.since == "history":
            for watcher in self._watchers:
                watcher.start_after(revision_before_preload)
        if self._settings.connected:
            started_ns = self._context.now_ns()
            await self._connections.connect()
            self._opening_ns = (started_ns, self._context.now_ns())
            self._is_connected = True

    def begin(self, revision: int) -> None:
        """Starts the measurement. `revision` is the last one before it."""
        self._warm_up_tally = self._tally
        self.history = None
        self._final_expiries = 0
        self.deliveries.begin()
        self._begun_ns = self._context.now_ns()
        if self._settings.since == "start":
            for watcher in self._watchers:
                watcher.start_after(revision)
        if self._settings.read_rate is not None:
            self._throttle(self._settings.read_rate)

    def on_incident(self, data: list[Any]) -> None:
        """Handles a message with the topic INCIDENT (incidents.py)."""
        index, revision = data
        if index is None:
            if self._is_connected and not self._is_throttled:  # a failover does not end an incident of the model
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
        """Waits until the watchers have the events of all writes and expiries, or until the timeout, and checks them.

        The check blocks the event loop, and the latencies would include that time. So it runs after the last delivery.
        """
        await self._wait_and_check(logs, compacted)
        self._set_aside_final_expiries(max((max(log.revisions, default=0) for log in logs), default=0))

    async def _wait_and_check(self, logs: Sequence[WriteLog], compacted: int) -> None:
        context, deliveries = self._context, self.deliveries
        last_writes = _find_last_writes(logs)
        by_key = {key: revision for key, (revision, _) in last_writes.items()}
        behind = self._find_behind(by_key)
        expiries = self._find_awaited_expiries(last_writes)
        # A new leader starts the TTL of each lease again.
        expired_s = expiries.last_due_s + max((writers.lease_ttl_s for writers in self._model.writers), default=0)
        is_waiting = self._is_connected and not self._is_throttled
        checked, marked = -1, deliveries.events
        distance, advanced_s, measured_s = -1, context.now(), -math.inf
        while is_waiting:
            await asyncio.sleep(POLL_S)
            if deliveries.events != marked:
                marked = deliveries.events
                context.mark_load()
            if expiries.revisions:
                by_key.update(expiries.read(deliveries.tape))
                if not expiries.revisions:  # one watcher has had each expiry, and the others must follow
                    behind = self._find_behind(by_key)
            while behind and behind[-1][0].revision >= behind[-1][1]:
                behind.pop()
            has_arrived = not behind and not expiries.revisions
            if has_arrived and deliveries.events != checked and all(map(_IS_CONFIRMED, self._watchers)):
                for _ in range(LINGER_POLLS):
                    await asyncio.sleep(POLL_S)
                checked = deliveries.events
                await self._check(logs, compacted, is_complete=True)
                if not self._tally.undelivered:
                    return
            # Only progress toward our last writes renews the timeout. Other clients may cause events for ever.
            if context.now() - measured_s >= ADVANCE_POLL_S:
                measured_s = context.now()
                remaining = sum(max(revision - watcher.revision, 0) for watcher, revision in behind)
                remaining += len(expiries.revisions)
                is_before_expiry = measured_s < expired_s and not context.stop.is_set()
                if remaining != distance or is_before_expiry:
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
                f"the server acknowledged {self.history.uncheckable:,} writes without a revision of their own, "
                "so their events cannot be checked"
            )
        recording = self._context.recorder.recording()
        return GroupReport(
            name=self._settings.name,
            watchers=len(self._watchers),
            streams=math.ceil(len(self._watchers) / self._settings.per_stream),
            opening_ns=self._opening_ns,
            endpoints=Counter(watcher.endpoint for watcher in self._watchers if watcher.endpoint),
            is_slow=self._is_slow,
            is_checked=self.history is not None,
            unchecked=unchecked,
            is_complete=self._is_complete,
            tally=tally,
            first_violation=self._first_violation,
            delivered=deliveries.events if self.history is None else delivered,
            responses=deliveries.responses,
            final_expiries=self._final_expiries,
            last_seen_ns=self._load_ended_ns if self._final_expiries else deliveries.last_seen_ns,
            sampling=deliveries.sampling,
            spreads=deliveries.spreads,
            syncs_us=deliveries.syncs_us,
            expiries_ms=self._measure_expiries(),
            catch_up=catch_up,
            events=recording.series[self._series],
            latency_growth=recording.latency_growth,
            unaffected=None if catch_up or self._is_slow else recording,
        )

    async def close(self) -> None:
        await self._tasks.stop()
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
        self._tasks.start(self._catch_ups[-1].follow(), "catch-up of the watchers")
        if not self._is_connected:
            self._is_connected = True
            self._connecting = self._tasks.start(self._reconnect(), "reconnection of the watchers")

    async def _reconnect(self) -> None:
        try:
            await self._connections.connect()
        except LoadError as error:
            self._context.interrupt(f"the watchers could not reconnect: {error}")

    def _find_awaited_expiries(self, last_writes: Mapping[int, tuple[int, int]]) -> AwaitedExpiries:
        last_puts = {}
        if self._leases:
            leased = KeyIndex({key for key, (_, stamp) in last_writes.items() if stamp in self._leases})
            for keys, since in {(watcher.keys, watcher.since) for watcher in self._watchers}:
                for key in leased.select(keys):
                    revision, stamp = last_writes[key]
                    if revision >= since:
                        last_puts[key] = (revision, self._leases[stamp])
        return AwaitedExpiries(last_puts)

    def _find_first_arrivals(self) -> dict[int, int]:
        """Returns `Rules.arrivals_ns`. The clocks of several hosts cannot tell that an expiry was early."""
        arrivals_ns: dict[int, int] = {}
        if self._context.plan.clock == "perf_counter":
            for batch, arrived_ns, _ in self.deliveries.untimed_arrivals or ():
                for position in batch.positions:
                    arrivals_ns.setdefault(position, arrived_ns)
        return arrivals_ns

    def _set_aside_final_expiries(self, last_write_revision: int) -> None:
        """Takes the expiries after the last write out of the load. They only end the run, and take a TTL to do so."""
        assert self.history is not None
        deliveries, expiries = self.deliveries, self.history.judgment.expiries
        final = {position for position in expiries if deliveries.tape[position][0] > last_write_revision}
        self._load_ended_ns = deliveries.last_timed_ns
        for batch, arrived_ns, count in deliveries.untimed_arrivals or ():
            if arrived_ns < self._begun_ns:
                continue
            final_count = sum(position in final for position in batch.positions)
            self._final_expiries += count * final_count
            if final_count == batch.count:
                self._context.recorder.moved_bytes -= count * batch.size_bytes
            else:
                self._load_ended_ns = max(self._load_ended_ns, arrived_ns)

    def _measure_expiries(self) -> Counter[float]:
        """Returns the number of deliveries by their delay after the expiry, in ms. Slow watchers cause their own delays."""
        delays_ms: Counter[float] = Counter()
        if self.history is None or self._is_slow:
            return delays_ms
        for batch, arrived_ns, count in self.deliveries.untimed_arrivals or ():
            for position in batch.positions:
                lease = self.history.judgment.expiries.get(position)
                if lease is not None and arrived_ns >= self._begun_ns:
                    delays_ms[round(max(arrived_ns - lease.expires_ns, 0) / 1e6, 1)] += count
        return delays_ms

    def _find_behind(self, by_key: Mapping[int, int]) -> list[tuple[Watcher, int]]:
        """Returns each watcher that has not reached the last revision of its keys yet, with that revision."""
        written = KeyIndex(by_key)
        last_revisions: dict[range, int] = {}
        behind = []
        for watcher in self._watchers:
            if watcher.keys not in last_revisions:
                keys = written.select(watcher.keys)
                if not keys:
                    continue
                last_revisions[watcher.keys] = max(map(by_key.__getitem__, keys))
            if watcher.revision < last_revisions[watcher.keys]:
                behind.append((watcher, last_revisions[watcher.keys]))
        return behind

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
            leases=self._leases,
            arrivals_ns=self._find_first_arrivals(),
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


def _find_last_writes(logs: Sequence[WriteLog]) -> dict[int, tuple[int, int]]:
    """Returns the revision and the stamp of the last acknowledged write of each key."""
    last_writes: dict[int, tuple[int, int]] = {}
    for log in logs:
        for key, revision, stamp in zip(log.keys, log.revisions, log.stamps, strict=True):
            if revision > last_writes.get(key, (0, 0))[0]:
                last_writes[key] = (revision, stamp)
    return last_writes
