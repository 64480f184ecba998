"""Records what each watcher of a group receives, and measures latency, lag and skew. checker.py judges the record later.

    bytes ─▶ Deliveries.find ─▶ Batch ─▶ Watcher.deliver ─▶ … ─▶ Deliveries.end_turn
             parsed once for all watchers                        once for each read of a socket

The *tape* has each different event once, in the order of first arrival. A watcher's record is a list of runs on that tape.
If 1,000 watchers receive the same million events, the record of each is the single run (0, 1,000,000).

All events of a turn count as received at the same time.
"""

from __future__ import annotations

from array import array
from collections.abc import Callable, Sequence

from kvcluster.bench.engine.events import DELETE, Event
from kvcluster.bench.measurements import HEALTHY_EVENTS
from kvcluster.bench.recorder import PRECISION_BITS, Recorder

MAX_CACHE_ENTRIES = 2048
"""The cache must span the lag between a worker's first and last watcher. An evicted payload is parsed again."""
MAX_CACHE_BYTES = 8 * 1024 * 1024
"""It is reached first if payloads average more than 4 KiB."""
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
        pending: The number of deliveries in the current turn.
    """

    __slots__ = ("positions", "start", "stop", "revision", "stamps", "size_bytes", "pending")

    def __init__(self, positions: list[int], start: int, revision: int, stamps: list[int], size_bytes: int) -> None:
        self.positions = positions
        self.start = start
        self.stop = start + len(positions)
        self.revision = revision
        self.stamps = stamps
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
        gaps: The revision after which the watcher has continued, for each announced gap.
    """

    __slots__ = (
        "number",
        "keys",
        "since",
        "revision",
        "is_confirmed",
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
        self.gaps: tuple[int, ...] = ()
        self._touched = deliveries.touched
        self._record = array("q")
        """Pairs of (start, stop) on the tape, (PROGRESS, revision) or (GAP, revision)."""
        self._start = self._stop = 0
        """The current run, which is not in `_record` yet."""

    def confirm(self, revision: int) -> None:
        """Records that a watch is established. `revision` is that of its list or confirmation; only the first one counts."""
        self.is_confirmed = True
        if not self.since:
            self.start_after(revision)

    def start_after(self, revision: int) -> None:
        """Sets the revision after which the watcher must receive all events."""
        self.since = revision
        self.revision = max(self.revision, revision)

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

    def record(self) -> array[int]:
        """Returns the pairs that describe all that the watcher has received."""
        return self._record + array("q", (self._start, self._stop))

    def _mark(self, kind: int, revision: int) -> None:
        self._end_run()
        self._record.extend((kind, revision))
        self.revision = max(self.revision, revision)

    def _end_run(self) -> None:
        if self._stop > self._start:
            self._record.extend((self._start, self._stop))
        self._start = self._stop


class Deliveries:
    """The tape and the measurements of the watchers in one worker.

    Args:
        recorder: Gets the latency of each delivery.
        now_ns: The run's clock.
        keeps_stamps: As in `Driver`. An event that only repeats the stamp of its key then has no latency.
        series: The recorder's series for the latencies. Only those of healthy watchers can show a backlog of the server.

    Attributes:
        strays: The number of calls of `reject`.
        preloaded_ns: Events with a stamp up to this one were written before the test, and have no latency.
        parses: The number of messages that were parsed, because they were not in the cache.
        events: The number of deliveries of events since `begin`.
        lags: The number of responses by the number of revisions that they were behind the newest one in this worker.
        spreads: For sampled revisions: the time of the first delivery, that of the last, and the number of deliveries.
        sampling: Revisions that are divisible by it are sampled. It doubles when there are too many samples.
    """

    def __init__(
        self, recorder: Recorder, now_ns: Callable[[], int], *, keeps_stamps: bool = False, series: str = HEALTHY_EVENTS
    ) -> None:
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
        self._positions: dict[Event, int] = {}
        self._stamps_seen: set[int] | None = set() if keeps_stamps else None
        self._has_latency = bytearray()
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
        self.first_seen_ns = self.last_seen_ns = 0
        self.lags: dict[int, int] = {}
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
        tape, known, has_latency, stamps_seen = self.tape, self._positions, self._has_latency, self._stamps_seen
        positions: list[int] = []
        stamps: list[int] = []
        highest = 0
        is_adjacent = True
        for event in events:
            position = known.setdefault(event, len(tape))
            stamp = event[3]
            if position == len(tape):
                tape.append(event)
                is_measured = stamp > self.preloaded_ns and event[2] != DELETE
                if stamps_seen is not None:
                    is_measured = is_measured and stamp not in stamps_seen
                    stamps_seen.add(stamp)
                has_latency.append(is_measured)
            if has_latency[position]:
                stamps.append(stamp)
            if positions and position != positions[-1] + 1:
                is_adjacent = False
            positions.append(position)
            if event[0] > highest:  # noqa: PLR1730 - `max` is a call
                highest = event[0]
        if highest > self._highest:  # noqa: PLR1730
            self._highest = highest
        return Batch(positions, positions[0] if is_adjacent else -1, highest, stamps, size_bytes)

    def end_turn(self, received_ns: int = 0) -> None:
        """Measures the deliveries since the last call. `received_ns` is when their bytes were read (default: now)."""
        touched = self.touched
        if not touched:
            return
        now_ns = self.last_seen_ns = received_ns or self.now_ns()
        if not self.first_seen_ns:
            self.first_seen_ns = now_ns
        recorder, lags, highest, sampling = self._recorder, self.lags, self._highest, self.sampling
        counts = self._series.counts
        responses = events = moved_bytes = measured = sum_us = 0
        for batch in touched:
            deliveries, batch.pending = batch.pending, 0
            responses += deliveries
            events += deliveries * len(batch.positions)
            moved_bytes += deliveries * batch.size_bytes
            lag = highest - batch.revision
            lags[lag] = lags.get(lag, 0) + deliveries
            for stamp in batch.stamps:
                latency_us = (now_ns - stamp) // 1000
                measured += deliveries
                sum_us += latency_us * deliveries
                if latency_us >> PRECISION_BITS > 0:
                    latency_us &= -1 << (latency_us.bit_length() - PRECISION_BITS)
                counts[latency_us] = counts.get(latency_us, 0) + deliveries
            for position in batch.positions:
                revision = self.tape[position][0]
                if not revision % sampling:
                    self._sample(revision, now_ns, deliveries)
        touched.clear()
        self.responses += responses
        self.events += events
        recorder.moved_bytes += moved_bytes
        if recorder.trend is not None and measured and self._is_healthy:
            latency_s = sum_us / measured / 1e6
            recorder.trend.add(now_ns / 1e9 - latency_s, latency_s, measured)

    def _sample(self, revision: int, now_ns: int, deliveries: int) -> None:
        spread = self.spreads.get(revision)
        if spread is not None:
            spread[1] = now_ns
            spread[2] += deliveries
        elif not revision % self.sampling:
            self.spreads[revision] = [now_ns, now_ns, deliveries]
            if len(self.spreads) > MAX_SAMPLED_REVISIONS:
                self.sampling *= 2
                self.spreads = {kept: spread for kept, spread in self.spreads.items() if not kept % self.sampling}
