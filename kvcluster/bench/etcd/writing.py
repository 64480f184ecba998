"""Sends the writes of a watch test to the first endpoint, as puts or as transactions."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

from kvcluster import pb
from kvcluster.bench.channels.connections import RANGE, BenchChannel, RevisionReader, open_channels
from kvcluster.bench.channels.reconnecting import ReconnectingChannel
from kvcluster.bench.driver import CREATE, DELETE, DriverContext, Failure, Grant, PutsDone, WriteDone, make_tasks
from kvcluster.bench.etcd.codec import Codec
from kvcluster.bench.model import Writers
from kvcluster.bench.observer import observe_member
from kvcluster.bench.ownership import NOT_OURS, is_marked
from kvcluster.bench.workloads import unary
from kvcluster.wire import Outcome

GRANT = "/etcdserverpb.Lease/LeaseGrant"
CONFLICT = "the key was changed by another client"


class _Connections:
    """The channels of one writer. If any member fails, new writes wait until there is a leader."""

    def __init__(self, context: DriverContext, settings: Writers, codec: Codec) -> None:
        self._context = context
        self._codec = codec
        self._conns = max(settings.conns, 1) if settings.rate else min(max(settings.conns, 1), settings.clients)
        self._channels: list[ReconnectingChannel] = []
        self._observed: list[BenchChannel] = []
        self._tasks = make_tasks(context.interrupt)

    async def connect(self) -> None:
        plan = self._context.plan
        for index, channel in enumerate(await open_channels(replace(plan, endpoints=plan.endpoints[:1]), self._conns)):
            self._channels.append(ReconnectingChannel(self._context, channel, partial(self._on_connected, index)))
        if len(plan.endpoints) > 1:
            # A connection to every member shows the failure of a leader that has none of our other connections.
            self._observed = await open_channels(plan, len(plan.endpoints))
            for channel in self._observed:
                observing = observe_member(
                    self._context,
                    channel.endpoint_index,
                    channel.tls_context,
                    first=channel,
                    on_failed=self._wait_for_leader,
                )
                self._tasks.start(observing, "observer of a member")

    async def close(self) -> None:
        for observed in self._observed:
            observed.close()
        for channel in self._channels:
            channel.close()
        await self._tasks.stop()

    def _on_connected(self, index: int, channel: BenchChannel) -> None:
        """Prepares a new connection of the channel with this index."""

    def _wait_for_leader(self) -> None:
        for channel in self._channels:
            channel.wait_for_leader()


class Putter(_Connections):
    """Sends puts, on the connection that has the fewest in flight.

    The callers of a closed loop are spread over the connections. On a single one, the writer and the server would
    take turns at one batch of puts, and each would be idle for half of the time.
    """

    def __init__(
        self,
        context: DriverContext,
        settings: Writers,
        codec: Codec,
        done: PutsDone,
        failed: Callable[[int, Failure], object],
    ) -> None:
        super().__init__(context, settings, codec)
        self._done = done
        self._failed = failed
        self._callers_per_conn = 0 if settings.rate else math.ceil(settings.clients / self._conns)
        self._in_flight = [0] * self._conns
        self._calls: dict[int, Callable[[Sequence[int], Sequence[bytes]], object]] = {}
        self._requests: dict[int, bytes] = {}
        """The puts in flight by their tickets, because a GOAWAY may refuse them."""
        self._revisions = RevisionReader()

    def put(self, tickets: range, keys: Sequence[int], stamps: Sequence[int]) -> None:
        """A driver.Put."""
        requests = self._codec.puts(keys, stamps)
        self._requests.update(zip(tickets, requests, strict=True))
        while requests:
            index = self._in_flight.index(min(self._in_flight))
            count = len(requests)
            if self._callers_per_conn:
                count = min(count, max(self._callers_per_conn - self._in_flight[index], 1))
            self._in_flight[index] += count
            self._send(index, tickets[:count], requests[:count])
            tickets, requests = tickets[count:], requests[count:]

    def _send(self, index: int, tickets: range, requests: Sequence[bytes]) -> None:
        channel = self._channels[index]
        if channel.is_ready():
            self._calls[index](tickets, requests)
        else:
            channel.defer(partial(self._send, index, tickets, requests))

    def _on_connected(self, index: int, channel: BenchChannel) -> None:
        self._calls[index] = channel.open_pipeline(
            unary.PUT, partial(self._on_responses, index), partial(self._on_failure, index, channel)
        )

    def _on_responses(self, index: int, tickets: list[int], responses: list[bytes]) -> None:
        self._in_flight[index] -= len(tickets)
        revisions = list(map(self._revisions.read, responses))
        newest = max(revisions)
        self._context.durability.record_write(newest, unary.PUT, self._requests[tickets[revisions.index(newest)]])
        for ticket in tickets:
            del self._requests[ticket]
        self._done(tickets, revisions)

    def _on_failure(self, index: int, channel: BenchChannel, ticket: int, outcome: Outcome) -> None:
        if self._channels[index].should_resend(channel, outcome):
            self._send(index, range(ticket, ticket + 1), [self._requests[ticket]])
            return
        del self._requests[ticket]
        self._in_flight[index] -= 1
        self._failed(ticket, _describe(outcome))


class LeasePutter(_Connections):
    """A driver.LeaseClient, which uses one connection after the other."""

    def __init__(self, context: DriverContext, settings: Writers, codec: Codec) -> None:
        super().__init__(context, settings, codec)
        self._call_count = 0

    async def grant(self, ttl_s: int) -> Grant | Failure:
        outcome = await self._call(GRANT, pb.LeaseGrantRequest(TTL=ttl_s).SerializeToString())
        if outcome.code:
            return _describe(outcome)
        response = pb.LeaseGrantResponse.FromString(outcome.payload)
        if not response.ID:
            return Failure(response.error or "the server granted a lease without an ID")
        return Grant(response.ID, response.TTL)

    async def put(self, key: int, stamp: int, lease_id: int) -> int | Failure:
        request = self._codec.put_with_lease(key, stamp, lease_id)
        outcome = await self._call(unary.PUT, request)
        if outcome.code:
            return _describe(outcome)
        revision = int(pb.PutResponse.FromString(outcome.payload).header.revision)
        self._context.durability.record_write(revision, unary.PUT, request)
        return revision

    async def _call(self, path: str, request: bytes) -> Outcome:
        self._call_count += 1
        outcome: asyncio.Future[Outcome] = asyncio.get_running_loop().create_future()
        self._channels[self._call_count % self._conns].call_unary(path, request, outcome.set_result)
        return await asyncio.shield(outcome)  # the connection also completes a call whose task was cancelled


class TransactionWriter(_Connections):
    """Sends the transactions of an API server, on one connection after the other."""

    def __init__(self, context: DriverContext, settings: Writers, codec: Codec, done: WriteDone) -> None:
        super().__init__(context, settings, codec)
        self._done = done

    def write(self, ticket: int, verb: int, key: int, stamp: int, revision: int) -> None:
        """A driver.Write."""
        request = self._codec.transaction(verb, key, stamp, revision)
        self._connection(ticket).call_unary(unary.TXN, request, partial(self._on_txn, ticket, verb, key, request))

    def _connection(self, ticket: int) -> ReconnectingChannel:
        return self._channels[ticket % self._conns]

    def _on_txn(self, ticket: int, verb: int, key: int, transaction: bytes, outcome: Outcome) -> None:
        if outcome.code:
            self._done(ticket, 0, _describe(outcome))
            return
        response = pb.TxnResponse.FromString(outcome.payload)
        if response.succeeded:
            if verb != DELETE:  # a missing key would not show that its deletion has survived
                self._context.durability.record_write(response.header.revision, unary.TXN, transaction)
            self._done(ticket, response.header.revision, None)
        elif verb == CREATE:
            request = pb.RangeRequest(key=self._codec.name(key)).SerializeToString()
            self._connection(ticket).call_unary(RANGE, request, partial(self._on_existing_key, ticket))
        else:
            kvs = [kv for operation in response.responses for kv in operation.response_range.kvs]
            self._report_conflict(ticket, kvs)

    def _on_existing_key(self, ticket: int, outcome: Outcome) -> None:
        if outcome.code:
            self._done(ticket, 0, _describe(outcome)._replace(may_be_applied=False))
        else:
            self._report_conflict(ticket, pb.RangeResponse.FromString(outcome.payload).kvs)

    def _report_conflict(self, ticket: int, kvs: Sequence[Any]) -> None:
        """Reports a write whose condition was false. `kvs` has the key as it is now, or is empty if the key is gone."""
        if kvs and not is_marked(kvs[0].value) and not self._context.plan.yes:
            # Without the key's revision, the writer can neither overwrite nor delete the key.
            self._done(ticket, 0, Failure(NOT_OURS, may_be_applied=False))
            return
        revision = kvs[0].mod_revision if kvs else 0
        self._done(ticket, 0, Failure(CONFLICT, may_be_applied=False, current_revision=revision))


def _describe(outcome: Outcome) -> Failure:
    return Failure(f"{outcome.details or 'no message'} (code {outcome.code})", may_be_applied=outcome.was_sent)
