"""The `watch` workload: one process writes, plan.workers processes hold streams × watch_per_stream watchers.

Each value begins with its write time (watching/value_header.py). Every delivery is checked and its latency counted; the "watch"
block of the result is built by watching/metrics.py. The streams that a scenario affects have their own processes and connections,
so that their catch-up does not delay the other watchers within the load tester.

Upstream: etcd's tools/benchmark/cmd/watch.go.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Any, NamedTuple

from kvcluster import pb
from kvcluster.bench.connections import BenchChannel, LoadError, open_channels
from kvcluster.bench.plan import Plan
from kvcluster.bench.watching import (
    AFFECTED_READERS,
    Done,
    KeySelection,
    Reader,
    ScenarioRunner,
    TimestampWriter,
    UnaffectedReader,
    encode_value,
    merge,
)
from kvcluster.bench.watching.failover import FailoverReader, FailureMonitor, can_fail_over, find_other_endpoint
from kvcluster.bench.workloads import BenchWorkload, WorkerContext
from kvcluster.bench.workloads.unary import PUT
from kvcluster.support.process.tasks import cancel_tasks
from kvcluster.wire import Outcome

__all__ = ["make", "make_reader_or_writer", "merge", "processes"]


class ReaderShare(NamedTuple):
    """The class, the streams and the connections of one reader process."""

    reader_class: type[Reader]
    streams: range
    conns: range


def processes(plan: Plan) -> int:
    """Returns the number of processes: the readers and, last, the writer."""
    return len(_reader_shares(plan)) + 1


def _reader_shares(plan: Plan) -> list[ReaderShare]:
    """Divides the affected streams, and the others, between up to plan.workers readers each."""
    if not plan.scenarios:
        return _divide(plan, FailoverReader if can_fail_over(plan) else Reader, range(plan.streams), range(plan.conns))
    streams = plan.affected_streams or plan.streams
    conns = max(plan.conns * streams // plan.streams, 1)
    return [
        *_divide(plan, AFFECTED_READERS[plan.watcher_scenario], range(streams), range(conns)),
        *_divide(plan, UnaffectedReader, range(streams, plan.streams), range(conns, plan.conns)),
    ]


def _divide(plan: Plan, reader_class: type[Reader], streams: range, conns: range) -> list[ReaderShare]:
    readers = min(plan.workers, len(streams))

    def share(numbers: range, index: int) -> range:
        shard = shard_range(len(numbers), readers, index)
        return numbers[shard.start : shard.stop]

    return [ReaderShare(reader_class, share(streams, index), share(conns, index)) for index in range(readers)]


def shard_range(amount: int, shards: int, index: int) -> range:
    """Splits range(amount) into `shards` contiguous ranges, and returns the one at `index`."""
    return range(index * amount // shards, (index + 1) * amount // shards)


def make(context: WorkerContext) -> BenchWorkload:
    plan = context.plan
    width = plan.key_size - len(plan.prefix)
    selection = KeySelection(plan.prefix.encode(), plan.watched, plan.watched_keys, width)
    return make_reader_or_writer(context, selection)


def make_reader_or_writer(context: WorkerContext, selection: KeySelection) -> BenchWorkload:
    """Returns this process's workload: a reader or, in the last process, the writer."""
    plan, readers = context.plan, context.processes - 1
    if context.index == readers:
        return (FailoverWriter if can_fail_over(plan) else WriterWorkload)(context, selection, readers)
    reader_class, streams, conns = _reader_shares(plan)[context.index]
    return reader_class(
        context,
        selection,
        streams=streams,
        per_stream=plan.watch_per_stream,
        conns=max(len(conns), 1),
        offset=conns.start,
    )


