"""The watchers of one worker process: connects their streams, and compares what they receive with what was written.

Each expected event is delivered, skipped because of a compaction (stream.py), or lost.
"""

from __future__ import annotations

import asyncio
from abc import abstractmethod
from collections.abc import Iterator, Mapping
from typing import Any

from kvcluster.bench.connections import BenchChannel, LoadError, open_channels
from kvcluster.bench.watching.batch import BatchCache
from kvcluster.bench.watching.deliveries import Deliveries
from kvcluster.bench.watching.history import History
from kvcluster.bench.watching.metrics import reader_partial_result
from kvcluster.bench.watching.payload import parse_body
from kvcluster.bench.watching.phases import WriteReport, run_reader_phases
from kvcluster.bench.watching.selection import KeySelection
from kvcluster.bench.watching.stream import StreamContext, WatchStream
from kvcluster.bench.workloads import BenchWorkload, WorkerContext
from kvcluster.wire import CLIENT_LIMITS


class EventReader(BenchWorkload):
    """Base class of readers for etcd and Kubernetes. `watchers` and `streams` are the counts in this process."""

    def __init__(self, context: WorkerContext, *, watchers: int, streams: int) -> None:
        self.deliveries = Deliveries(context.recorder, context.now_ns)
        self._context = context
        self._sizes = {"watchers": watchers, "streams": streams}
        self._written: WriteReport | None = None
        self._expected_in_warm_up = 0

    @abstractmethod
    def _expected(self, written: WriteReport) -> int:
        """Returns the number of events that all watchers together should have received."""

    @abstractmethod
    def _missing(self, written: WriteReport) -> int:
        """Returns the number of expected events that have been neither received nor compacted."""

    @abstractmethod
    def _count_compacted_watchers(self) -> int:
        """Returns the number of watchers that the server has cancelled because of a compaction."""

    @abstractmethod
    def _count_compacted_events(self, written: WriteReport) -> int:
        """Returns the number of expected events that these watchers have missed."""

    def _lost(self, written: WriteReport) -> int:
        """Returns the number of lost events at the end of the run."""
        return self._missing(written)

    def _on_message(self, message: Mapping[str, Any]) -> None:
        """Handles a message of another worker that is not part of the phases."""

    async def run(self) -> None:
        self._written = await run_reader_phases(
            self._context, self.deliveries, self._missing, self._reset, self._on_message
        )

    def _reset(self, written: WriteReport) -> None:
        self._context.begin_measurement()
        self._expected_in_warm_up = self._expected(written)
        self.deliveries.begin()

    def last_operation_s(self) -> float:
        return self.deliveries.last_seen_ns / 1e9

    def extra(self) -> dict[str, Any]:
        """Returns this worker's metrics (metrics.py).

        After an aborted run, "expected" is the number of events received.
        """
        written = self._written
        return {
            **reader_partial_result(self.deliveries),
            **self._sizes,
            "expected": self._expected(written) - self._expected_in_warm_up if written else self.deliveries.events,
            "lost": self._lost(written) if written else 0,
            "compacted": self._count_compacted_watchers(),
            "compacted_events": self._count_compacted_events(written) if written else 0,
        }


