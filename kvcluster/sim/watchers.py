"""The simulated watchers: they are slow and move between members, but must still get every event exactly once.

A watcher does what etcd's clients do. It watches a range of keys at one member. When that member fails, and sometimes without a
reason, it continues at another one, after the last revision that it has received; the other member may not have reached that yet.
At times it accepts no events, so the hub must remember what it needs. It skips what was compacted meanwhile.

Checked against the history are etcd's watch guarantees: events are ordered, unique, atomic and reliable, and a watch can be
resumed. A progress notification, which may be sent while a watcher is synced, comes after all events up to its revision.
"""

from __future__ import annotations

from random import Random

from kvcluster.member import Member
from kvcluster.sim.history import ChangeHistory, KeyChange, Violation, decode_changes
from kvcluster.sim.workload import MemberAccess
from kvcluster.watch import Subscription

RANGES = [(b"\0", b"\0"), (b"r0", b""), (b"l", b"m")]
"""(key, range_end): all keys, the first register, the keys with leases."""


class SimulatedWatcher:
    """Implements the hub's EventReceiver. The simulation calls `step` once per step, before the members run."""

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
        """All events up to this revision have arrived, according to the members."""

    def step(self, *, is_calm: bool) -> None:
        """Moves, pauses or resumes. is_calm: never pauses, and moves only if the member is down."""
        member, random = self._member, self._random
        if member is None or self._members.find_member(member.id) is not member:
            self._move()
        elif is_calm or random.random() < 0.1:
            self._has_capacity = is_calm or not self._has_capacity
            if self._has_capacity and self._subscription is not None:
                member.hub.resume(self._subscription)
        elif random.random() < 0.02:
            self._move()
        self._read_progress()
        self._check()

    def _move(self) -> None:
        """Continues at a random member; one time in ten with a new watch, which starts at the current revision of that member."""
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
            if hub.is_synced(self._subscription):
                self._reach(hub.revision)

    def _reach(self, revision: int) -> None:
        if revision < self.revision:
            raise Violation(f"{self._name} is told revision {revision} after {self.revision}")
        self.revision = revision

    def _check(self) -> None:
        """Compares what has arrived with the history, as far as that goes."""
        end = min(self.revision, self._history.last_revision)
        for revision in range(self._checked_revision + 1, end + 1):
            expected = tuple(change for change in self._history.changes(revision) if self._wants(change.key))
            events = self._events.pop(revision, ())
            if events != expected:
                raise Violation(f"{self._name} was sent {events} of revision {revision}, expected {expected}")
            self._checked_revision = revision

    def _wants(self, key: bytes) -> bool:
        if not self._range_end:
            return key == self._key
        return key >= self._key and (self._range_end == b"\0" or key < self._range_end)

    # ---- EventReceiver ----

    def deliver(self, subscription: Subscription, revision: int, events: bytes, count: int) -> bool:
        if not self._has_capacity:
            return False
        changes = decode_changes(events)
        if min(changes) <= self.revision:
            raise Violation(f"{self._name} is sent revision {min(changes)} after {self.revision}")
        self._events.update(changes)
        self._reach(revision)
        return True

    def compacted(self, subscription: Subscription, compact_revision: int) -> None:
        """The next events are gone: watches again from the oldest revision left, with the next step."""
        if compact_revision <= self.revision + 1:
            raise Violation(f"{self._name} needs {self.revision + 1}, which was not compacted at {compact_revision}")
        self._begin_after(compact_revision - 1)
        self._member = self._subscription = None