class WriterWorkload(BenchWorkload):
    """Writes to the first endpoint.

    The callers of a closed loop are spread over plan.conns connections. On a single one, the writer and the server would
    take turns at one batch of puts, and each would be idle for half of the time.
    """

    def __init__(self, context: WorkerContext, selection: KeySelection, readers: int) -> None:
        self._context = context
        self._selection = selection
        self._readers = readers
        self._writer = TimestampWriter(context, self._put)
        self._scenario: ScenarioRunner | FailureMonitor | None = (
            ScenarioRunner(context, self._writer) if context.plan.scenarios else None
        )
        self._channels: list[BenchChannel] = []
        self._idle: list[int] = []
        """A stack with the channel number of each caller that has no put in flight, so that callers stay on their channels."""

    async def prepare(self) -> None:
        plan = self._context.plan
        conns = 1 if plan.rate else min(plan.conns, plan.clients)
        self._channels = await open_channels(replace(plan, endpoints=plan.endpoints[:1]), conns)
        self._idle = [caller % conns for caller in range(plan.clients)]
        for channel in self._channels:
            channel.channel.on_lost = self._on_lost
        if self._scenario is not None:
            await self._scenario.prepare()

    def _on_lost(self, reason: str) -> None:
        self._context.interrupt(reason)

    async def run(self) -> None:
        await self._writer.run(self._readers, self._scenario)

    def _put(self, number: int, written_ns: int, done: Done) -> None:
        value = encode_value(written_ns, number, self._context.plan.val_size)
        request = pb.PutRequest(key=self._selection.key(number), value=value).SerializeToString()
        index = self._idle.pop() if self._idle else 0  # an open loop has no fixed callers

        def on_response(outcome: Outcome) -> None:
            self._idle.append(index)
            if outcome.code:
                done(f"{outcome.details or 'no message'} (code {outcome.code})")
            else:
                self._writer.record_revision(number, pb.PutResponse.FromString(outcome.payload).header.revision)
                done(None)

        self._channels[index].connection.call_unary(PUT, request, on_response)

    def last_operation_s(self) -> float:
        return self._writer.last_put_ns / 1e9

    def extra(self) -> dict[str, Any]:
        return self._writer.partial_result() | (self._scenario.partial_result() if self._scenario else {})

    async def close(self) -> None:
        if self._scenario is not None:
            await self._scenario.close()
        for channel in self._channels:
            channel.close()


class FailoverWriter(WriterWorkload):
    """A writer that moves to another endpoint if the first one fails. Puts in flight fail; new ones wait for the move."""

    def __init__(self, context: WorkerContext, selection: KeySelection, readers: int) -> None:
        super().__init__(context, selection, readers)
        self._scenario = self._monitor = FailureMonitor(context, self._writer)
        self._moving: asyncio.Task[None] | None = None
        self._has_moved = False
        self._waiting: list[Callable[[], None]] = []
        """The puts that wait for the move. They count as in flight, which bounds their number."""

    def _on_lost(self, reason: str) -> None:
        self._monitor.record_failure(0, reason)
        if self._moving is None:
            self._moving = asyncio.ensure_future(self._move())

    async def _move(self) -> None:
        plan, conns = self._context.plan, len(self._channels)
        for channel in self._channels:
            channel.close()
        try:
            endpoint, first = await find_other_endpoint(plan, 0)
            self._channels = [first]
            self._channels += await open_channels(replace(plan, endpoints=[plan.endpoints[endpoint]]), conns - 1)
        except LoadError as error:
            self._context.interrupt(str(error))
            return
        for channel in self._channels:
            channel.channel.on_lost = self._context.interrupt
        self._has_moved = True
        for send in self._waiting:
            send()
        self._waiting.clear()

    def _put(self, number: int, written_ns: int, done: Done) -> None:
        def on_done(error: str | None) -> None:
            done(error)
            if error is None:
                self._monitor.record_success(number)

        send = partial(super()._put, number, written_ns, on_done)
        if self._moving is None or self._has_moved:
            send()
        else:
            self._waiting.append(send)

    async def close(self) -> None:
        await cancel_tasks([self._moving] if self._moving else [])
        await super().close()
