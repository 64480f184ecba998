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
If the hub lags, a notification waits for the events that were published before it, and has the revision that they have reached.

Work that visits many watchers, other than delivering events, is a *chore*. All chores share the budget of a turn.

Upstream: server/etcdserver/api/v3rpc/watch.go.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator
from functools import partial
from itertools import batched, takewhile
from typing import Final

from google.protobuf.message import DecodeError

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
from kvcluster.rpc.decoding import fail_undecodable, is_required_leader_missing, requires_leader
from kvcluster.rpc.encoding import split_fragments, split_revisions
from kvcluster.rpc.status import status_of
from kvcluster.rpc.watch_requests import Other, WatchOptions, parse_watch_request
from kvcluster.support.encoding.varints import encode_varint
from kvcluster.watch import Subscription, WatchHub
from kvcluster.wire import HIGH_WATER_BYTES, ServiceCall, codes

DUPLICATE_ID: Final = "mvcc: duplicate watch ID provided on the WatchStream"
FAILED_ID: Final = -1

MAX_UNREAD_RESPONSES: Final = 100_000
"""Limit on responses to create and cancel requests while the buffer is above HIGH_WATER_BYTES. Beyond it the stream is closed.

It is high, because a correct client may create all of its watchers before it reads a response.
"""

TURN_WATCHERS: Final = 1024
"""The watchers that the chores of all streams visit in one turn of the event loop, in at most 10 ms. The others wait."""

STEP_WATCHERS: Final = 512
"""The watchers that one chore visits in a turn: as many as the hub serves in a round.

The first few resumed watchers may fill a buffer again. Without a limit, all others would be resumed and paused each time that
it drains.
"""

CLOSE_COST: Final = 4
"""Closing a stream counts as this many watchers."""

Chore = Iterator[int]
"""Does one step with each `next`, and yields the number of watchers that it has visited."""

