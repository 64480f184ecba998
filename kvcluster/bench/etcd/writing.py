"""Sends the writes of a watch test to the first endpoint, as puts or as transactions."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial

from kvcluster import pb
from kvcluster.bench.arrivals import UnaryConnection
from kvcluster.bench.connections import BenchChannel, LoadError, open_channels
from kvcluster.bench.driver import CREATE, PUT, DriverContext, Failure, WriteDone
from kvcluster.bench.etcd.codec import Codec
from kvcluster.bench.etcd.failover import can_fail_over, find_other_endpoint
from kvcluster.bench.model import Writers
from kvcluster.bench.workloads import unary
from kvcluster.support.process.tasks import Tasks, cancel_tasks
from kvcluster.wire import Outcome

CONFLICT = "the key was changed by another client"


class EtcdWriter:
    """The connections of one writer. If their member fails, writes in flight fail, and new ones wait for another member.

    The callers of a closed loop are spread over the connections. On a single one, the writer and the server would
    take turns at one batch of puts, and each would be idle for half of the time.
    """

    def __init__(self, context: DriverContext, settings: Writers, codec: Codec, done: WriteDone) -> None:
        self._context = context
        self._codec = codec
        self._done = done
        self._conns = max(settings.conns, 1) if settings.rate else min(max(settings.conns, 1), settings.clients)
        self._callers = 0 if settings.rate else settings.clients
        self._channels: list[BenchChannel] = []
        self._connections: list[UnaryConnection] = []
        self._idle = [caller % self._conns for caller in range(self._callers)]
        """A stack with the connection of each caller that has no write in flight, so that callers keep their connections."""
        self._waiting: list[Callable[[], None]] | None = None
        """During a move to another member: the writes that wait for it. They count as in flight, which bounds them."""
        self._tasks = Tasks()

    async def connect(self) -> None:
        plan = self._context.plan
        channels = await open_channels(replace(plan, endpoints=plan.endpoints[:1]), self._conns)
        if not can_fail_over(self._context):
            self._use(channels, self._context.interrupt)
            return
        self._use(channels, self._on_lost)
        # A connection to every member shows the failure of a leader that has none of our other connections.
        for number, channel in enumerate(await open_channels(plan, len(plan.endpoints))):
            channel.channel.on_lost = partial(self._context.member_failed, number)
            self._channels.append(channel)

    def write(self, ticket: int, verb: int, key: int, stamp: int, revision: int) -> None:
        """A driver.Write."""
        if self._waiting is not None:
            self._waiting.append(partial(self.write, ticket, verb, key, stamp, revision))
            return
        index = self._idle.pop() if self._idle else ticket % self._conns
        if verb == PUT:
            done = partial(self._on_put, ticket, index)
            self._connections[index].call_unary(unary.PUT, self._codec.put(key, stamp), done)
        else:
            request = self._codec.transaction(verb, key, stamp, revision)
            self._connections[index].call_unary(unary.TXN, request, partial(self._on_txn, ticket, index, verb, key))

    async def close(self) -> None:
        await cancel_tasks(self._tasks)
        for channel in self._channels:
            channel.close()

    def _on_put(self, ticket: int, index: int, outcome: Outcome) -> None:
        if self._callers:
            self._idle.append(index)
        if outcome.code:
            self._done(ticket, 0, _describe(outcome))
        else:
            self._done(ticket, pb.PutResponse.FromString(outcome.payload).header.revision, None)

    def _on_txn(self, ticket: int, index: int, verb: int, key: int, outcome: Outcome) -> None:
        if self._callers:
            self._idle.append(index)
        if outcome.code:
            self._done(ticket, 0, _describe(outcome))
            return
        response = pb.TxnResponse.FromString(outcome.payload)
        if response.succeeded:
            self._done(ticket, response.header.revision, None)
        elif verb == CREATE:
            request = pb.RangeRequest(key=self._codec.keys[key]).SerializeToString()
            self._connections[index].call_unary(unary.RANGE, request, partial(self._on_existing_key, ticket))
        else:
            kvs = [kv for operation in response.responses for kv in operation.response_range.kvs]
            self._report_conflict(ticket, kvs[0].mod_revision if kvs else 0)

    def _on_existing_key(self, ticket: int, outcome: Outcome) -> None:
        if outcome.code:
            self._done(ticket, 0, _describe(outcome)._replace(may_be_applied=False))
        else:
            kvs = pb.RangeResponse.FromString(outcome.payload).kvs
            self._report_conflict(ticket, kvs[0].mod_revision if kvs else 0)

    def _report_conflict(self, ticket: int, revision: int) -> None:
        self._done(ticket, 0, Failure(CONFLICT, may_be_applied=False, current_revision=revision))

    def _use(self, channels: list[BenchChannel], on_lost: Callable[[str], object]) -> None:
        self._channels += channels
        self._connections = [channel.connection for channel in channels]
        for channel in channels:
            channel.channel.on_lost = on_lost

    def _on_lost(self, reason: str) -> None:
        self._waiting = []
        for channel in self._channels[: self._conns]:
            channel.close()
        self._context.member_failed(0, reason)
        self._tasks.start(self._move())

    async def _move(self) -> None:
        plan = self._context.plan
        try:
            endpoint, first = await find_other_endpoint(plan, 0)
            self._use([first], self._context.interrupt)
            others = await open_channels(replace(plan, endpoints=[plan.endpoints[endpoint]]), self._conns - 1)
        except LoadError as error:
            self._context.interrupt(str(error))
            return
        self._use([first, *others], self._context.interrupt)
        waiting, self._waiting = self._waiting or [], None
        for write in waiting:
            write()


def _describe(outcome: Outcome) -> Failure:
    return Failure(f"{outcome.details or 'no message'} (code {outcome.code})", may_be_applied=outcome.was_sent)
