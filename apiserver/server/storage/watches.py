"""Watch fan-out: dispatches the events of one resource to its watchers.

The event that a watch with a selector gets depends on whether the object matched before the change and matches after it:

                            matches after    does not match after
    matched before          MODIFIED         DELETED (the old object, with the new revision)
    did not match before    ADDED            none

Watches with the same selector and media type form a group. The group selects and encodes each change once, and joins the lines of
all changes that arrive in one turn of the event loop: so each watch costs one call for each turn, and no encoding. A large group
also pauses after each delivery (PAUSE_S), and then gets the changes of the pause together: a change for each of 100 clients needs
100 writes to sockets, which cost more than the change itself.

    subscribe ──▶ lines wait in a queue ──attach──▶ lines go directly to the client ──▶ over

The watch of a client that reads too slowly is ended. The client can open another one.

Upstream: apiserver/pkg/storage/cacher.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Hashable, Sequence
from typing import Any, NamedTuple, Protocol

from apiserver.errors import StatusError, internal_error
from apiserver.objects.meta import Object
from apiserver.server.storage.stored import Stored

log = logging.getLogger(__name__)

ADDED = "ADDED"
MODIFIED = "MODIFIED"
DELETED = "DELETED"
BOOKMARK = "BOOKMARK"

PAUSE_S, MIN_PAUSE_S, MAX_PAUSE_S = 0.0005, 0.01, 0.05
"""The pause of a group for each of its watches. There is no pause below the minimum, so groups of fewer than 20 have none."""

Accepts = Callable[[Stored], bool]
"""A selector."""


class SharedEvent(NamedTuple):
    """A watch event for a client in the same process, which gets no encoded line. The object is read-only."""

    type: str
    object: Object


class Render(Protocol):
    """Encodes watch events as lines of one media type. key: equal for renders that make the same lines.

    first: whether it is the first line of the watch.
    """

    key: Hashable

    def __call__(self, type: str, stored: Stored, first: bool) -> bytes: ...


class SharedRender:
    """Makes events for clients in the same process. They share the objects, which are not encoded."""

    key: Hashable = "shared"

    def __call__(self, type: str, stored: Stored, first: bool) -> SharedEvent:
        event = SharedEvent(type, stored.shared)
        if type == DELETED:
            stored.slim()  # the ring of recent changes keeps this object, but need not keep it decoded
        return event


class JsonRender:
    """Makes JSON lines with whole objects."""

    key: Hashable = "json"

    def __call__(self, type: str, stored: Stored, first: bool) -> bytes:
        return b"".join((b'{"type":"', type.encode(), b'","object":', stored.encoded, b"}\n"))


class WatchCacheLimits(NamedTuple):
    """Limits of a watch cache.

    ring, ring_bytes: recent changes, for watches that start in the past; a watch that starts before them gets 410.
    queue, queue_bytes: lines that wait for one client; if there are more, its watch is ended.
    """

    ring: int = 10_000
    ring_bytes: int = 64 * 1024 * 1024
    queue: int = 10_000
    queue_bytes: int = 16 * 1024 * 1024


class CacheEvent:
    """A change of one object. now: None for a deletion; before: None for a creation."""

    __slots__ = ("revision", "now", "before", "size_bytes", "_deleted")

    def __init__(self, revision: int, now: Stored | None, before: Stored | None) -> None:
        self.revision = revision
        self.now = now
        self.before = before
        self.size_bytes = 200 + (0 if before is None else before.size_bytes)  # `now` is in the cache anyway
        self._deleted: Stored | None = None

    def heard(self, accepts: Accepts | None) -> tuple[str, Stored] | None:
        """The event type and the object that a watch with this selector gets; None if it gets nothing."""
        now, before = self.now, self.before
        if now is not None and (accepts is None or accepts(now)):
            return (MODIFIED if before is not None and (accepts is None or accepts(before)) else ADDED), now
        if before is not None and (accepts is None or accepts(before)):
            if self._deleted is None:  # shared by all groups, so that it is encoded once
                self._deleted = before.at(self.revision)
            return DELETED, self._deleted
        return None

    def slim(self) -> None:
        """Called after a deletion was published, because few watches start before it, and when the change is forgotten."""
        if self._deleted is not None:
            self._deleted.slim()


class EncodedLines:
    """The lines of one or more changes, shared by the watches of a group. revision: of the last change.

    shared: the events for clients in the same process, instead of `data`.
    """

    __slots__ = ("revision", "data", "count", "shared", "_frame", "_framed")

    def __init__(self, revision: int, data: bytes, count: int, shared: Sequence[SharedEvent] = ()) -> None:
        self.revision = revision
        self.data = data
        self.count = count
        self.shared = shared
        self._frame: Callable[[bytes], bytes] | None = None
        self._framed = b""

    def framed(self, frame: Callable[[bytes], bytes]) -> bytes:
        """`frame(data)`, which is computed once for all watches with the same `frame`."""
        if self._frame is not frame:
            self._frame, self._framed = frame, frame(self.data)
        return self._framed


def join_lines(revision: int, pieces: list[Any]) -> EncodedLines:
    """Joins encoded events. There must be at least one, and all must come from the same Render."""
    if type(pieces[0]) is SharedEvent:
        return EncodedLines(revision, b"", len(pieces), tuple(pieces))
    return EncodedLines(revision, pieces[0] if len(pieces) == 1 else b"".join(pieces), len(pieces))


Deliver = Callable[[EncodedLines], bool]
"""Sends lines to the client of a watch. Returns False if the client has too many unread lines; then its watch is ended."""

End = Callable[[StatusError | None], None]
"""Called once, when no more lines will come. None: the client was too slow, or the server stops."""


class Trigger(NamedTuple):
    """A field for which a selector requires one value. It is an index of groups: a change is compared with few selectors.

    label: the name of the field; read: returns its value in an object.
    """

    label: str
    read: Callable[[Stored], str]
    value: str


class Subscriber:
    """One watch. after: the revision after which it starts; the watch cache may not have reached it yet."""

    __slots__ = (
        "group", "after", "is_first", "deliver", "_queue", "_lines", "_bytes", "_limits", "_end", "_is_over", "_error",
    )  # fmt: skip

    def __init__(self, limits: WatchCacheLimits, group: WatchGroup, after: int, is_first: bool) -> None:
        self.group = group
        self.after = after
        self.is_first = is_first
        self.deliver: Deliver = self._enqueue
        self._queue: list[EncodedLines] = []
        self._lines = 0
        self._bytes = 0
        self._limits = limits
        self._end: End | None = None
        self._is_over = False
        self._error: StatusError | None = None

    def _enqueue(self, lines: EncodedLines) -> bool:
        self._lines += lines.count
        self._bytes += len(lines.data)
        if self._lines > self._limits.queue or self._bytes > self._limits.queue_bytes:
            return False
        self._queue.append(lines)
        return True

    def attach(self, deliver: Deliver, end: End) -> None:
        """Delivers the queued lines, and all later ones directly. Neither function may subscribe, unsubscribe or raise."""
        queue, self._queue = self._queue, []
        if not self._is_over:
            self.deliver, self._end = deliver, end
        is_taking = all(deliver(lines) for lines in queue)
        if self._is_over:
            end(self._error)
        elif not is_taking:
            self.group.drop(self)

    def end(self, error: StatusError | None = None) -> None:
        """Idempotent."""
        if not self._is_over:
            self._is_over = True
            self._error = error
            end, self._end = self._end, None  # so that there is no reference cycle (see kvcluster/process/gc_tuning.py)
            self.deliver = lambda _: False
            if end is not None:
                end(error)


class WatchGroup:
    """Watches with the same selector and media type.

    members: share the same lines. newcomers: get lines of their own until they have reached the revision of the members.
    pauses_until_s: when the next lines should be delivered, in the event loop's time.
    """

    __slots__ = (
        "key", "accepts", "render", "trigger", "members", "newcomers", "pauses_until_s", "_pending", "_revision",
    )  # fmt: skip

    def __init__(
        self, key: Hashable, accepts: Accepts | None, render: Render | SharedRender, trigger: Trigger | None
    ) -> None:
        self.key = key
        self.accepts = accepts
        self.render = render
        self.trigger = trigger
        self.members: dict[Subscriber, None] = {}
        self.newcomers: dict[Subscriber, None] = {}
        self.pauses_until_s = 0.0
        self._pending: list[bytes | SharedEvent] = []
        self._revision = 0

    def publish(self, change: CacheEvent, lines: dict[Hashable, bytes | SharedEvent]) -> bool:
        """Adds the line of a change to those that the next `flush` delivers. Returns False if the change is not for this group.

        lines: the lines of this change that other groups have made.
        """
        heard = change.heard(self.accepts)
        if heard is None:
            return False
        type, stored = heard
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

    def flush(self) -> int:
        """Delivers the published lines. Returns their number, summed over all members."""
        pending = self._pending
        if not pending:
            return 0
        lines = join_lines(self._revision, pending)
        pending.clear()
        for subscriber in [each for each in self.members if not each.deliver(lines)]:
            self.drop(subscriber)
        for subscriber in [each for each in self.newcomers if not each.is_first and each.after <= lines.revision]:
            del self.newcomers[subscriber]
            self.members[subscriber] = None
        return lines.count * len(self.members)

    def drop(self, subscriber: Subscriber) -> None:
        """Closes a watch whose client is too slow."""
        self.remove(subscriber)
        subscriber.end()

    def remove(self, subscriber: Subscriber) -> None:
        self.members.pop(subscriber, None)
        self.newcomers.pop(subscriber, None)


class WatchGroups:
    """All groups of watches of one resource."""

    def __init__(self) -> None:
        self._groups: dict[Hashable, WatchGroup] = {}
        self._untriggered: dict[WatchGroup, None] = {}
        # label of the trigger → (its `read`, value → groups)
        self._triggered: dict[str, tuple[Callable[[Stored], str], dict[str, dict[WatchGroup, None]]]] = {}
        self.published: dict[WatchGroup, None] = {}
        """Groups with lines that `flush` has to deliver."""

    def __len__(self) -> int:
        return len(self._groups)

    def join(
        self, key: Hashable, accepts: Accepts | None, render: Render | SharedRender, trigger: Trigger | None
    ) -> WatchGroup:
        """Returns the group for this selector and media type, after flushing it. key: identifies the selector."""
        key = (key, render.key)
        group = self._groups.get(key)
        if group is None:
            group = self._groups[key] = WatchGroup(key, accepts, render, trigger)
            if trigger is None:
                self._untriggered[group] = None
            else:
                _, by_value = self._triggered.setdefault(trigger.label, (trigger.read, {}))
                by_value.setdefault(trigger.value, {})[group] = None
        group.flush()
        return group

    def remove_if_empty(self, group: WatchGroup) -> None:
        if group.members or group.newcomers or self._groups.get(group.key) is not group:
            return
        del self._groups[group.key]
        self._untriggered.pop(group, None)
        trigger = group.trigger
        if trigger is not None:
            _, by_value = self._triggered[trigger.label]
            del by_value[trigger.value][group]
            if not by_value[trigger.value]:
                del by_value[trigger.value]
            if not by_value:
                del self._triggered[trigger.label]

    def publish(self, change: CacheEvent) -> None:
        lines: dict[Hashable, bytes | SharedEvent] = {}
        published = self.published
        for group in self._untriggered:
            try:
                if group.publish(change, lines):
                    published[group] = None
            except Exception as error:
                self._fail(group, error)
        for read, by_value in self._triggered.values():
            for value in {read(stored): None for stored in (change.now, change.before) if stored is not None}:
                for group in by_value.get(value, ()):
                    try:
                        if group.publish(change, lines):
                            published[group] = None
                    except Exception as error:
                        self._fail(group, error)

    def _fail(self, group: WatchGroup, error: Exception) -> None:
        """Ends the watches of a group that cannot show an object. The other groups get it."""
        log.error("an object cannot be shown in a watch", exc_info=error)
        for subscriber in (*group.members, *group.newcomers):
            group.remove(subscriber)
            subscriber.end(internal_error(f"{type(error).__name__}: {error}"))
        self.published[group] = None  # `flush` removes it

    def flush(self, now_s: float) -> int:
        """Delivers the published lines of all groups that do not pause. Returns their number, summed over all watches."""
        count = 0
        published, self.published = self.published, {}
        for group in published:
            if group.pauses_until_s > now_s:
                self.published[group] = None
                continue
            count += group.flush()
            pause_s = min(len(group.members) * PAUSE_S, MAX_PAUSE_S)
            if pause_s >= MIN_PAUSE_S:
                group.pauses_until_s = now_s + pause_s
            self.remove_if_empty(group)
        return count

    def next_flush_s(self) -> float | None:
        """When the first of the groups that pause should be flushed; None if there are none."""
        return min((group.pauses_until_s for group in self.published), default=None)

    def end_all(self, error: StatusError | None = None) -> None:
        groups = list(self._groups.values())
        self._groups.clear()
        self._untriggered.clear()
        self._triggered.clear()
        self.published.clear()
        for group in groups:
            group.flush()
            for subscriber in (*group.members, *group.newcomers):
                subscriber.end(error)
            group.members.clear()
            group.newcomers.clear()

    def count(self) -> int:
        return sum(len(group.members) + len(group.newcomers) for group in self._groups.values())
