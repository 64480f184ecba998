"""The `watch` workload: one process writes, plan.workers processes hold streams × watch_per_stream watchers.

Each value begins with its write time (watching/value_header.py). Every delivery is checked and its latency counted; the "watch"
block of the result is built by watching/metrics.py.

Upstream: etcd's tools/benchmark/cmd/watch.go.
"""

from __future__ import annotations

from typing import Any

from kvcluster import pb
from kvcluster.bench.connections import BenchChannel, open_channels
from kvcluster.bench.plan import Plan
from kvcluster.bench.watching import Done, KeySelection, Reader, TimestampWriter, encode_value, merge
from kvcluster.bench.workloads import BenchWorkload, WorkerContext
from kvcluster.bench.workloads.unary import PUT
from kvcluster.wire import Outcome

__all__ = ["make", "make_reader_or_writer", "merge", "processes"]


def processes(plan: Plan) -> int:
    """Returns the number of processes: the readers (at most one per stream) and, last, the writer."""
    return min(plan.workers, plan.streams) + 1


def shard_range(amount: int, shards: int, index: int) -> range:
    """Splits range(amount) into `shards` contiguous ranges, and returns the one at `index`."""
    return range(index * amount // shards, (index + 1) * amount // shards)


def make(context: WorkerContext) -> BenchWorkload:
    plan = context.plan
    width = plan.key_size - len(plan.prefix)
    selection = KeySelection(plan.prefix.encode(), plan.watched, plan.watched_keys, width)
    return make_reader_or_writer(context, selection, plan.watch_per_stream)


def make_reader_or_writer(context: WorkerContext, selection: KeySelection, per_stream: int) -> BenchWorkload:
    """Returns this process's workload: a reader or, in the last process, the writer."""
    plan, readers = context.plan, context.processes - 1
    if context.index == readers:
        return WriterWorkload(context, selection, readers)
    conns = shard_range(plan.conns, readers, context.index)
    return Reader(
        context, selection, streams=shard_range(plan.streams, readers, context.index), per_stream=per_stream,
        conns=max(len(conns), 1), offset=conns.start,
    )  # fmt: skip


class WriterWorkload(BenchWorkload):
    def __init__(self, context: WorkerContext, selection: KeySelection, readers: int) -> None:
        self._context = context
        self._selection = selection
        self._readers = readers
        self._writer = TimestampWriter(context, self._put)
        self._channels: list[BenchChannel] = []

    async def prepare(self) -> None:
        self._channels = await open_channels(self._context.plan, 1)
        for channel in self._channels:
            channel.channel.on_lost = self._context.interrupt

    async def run(self) -> None:
        await self._writer.run(self._readers)

    def _put(self, number: int, written_ns: int, done: Done) -> None:
        value = encode_value(written_ns, number, self._context.plan.val_size)
        request = pb.PutRequest(key=self._selection.key(number), value=value).SerializeToString()

        def on_response(outcome: Outcome) -> None:
            done(f"{outcome.details or 'no message'} (code {outcome.code})" if outcome.code else None)

        self._channels[0].connection.call_unary(PUT, request, on_response)

    def extra(self) -> dict[str, Any]:
        return self._writer.partial_result()

    async def close(self) -> None:
        for channel in self._channels:
            channel.close()
