"""The `lease` workload: keep-alives of many leases, over one LeaseKeepAlive stream for each connection.

The server responds in order, so a response belongs to the oldest pending request of its stream. Each worker grants its share of
the leases before the run and revokes them after it.

Upstream: etcd's tools/benchmark/cmd/lease.go.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from itertools import cycle
from typing import Any

from kvcluster import pb
from kvcluster.bench.channels.connections import BenchChannel, LoadError
from kvcluster.bench.durability import LOST_WRITES
from kvcluster.bench.workload import BenchWorkload, WorkerContext
from kvcluster.bench.workloads.unary import FILL_AHEAD, Unary, fill
from kvcluster.client import UNAVAILABLE
from kvcluster.support.concurrency.tasks import run_all
from kvcluster.wire import ClientConnection, ClientStream, Outcome

GRANT, REVOKE, KEEP_ALIVE = (
    "/etcdserverpb.Lease/LeaseGrant",
    "/etcdserverpb.Lease/LeaseRevoke",
    "/etcdserverpb.Lease/LeaseKeepAlive",
)
TTL_S = 600
"""Long, so that no lease expires between its keep-alives. The leases of a killed run stay for this time."""
OK = Outcome(0, "")


class KeepAliveConnection:
    """A UnaryConnection that sends keep-alives over one stream. The next message that it receives is the response.

    The stream has the metadata of its first call. If it ends, as when that token expires, the next call opens a new one.
    `on_closed` is called at that end.
    """

    def __init__(self, connection: ClientConnection, on_closed: Callable[[], object] = lambda: None) -> None:
        self._on_closed = on_closed
        self._waiting: deque[Any] = deque()
        self._connection = connection
        self._stream: ClientStream | None = None
        self._is_draining = False

    def drain(self) -> None:
        """Cancels the stream after its last response. It would keep the connection open for ever."""
        self._is_draining = True
        if self._stream is not None and not self._waiting:
            self._stream.cancel()
            self._stream = None

    def call_unary(self, path: str, payload: bytes, done: Any, metadata: Any = None) -> None:
        if path != KEEP_ALIVE:
            self._connection.call_unary(path, payload, done, metadata)
            return
        if self._stream is None:
            try:
                self._stream = self._connection.open_stream(path, self._on_message, self._on_stream_closed, metadata)
            except ConnectionError as error:
                done(Outcome(UNAVAILABLE, str(error), was_sent=False))
                return
        self._waiting.append(done)
        self._stream.send(payload)

    def _on_message(self, payload: bytes) -> None:
        if self._waiting:
            self._waiting.popleft()(OK._replace(payload=payload))
        if self._is_draining:
            self.drain()

    def _on_stream_closed(self, outcome: Outcome) -> None:
        self._stream = None
        self._on_closed()
        outcome = outcome._replace(code=outcome.code or UNAVAILABLE, details=outcome.details or "the stream ended")
        waiting, self._waiting = self._waiting, deque()
        for done in waiting:
            done(outcome)


class KeepAlives(Unary):
    def __init__(self, context: WorkerContext) -> None:
        self._ids: list[int] = []
        self._requests: Any = None
        self._streams: dict[BenchChannel, KeepAliveConnection] = {}
        self._renewed_s: dict[int, float] = {}
        """When the grant or the last keep-alive of each lease was acknowledged."""
        self._has_reconnected = False
        super().__init__(context, "keep-alives", self._next, check=self._check_alive)

    def _next(self, caller: int) -> tuple[str, bytes]:
        return KEEP_ALIVE, next(self._requests)

    async def prepare(self) -> None:
        await super().prepare()
        plan, index = self._context.plan, self._context.index
        grant = pb.LeaseGrantRequest(TTL=TTL_S).SerializeToString()
        granted_s = self._context.now()
        for left in range(max(plan.worker_share(plan.leases, index), 1), 0, -FILL_AHEAD):
            calls = [self._channels[0].call(GRANT, grant) for _ in range(min(left, FILL_AHEAD))]
            outcomes = await run_all(*calls)
            self._ids += [pb.LeaseGrantResponse.FromString(outcome.payload).ID for outcome in outcomes if outcome.ok]
            if failed := [outcome for outcome in outcomes if not outcome.ok]:
                raise LoadError(f"granting leases: {failed[0].details} (code {failed[0].code})")
        self._renewed_s = dict.fromkeys(self._ids, granted_s)
        self._requests = cycle([pb.LeaseKeepAliveRequest(ID=id).SerializeToString() for id in self._ids])

    def _on_connected(self, channel: BenchChannel) -> None:
        super()._on_connected(channel)
        self._streams[channel] = KeepAliveConnection(channel.channel.connection, self._on_stream_closed)
        channel.connection = channel.authenticate(self._streams[channel])

    def _on_stream_closed(self) -> None:
        """If the store restarts behind a proxy, only the stream ends, and the connection stays."""
        self._has_reconnected = True

    def _on_left(self, channel: BenchChannel) -> None:
        self._has_reconnected = True
        if channel in self._streams:
            self._streams.pop(channel).drain()

    def _check_alive(self, caller: int, payload: bytes) -> str | None:
        """A grant does not raise the revision, so only the lease itself shows that the store has lost it."""
        response = pb.LeaseKeepAliveResponse.FromString(payload)
        now_s = self._context.now()
        if response.TTL > 0:
            self._renewed_s[response.ID] = now_s
            return None
        # A lease is judged only once: one that another client revoked before the reconnection is no loss.
        renewed_s = self._renewed_s.pop(response.ID, None)
        # The TTL began before the acknowledgment arrived, so half of it is a margin.
        if self._has_reconnected and renewed_s is not None and now_s - renewed_s < TTL_S / 2:
            self._context.interrupt(f"{LOST_WRITES}: it granted the lease {response.ID:x}, and came back without it")
        return "the lease is gone"

    async def _check_recovery(self) -> None:
        await super()._check_recovery()
        if self._has_reconnected:  # the last keep-alive may have preceded the restart
            outcome = await self._channels[0].call(KEEP_ALIVE, next(self._requests))
            if not outcome.ok:
                raise LoadError(f"checking the leases after a reconnection: {outcome.details} (code {outcome.code})")
            self._check_alive(0, outcome.payload)

    async def close(self) -> None:
        """Revokes the leases, unless an outage has ended the run."""
        alive = [channel for channel in self._channels if channel.is_ready()]
        if alive and self._ids and not self._context.interrupted:
            revokes = [pb.LeaseRevokeRequest(ID=id).SerializeToString() for id in self._ids]
            try:
                async with asyncio.timeout(self._context.plan.timeout_s):
                    await fill(alive[0], revokes, REVOKE)
            except LoadError, TimeoutError:
                pass
        await super().close()


def make(context: WorkerContext) -> BenchWorkload:
    return KeepAlives(context)
