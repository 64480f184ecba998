"""The simulated watchers: they are slow and move between members, but must still get every event exactly once.

A watcher behaves like etcd's clients. It watches a key range on one member. When that member fails, and sometimes at random, it
resumes on another member after the last revision that it has received; that member may not have reached the revision yet. At
times a watcher applies backpressure, so the hub must track its position. It skips revisions that were compacted meanwhile.

etcd's watch guarantees are checked against the history: events are ordered, unique, atomic and reliable, and a watch is
resumable. A progress notification, which may be sent while a watcher is synced, follows all events up to its revision.

Upstream: etcd's tests/robustness/validate/watch.go.
"""

from __future__ import annotations

from random import Random

from kvcluster.member import Member
from kvcluster.watch import Subscription
from tests.simulation.history import ChangeHistory, KeyChange, Violation, decode_changes
from tests.simulation.workload import MemberAccess

RANGES = [(b"\0", b"\0"), (b"r0", b""), (b"l", b"m")]
"""The watched ranges as (key, range_end): all keys, the first register, and the keys with leases."""


class SimulatedWatcher:
    """A watch client that implements the hub's EventReceiver. Its `step` runs once per step, before the members."""

    def __init__(self, random: Random, members: MemberAccess, history: ChangeHistory, number: int) -> None:
        self._random = random
        self._members = members
        self._history = history
        self._name = f"watcher {number}"
        self._key, self._range_end = RANGES[number % len(RANGES)]
        self._member: Member | None = None
        self._subscription: Subscription | None = None
        self._has_capacity = True
        self._events: dict[int, tuple[KeyChange, ...]] = {}
        self._checked_revision = 1
        self.revision = 1
        """The revision up to which all events have been delivered, according to the members."""

    def step(self, *, is_recovering: bool) -> None:
        """Moves, pauses or resumes the watch. With `is_recovering`, it never pauses, and moves only if the member is down."""
        member, random = self._member, self._random
        if member is None or self._members.find_member(member.id) is not member:
            self._switch_member()
        elif is_recovering or random.random() < 0.1:
            self._has_capacity = is_recovering or not self._has_capacity
            if self._has_capacity and self._subscription is not None:
                member.hub.resume(self._subscription)
        elif random.random() < 0.02:
            self._switch_member()
        self._read_progress()
        self._check()

    def _switch_member(self) -> None:
        """Resumes on a random member. One time in ten, starts a new watch at that member's current revision instead."""
        if self._member is not None and self._subscription is not None:
            self._member.hub.cancel(self._subscription)
        self._subscription = None
        self._member = self._members.find_member(self._random.choice(self._members.ids))
        if self._member is None:
            return
        start_revision = self.revision + 1
        if self._random.random() < 0.1:
            start_revision = 0
            self._begin_after(self._member.hub.revision)
        self._watch(start_revision)

    def _watch(self, start_revision: int) -> None:
        assert self._member is not None
        self._subscription = self._member.hub.subscribe(self._key, self._range_end, start_revision, receiver=self)

    def _begin_after(self, revision: int) -> None:
        self._events.clear()
        self._checked_revision = self.revision = revision

    def _read_progress(self) -> None:
        if self._member is not None and self._subscription is not None:
            hub = self._member.hub
            if not hub.is_lagging and hub.has_reached(self._subscription, hub.revision):
                self._advance_to(hub.revision)

    def _advance_to(self, revision: int) -> None:
        if revision < self.revision:
            raise Violation(f"{self._name} is notified of revision {revision} after {self.revision}")
        self.revision = revision

    def _check(self) -> None:
        """Compares the received events with the history, up to the history's last revision."""
        end = min(self.revision, self._history.last_revision)
        for revision in range(self._checked_revision + 1, end + 1):
            expected = tuple(change for change in self._history.changes(revision) if self._is_watched(change.key))
            events = self._events.pop(revision, ())
            if events != expected:
                raise Violation(f"{self._name} was sent {events} of revision {revision}, expected {expected}")
            self._checked_revision = revision

    def _is_watched(self, key: bytes) -> bool:
        if not self._range_end:
            return key == self._key
        return key >= self._key and (self._range_end == b"\0" or key < self._range_end)

    # ---- EventReceiver ----

    def has_room(self, subscription: Subscription) -> bool:
        return self._has_capacity

    def deliver(self, subscription: Subscription, revision: int, events: bytes | tuple[bytes, ...], count: int) -> bool:
        if not self._has_capacity:
            return False
        changes = decode_changes(events)
        if min(changes) <= self.revision:
            raise Violation(f"{self._name} is sent revision {min(changes)} after {self.revision}")
        self._events.update(changes)
        self._advance_to(revision)
        return True

    def compacted(self, subscription: Subscription, compact_revision: int) -> None:
        """Handles a compaction of the next events: the next step watches again from the oldest available revision."""
        if compact_revision <= self.revision + 1:
            raise Violation(f"{self._name} needs {self.revision + 1}, which was not compacted at {compact_revision}")
        self._begin_after(compact_revision - 1)
        self._member = self._subscription = None
