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
from kvcluster.support.encoding.varints import read_varint
from kvcluster.support.process.tasks import Tasks, cancel_tasks
from kvcluster.wire import Outcome

CONFLICT = "the key was changed by another client"
_REVISION_TAG = b"\x18"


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
        self._puts: list[Callable[[int, bytes], object]] = []
        self._has_puts = not settings.transactions
        self._before_revision = b""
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
            self._puts[index](ticket, self._codec.put(key, stamp))
        else:
            request = self._codec.transaction(verb, key, stamp, revision)
            self._connections[index].call_unary(unary.TXN, request, partial(self._on_txn, ticket, index, verb, key))

    async def close(self) -> None:
        await cancel_tasks(self._tasks)
        for channel in self._channels:
            channel.close()

    def _on_put(self, index: int, ticket: int, response: bytes) -> None:
        if self._callers:
            self._idle.append(index)
        # A member's responses are equal up to their revision. Reading only that costs half as much as protobuf.
        if self._before_revision and response.startswith(self._before_revision):
            revision = read_varint(response, len(self._before_revision))[0]
        else:
            header = pb.PutResponse.FromString(response).header
            revision = header.revision
            ids = pb.ResponseHeader(cluster_id=header.cluster_id, member_id=header.member_id).SerializeToString()
            self._before_revision = response[:2] + ids + _REVISION_TAG
        self._done(ticket, revision, None)

    def _on_failed_put(self, index: int, ticket: int, outcome: Outcome) -> None:
        if self._callers:
            self._idle.append(index)
        self._done(ticket, 0, _describe(outcome))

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
        self._puts = []
        for index, channel in enumerate(channels):
            channel.channel.on_lost = on_lost
            if self._has_puts:
                callbacks = partial(self._on_put, index), partial(self._on_failed_put, index)
                self._puts.append(channel.open_pipeline(unary.PUT, *callbacks))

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
            self._channels.append(first)  # so that it is closed if the others fail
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
