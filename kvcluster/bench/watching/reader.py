"""The watchers of one worker process: opens their streams, and checks and counts what they receive.

The client chooses watch ids (etcd 3.4 and later): the watcher's number within its stream, from 1, so that the id in a response is
the index in `Watchers`. A watcher's number across all workers decides what it watches (selection.py).
"""

from __future__ import annotations

import asyncio
from abc import abstractmethod
from typing import Any

from kvcluster import pb
from kvcluster.bench.connections import BenchChannel, LoadError, open_channels
from kvcluster.bench.watching.batch import BatchCache
from kvcluster.bench.watching.deliveries import Deliveries, Watchers
from kvcluster.bench.watching.metrics import reader_partial_result
from kvcluster.bench.watching.payload import batch_from_response, make_receiver, parse_body
from kvcluster.bench.watching.phases import WriteReport, run_reader_phases
from kvcluster.bench.watching.selection import KeySelection
from kvcluster.bench.workloads import BenchWorkload, WorkerContext
from kvcluster.wire import Outcome

WATCH = "/etcdserverpb.Watch/Watch"


class EventReader(BenchWorkload):
    """Base class of readers for etcd and Kubernetes. `watchers` and `streams` are the counts in this process."""

    def __init__(self, context: WorkerContext, *, watchers: int, streams: int) -> None:
        self.deliveries = Deliveries(context.recorder, context.now_ns)
        self._context = context
        self._sizes = {"watchers": watchers, "streams": streams}
        self._written: WriteReport | None = None
        self._before = WriteReport(0, (), False)
        """The writer's report for the warm-up."""

    @abstractmethod
    def _expected(self, written: WriteReport) -> int:
        """Returns the number of events that all watchers together should have received."""

    @abstractmethod
    def _missing(self, written: WriteReport) -> int:
        """Returns the number of expected events that have not been received."""

    async def run(self) -> None:
        self._written = await run_reader_phases(self._context, self.deliveries, self._missing, self._reset)

    def _reset(self, written: WriteReport) -> None:
        self._before = written
        self._context.begin_measurement()
        self.deliveries.begin()

    def extra(self) -> dict[str, Any]:
        """Returns this worker's metrics (metrics.py).

        After an aborted run, "expected" is the number of events received.
        """
        written, expected = self._written, self.deliveries.events
        if written is not None:
            expected = self._expected(written) - self._expected(self._before)
        lost = 0 if written is None else self._missing(written)
        return {**reader_partial_result(self.deliveries), **self._sizes, "expected": expected, "lost": lost}


class Reader(EventReader):
    """Watches etcd on the streams numbered `streams`, each with `per_stream` watchers, over `conns` connections."""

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
        self._cache = BatchCache(lambda body: self.deliveries.register_batch(parse_body(body)))
        self._selection = selection
        self._streams = streams
        self._per_stream = per_stream
        self._conns = conns
        self._offset = offset
        self._channels: list[BenchChannel] = []
        self._watchers: list[Watchers] = []
        self._created = 0
        self._ready: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    async def prepare(self) -> None:
        """Creates the watchers and returns when the server has confirmed all of them. Raises LoadError."""
        plan = self._context.plan
        self._channels = await open_channels(plan, self._conns, offset=self._offset)
        for channel in self._channels:
            channel.channel.after_read = self.deliveries.end_turn
            channel.channel.on_lost = self._stop
        for index, stream in enumerate(self._streams):
            self._open_stream(self._channels[index % self._conns], stream)
        try:
            async with asyncio.timeout(max(plan.timeout_s, len(self._streams) * self._per_stream / 1000)):
                await self._ready
        except TimeoutError:
            wanted = len(self._streams) * self._per_stream
            raise LoadError(f"{self._created} of {wanted} watchers were confirmed in time") from None

    def _open_stream(self, channel: BenchChannel, stream: int) -> None:
        plan, first = self._context.plan, stream * self._per_stream
        watchers = Watchers(self._per_stream, lambda number: self._selection.selects(first + number - 1))
        self._watchers.append(watchers)

        def fallback(payload: bytes) -> None:
            self._on_slow_path(watchers, payload)

        on_message = make_receiver(self._cache, self.deliveries, watchers, fallback)
        call = channel.open_stream(WATCH, on_message, self._on_stream_closed)
        for number in range(1, self._per_stream + 1):
            key, range_end = self._selection.watch(first + number - 1)
            create = pb.WatchCreateRequest(
                key=key, range_end=range_end, watch_id=number, prev_kv=plan.prev_kv,
                progress_notify=plan.progress_notify,
            )  # fmt: skip
            call.send(pb.WatchRequest(create_request=create).SerializeToString())

    def _on_slow_path(self, watchers: Watchers, payload: bytes) -> None:
        """Handles messages that the fast path does not: confirmations, cancellations, progress, unusually shaped events."""
        response = pb.WatchResponse.FromString(payload)
        if response.canceled:
            reason = response.cancel_reason or f"compacted at {response.compact_revision}"
            self._report_error(f"a watcher was cancelled: {reason}")
        elif response.created:
            self._created += 1
            if self._created == len(self._streams) * self._per_stream and not self._ready.done():
                self._ready.set_result(None)
        elif response.events:
            if 0 < response.watch_id < len(watchers.lasts):
                batch = self.deliveries.register_batch(batch_from_response(response, len(payload)))
                if batch is not None:
                    self.deliveries.deliver(watchers, response.watch_id, batch)
            else:
                self._context.recorder.fail(f"events for watcher {response.watch_id}, which was never created")

    def _report_error(self, message: str) -> None:
        """Reports an error, which aborts the setup, or is counted during the run."""
        if self._ready.done():
            self._context.recorder.fail(message)
        else:
            self._ready.set_exception(LoadError(message))

    def _on_stream_closed(self, outcome: Outcome) -> None:
        self._stop(f"a watch stream ended: {outcome.details} (code {outcome.code})")

    def _stop(self, message: str) -> None:
        if self._ready.done():
            self._context.interrupt(message)
        else:
            self._ready.set_exception(LoadError(message))

    def _missing(self, written: WriteReport) -> int:
        expect = self._selection.expected(written.puts, written.failed)
        missing = 0
        for stream, watchers in zip(self._streams, self._watchers, strict=True):
            first = stream * self._per_stream - 1
            for number in range(1, self._per_stream + 1):
                missing += max(expect(first + number) - watchers.counts[number], 0)
        return missing

    def _expected(self, written: WriteReport) -> int:
        expect = self._selection.expected(written.puts, written.failed)
        first = self._streams.start * self._per_stream
        return sum(expect(first + number) for number in range(len(self._streams) * self._per_stream))

    async def close(self) -> None:
        for channel in self._channels:
            channel.close()
