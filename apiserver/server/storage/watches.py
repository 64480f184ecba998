"""Watch fan-out: dispatches the events of one resource to its watchers.

Watches with the same selector and media type form a group. The group selects and encodes each change once, and joins the lines of
all changes that arrive in one iteration of the event loop. So each watch costs one call per iteration, and no encoding. A large
group also has a batching delay after each delivery (WRITE_DELAY_S): sending a change to 100 clients takes 100 socket
writes, which cost more than the change itself. But 100 watches on one HTTP/2 connection take one write, and have no delay.

A group whose selector has terms (indexes.py) is filed under the values of one of them. A change is only tested against the groups
that are filed under a value of its object, and against those without terms.

    subscribe ──▶ the backlog is sent at the client's pace ──attach──▶ lines go directly to the client ──▶ closed

The backlog has the changes that a resumed watch has missed, and then the lines that were queued since it subscribed.

A flush delivers to at most TURN_DELIVERIES watches. For the others the lines *wait*, and each further flush serves some of them.

The watch of a client that reads too slowly is terminated without an error. The client has received whole events without a
gap, so it can resume from the last one.

Upstream: apiserver/pkg/storage/cacher.
"""

from __future__ import annotations

import logging
from collections import deque
from collections.abc import Callable, Hashable, Iterator, Sequence
from typing import Any, NamedTuple, Protocol

from apiserver.errors import StatusError, internal_error
from apiserver.objects.meta import Object, deep_copy, partial_object
from apiserver.server.storage.changes import DELETED, Accepts, CacheEvent
from apiserver.server.storage.indexes import UNKNOWN, Indexer, Term
from apiserver.server.storage.stored import MAX_REVISION, Stored

log = logging.getLogger(__name__)

WRITE_DELAY_S = 0.0005
"""What each socket write of a delivery adds to the batching delay of its group. A write takes about a tenth of this."""
SHARED_WRITE_DELAY_S = 0.000_006
"""What a watch adds whose events share the socket write of another watch, as on one HTTP/2 connection.

It is about the CPU time of such a delivery, so the delay for the socket writes begins when the deliveries are done.
"""
MIN_BATCH_DELAY_S, MAX_BATCH_DELAY_S = 0.01, 0.05
"""The limits of the batching delay.

A delay below the minimum (under 20 writes) is skipped. The maximum, reached at 100 writes, is the latency that batching
may add to an event.
"""

TURN_DELIVERIES = 1024
"""The watches that one flush delivers to. It takes 10 ms, or 40 ms if each has a TLS connection of its own."""
MAX_JOINED_BYTES = 16 * 1024
"""The lines of several flushes that wait for one watch are joined up to this size. Larger ones stay shared."""

CHUNK_EVENTS, CHUNK_BYTES = 100, 1024 * 1024
"""The maximum number and size of the events in one chunk of a watch's initial events, or of its backlog.

They bound how long other requests wait while a chunk is encoded; smaller chunks need more writes.
"""


class SharedEvent(NamedTuple):
    """A watch event for a client in the same process, which gets no encoded line. The object is read-only."""

    type: str
    object: Object


class Render(Protocol):
    """Encodes watch events as lines of one media type.

    `key` is equal for renderers that produce the same lines. `first` is true for the first line of a watch.
    """

    key: Hashable

    def __call__(self, type: str, stored: Stored, first: bool) -> bytes: ...


class SharedRender:
    """Renders events for in-process clients, which share the objects without encoding."""

    key: Hashable = "shared"

    def __call__(self, type: str, stored: Stored, first: bool) -> SharedEvent:
        event = SharedEvent(type, stored.shared)
        if type == DELETED:
            stored.drop_decoded()  # the ring of recent changes keeps this object, but need not keep it decoded
        return event


class SharedMetadataRender(SharedRender):
    """Renders only the metadata (PartialObjectMetadata), which is the same in all versions of a resource."""

    key: Hashable = "shared metadata"

    def __call__(self, type: str, stored: Stored, first: bool) -> SharedEvent:
        metadata = {name: value for name, value in stored.metadata.items() if name != "managedFields"}
        return SharedEvent(type, deep_copy(partial_object({"metadata": metadata})))


class JsonRender:
    """Renders JSON lines with whole objects."""

    key: Hashable = "json"

    def __call__(self, type: str, stored: Stored, first: bool) -> bytes:
        return b"".join((b'{"type":"', type.encode(), b'","object":', stored.encoded, b"}\n"))


