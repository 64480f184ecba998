"""Records what each watcher of a group receives, and measures latency and skew. checker.py judges the record later.

    bytes ─▶ Deliveries.find ─▶ Batch ─▶ Watcher.deliver ─▶ … ─▶ Deliveries.end_turn
             parsed once for all watchers                        once for each read of a socket

The *tape* has each different event once, in the order of first arrival. A watcher's record is a list of runs on that tape.
If 1,000 watchers receive the same million events, the record of each is the single run (0, 1,000,000).

All events of a turn count as received at the same time.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left
from collections.abc import Callable, Sequence

from kvcluster.bench.engine.events import DELETE, FOREIGN, Event
from kvcluster.bench.engine.lists import ListLog
from kvcluster.bench.measurements import HEALTHY_EVENTS
from kvcluster.bench.recorder import LATENCY_MASKS, Recorder

MAX_CACHE_ENTRIES = 8192
"""The cache must span the lag between a worker's first and last watcher, which can be several reads of a socket.

An evicted payload is parsed again.
"""
MAX_CACHE_BYTES = 8 * 1024 * 1024
"""It is reached first if payloads average more than 1 KiB."""
MAX_SAMPLED_REVISIONS = 2000
"""Beyond it, every other sample is dropped. About 1,000 remain, which is enough for a p99."""

PROGRESS = -1
"""In a record, (PROGRESS, r) is a progress notification or a bookmark at revision r."""
GAP = -2
"""In a record, (GAP, r) is an announced gap: the watcher continues after revision r."""


class Batch:
    """The events of one message, for all watchers that receive the same bytes.

    Attributes:
        start: The position of the first event on the tape, or -1 if the events are not adjacent there.
        stop: The position after the last event.
        revision: The highest revision.
        stamps: The stamps of the events that have a latency.
        untimed: The number of our events that have no latency: deletions, and writes from before the test.
        sampled: The revisions whose skew is measured.
        pending: The number of deliveries in the current turn.
    """

    __slots__ = (
        "positions",
        "count",
        "start",
        "stop",
        "revision",
        "stamps",
        "untimed",
        "sampled",
        "size_bytes",
        "pending",
    )

    def __init__(
        self,
        positions: Sequence[int],
        start: int,
        revision: int,
        stamps: list[int],
        untimed: int,
        sampled: list[int],
        size_bytes: int,
    ) -> None:
        self.positions = positions
        self.start = start
        self.count = len(positions)
        self.stop = start + self.count
        self.revision = revision
        self.stamps = stamps
        self.untimed = untimed
        self.sampled = sampled
        self.size_bytes = size_bytes
        self.pending = 0


class Watcher:
    """What one watcher has received. It outlives the watcher's connections.

    Attributes:
        number: The watcher's number in its group, across all workers.
        keys: The keys that the watcher selects.
        since: The watcher must receive the events after this revision. 0 until that is known.
        revision: The revision up to which the server claims to have sent all events. The watcher resumes after it.
        is_confirmed: Whether the server has confirmed the current watch.
        endpoint: The server of its last watch, or "" before the first one.
        gaps: The revision after which the watcher has continued, for each announced gap.
    """

    __slots__ = (
        "number",
        "keys",
        "since",
        "revision",
        "is_confirmed",
        "endpoint",
        "gaps",
        "_touched",
        "_record",
        "_start",
        "_stop",
    )

    def __init__(self, number: int, keys: range, deliveries: Deliveries) -> None:
        self.number = number
        self.keys = keys
        self.since = 0
        self.revision = 0
        self.is_confirmed = False
        self.endpoint = ""
        self.gaps: tuple[int, ...] = ()
        self._touched = deliveries.touched
        self._record: array[int] | None = None
        """Pairs of (start, stop) on the tape, (PROGRESS, revision) or (GAP, revision). Most watchers never need one."""
        self._start = self._stop = 0
        """The current run, which is not in `_record` yet."""

    def confirm(self, revision: int) -> None:
        """Records that a watch is established. `revision` is that of its list or confirmation; only the first one counts."""
        self.is_confirmed = True
        if not self.revision:
            self.start_after(revision)

    def start_after(self, revision: int) -> None:
        """Sets the revision after which the watcher must receive all events."""
        self.since = revision
        if revision > self.revision:  # noqa: PLR1730 - `max` is a call
            self.revision = revision

    def deliver(self, batch: Batch) -> None:
        """Records a message with events. It runs for every delivery, so its usual path calls no other function of ours."""
        if batch.start == self._stop:
            self._stop = batch.stop
        else:
            for position in batch.positions:
                if position != self._stop:
                    self._end_run()
                    self._start = position
                self._stop = position + 1
        if batch.revision > self.revision:  # noqa: PLR1730 - `max` is a call
            self.revision = batch.revision
        if not batch.pending:
            self._touched.append(batch)
        batch.pending += 1

    def progress(self, revision: int) -> None:
        """Records a progress notification or a bookmark: no event up to this revision may follow."""
        if revision > self.revision:
            self._mark(PROGRESS, revision)

    def skip_to(self, revision: int) -> None:
        """Records a gap that the server has announced, by a compaction or a 410. The watcher continues after `revision`."""
        self.gaps += (revision,)
        self._mark(GAP, revision)

    def is_empty(self) -> bool:
        """Returns whether the watcher has received nothing."""
        return not self._stop and self._record is None

    def record(self) -> array[int]:
        """Returns the pairs that describe all that the watcher has received."""
        current = array("q", (self._start, self._stop))
        return current if self._record is None else self._record + current

    def _mark(self, kind: int, revision: int) -> None:
        self._end_run()
        self._append(kind, revision)
        self.revision = max(self.revision, revision)

    def _end_run(self) -> None:
        if self._stop > self._start:
            self._append(self._start, self._stop)
        self._start = self._stop

    def _append(self, first: int, second: int) -> None:
        if self._record is None:
            self._record = array("q")
        self._record.extend((first, second))


class Deliveries:
    """The tape and the measurements of the watchers in one worker.

    Args:
        recorder: Gets the latency of each delivery.
        now_ns: The run's clock.
        keeps_stamps: As in `Driver`. An event that only repeats the stamp of its key then has no latency.
        series: The recorder's series for the latencies. Only those of healthy watchers can show a backlog of the server.

    Attributes:
        lists: What the watchers have listed.
        untimed_arrivals: If it is a list, it gets (batch, time in ns, deliveries) for each batch with untimed events.
            When an expiry was due is known only later, from the logs.
        strays: The number of calls of `reject`.
        preloaded_ns: Events with a stamp up to this one were written before the test, and have no latency.
        parses: The number of messages that were parsed, because they were not in the cache.
        events: The number of deliveries of events since `begin`.
        last_timed_ns: With `untimed_arrivals`: when the last event arrived that has a latency.
        spreads: For sampled revisions: the time of the first delivery, that of the last, and the number of deliveries.
        sampling: Revisions that are divisible by it are sampled. It doubles when there are too many samples.
    """

    def __init__(
        self, recorder: Recorder, now_ns: Callable[[], int], *, keeps_stamps: bool = False, series: str = HEALTHY_EVENTS
    ) -> None:
        self.lists = ListLog()
        self.untimed_arrivals: list[tuple[Batch, int, int]] | None = None
        self.strays = 0
        self.first_stray = ""
        self._series = recorder.series(series)
        self._is_healthy = series == HEALTHY_EVENTS
        self.tape: list[Event] = []
        self.touched: list[Batch] = []
        self.preloaded_ns = 0
        self.parses = 0
        self.syncs_us: list[int] = []
        self.now_ns = now_ns
        self._recorder = recorder
        # Two indexes of the tape: sorted lists for the events that have arrived in order, and a dict for the others.
        self._revisions: list[int] = []
        self._positions: list[int] = []
        self._late_positions: dict[Event, int] = {}
        self._first_revisions: dict[int, int] | None = {} if keeps_stamps else None
        """The revision at which each stamp was seen first."""
        self._highest = 0
        # The cache has two generations: when the young one is full, it replaces the old one.
        self._young: dict[bytes, Batch] = {}
        self._old: dict[bytes, Batch] = {}
        self._young_bytes = 0
        self.begin()

    def begin(self) -> None:
        """Resets the measurements at the end of the warm-up. The records of the watchers stay."""
        self.responses = 0
        self.events = 0
        self.first_seen_ns = self.last_seen_ns = self.last_timed_ns = 0
        self.spreads: dict[int, list[int]] = {}
        self.sampling = 1

    def record_sync(self, seconds: float) -> None:
        """Records how long a watcher has needed to read the whole state, at its start or in a relist."""
        self.syncs_us.append(round(seconds * 1e6))

    def reject(self, description: str) -> None:
        """Counts a message as wrong that belongs to no watcher, or that cannot be decoded."""
        self.strays += 1
        self.first_stray = self.first_stray or description

    def find(self, body: bytes, parse: Callable[[bytes], Sequence[Event] | None]) -> Batch | None:
        """Returns the batch for the bytes of a message. `parse` is called only if these bytes are not in the cache.

        Returns None if `parse` finds no events, as in a bookmark.
        """
        batch = self._young.get(body)
        if batch is not None:
            return batch
        batch = self._old.get(body)
        if batch is None:
            self.parses += 1
            events = parse(body)
            if not events:
                return None
            batch = self.register(events, len(body))
        if len(self._young) >= MAX_CACHE_ENTRIES or self._young_bytes > MAX_CACHE_BYTES:
            self._old, self._young, self._young_bytes = self._young, {}, 0
        self._young[body] = batch
        self._young_bytes += len(body)
        return batch

    def register(self, events: Sequence[Event], size_bytes: int) -> Batch:
        """Returns the batch for one or more events, and adds the new ones to the tape."""
        tape, first_revisions, sampling = self.tape, self._first_revisions, self.sampling
        positions: list[int] = []
        stamps: list[int] = []
        sampled: list[int] = []
        start, highest = len(tape), 0
        untimed = 0
        is_new = True
        for event in events:
            revision, key, verb, stamp, _, _, _, _ = event
            if revision > self._highest:  # the usual case: the event is newer than all on the tape, so it is not there
                self._highest = highest = revision
                position = len(tape)
                tape.append(event)
                self._revisions.append(revision)
                self._positions.append(position)
            else:
                is_new = False
                highest = max(highest, revision)
                position = self._place(event)
            positions.append(position)
            is_first_with_stamp = first_revisions is None or first_revisions.setdefault(stamp, revision) == revision
            if stamp > self.preloaded_ns and verb != DELETE and is_first_with_stamp:
                stamps.append(stamp)
            elif isinstance(key, int) and (verb == DELETE or (stamp != FOREIGN and is_first_with_stamp)):
                untimed += 1
            if not revision % sampling:
                sampled.append(revision)
        if not is_new:
            is_adjacent = positions == list(range(positions[0], positions[0] + len(positions)))
            start = positions[0] if is_adjacent else -1
        return Batch(positions, start, highest, stamps, untimed, sampled, size_bytes)

    def _place(self, event: Event) -> int:
        """Returns the position of an event on the tape, and appends the event if it is new."""
        index = bisect_left(self._revisions, event[0])
        if index < len(self._revisions) and self.tape[self._positions[index]] == event:
            return self._positions[index]
        position = self._late_positions.setdefault(event, len(self.tape))
        if position == len(self.tape):
            self.tape.append(event)
        return position

    def end_turn(self, received_ns: int = 0) -> None:
        """Measures the deliveries since the last call. `received_ns` is when their bytes were read (default: now)."""
        touched = self.touched
        if not touched:
            return
        now_ns = self.last_seen_ns = received_ns or self.now_ns()
        if not self.first_seen_ns:
            self.first_seen_ns = now_ns
        recorder = self._recorder
        counts = self._series.counts
        responses = events = untimed = moved_bytes = 0
        for batch in touched:
            deliveries = batch.pending
            batch.pending = 0
            responses += deliveries
            events += deliveries * batch.count
            untimed += deliveries * batch.untimed
            moved_bytes += deliveries * batch.size_bytes
            for stamp in batch.stamps:
                latency_us = (now_ns - stamp) // 1000
                latency_us &= LATENCY_MASKS[latency_us.bit_length()]
                counts[latency_us] += deliveries
            if batch.untimed and self.untimed_arrivals is not None:
                self.untimed_arrivals.append((batch, now_ns, deliveries))
            if batch.sampled:
                self._sample(batch.sampled, now_ns, deliveries)
        if self.untimed_arrivals is not None and any(batch.stamps for batch in touched):
            self.last_timed_ns = now_ns
        self.responses += responses
        self.events += events
        self._series.untimed += untimed
        recorder.moved_bytes += moved_bytes
        # The event in the middle of a turn stands for all of them in the growth of the latency.
        stamps = touched[len(touched) // 2].stamps
        if stamps and self._is_healthy and recorder.trend is not None:
            due_ns = stamps[len(stamps) // 2]
            recorder.trend.add(due_ns / 1e9, (now_ns - due_ns) / 1e9, events)
        touched.clear()

    def _sample(self, revisions: Sequence[int], now_ns: int, deliveries: int) -> None:
        spreads = self.spreads
        for revision in revisions:
            spread = spreads.get(revision)
            if spread is not None:
                spread[1] = now_ns
                spread[2] += deliveries
            elif not revision % self.sampling:
                spreads[revision] = [now_ns, now_ns, deliveries]
        if len(spreads) > MAX_SAMPLED_REVISIONS:
            self.sampling *= 2
            self.spreads = {revision: spread for revision, spread in spreads.items() if not revision % self.sampling}
