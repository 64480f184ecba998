"""The Watch service: many watchers on one gRPC stream, with backpressure.

    create ──▶ created=true, then events   (or created=true and canceled=true with id -1: rejected)
    cancel ──▶ canceled=true
    the needed history is compacted ──▶ canceled=true with compact_revision

An event response consists of header bytes, watch-id bytes, and the event bytes that all watchers share. A stream with more than
HIGH_WATER_BYTES in its buffer accepts no events: its watchers become unsynced in the hub, and are resumed when the buffer drains.
So a slow client costs its buffer and one response. A client that sends requests without reading the responses loses its stream
after MAX_UNREAD_RESPONSES.

As in etcd, the header of a catch-up has the store's revision, although further events up to that revision may follow. For a
synced watcher it has the revision of the last event. etcd sends such a watcher one response for each revision, and so do we
through the gateway. On gRPC, the revisions of a turn share a response, which is what makes many watchers cheap.

A progress notification is a response without events: everything up to its revision has been delivered. It goes through the same
buffer as the events, so it cannot overtake them. A progress request is ignored while a watcher is unsynced, as in etcd. But
etcd's watchers stay synced during a large revision, so a request waits for the watchers that the hub holds at one.

Upstream: server/etcdserver/api/v3rpc/watch.go.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from functools import partial
from itertools import takewhile
from typing import Final

from kvcluster import pb
from kvcluster.errors import (
    CompactedError,
    EtcdError,
    InternalError,
    NoLeaderError,
    PermissionDeniedError,
    TooManyRequestsError,
    WatchRangeEmptyError,
)
from kvcluster.member import Member
from kvcluster.rpc.authorizer import GATEWAY_METADATA_KEY, RpcAuthorizer
from kvcluster.rpc.decoding import decode, is_required_leader_missing, requires_leader
from kvcluster.rpc.encoding import split_fragments, split_revisions
from kvcluster.rpc.status import status_of
from kvcluster.support.encoding.varints import encode_varint
from kvcluster.watch import Subscription, WatchHub
from kvcluster.wire import HIGH_WATER_BYTES, ServiceCall, codes

DUPLICATE_ID: Final = "mvcc: duplicate watch ID provided on the WatchStream"
FAILED_ID: Final = -1

MAX_UNREAD_RESPONSES: Final = 100_000
"""Limit on responses to create and cancel requests while the buffer is above HIGH_WATER_BYTES. Beyond it the stream is closed.

It is high, because a correct client may create all of its watchers before it reads a response.
"""

MAX_RELEASES_PER_TURN: Final = 1000
"""The watchers of closed streams that leave the hub in one turn of the event loop, in about 10 ms. The others wait."""

MAX_RESUMES_PER_TURN: Final = 512
"""The paused watchers of a stream that are resumed in one turn: as many as the hub serves in a round.