class WatchCacheLimits(NamedTuple):
    """The limits of a watch cache.

    Attributes:
        ring: The number of recent changes in the ring buffer. A watch that starts before them gets 410.
        ring_bytes: The memory budget of the ring buffer and the indexes together. Beyond it, the oldest changes are
            evicted, and an index whose entries for the current objects take more than half of it is dropped.
        queue: The number of new lines that wait for a client while it reads older ones. Beyond it, the watch is terminated.
        queue_bytes: The size of that queue.
        indexes: The number of indexes, each of which makes every write slightly slower. The default is more than the
            name, the namespace, the labels and all selectable fields of a pod need. Beyond it, a read tests all objects.
    """

    ring: int = 10_000
    ring_bytes: int = 64 * 1024 * 1024
    queue: int = 10_000
    queue_bytes: int = 16 * 1024 * 1024
    indexes: int = 16


class EncodedLines:
    """The lines of one or more changes, shared by the watches of a group.

    `revision` is that of the last change. For in-process clients, `shared` has the events instead of `data`.
    `count` is the number of events, without periodic bookmarks.
    `is_fragment` is true for a chunk of another server's response, which may start or end in the middle of an event.
    `shared_writes` counts the deliveries of these lines that needed no socket write of their own.
    """

    __slots__ = ("revision", "data", "count", "shared", "is_fragment", "shared_writes", "_frame", "_framed")

    def __init__(
        self, revision: int, data: bytes, count: int, shared: Sequence[SharedEvent] = (), *, is_fragment: bool = False
    ) -> None:
        self.revision = revision
        self.data = data
        self.count = count
        self.shared = shared
        self.is_fragment = is_fragment
        self.shared_writes = 0
        self._frame: Callable[[bytes], bytes] | None = None
        self._framed = b""

    def framed(self, frame: Callable[[bytes], bytes]) -> bytes:
        """Returns `frame(data)`, which is computed once for all watches with the same `frame`."""
        if self._frame is not frame:
            self._frame, self._framed = frame, frame(self.data)
        return self._framed


def join_lines(revision: int, events: list[Any]) -> EncodedLines:
    """Joins encoded events. There must be at least one, and all must come from the same Render."""
    if type(events[0]) is SharedEvent:
        return EncodedLines(revision, b"", len(events), tuple(events))
    return EncodedLines(revision, events[0] if len(events) == 1 else b"".join(events), len(events))


Deliver = Callable[[EncodedLines], bool]
"""A callback that sends lines to a client. It returns False if the buffer is full, which terminates the watch."""

OnClose = Callable[[StatusError | None], object]
"""A callback that runs once, when the watch terminates. The error is None for a slow client or a server shutdown."""