_CREATED: Final = b"\x18\x01"
_CANCELED: Final = b"\x20\x01"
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

    __slots__ = ("id", "id_bytes", "user", "wants_fragments", "has_received", "subscription")

    def __init__(self, watch_id: int, user: str, wants_fragments: bool, subscription: Subscription) -> None:
        """Creates the watcher. `user` is its creator if authentication is enabled, and otherwise empty."""
        self.id = watch_id
        self.id_bytes = _id_bytes(watch_id)
        self.user = user
        self.wants_fragments = wants_fragments
        self.has_received = False
        """Whether it has received events since the last periodic progress notification."""
        self.subscription: Subscription | None = subscription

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
        self.closed_watchers: list[StreamWatcher] = []
        """Watchers of closed streams that are still in the hub."""
        self._chores: deque[Chore] = deque()
        self._budget = TURN_WATCHERS
        self._is_turn_scheduled = False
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
        """Forgets a closed stream, and releases its watchers in steps."""
        self._streams.pop(stream, None)
        self.progress_requests.pop(stream, None)
        self.closed_watchers.extend(watchers)
        if self.closed_watchers:
            self.start_chore(self._release_closed())

    def _release_closed(self) -> Chore:
        hub = self.member.hub
        while count := min(len(self.closed_watchers), STEP_WATCHERS):
            for _ in range(count):
                self.closed_watchers.pop().end(hub)
            yield count

    def start_chore(self, chore: Chore) -> None:
        """Does the first step of a chore now, if the turn has a budget left. Each later turn does at most one further step."""
        if self._budget > 0:
            self._step(chore)
        else:
            self._chores.append(chore)
        self._schedule_turn()

    def _step(self, chore: Chore) -> None:
        cost = next(chore, None)
        self._budget -= cost or 1
        if cost is not None:
            self._chores.append(chore)

    def _schedule_turn(self) -> None:
        if not self._is_turn_scheduled:
            self._is_turn_scheduled = True
            self.member.deferred_calls.append(self._begin_turn)

    def _begin_turn(self) -> None:
        self._is_turn_scheduled = False
        self._budget = TURN_WATCHERS
        try:
            for _ in range(len(self._chores)):
                if self._budget <= 0:
                    break
                self._step(self._chores.popleft())
        finally:
            if self._chores:
                self._schedule_turn()

    def close_without_leader(self) -> None:
        """Closes the streams whose clients require a leader. Called when the leader is lost."""
        self.start_chore(self._close([stream for stream in self._streams if stream.requires_leader]))

    def _close(self, streams: list[ServerWatchStream]) -> Chore:
        for step in batched(streams, STEP_WATCHERS // CLOSE_COST, strict=False):
            for stream in step:
                if stream in self._streams:
                    stream.close(NoLeaderError())
            yield CLOSE_COST * len(step)

    def tick(self) -> None:
        """Cancels the watchers of deleted users, and responds to waiting progress requests. Call it on every tick."""
        auth = self.member.auth
        if auth.revision != self._auth_revision:
            self._auth_revision = auth.revision
            for stream in list(self._streams):
                if auth.is_enabled and not all(map(auth.has_user, stream.users)):
                    self.start_chore(stream.cancel_for_deleted_users())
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
        self._progress_watchers: dict[StreamWatcher, None] = {}
        """The watchers that want periodic progress notifications."""
        self._early_watchers: dict[StreamWatcher, None] = {}
        """The watchers whose start revision the store may not have reached yet."""
        self._compacted_count = 0
        self.users: dict[str, None] = {}
        """The users who have created watchers."""
        self._next_id = 0
        self._full: deque[Subscription] = deque()
        """Subscriptions whose events were rejected because the buffer was full."""
        self._unread_chunks: list[bytes] = []
        """The chunks of the catch-ups that have filled the buffer. They count in the hub's `unsent` until it drains."""
        self._is_gateway = GATEWAY_METADATA_KEY in call.metadata
        self._is_resuming = self._is_notifying = self._awaits_hub = False
        self._requested_revision = 0
        """The hub's revision at the last progress request."""
        self._newest_revision = 0
        """The highest revision that a watcher has reached. A progress notification below it would make the client go back."""
        self._unread_responses = 0
        self._is_closed = False
        self.requires_leader = requires_leader(call)

    def redirect(self, call: ServiceCall) -> None:
        """Sends the responses to this call from now on, for fault injection."""
        self._call = call

    @property
    def wants_progress(self) -> bool:
        return bool(self._progress_watchers)

    @property
    def ranges(self) -> list[tuple[bytes, bytes]]:
        """The key and the range end of each watcher."""
        groups = [watcher.subscription.group for watcher in self._watchers.values() if watcher.subscription is not None]
        return [(group.key, group.range_end) for group in groups]

    # ---- requests ----

    def on_message(self, payload: bytes) -> None:
        if not self._call.is_active:
            return  # the call was closed while this request was in flight
        try:
            request = parse_watch_request(payload)
        except DecodeError as error:
            fail_undecodable(self._call, error)
            self._release()
            return
        if isinstance(request, tuple):
            self._create(request[0] or b"\x00", request[1], request[2])
        elif isinstance(request, int):
            self._cancel(request)
        elif request is Other.PROGRESS:
            self._requested_revision = self._hub.revision
            self.respond_to_progress_request()

    def _create(self, key: bytes, range_end: bytes, options: WatchOptions) -> None:
        """Creates a watcher. A rejected request does not use up an id."""
        authorizer = self._service.authorizer
        user = ""
        if authorizer.auth.is_enabled:
            try:
                auth_info = authorizer.get_auth_info(self._call)
                authorizer.auth.check_range(auth_info, key, range_end)
            except EtcdError as rejection:
                self._reject(_format_go_error(rejection))
                return
            user = auth_info.user
            if user:
                self.users[user] = None
        # Without this, a client could open and close watchers faster than the steps release them.
        if self._service.closed_watchers:
            self._service.closed_watchers.pop().end(self._hub)
        start_revision, prev_kv, no_put, no_delete, watch_id, wants_progress, wants_fragments = options
        try:
            subscription = self._hub.subscribe(
                key, range_end, start_revision, prev_kv=prev_kv, no_put=no_put, no_delete=no_delete, receiver=self
            )
        except (WatchRangeEmptyError, CompactedError) as error:
            self._reject(str(error))
            return
        if not watch_id:
            watch_id = self._next_id
            while watch_id in self._watchers:
                watch_id += 1
            self._next_id = watch_id + 1
        elif watch_id in self._watchers:
            self._hub.cancel(subscription)
            self._reject(DUPLICATE_ID)
            return
        watcher = StreamWatcher(watch_id, user, wants_fragments, subscription)
        self._watchers[watch_id] = subscription.tag = watcher
        if wants_progress:
            self._progress_watchers[watcher] = None
        if start_revision > self._hub.revision:
            self._early_watchers[watcher] = None
        self._newest_revision = self._hub.revision
        self._respond(watcher.id_bytes + _CREATED)

    def _reject(self, reason: str) -> None:
        response = pb.WatchResponse(watch_id=FAILED_ID, created=True, canceled=True, cancel_reason=reason)
        self._respond(response.SerializeToString())

    def _cancel(self, watch_id: int) -> None:
        watcher = self._watchers.get(watch_id)
        if watcher is not None:  # requests with an unknown id get no response
            self._drop(watcher)
            self._respond(watcher.id_bytes + _CANCELED)

    def _drop(self, watcher: StreamWatcher) -> None:
        del self._watchers[watcher.id]
        self._progress_watchers.pop(watcher, None)
        self._early_watchers.pop(watcher, None)
        if watcher.subscription is None:
            self._compacted_count -= 1
        watcher.end(self._hub)

    def _respond(self, body: bytes) -> None:
        """Responds to a create or cancel request. These responses bypass backpressure, so their number is limited."""
        if self._call.buffered_bytes > HIGH_WATER_BYTES:
            self._unread_responses += 1
            if self._unread_responses > MAX_UNREAD_RESPONSES:
                self.close(TooManyRequestsError())
                return
        self._call.send(self._member.header(self._hub.revision), body)

    def respond_to_progress_request(self) -> None:
        """Responds if every watcher is synced and the buffer is not full.

        If a large revision is the reason why not, the service calls this again with each tick. Otherwise clients retry.
        """
        if not self._awaits_hub:
            self._awaits_hub = True
            self._hub.after_delivery(self._on_delivered)

    def _on_delivered(self, revision: int) -> None:
        self._awaits_hub = False
        if revision >= self._newest_revision:
            self._send_progress(revision)
        # While the hub lagged, a watcher may have been created or have caught up, or another request may have arrived.
        if revision < max(self._newest_revision, self._requested_revision):
            self.respond_to_progress_request()

    def _send_progress(self, revision: int) -> None:
        waiting_streams = self._service.progress_requests
        has_waited = self in waiting_streams
        waiting_streams.pop(self, None)
        if not self._watchers or self._compacted_count:
            return  # in etcd, a compacted watcher counts as unsynced until the client cancels it
        while self._early_watchers:
            watcher = self._early_watchers.popitem()[0]
            if watcher.subscription is not None and watcher.subscription.start_revision > revision:
                self._early_watchers[watcher] = None
                return
        if behind := self._hub.find_behind(self):
            if all(subscription.hold is not None for subscription in behind):
                waiting_streams[self] = None
        elif has_waited or self._call.buffered_bytes <= HIGH_WATER_BYTES:
            self._call.send(self._member.header(revision), _id_bytes(FAILED_ID))

    def notify_progress(self) -> None:
        """Sends the periodic notification to watchers that requested it and have received nothing since the last one."""
        if self._progress_watchers and not self._is_notifying:
            self._is_notifying = True
            self._service.start_chore(self._notify())

    def _notify(self) -> Chore:
        for step in batched(list(self._progress_watchers), STEP_WATCHERS, strict=False):
            self._hub.after_delivery(partial(self._notify_watchers, step), len(step))
            yield len(step)
        self._hub.after_delivery(self._end_notifying)

    def _notify_watchers(self, watchers: Iterable[StreamWatcher], revision: int) -> None:
        if self._is_closed or self._call.buffered_bytes > HIGH_WATER_BYTES:
            return
        header = self._member.header(revision)
        for watcher in watchers:
            subscription = watcher.subscription
            if not watcher.has_received and subscription and self._hub.has_reached(subscription, revision):
                self._call.send(header, watcher.id_bytes)
            watcher.has_received = False

    def _end_notifying(self, revision: int) -> None:
        self._is_notifying = False

    def cancel_for_deleted_users(self) -> Chore:
        """Cancels the watchers of deleted users. (As in etcd, an open watch survives the loss of the read permission.)"""
        deleted = [user for user in self.users if not self._member.auth.has_user(user)]
        for user in deleted:
            del self.users[user]
        reason = _format_go_error(PermissionDeniedError())
        for step in batched(list(self._watchers.values()), STEP_WATCHERS, strict=False):
            for watcher in step:
                if watcher.user in deleted and self._watchers.get(watcher.id) is watcher:
                    self._drop(watcher)
                    response = pb.WatchResponse(watch_id=watcher.id, canceled=True, cancel_reason=reason)
                    self._respond(response.SerializeToString())
            yield len(step)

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
        if revision > self._newest_revision:  # noqa: PLR1730 - `max` would be a call for each delivery
            self._newest_revision = revision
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
        self._compacted_count += 1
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
        if self._full and not self._is_resuming:
            self._is_resuming = True
            self._service.start_chore(self._resume_watchers())

    def _forget_unread_chunks(self) -> None:
        self._hub.unsent.remove(self._unread_chunks)
        self._unread_chunks.clear()

    def _resume_watchers(self) -> Chore:
        """Resumes the watchers that have waited longest, and further ones in each turn until the buffer is full again."""
        while self._full and self._call.buffered_bytes <= HIGH_WATER_BYTES:  # otherwise `on_drain` follows
            count = min(len(self._full), STEP_WATCHERS)
            for _ in range(count):
                self._hub.resume(self._full.popleft())
            yield count
        self._is_resuming = False

    def on_cancel(self) -> None:
        self._release()

    def close(self, error: EtcdError) -> None:
        self._release()
        self._call.finish(*status_of(error))

    def _release(self) -> None:
        self._is_closed = True
        self._service.unregister(self, self._watchers.values())
        self._watchers.clear()
        self._progress_watchers.clear()
        self._early_watchers.clear()
        self._full.clear()
        self._forget_unread_chunks()
