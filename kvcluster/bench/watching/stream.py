"""One watch stream of a benchmark: creates its watchers, and resumes them after a disconnection or a compaction.

The client chooses watch ids (etcd 3.4 and later): the watcher's number within its stream, from 1, so that the id in a response is
the index in `Watchers`. A watcher's number across all workers decides what it watches (selection.py).

A watcher resumes after the last revision that it has received, as in etcd's Go client. If the server cancels it because that
revision is compacted, it starts again at the compact revision, and the revisions in between are recorded in `Watchers.compacted`.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from typing import NamedTuple

from kvcluster import pb
from kvcluster.bench.connections import BenchChannel
from kvcluster.bench.plan import Plan
from kvcluster.bench.watching.batch import BatchCache
from kvcluster.bench.watching.deliveries import Deliveries, Watchers
from kvcluster.bench.watching.payload import batch_from_response, make_receiver
from kvcluster.bench.watching.selection import KeySelection
from kvcluster.wire import ClientStream, Outcome, codes

WATCH = "/etcdserverpb.Watch/Watch"
READ_INTERVAL_S = 0.02
"""A throttled stream reads the events of this many seconds at once, because timers are too coarse for single events."""


class StreamContext(NamedTuple):
    """What the streams of one reader share.

    Attributes:
        on_confirmed: Called when the server has confirmed all watchers of a stream.
        on_error: Called with the message of an error that affects one watcher.
        on_closed: Called with the reason when the server or the network closes a stream.
    """

    plan: Plan
    selection: KeySelection
    cache: BatchCache
    deliveries: Deliveries
    on_confirmed: Callable[[], object]
    on_error: Callable[[str], object]
    on_closed: Callable[[str], object]


class WatchStream:
    """The `size` watchers of one stream, of which the first has the number `first` across all workers.

    Attributes:
        watchers: What each watcher has received. It outlives the gRPC stream.
        unconfirmed: The ids of the watchers whose creation the server has not confirmed yet.
        on_unavailable: If set, it is called instead of `on_closed` when the stream ends because the member is unavailable.
    """

    def __init__(self, context: StreamContext, first: int, size: int) -> None:
        self.ids = range(1, size + 1)
        self.watchers = Watchers(size, lambda watch_id: context.selection.selects(self.number(watch_id)))
        self.unconfirmed: set[int] = set(self.ids)
        self.on_unavailable: Callable[[str], object] | None = None
        self._context = context
        self._first = first
        self._start_revisions = [0] * (size + 1)
        """For each watcher, the revision before which it needs no events. 0 until its first confirmation."""
        self._cancelling: set[int] = set()
        self._call: ClientStream | None = None
        self._receive = make_receiver(context.cache, context.deliveries, self.watchers, self._on_slow_path)

    def number(self, watch_id: int) -> int:
        """Returns a watcher's number across all workers."""
        return self._first + watch_id - 1

    def open(self, channel: BenchChannel) -> None:
        """Opens the gRPC stream and creates the watchers. Each resumes where it was when the stream was closed."""
        self._call = channel.open_stream(WATCH, self._message_handler(), self._on_end)
        for watch_id in self.ids:
            self._create(watch_id)

    def close(self) -> None:
        """Cancels the gRPC stream, without a call of `on_closed`."""
        if self._call is not None:
            self._call.cancel()
        self._cancelling.clear()
        self.unconfirmed.update(self.ids)

    def _message_handler(self) -> Callable[[bytes], None]:
        return self._receive

    def next_revision(self, watch_id: int) -> int:
        """Returns the first revision that a watcher still needs, or 0 ("now") if it was never confirmed."""
        last = self.watchers.lasts[watch_id]
        return max(last + 1 if last else 0, self._start_revisions[watch_id])

    def _create(self, watch_id: int) -> None:
        plan = self._context.plan
        key, range_end = self._context.selection.watch(self.number(watch_id))
        create = pb.WatchCreateRequest(
            key=key, range_end=range_end, watch_id=watch_id, start_revision=self.next_revision(watch_id),
            prev_kv=plan.prev_kv, progress_notify=plan.progress_notify,
        )  # fmt: skip
        self.unconfirmed.add(watch_id)
        self._send(pb.WatchRequest(create_request=create))

    def _send(self, request: pb.WatchRequest) -> None:
        assert self._call is not None
        self._call.send(request.SerializeToString())

    def _on_slow_path(self, payload: bytes) -> None:
        """Handles messages that the fast path does not: confirmations, cancellations, progress, unusually shaped events."""
        response = pb.WatchResponse.FromString(payload)
        watch_id, deliveries = response.watch_id, self._context.deliveries
        if response.canceled:
            self._on_cancelled(response)
        elif watch_id not in self.ids:
            if response.events:
                self._context.on_error(f"events for watcher {watch_id}, which was never created")
        elif response.created:
            self._start_revisions[watch_id] = self._start_revisions[watch_id] or response.header.revision + 1
            self.unconfirmed.discard(watch_id)
            if not self.unconfirmed:
                self._context.on_confirmed()
        elif response.events:
            batch = deliveries.register_batch(batch_from_response(response, len(payload)))
            if batch is not None:
                deliveries.deliver(self.watchers, watch_id, batch)
        else:  # a progress notification: the server claims to have sent all events up to its revision
            self._start_revisions[watch_id] = max(self._start_revisions[watch_id], response.header.revision + 1)

    def _on_cancelled(self, response: pb.WatchResponse) -> None:
        watch_id, compact_revision = response.watch_id, response.compact_revision
        if compact_revision and watch_id in self.ids:
            if compact_revision > self.next_revision(watch_id):
                self._resume_after_compaction(watch_id, compact_revision)
            else:
                self._context.on_error("a watcher was cancelled as compacted, but it needs no compacted revision")
        elif watch_id in self._cancelling and not response.cancel_reason:
            self._cancelling.remove(watch_id)
        else:
            self._context.on_error(f"a watcher was cancelled: {response.cancel_reason or 'no reason given'}")

    def _resume_after_compaction(self, watch_id: int, compact_revision: int) -> None:
        self.watchers.compacted.setdefault(watch_id, []).append(range(self.next_revision(watch_id), compact_revision))
        self._start_revisions[watch_id] = compact_revision
        # etcd keeps the id of a compacted watcher until the client cancels it.
        self._cancelling.add(watch_id)
        self._send(pb.WatchRequest(cancel_request=pb.WatchCancelRequest(watch_id=watch_id)))
        self._create(watch_id)

    def _on_end(self, outcome: Outcome) -> None:
        on_unavailable = self.on_unavailable if outcome.code == codes.UNAVAILABLE else None
        (on_unavailable or self._context.on_closed)(f"a watch stream ended: {outcome.details} (code {outcome.code})")