class Subscriber:
    """One watch.

    Args:
        limits: The limits of its queue.
        group: The watches with the same selector and media type.
        after: The revision after which it starts. The watch cache may not have reached it yet.
        is_first: Whether the client has received no lines yet.
        missed: The type and the object of each event that has happened since `after`, the oldest first.
    """

    __slots__ = (
        "group",
        "after",
        "is_first",
        "deliver",
        "waiting",
        "_missed",
        "_is_missed_first",
        "_queue",
        "_lines",
        "_bytes",
        "_limits",
        "_on_close",
        "_is_closed",
        "_error",
    )

    def __init__(
        self,
        limits: WatchCacheLimits,
        group: WatchGroup,
        after: int,
        is_first: bool,
        missed: Sequence[tuple[str, Stored]] = (),
    ) -> None:
        self.group = group
        self.after = after
        self.is_first = is_first and not missed
        """Whether the next line of the group is the first line of this watch."""
        self.deliver: Deliver = self._enqueue
        self.waiting: list[EncodedLines] | None = None
        """The lines that a flush has left for a later turn. No other line may overtake them."""
        # The missed events are encoded only when the client is ready for them, so they do not count against the queue.
        self._missed = list(reversed(missed))
        self._is_missed_first = is_first
        self._queue: list[EncodedLines] = []
        self._lines = 0
        self._bytes = 0
        self._limits = limits
        self._on_close: OnClose | None = None
        self._is_closed = False
        self._error: StatusError | None = None

    def _enqueue(self, lines: EncodedLines) -> bool:
        self._lines += lines.count
        self._bytes += len(lines.data)
        if self._lines > self._limits.queue or self._bytes > self._limits.queue_bytes:
            return False
        self._queue.append(lines)
        return True

    def send_waiting(self) -> None:
        """Delivers the lines that wait for a later turn, if there are any."""
        waiting, self.waiting = self.waiting, None
        if not waiting:
            return
        if len(waiting) > 1 and not waiting[0].shared and sum(len(lines.data) for lines in waiting) <= MAX_JOINED_BYTES:
            data = b"".join([lines.data for lines in waiting])
            waiting = [EncodedLines(waiting[-1].revision, data, sum(lines.count for lines in waiting))]
        if not all(map(self.deliver, waiting)):
            self.group.drop(self)

    def flush(self) -> None:
        """Delivers all lines that were published for this watch."""
        self.group.flush()
        self.send_waiting()

    def send_backlog(self, deliver: Deliver) -> bool:
        """Delivers the next chunk of the backlog. Returns whether the backlog is empty now."""
        if self._missed:
            try:
                lines = self._render_missed()
            except Exception as error:
                self._drop_backlog(_rendering_error(error))
                return True
            if not deliver(lines):
                self._drop_backlog()
            return not self._missed and not self._queue
        sent_bytes = 0
        while self._queue and sent_bytes < CHUNK_BYTES:
            lines = self._queue.pop(0)
            self._lines -= lines.count
            self._bytes -= len(lines.data)
            sent_bytes += len(lines.data)
            if not deliver(lines):
                self._drop_backlog()
        return not self._queue

    def take_missed(self, up_to: int) -> Iterator[EncodedLines]:
        """Removes the missed events up to a revision from the backlog, and yields them in chunks."""
        while self._has_missed(up_to):
            yield self._render_missed(up_to)

    def _has_missed(self, up_to: int) -> bool:
        if not self._missed:
            return False
        _, oldest = self._missed[-1]
        return oldest.revision <= up_to

    def _render_missed(self, up_to: int = MAX_REVISION) -> EncodedLines:
        """Removes one chunk of the missed events, and encodes it."""
        events: list[bytes | SharedEvent] = []
        size_bytes = 0
        while self._has_missed(up_to) and len(events) < CHUNK_EVENTS and size_bytes < CHUNK_BYTES:
            type, stored = self._missed.pop()
            events.append(self.group.render(type, stored, self._is_missed_first))
            self._is_missed_first = False
            size_bytes += stored.size_bytes
        return join_lines(stored.revision, events)

    def _drop_backlog(self, error: StatusError | None = None) -> None:
        """Terminates a watch that cannot be sent its next event. A later event would hide the gap from the client."""
        self._missed.clear()
        self._queue.clear()
        self.waiting = None
        self.group.remove(self)
        self.terminate(error)

    def attach(self, deliver: Deliver, on_close: OnClose) -> None:
        """Delivers the rest of the backlog at once, and all later lines directly.

        Neither function may subscribe, unsubscribe or raise.
        """
        while not self.send_backlog(deliver):
            pass
        if self._is_closed:
            on_close(self._error)
        else:
            self.deliver, self._on_close = deliver, on_close

    def terminate(self, error: StatusError | None = None) -> None:
        """Terminates the watch, after the lines that wait. It is idempotent."""
        self.send_waiting()
        if not self._is_closed:
            self._is_closed = True
            self._error = error
            # Avoids a reference cycle (see kvcluster/support/process/gc_tuning.py).
            on_close, self._on_close = self._on_close, None
            self.deliver = lambda _: False
            if on_close is not None:
                on_close(error)


def _rendering_error(error: Exception) -> StatusError:
    """Returns the error that ends a watch whose selector or encoder has failed on an object."""
    if isinstance(error, StatusError):
        return error
    log.error("an object cannot be rendered in a watch", exc_info=error)
    return internal_error(f"{type(error).__name__}: {error}")


class NullRenderer:
    """An event renderer that produces no output, for subscribers within the server that only need a notification."""

    key: Hashable = "no lines"

    def __call__(self, type: str, stored: Stored, first: bool) -> bytes:
        return b""


def batching_delay_s(deliveries: int, shared_writes: int) -> float:
    """Returns the delay after a group's deliveries, of which `shared_writes` needed no socket write of their own."""
    delay_s = (deliveries - shared_writes) * WRITE_DELAY_S + shared_writes * SHARED_WRITE_DELAY_S
    if delay_s < MIN_BATCH_DELAY_S:
        return 0.0
    return min(delay_s, MAX_BATCH_DELAY_S)