class Reader(EventReader):
    """Watches etcd on the streams numbered `streams`, each with `per_stream` watchers, over `conns` connections."""

    _stream_class = WatchStream
    _limits = CLIENT_LIMITS

    def __init__(
        self,
        context: WorkerContext,
        selection: KeySelection,
        *,
        streams: range,
        per_stream: int,
        conns: int,
        offset: int = 0,
    ) -> None:
        super().__init__(context, watchers=len(streams) * per_stream, streams=len(streams))
        shared = StreamContext(
            context.plan, selection, BatchCache(lambda body: self.deliveries.register_batch(parse_body(body))),
            self.deliveries, on_confirmed=self._check_ready, on_error=self._report_error, on_closed=self._stop,
        )  # fmt: skip
        self._streams = [self._stream_class(shared, stream * per_stream, per_stream) for stream in streams]
        self._selection = selection
        self._conns = conns
        self._offset = offset
        self._channels: list[BenchChannel] = []
        self._history = History(selection, WriteReport(0, (), False))
        self._ready: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    async def prepare(self) -> None:
        """Creates the watchers and returns when the server has confirmed all of them. Raises LoadError."""
        plan, wanted = self._context.plan, self._sizes["watchers"]
        channels = await open_channels(plan, self._conns, offset=self._offset, limits=self._limits)
        for index, channel in enumerate(channels):
            self._open_streams(channel, index)
        try:
            async with asyncio.timeout(max(plan.timeout_s, wanted / 1000)):
                await self._ready
        except TimeoutError:
            confirmed = wanted - sum(len(stream.unconfirmed) for stream in self._streams)
            raise LoadError(f"{confirmed} of {wanted} watchers were confirmed in time") from None

    def _open_streams(self, channel: BenchChannel, index: int) -> None:
        """Opens the streams of connection number `index`."""
        self._channels.append(channel)
        channel.channel.after_read = self.deliveries.end_turn
        channel.channel.on_lost = self._stop
        for stream in self._streams[index :: self._conns]:
            stream.open(channel)

    def _disconnect(self) -> None:
        for stream in self._streams:
            stream.close()
        while self._channels:
            self._channels.pop().close()

    def _check_ready(self) -> None:
        if not self._ready.done() and not any(stream.unconfirmed for stream in reversed(self._streams)):
            self._ready.set_result(None)

    def _report_error(self, message: str) -> None:
        """Reports an error, which aborts the setup, or is counted during the run."""
        if self._ready.done():
            self._context.recorder.fail(message)
        else:
            self._ready.set_exception(LoadError(message))

    def _stop(self, message: str) -> None:
        if self._ready.done():
            self._context.interrupt(message)
        else:
            self._ready.set_exception(LoadError(message))

    def _history_of(self, written: WriteReport) -> History:
        if self._history.written is not written:
            self._history = History(self._selection, written)
        self._history.resolve_failed_puts(self.deliveries.seen_revisions)
        return self._history

    def _watchers(self) -> Iterator[tuple[WatchStream, int]]:
        """Yields the stream and the watch id of each watcher."""
        return ((stream, watch_id) for stream in self._streams for watch_id in stream.ids)

    def _expected(self, written: WriteReport) -> int:
        expect = self._history_of(written).expect
        return sum(expect(stream.number(watch_id)) for stream, watch_id in self._watchers())

    def _missing(self, written: WriteReport) -> int:
        history = self._history_of(written)
        return sum(
            max(history.expect(stream.number(watch_id)) - _count_received_or_skipped(history, stream, watch_id), 0)
            for stream, watch_id in self._watchers()
        )

    def _lost(self, written: WriteReport) -> int:
        """After a stop, only gaps count: the watchers had no time to receive the events after their last one."""
        if not self._context.stop.is_set():
            return self._missing(written)
        history, lost = self._history_of(written), 0
        for stream, watch_id in self._watchers():
            passed = history.count(stream.number(watch_id), range(stream.next_revision(watch_id)))
            lost += max(passed - _count_received_or_skipped(history, stream, watch_id), 0)
        return lost

    def _count_compacted_watchers(self) -> int:
        return sum(len(stream.watchers.compacted) for stream in self._streams)

    def _count_compacted_events(self, written: WriteReport) -> int:
        history = self._history_of(written)
        return sum(_count_skipped(history, stream, watch_id) for stream, watch_id in self._watchers())

    async def close(self) -> None:
        self._disconnect()


def _count_skipped(history: History, stream: WatchStream, watch_id: int) -> int:
    """Counts the events that a watcher has skipped because they were compacted."""
    skipped = stream.watchers.compacted.get(watch_id)
    return sum(history.count(stream.number(watch_id), revisions) for revisions in skipped) if skipped else 0


def _count_received_or_skipped(history: History, stream: WatchStream, watch_id: int) -> int:
    """Counts the events that a watcher has received or skipped."""
    return stream.watchers.counts[watch_id] + _count_skipped(history, stream, watch_id)
