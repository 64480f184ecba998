"""Verifies and measures watch deliveries: lost, duplicate and reordered events, latency, lag and skew.

    Watchers     for each watcher the last revision seen and the number of events: detects lost, duplicate and reordered events
    Deliveries   for each process: latencies, lag, spread and late events; computed once per turn (one read of a socket) for all
                 watchers that received the same batch

    receiver ─▶ lasts / counts / batch.pending ─▶ end_turn() ─▶ recorder.counts, lags, spreads

All events of a turn count as received when its first message was read, not when the load tester processed them.

An event that is not newer than the watcher's last one is late. It is a duplicate if the watcher has all events up to that
revision; otherwise it fills a gap and counts as out of order. Both take a slow path, because they should never happen.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left, insort
from collections.abc import Callable, Iterable, Sequence

from kvcluster.bench.recorder import PRECISION_BITS, Recorder
from kvcluster.bench.watching.batch import Batch

MAX_SAMPLED_REVISIONS = 2000
"""Beyond it, every other sample is dropped. About 1,000 remain, which is enough for a p99."""


class Watchers:
    """The watchers of one stream, numbered from 1. `selects(number)` returns a predicate on keys."""

    __slots__ = ("lasts", "counts", "selects", "compacted")

    def __init__(self, size: int, selects: Callable[[int], Callable[[bytes], bool]]) -> None:
        self.lasts = [0] * (size + 1)
        self.counts = [0] * (size + 1)
        """Number of events delivered to each watcher, without duplicates."""
        self.selects = selects
        self.compacted: dict[int, list[range]] = {}
        """The watchers that compaction has cancelled → the revisions that they have skipped."""


class Deliveries:
    """The delivery statistics of one process. Latencies go to `recorder`, measured with `now_ns`."""

    def __init__(self, recorder: Recorder, now_ns: Callable[[], int]) -> None:
        self.high = 0
        """The highest revision that any watcher of this process has seen."""
        self.duplicates = 0
        self.out_of_order = 0
        self._recorder = recorder
        self._now_ns = now_ns
        self._touched: list[Batch] = []
        """The batches delivered in the current turn."""
        self._turn_ns = 0
        self._revisions_of: dict[bytes, array[int]] = {}
        self.begin()

    def begin(self) -> None:
        """Resets the measurements at the end of the warm-up. Duplicate and out-of-order events stay counted."""
        self.responses = 0
        self.events = 0
        self.first_seen_ns = self.last_seen_ns = 0
        self.lags: dict[int, int] = {}
        """The lag histogram: number of revisions that a watcher is behind `high` after a response → count."""
        self.spreads: dict[int, list[int]] = {}
        """Sampled revision → time of the first delivery, time of the last, and number of deliveries."""
        self.sampling = 1
        """The sampling interval: revisions divisible by it are sampled. It doubles when there are too many samples."""

    def register_batch(self, batch: Batch | None) -> Batch | None:
        """Registers the events of a batch that was just parsed."""
        if batch is None or not batch.count:
            return batch
        self.high = max(self.high, batch.last)
        for key, revision in zip(batch.keys, batch.revisions, strict=True):
            seen = self._revisions_of.get(key)
            if seen is None:
                self._revisions_of[key] = array("q", (revision,))
            elif revision > seen[-1]:
                seen.append(revision)
            elif seen[bisect_left(seen, revision)] != revision:
                insort(seen, revision)
        sampling = self.sampling
        batch.sampled = [revision for revision in batch.revisions if not revision % sampling]
        return batch

    def handle_out_of_order(self, watchers: Watchers, number: int, batch: Batch) -> bool:
        """Handles a batch that has an event not newer than the watcher's last revision, or no event of this run.

        Returns whether it counts as a delivery.
        """
        for revision in batch.revisions:
            if revision > watchers.lasts[number]:
                watchers.lasts[number] = revision
            elif watchers.counts[number] >= self._count_expected(watchers, number):
                self.duplicates += 1
                continue
            else:
                self.out_of_order += 1
            watchers.counts[number] += 1
        return batch.count > 0

    def _count_expected(self, watchers: Watchers, number: int) -> int:
        """Counts the events that this process has seen and that a watcher should have, given its last revision."""
        selects, end, due = watchers.selects(number), watchers.lasts[number] + 1, 0
        for key, seen in self._revisions_of.items():
            if selects(key):
                due += bisect_left(seen, end)
                for skipped in watchers.compacted.get(number, ()):
                    due -= bisect_left(seen, min(skipped.stop, end)) - bisect_left(seen, min(skipped.start, end))
        return due

    def seen_revisions(self, key: bytes) -> Sequence[int]:
        """Returns the revisions of a key that any watcher of this process has received."""
        return self._revisions_of.get(key, ())

    def record_first_delivery(self, batch: Batch) -> None:
        """Registers the first delivery of a batch in this turn."""
        if not self._touched:
            self._turn_ns = self._now_ns()
        batch.pending = 1
        self._touched.append(batch)

    def deliver(self, watchers: Watchers, number: int, batch: Batch) -> None:
        """Counts one delivery. The receivers in payload.py do the same inline, for speed."""
        if batch.first > watchers.lasts[number]:
            watchers.lasts[number] = batch.last
            watchers.counts[number] += batch.count
        elif not self.handle_out_of_order(watchers, number, batch):
            return
        if batch.pending:
            batch.pending += 1
        else:
            self.record_first_delivery(batch)

    def end_turn(self) -> None:
        """Computes the metrics of everything that this turn delivered."""
        touched, now_ns = self._touched, self._turn_ns
        if not touched:
            return
        if not self.first_seen_ns:
            self.first_seen_ns = now_ns
        self.last_seen_ns = now_ns
        high = self.high
        lags = self.lags
        counts, trend = self._recorder.counts, self._recorder.trend
        for batch in touched:
            deliveries, batch.pending = batch.pending, 0
            self.responses += deliveries
            self.events += deliveries * batch.count
            self._recorder.moved_bytes += deliveries * batch.size_bytes
            lag = high - batch.last
            lags[lag] = lags.get(lag, 0) + deliveries
            for written_ns in batch.write_times_ns:
                latency_us = (now_ns - written_ns) // 1000
                if latency_us >> PRECISION_BITS > 0:
                    latency_us &= -1 << (latency_us.bit_length() - PRECISION_BITS)
                counts[latency_us] = counts.get(latency_us, 0) + deliveries
            if trend is not None and batch.count:
                due_ns = sum(batch.write_times_ns) // batch.count
                trend.add(due_ns / 1e9, (now_ns - due_ns) / 1e9, deliveries * batch.count)
            if batch.sampled:
                self._sample(batch.sampled, now_ns, deliveries)
        touched.clear()

    def _sample(self, revisions: Iterable[int], now_ns: int, deliveries: int) -> None:
        spreads, sampling = self.spreads, self.sampling
        for revision in revisions:
            spread = spreads.get(revision)
            if spread is not None:
                spread[1] = now_ns
                spread[2] += deliveries
            elif not revision % sampling:
                spreads[revision] = [now_ns, now_ns, deliveries]
        if len(spreads) > MAX_SAMPLED_REVISIONS:
            self.sampling *= 2
            self.spreads = {revision: spread for revision, spread in spreads.items() if not revision % self.sampling}