class WatchGroup:
    """Watches with the same selector and media type.

    Attributes:
        term: The term of the selector under whose values the group is filed, or None.
        members: The watches that share the same lines.
        newcomers: The watches that get their own lines until they have reached the revision of the members.
        delay_s: The batching delay that follows from the cost of the last delivery; 0 for none.
        next_flush_s: The earliest time of the next delivery, on the event loop's clock.
    """

    __slots__ = (
        "key",
        "accepts",
        "render",
        "term",
        "members",
        "newcomers",
        "delay_s",
        "next_flush_s",
        "_pending",
        "_revision",
        "_on_drop",
        "_waiting",
    )

    def __init__(
        self,
        key: Hashable,
        accepts: Accepts | None,
        render: Render | SharedRender,
        term: Term | None,
        on_drop: Callable[[], None],
        waiting: deque[Subscriber],
    ) -> None:
        self.key = key
        self.accepts = accepts
        self.render = render
        self.term = term
        self.members: dict[Subscriber, None] = {}
        self.newcomers: dict[Subscriber, None] = {}
        self.delay_s = 0.0
        self.next_flush_s = 0.0
        self._on_drop = on_drop
        self._waiting = waiting
        self._pending: list[bytes | SharedEvent] = []
        self._revision = 0

    def publish(self, change: CacheEvent, lines: dict[Hashable, bytes | SharedEvent]) -> bool:
        """Adds the line of a change to those that the next `flush` delivers. Returns False if the change is not for this group.

        `lines` caches the lines that other groups have rendered for this change.
        """
        selected = change.filter(self.accepts)
        if selected is None:
            return False
        type, stored = selected
        key = (type, self.render.key, stored is change.now)
        line = lines.get(key)
        if line is None:
            line = lines[key] = self.render(type, stored, False)
        self._pending.append(line)
        self._revision = change.revision
        for subscriber in list(self.newcomers):
            if change.revision > subscriber.after:
                own = self.render(type, stored, True) if subscriber.is_first else line
                subscriber.is_first = False
                if not subscriber.deliver(join_lines(change.revision, [own])):
                    self.drop(subscriber)
        return True

    def flush(self, max_deliveries: int = TURN_DELIVERIES) -> int:
        """Delivers the published lines, or makes them wait. Returns their number, summed over all members."""
        pending = self._pending
        if not pending:
            return 0
        lines = join_lines(self._revision, pending)
        pending.clear()
        if self._waiting or len(self.members) > max_deliveries:
            self._deliver_in_turns(lines, max_deliveries)
        else:
            for subscriber in [member for member in self.members if not member.deliver(lines)]:
                self.drop(subscriber)
        for subscriber in [
            newcomer for newcomer in self.newcomers if not newcomer.is_first and newcomer.after <= lines.revision
        ]:
            del self.newcomers[subscriber]
            self.members[subscriber] = None
        self.delay_s = batching_delay_s(len(self.members), lines.shared_writes)
        return lines.count * len(self.members)

    def _deliver_in_turns(self, lines: EncodedLines, max_deliveries: int) -> None:
        for member in list(self.members):
            if member.waiting is not None:
                member.waiting.append(lines)
            elif max_deliveries <= 0:
                member.waiting = [lines]
                self._waiting.append(member)
            else:
                max_deliveries -= 1
                if not member.deliver(lines):
                    self.drop(member)

    def drop(self, subscriber: Subscriber) -> None:
        """Closes a watch whose client is too slow."""
        self._on_drop()
        self.remove(subscriber)
        subscriber.terminate()

    def remove(self, subscriber: Subscriber) -> None:
        self.members.pop(subscriber, None)
        self.newcomers.pop(subscriber, None)


class _FiledGroups(NamedTuple):
    """The groups whose terms have the same indexer. Each is also filed under UNKNOWN."""

    indexer: Indexer
    by_value: dict[Hashable, dict[WatchGroup, None]]


