"""One gRPC watch stream: creates its watchers, passes on their events, and resumes them after a compaction.

The server assigns the watch ids, as for etcd's Go client: etcd's grpc-proxy and kine ignore an id that the client has chosen.
Only the order of the confirmations tells which id belongs to which request, and these servers may reorder them. So a request is
sent only when all different requests before it are confirmed. Equal requests are interchangeable, and are sent together.

Upstream: etcd's client/v3/watch.go.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from google.protobuf.message import DecodeError

from kvcluster import pb
from kvcluster.bench.channels.connections import BenchChannel
from kvcluster.bench.driver import Batch, Deliveries, Watcher
from kvcluster.bench.etcd.codec import Codec
from kvcluster.bench.model import Watchers
from kvcluster.support.encoding.varints import read_varint
from kvcluster.wire import ClientStream, Outcome

WATCH = "/etcdserverpb.Watch/Watch"
READ_INTERVAL_S = 0.02
"""A throttled stream reads the events of this many seconds at once, because timers are too coarse for single events."""
ALL_WATCHERS = -1
"""The watch id of the response to a progress request."""

# The first bytes of the fields of a WatchResponse.
_HEADER_TAG = 0x0A
_WATCH_ID_TAG = 0x10
_CREATED = b"\x18\x01"
"""What follows the watch id in a confirmation."""


@dataclass(slots=True)
class LastMessage:
    """The events that a stream of the group has received last. Comparing bytes is far cheaper than hashing them."""

    body: bytes = b""
    batch: Batch | None = None


@dataclass(frozen=True, kw_only=True)
class StreamContext:
    """What the streams of one group share.

    Attributes:
        on_confirmed: Called when the server has confirmed all watchers of a stream.
        on_error: Called with the message of an error that affects one watcher.
    """

    group: Watchers
    codec: Codec
    deliveries: Deliveries
    on_confirmed: Callable[[], object]
    on_error: Callable[[str], object]
    last: LastMessage = field(default_factory=LastMessage)


class WatchStream:
    """Opens a stream on `channel`, and creates the watchers. Each starts after its `revision`.

    While the stream is throttled and has queued responses, its HTTP/2 window is not replenished, which bounds the queue.
    """

    def __init__(
        self,
        context: StreamContext,
        channel: BenchChannel,
        watchers: Sequence[Watcher],
        on_end: Callable[[Outcome], object],
    ) -> None:
        self._context = context
        self._size = len(watchers)
        self._by_id: dict[int, Watcher] = {}
        self._unsent = deque(watchers)
        self._unconfirmed: deque[Watcher] = deque()
        self._find = context.deliveries.find
        self._parse = context.codec.parse_events
        self._last = context.last
        self._read_rate: float | None = None
        self._queue: deque[bytes] = deque()
        self._timer: asyncio.TimerHandle | None = None
        self._call: ClientStream = channel.open_stream(WATCH, self._on_message, on_end)
        self._create_next()

    @property
    def is_confirmed(self) -> bool:
        return not self._unconfirmed and not self._unsent

    def request_progress(self) -> None:
        """Requests a progress notification. Its response covers all watchers, so none may be under way."""
        if self.is_confirmed:
            self._send(pb.WatchRequest(progress_request=pb.WatchProgressRequest()))

    def throttle(self, read_rate: float | None) -> None:
        """Limits reading to this many events per second and watcher. None: no limit."""
        self._read_rate = read_rate
        self._cancel_timer()
        if read_rate != 0:
            self._read_queue()

    def close(self) -> None:
        """Cancels the stream, without a call of `on_end`."""
        self._cancel_timer()
        self._call.cancel()

    def _create_next(self) -> None:
        context, unsent = self._context, self._unsent
        keys, revision = unsent[0].keys, unsent[0].revision
        request = context.codec.create_request(context.group, keys, revision + 1)
        while unsent and unsent[0].keys == keys and unsent[0].revision == revision:
            self._unconfirmed.append(unsent.popleft())
            self._call.send(request)

    def _send(self, request: pb.WatchRequest) -> None:
        self._call.send(request.SerializeToString())

    def _on_message(self, payload: bytes, is_queued: bool = False) -> None:
        """Delivers a message with events without decoding its header. It runs for every delivery.

            0a length header | 10 watch id | 5a length event  5a length event …
                                             └── the body: the same bytes for every watcher that gets these events

        The watch id 0 is not encoded. A confirmation has _CREATED as its body. Messages of any other shape are decoded in full.
        """
        if self._read_rate is not None and not is_queued:
            self._enqueue(payload)
            return
        try:
            at = payload[1] + 2
            if payload[0] != _HEADER_TAG or payload[1] > 0x7F:
                watch_id = None
            elif payload[at] != _WATCH_ID_TAG:
                watch_id = 0
            elif payload[at + 1] < 0x80:
                watch_id = payload[at + 1]
                at += 2
            else:
                watch_id, at = read_varint(payload, at + 1)
        except IndexError, OverflowError:
            watch_id = None
        if watch_id in self._by_id:
            last = self._last
            body = last.body
            if len(payload) - at != len(body) or not payload.endswith(body):  # a slice would copy a large event
                body = last.body = payload[at:]
                last.batch = self._find(body, self._parse)
            if last.batch is not None:
                self._by_id[watch_id].deliver(last.batch)
                return
        if watch_id is not None and payload[at:] == _CREATED:
            self._on_created(watch_id)
            self._continue_creating()
        else:
            self._decode(payload)

    def _on_created(self, watch_id: int | None) -> Watcher | None:
        """Returns the watcher to which a confirmation belongs. Without an id, the server has rejected that watcher."""
        if not self._unconfirmed:
            self._context.deliveries.reject("the server confirmed a watcher that was never requested")
            return None
        watcher = self._unconfirmed.popleft()
        if watch_id is not None:
            self._by_id[watch_id] = watcher
            watcher.confirm(watcher.revision)
        return watcher

    def _continue_creating(self) -> None:
        if self._unconfirmed:
            return
        if self._unsent:
            self._create_next()
        else:
            self._context.on_confirmed()

    def _decode(self, payload: bytes) -> None:
        deliveries = self._context.deliveries
        try:
            response = pb.WatchResponse.FromString(payload)
        except DecodeError:
            deliveries.reject("a message of a watch stream is not a WatchResponse")
            return
        watcher = self._by_id.get(response.watch_id)
        if response.created:
            watcher = self._on_created(None if response.canceled else response.watch_id)
            if watcher is None:
                return

        if response.events and watcher is None:
            deliveries.reject(f"the server sent events for the unknown watch id {response.watch_id}")
        elif response.events and watcher is not None:
            watcher.deliver(deliveries.register(self._context.codec.convert(response.events), len(payload)))

        if response.canceled:
            if watcher is not None:  # otherwise it is the response to our own cancellation
                self._on_cancelled(watcher, response)
        elif not response.created and not response.events:
            if response.watch_id == ALL_WATCHERS:
                for notified in self._by_id.values():
                    notified.progress(response.header.revision)
            elif watcher is not None:
                watcher.progress(response.header.revision)

        if response.created or response.canceled:
            self._continue_creating()

    def _on_cancelled(self, watcher: Watcher, response: pb.WatchResponse) -> None:
        if not response.created:
            del self._by_id[response.watch_id]
            # etcd keeps a compacted watcher until the client cancels it.
            self._send(pb.WatchRequest(cancel_request=pb.WatchCancelRequest(watch_id=response.watch_id)))
        if response.compact_revision > watcher.revision + 1:
            watcher.skip_to(response.compact_revision - 1)
            watcher.is_confirmed = False
            self._unsent.append(watcher)
        elif response.compact_revision:
            self._context.on_error("a watcher was cancelled as compacted, but it needs no compacted revision")
        else:
            self._context.on_error(f"a watcher was cancelled: {response.cancel_reason or 'no reason given'}")

    def _enqueue(self, payload: bytes) -> None:
        self._call.hold()
        self._queue.append(payload)
        if self._timer is None and self._read_rate:
            self._timer = asyncio.get_running_loop().call_later(0, self._read_queue)

    def _read_queue(self) -> None:
        """Reads queued responses. If the stream is throttled, it then waits for as long as their events take at its rate."""
        deliveries = self._context.deliveries
        before, busy_s = deliveries.events, 0.0
        while self._queue and busy_s < READ_INTERVAL_S:
            self._on_message(self._queue.popleft(), is_queued=True)
            deliveries.end_turn()
            if self._read_rate:
                busy_s = (deliveries.events - before) / (self._read_rate * self._size)
        self._timer = asyncio.get_running_loop().call_later(busy_s, self._read_queue) if busy_s else None
        if not self._queue:
            self._call.release()

    def _cancel_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