The first few may fill the buffer again. Without a limit, all others would be resumed and paused each time that it drains.
"""

_FRAGMENT: Final = b"\x38\x01"


def _format_go_error(error: EtcdError) -> str:
    """Formats a gRPC error as Go prints it."""
    code, message = status_of(error)
    return f"rpc error: code = {codes.NAMES[code]} desc = {message}"


def _id_bytes(watch_id: int) -> bytes:
    """Encodes WatchResponse.watch_id (field 2); zero is not written."""
    return b"\x10" + encode_varint(watch_id) if watch_id else b""


class StreamWatcher:
    """One watcher of a stream; the `tag` of its subscription in the hub."""

    __slots__ = ("id", "id_bytes", "user", "wants_progress", "wants_fragments", "has_received", "subscription")

    def __init__(self, request: pb.WatchCreateRequest, user: str) -> None:
        """Creates the watcher. `user` is its creator if authentication is enabled, and otherwise empty."""
        self.id = 0
        self.user = user
        self.id_bytes = b""
        self.wants_progress = request.progress_notify
        self.wants_fragments = request.fragment
        self.has_received = False
        """Whether it has received events since the last periodic progress notification."""
        self.subscription: Subscription | None = None

    def begin(self, watch_id: int, subscription: Subscription) -> None:
        """Activates the accepted watcher. The hub delivers nothing before this."""
        self.id = watch_id
        self.id_bytes = _id_bytes(watch_id)
        self.subscription = subscription

    def end(self, hub: WatchHub) -> None:
        """Cancels the subscription, unless a compaction has done so."""
        if self.subscription is not None:
            hub.cancel(self.subscription)
            self.subscription = None  # breaks the reference cycle with its tag


class WatchService:
    """All watch streams of a member."""

    def __init__(
        self, member: Member, authorizer: RpcAuthorizer, *, progress_ticks: int, max_response_bytes: int
    ) -> None:
        self.member = member
        self.authorizer = authorizer
        self.max_response_bytes = max_response_bytes
        self._progress_ticks = progress_ticks
        self._auth_revision = member.auth.revision
        self._streams: dict[ServerWatchStream, int] = {}
        """The open streams, each with the tick of the lease clock at which its progress notification is due, in that order."""
        self._closed_watchers: list[StreamWatcher] = []
        """Watchers of closed streams that are still in the hub."""
        self._releases_in_turn = 0
        self.progress_requests: dict[ServerWatchStream, None] = {}
        """The streams whose progress request waits for a large revision to be sent."""

    @property
    def stream_count(self) -> int:
        return len(self._streams)

    @property
    def streams(self) -> list[ServerWatchStream]:
        return list(self._streams)

    def watch(self, call: ServiceCall) -> ServerWatchStream:
        stream = ServerWatchStream(call, self)
        if is_required_leader_missing(call, self.member):
            call.finish(*status_of(NoLeaderError()))
        else:
            self._streams[stream] = self.member.lessor.now_ticks + self._progress_ticks
        return stream

    def unregister(self, stream: ServerWatchStream, watchers: Iterable[StreamWatcher]) -> None:
        """Forgets a closed stream, and releases its watchers in steps.

        All streams share the limit of a turn, because a lost connection closes many streams at once.
        """
        self._streams.pop(stream, None)
        self.progress_requests.pop(stream, None)
        self._closed_watchers.extend(watchers)
        self._release_within_limit()

    def release_closed_watcher(self) -> None:
        """Removes one watcher of a closed stream from the hub, if there is one."""
        if self._closed_watchers:
            self._closed_watchers.pop().end(self.member.hub)

    def _release_within_limit(self) -> None:
        while self._closed_watchers and self._releases_in_turn < MAX_RELEASES_PER_TURN:
            if self._releases_in_turn == 0:
                self.member.deferred_calls.append(self._begin_turn)
            self._releases_in_turn += 1
            self.release_closed_watcher()

    def _begin_turn(self) -> None:
        self._releases_in_turn = 0
        self._release_within_limit()

    def close_without_leader(self) -> None:
        """Closes the streams whose clients require a leader. Called when the leader is lost."""
        for stream in [stream for stream in self._streams if stream.requires_leader]:
            stream.close(NoLeaderError())

    def tick(self) -> None:
        """Cancels the watchers of deleted users, and responds to waiting progress requests. Call it on every tick."""
        member = self.member
        if member.auth.revision != self._auth_revision:
            self._auth_revision = member.auth.revision
            for stream in list(self._streams):
                stream.cancel_for_deleted_users()
        for stream in list(self.progress_requests):
            stream.respond_to_progress_request()

    def notify_progress(self) -> None:
        """Sends the periodic notifications that are due. As in etcd, the interval begins when a stream is opened."""
        if self.member.is_storage_stalled:
            return  # etcd takes the lock of its database to read the revision of a notification
        now = self.member.lessor.now_ticks
        due_streams = list(takewhile(lambda stream: self._streams[stream] <= now, self._streams))
        for stream in due_streams:
            del self._streams[stream]  # moves it to the end
            self._streams[stream] = now + self._progress_ticks
        for stream in due_streams:
            stream.notify_progress()

    def next_due_ticks(self) -> int | None:
        """Returns the ticks of the lease clock until the next periodic notification, or None if no watcher wants one."""
        if self.member.is_storage_stalled:
            return None
        for stream, due_tick in self._streams.items():
            if stream.wants_progress:
                return due_tick - self.member.lessor.now_ticks
        return None


class ServerWatchStream:
    """One Watch stream. It implements ServerStreamHandler, and the watch hub's EventReceiver."""

    def __init__(self, call: ServiceCall, service: WatchService) -> None:
        self.call = call
        """The client's call. Responses go to `_call`, which differs only after `redirect`."""
        self._call = call
        self._service = service
        self._member: Member = service.member
        self._hub: WatchHub = service.member.hub
        self._watchers: dict[int, StreamWatcher] = {}
        self._next_id = 0
        self._full: deque[Subscription] = deque()
        """Subscriptions whose events were rejected because the buffer was full."""
        self._unread_chunks: list[bytes] = []
        """The chunks of the catch-ups that have filled the buffer. They count in the hub's `unsent` until it drains."""
        self._is_gateway = GATEWAY_METADATA_KEY in call.metadata
        self._is_resume_scheduled = False
        self._unread_responses = 0
        self._is_closed = False
        self.requires_leader = requires_leader(call)

    def redirect(self, call: ServiceCall) -> None:
        """Sends the responses to this call from now on, for fault injection."""
        self._call = call

    @property
    def wants_progress(self) -> bool:
        return any(watcher.wants_progress for watcher in self._watchers.values())

    @property
    def ranges(self) -> list[tuple[bytes, bytes]]:
        """The key and the range end of each watcher."""
        groups = [watcher.subscription.group for watcher in self._watchers.values() if watcher.subscription is not None]
        return [(group.key, group.range_end) for group in groups]

    # ---- requests ----

    def on_message(self, payload: bytes) -> None:
        if not self._call.is_active:
            return  # the call was closed while this request was in flight
        request = decode(pb.WatchRequest, payload, self._call)
        if request is None:
            self._release()
            return
        match request.WhichOneof("request_union"):
            case "create_request":
                self._create(request.create_request)
            case "cancel_request":
                self._cancel(request.cancel_request.watch_id)
            case "progress_request":
                self.respond_to_progress_request()

    def _create(self, request: pb.WatchCreateRequest) -> None:
        """Creates a watcher. A rejected request does not use up an id."""
        authorizer = self._service.authorizer
        user = ""
        if authorizer.auth.is_enabled:
            try:
                auth_info = authorizer.get_auth_info(self._call)
                authorizer.auth.check_range(auth_info, request.key or b"\x00", request.range_end)
            except EtcdError as rejection:
                self._reject(_format_go_error(rejection))
                return
            user = auth_info.user
        # Without this, a client could open and close watchers faster than the steps release them.
        self._service.release_closed_watcher()
        watcher = StreamWatcher(request, user)
        try:
            subscription = self._hub.subscribe(
                request.key or b"\x00",
                request.range_end,
                request.start_revision,
                prev_kv=request.prev_kv,
                no_put=pb.WatchCreateRequest.NOPUT in request.filters,
                no_delete=pb.WatchCreateRequest.NODELETE in request.filters,
                receiver=self,
                tag=watcher,
            )
        except (WatchRangeEmptyError, CompactedError) as error:
            self._reject(str(error))
            return
        if request.watch_id in self._watchers and request.watch_id:
            self._hub.cancel(subscription)
            self._reject(DUPLICATE_ID)
            return
        watcher.begin(request.watch_id or self._next_free_id(), subscription)
        self._watchers[watcher.id] = watcher
        self._respond(pb.WatchResponse(watch_id=watcher.id, created=True))

    def _next_free_id(self) -> int:
        while self._next_id in self._watchers:
            self._next_id += 1
        self._next_id += 1
        return self._next_id - 1

    def _reject(self, reason: str) -> None:
        self._respond(pb.WatchResponse(watch_id=FAILED_ID, created=True, canceled=True, cancel_reason=reason))

    def _cancel(self, watch_id: int) -> None:
        watcher = self._watchers.get(watch_id)
        if watcher is not None:  # requests with an unknown id get no response
            self._drop(watcher)
            self._respond(pb.WatchResponse(watch_id=watch_id, canceled=True))

    def _drop(self, watcher: StreamWatcher) -> None:
        del self._watchers[watcher.id]
        watcher.end(self._hub)

    def _respond(self, response: pb.WatchResponse) -> None:
        """Responds to a create or cancel request. These responses bypass backpressure, so their number is limited."""
        if self._call.buffered_bytes > HIGH_WATER_BYTES:
            self._unread_responses += 1
            if self._unread_responses > MAX_UNREAD_RESPONSES:
                self.close(TooManyRequestsError())
                return
        self._call.send(self._member.header(self._hub.revision), response.SerializeToString())

    def respond_to_progress_request(self) -> None:
        """Responds if every watcher is synced and the buffer is not full.

        If a large revision is the reason why not, the service calls this again with each tick. Otherwise clients retry.
        """
        waiting_streams = self._service.progress_requests
        has_waited = self in waiting_streams
        waiting_streams.pop(self, None)
        subscriptions = [w.subscription for w in self._watchers.values() if w.subscription is not None]
        if len(subscriptions) < len(self._watchers):
            return  # in etcd, a compacted watcher counts as unsynced until the client cancels it
        behind = [subscription for subscription in subscriptions if not self._hub.is_synced(subscription)]
        if behind:
            if all(subscription.hold is not None for subscription in behind):
                waiting_streams[self] = None
        elif subscriptions and (has_waited or self._call.buffered_bytes <= HIGH_WATER_BYTES):
            self._call.send(self._member.header(self._hub.revision), _id_bytes(FAILED_ID))

    def notify_progress(self) -> None:
        """Sends the periodic notification to watchers that requested it and have received nothing since the last one."""
        if self._call.buffered_bytes > HIGH_WATER_BYTES:
            return
        for watcher in self._watchers.values():
            if not watcher.wants_progress or watcher.subscription is None:
                continue
            if not watcher.has_received and self._hub.is_synced(watcher.subscription):
                self._call.send(self._member.header(self._hub.revision), watcher.id_bytes)
            watcher.has_received = False

    def cancel_for_deleted_users(self) -> None:
        """Cancels the watchers of deleted users. (As in etcd, an open watch survives the loss of the read permission.)"""
        auth = self._service.authorizer.auth
        for watcher in list(self._watchers.values()):
            if not self._call.is_active:
                return  # too many unread responses have closed the stream
            if watcher.user and auth.is_enabled and not auth.has_user(watcher.user):
                self._drop(watcher)
                reason = _format_go_error(PermissionDeniedError())
                self._respond(pb.WatchResponse(watch_id=watcher.id, canceled=True, cancel_reason=reason))

    # ---- the hub's EventReceiver ----

    def has_room(self, subscription: Subscription) -> bool:
        if self._is_closed:
            return False  # the watcher is never resumed, so it costs nothing more until it is released
        if self._call.buffered_bytes > HIGH_WATER_BYTES:
            self._full.append(subscription)
            return False
        return True

    def deliver(self, subscription: Subscription, revision: int, events: bytes | tuple[bytes, ...], count: int) -> bool:
        # `has_room`, inlined, because this runs for every watcher in every turn. A tuple of chunks is always
        # accepted: there was room when the hub began to encode them, and on a busy stream there may be none when it ends.
        if self._is_closed:
            return False
        call = self._call
        if call.buffered_bytes > HIGH_WATER_BYTES and not isinstance(events, tuple):
            self._full.append(subscription)
            return False
        watcher: StreamWatcher = subscription.tag
        watcher.has_received = True
        try:
            if isinstance(events, tuple):
                self._send_events(watcher, subscription.catch_up_revision or revision, events)
                if subscription.catch_up_revision and call.buffered_bytes > HIGH_WATER_BYTES:
                    self._unread_chunks += events
                    self._hub.unsent.add(events)
            elif count == 1 or not (self._is_gateway or watcher.wants_fragments):
                call.send(self._member.header(revision), watcher.id_bytes, events)
            elif self._is_gateway:
                for each_revision, its_events in split_revisions(events):
                    self._send_events(watcher, each_revision, (its_events,))
            else:
                self._send_events(watcher, revision, (events,))
        except Exception as error:  # a bug: closes this stream, but not while the hub delivers events
            self._member.on_bug(error)
            self._member.deferred_calls.append(partial(self.close, InternalError(error)))
        return True

    def _send_events(self, watcher: StreamWatcher, revision: int, chunks: tuple[bytes, ...]) -> None:
        """Sends chunks of events as one response, or in fragments if the watcher wants them and the size limit requires them.

        Nothing is sent between the fragments, because clients join consecutive fragments.
        """
        header = self._member.header(revision)
        max_bytes = self._service.max_response_bytes - len(header) - len(watcher.id_bytes)
        if not watcher.wants_fragments or sum(map(len, chunks)) < max_bytes:
            self._call.send(header, watcher.id_bytes, *chunks)
            return
        *fragments, last = split_fragments(chunks, max_bytes - len(_FRAGMENT))
        for fragment in fragments:
            self._call.send(header, watcher.id_bytes, _FRAGMENT, *fragment)
        self._call.send(header, watcher.id_bytes, *last)

    def compacted(self, subscription: Subscription, compact_revision: int) -> None:
        """Cancels a watcher whose revision was compacted. Its ID stays reserved until the client cancels it."""
        watcher: StreamWatcher = subscription.tag
        watcher.subscription = None
        if self._is_closed:
            return
        canceled = pb.WatchResponse(watch_id=watcher.id, canceled=True, compact_revision=compact_revision)
        self._call.send(self._member.header(0), canceled.SerializeToString())

    # ---- closing the stream ----

    def on_half_close(self) -> None:
        """Keeps the stream and its watchers open: etcd's gateway relies on that."""

    def on_drain(self) -> None:
        self._unread_responses = 0
        self._forget_unread_chunks()
        if not self._is_resume_scheduled:
            self._resume_watchers()

    def _forget_unread_chunks(self) -> None:
        self._hub.unsent.remove(self._unread_chunks)
        self._unread_chunks.clear()

    def _resume_watchers(self) -> None:
        """Resumes the watchers that have waited longest, and further ones in each turn until the buffer is full again."""
        self._is_resume_scheduled = False
        if self._call.buffered_bytes > HIGH_WATER_BYTES:
            return  # `on_drain` follows
        for _ in range(min(len(self._full), MAX_RESUMES_PER_TURN)):
            self._hub.resume(self._full.popleft())
        if self._full:
            self._is_resume_scheduled = True
            self._member.deferred_calls.append(self._resume_watchers)

    def on_cancel(self) -> None:
        self._release()

    def close(self, error: EtcdError) -> None:
        self._release()
        self._call.finish(*status_of(error))

    def _release(self) -> None:
        self._is_closed = True
        self._service.unregister(self, self._watchers.values())
        self._watchers.clear()
        self._full.clear()
        self._forget_unread_chunks()
