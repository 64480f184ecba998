"""The history of the simulated store, recorded by watchers on all members, which must agree.

Every member has a watcher of all keys. The first to report a revision writes it into the history; all others must report the
same. So the history comes only from the public interface, and responses to clients (checkers.py) are compared with what a real
watcher would see.

Checked for each member are etcd's watch guarantees: events are ordered, unique, reliable (no revision is left out) and atomic
(all events of a revision at once). Across members the events must be equal. And no value is written twice: written values are
unique, so a value in two revisions means that a proposal was applied twice.
"""

from __future__ import annotations

from typing import NamedTuple

from kvcluster import pb


class Violation(AssertionError):
    """The cluster broke a guarantee; the message says which and how. Running the seed again reproduces it."""


class KeyChange(NamedTuple):
    """One event: value is None for a delete."""

    key: bytes
    value: bytes | None
    create_revision: int
    version: int
    lease: int


def decode_changes(events: bytes) -> dict[int, tuple[KeyChange, ...]]:
    """The events of a WatchResponse by revision."""
    changes: dict[int, tuple[KeyChange, ...]] = {}
    for event in pb.WatchResponse.FromString(events).events:
        kv = event.kv
        value = kv.value if event.type == pb.Event.PUT else None
        change = KeyChange(kv.key, value, kv.create_revision, kv.version, kv.lease)
        changes[kv.mod_revision] = (*changes.get(kv.mod_revision, ()), change)
    return changes


class KeyState(NamedTuple):
    """The state of a key after some revision."""

    mod_revision: int
    value: bytes | None


class ChangeHistory:
    """The changes of revisions 2, 3, … `last_revision`, without gaps; revision 1 is the empty store."""

    def __init__(self) -> None:
        self.last_revision = 1
        self._changes: dict[int, tuple[KeyChange, ...]] = {}
        self._keys: dict[bytes, list[KeyState]] = {}
        self._values: dict[bytes, int] = {}

    def record(self, who: str, revision: int, changes: tuple[KeyChange, ...]) -> None:
        """Adds the changes that member `who` reported. Raises Violation if another report differs."""
        known = self._changes.get(revision)
        if known is not None:
            if known != changes:
                raise Violation(f"revision {revision} is {changes} at {who}, but was {known}")
            return
        if revision != self.last_revision + 1:
            raise Violation(f"{who} is the first to report revision {revision}, after {self.last_revision}")
        self.last_revision = revision
        self._changes[revision] = changes
        for change in changes:
            self._keys.setdefault(change.key, []).append(KeyState(revision, change.value))
            if change.value is not None:
                first = self._values.setdefault(change.value, revision)
                if first != revision:
                    raise Violation(f"value {change.value!r} was written at {first} and again at {revision}")

    def changes(self, revision: int) -> tuple[KeyChange, ...]:
        """The changes of a revision; () for 1."""
        return self._changes.get(revision, ())

    def at(self, key: bytes, revision: int) -> KeyState:
        """The key after `revision`; mod_revision is 0 if it did not exist."""
        found = KeyState(0, None)
        for written in reversed(self._keys.get(key, [])):
            if written.mod_revision <= revision:
                found = written
                break
        return KeyState(0, None) if found.value is None else found


class EventSequence:
    """Checks the order of events from one member's watcher; a restart begins a new sequence."""

    def __init__(self, history: ChangeHistory, who: str) -> None:
        self._history = history
        self._who = who
        self.last_revision: int | None = None

    def begin(self, last_revision: int) -> None:
        """The watcher starts: its first event must be of the revision after `last_revision`."""
        self.last_revision = last_revision

    def add(self, changes: dict[int, tuple[KeyChange, ...]]) -> None:
        """Adds a delivery of whole revisions. Raises Violation."""
        for revision, of_revision in changes.items():
            expected = None if self.last_revision is None else self.last_revision + 1
            if revision != expected:
                raise Violation(f"{self._who} reports revision {revision}, expected {expected}")
            self.last_revision = revision
            self._history.record(self._who, revision, of_revision)