class WatchGroups:
    """All groups of watches of one resource."""

    def __init__(self) -> None:
        self._groups: dict[Hashable, WatchGroup] = {}
        self._without_term: dict[WatchGroup, None] = {}
        self._by_indexer: dict[Hashable, _FiledGroups] = {}
        self.published: dict[WatchGroup, None] = {}
        """The groups with lines that `flush` has to deliver."""
        self.waiting: deque[Subscriber] = deque()
        """The watches whose lines wait for a later flush, the oldest first."""
        self.dropped = 0
        """The number of watches that were closed because their client was too slow."""

    def _count_drop(self) -> None:
        self.dropped += 1

    def __len__(self) -> int:
        return len(self._groups)

    def join(
        self, key: Hashable, accepts: Accepts | None, render: Render | SharedRender, terms: Sequence[Term] = ()
    ) -> WatchGroup:
        """Returns the group for the selector that `key` identifies and this media type, after flushing it."""
        key = (key, render.key)
        group = self._groups.get(key)
        if group is None:
            # Of 2,000 selectors `app=web,instance=…`, only the first is filed under `app=web`, which every pod may have.
            term = min(terms, key=self._count_filed, default=None)
            group = self._groups[key] = WatchGroup(key, accepts, render, term, self._count_drop, self.waiting)
            if term is None:
                self._without_term[group] = None
            else:
                filed = self._by_indexer.setdefault(term.indexer.name, _FiledGroups(term.indexer, {}))
                for value in (*term.values, UNKNOWN):
                    filed.by_value.setdefault(value, {})[group] = None
        group.flush()
        return group

    def _count_filed(self, term: Term) -> int:
        """Returns the number of groups that are filed under the values of a term."""
        filed = self._by_indexer.get(term.indexer.name)
        if filed is None:
            return 0
        return sum(len(filed.by_value.get(value, ())) for value in term.values)

    def remove_if_empty(self, group: WatchGroup) -> None:
        if group.members or group.newcomers or self._groups.get(group.key) is not group:
            return
        del self._groups[group.key]
        term = group.term
        if term is None:
            del self._without_term[group]
            return
        by_value = self._by_indexer[term.indexer.name].by_value
        for value in (*term.values, UNKNOWN):
            del by_value[value][group]
            if not by_value[value]:
                del by_value[value]
        if not by_value:
            del self._by_indexer[term.indexer.name]

    def publish(self, change: CacheEvent) -> None:
        # A group may be filed under both the old and the new value, but must get the change only once.
        candidates = dict(self._without_term)
        for indexer, by_value in self._by_indexer.values():
            for value in indexer.values(change.now) | indexer.values(change.before):
                if value in by_value:
                    candidates |= by_value[value]
        lines: dict[Hashable, bytes | SharedEvent] = {}
        for group in candidates:
            try:
                if group.publish(change, lines):
                    self.published[group] = None
            except Exception as error:
                self._fail(group, error)

    def _fail(self, group: WatchGroup, error: Exception) -> None:
        """Terminates the watches of a group that cannot render an object. Other groups still receive the object."""
        status = _rendering_error(error)
        for subscriber in (*group.members, *group.newcomers):
            group.remove(subscriber)
            subscriber.terminate(status)
        self.published[group] = None  # `flush` removes the empty group

    def flush(self, now_s: float) -> int:
        """Delivers the published lines of all groups whose batching delay has passed.

        Returns the number of delivered lines, summed over all watches.
        """
        # Half of the deliveries are kept for new lines, so that a small group does not wait behind a large one.
        served_count = min(len(self.waiting), TURN_DELIVERIES // 2 if self.published else TURN_DELIVERIES)
        for _ in range(served_count):
            subscriber = self.waiting.popleft()
            subscriber.send_waiting()
            self.remove_if_empty(subscriber.group)
        left = TURN_DELIVERIES - served_count
        count = 0
        published, self.published = self.published, {}
        for group in published:
            if group.next_flush_s > now_s:
                self.published[group] = None
                continue
            count += group.flush(left)
            left -= len(group.members)
            group.next_flush_s = now_s + group.delay_s
            self.remove_if_empty(group)
        return count

    def next_flush_s(self) -> float | None:
        """Returns the time when the first delayed group is due, or None if there is none. Lines that wait are due at once."""
        if self.waiting:
            return 0.0
        return min((group.next_flush_s for group in self.published), default=None)

    def terminate_all(self, error: StatusError | None = None) -> None:
        groups = list(self._groups.values())
        self._groups.clear()
        self._without_term.clear()
        self._by_indexer.clear()
        self.published.clear()
        for group in groups:
            group.flush()
            for subscriber in (*group.members, *group.newcomers):
                subscriber.terminate(error)
            group.members.clear()
            group.newcomers.clear()
        self.waiting.clear()

    def count(self) -> int:
        """Returns the number of watches, without the server's own subscribers."""
        groups = (group for group in self._groups.values() if group.render.key != NullRenderer.key)
        return sum(len(group.members) + len(group.newcomers) for group in groups)