class ThrottledStream(WatchStream):
    """A stream that can read slowly. While responses are queued, its HTTP/2 window is not replenished, which bounds the queue."""

    def __init__(self, context: StreamContext, first: int, size: int) -> None:
        super().__init__(context, first, size)
        self._is_throttled = False
        self._queue: deque[bytes] = deque()
        self._timer: asyncio.TimerHandle | None = None

    def throttle(self) -> None:
        """Limits reading to plan.read_rate events per second and watcher."""
        self._is_throttled = True

    def unthrottle(self) -> None:
        """Reads the queued responses, and continues at full speed."""
        self._is_throttled = False
        self._cancel_timer()
        self._read_queue()

    def close(self) -> None:
        self._cancel_timer()
        super().close()

    def _message_handler(self) -> Callable[[bytes], None]:
        return self._on_message

    def _on_message(self, payload: bytes) -> None:
        if not self._is_throttled:
            self._receive(payload)
            return
        assert self._call is not None
        self._call.hold()
        self._queue.append(payload)
        if self._timer is None and self._context.plan.read_rate:
            self._timer = asyncio.get_running_loop().call_later(0, self._read_queue)

    def _read_queue(self) -> None:
        """Reads queued responses. If the stream is throttled, it then waits for as long as their events take at its rate."""
        deliveries, events_per_s = self._context.deliveries, self._context.plan.read_rate * len(self.ids)
        before, busy_s = deliveries.events, 0.0
        while self._queue and busy_s < READ_INTERVAL_S:
            self._receive(self._queue.popleft())
            deliveries.end_turn()
            if self._is_throttled:
                busy_s = (deliveries.events - before) / events_per_s
        self._timer = asyncio.get_running_loop().call_later(busy_s, self._read_queue) if busy_s else None
        if not self._queue and self._call is not None:
            self._call.release()

    def _cancel_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
