"""The history of the simulated store, recorded by watchers on all members, which must agree.

Every member has a watcher of all keys. The first to report a revision writes it into the history; the other watchers
must report the same. So the history comes only from the public interface, and responses to clients (checkers.py) are
compared with what a real watcher would see.

etcd's watch guarantees are checked for each member: events are ordered, unique, reliable (no revision is left out) and atomic
(all events of a revision at once). Across members the events must be equal. And no value is written twice: written values are
unique, so a value in two revisions means that a proposal was applied twice.

Upstream: etcd's tests/robustness/validate/watch.go.
"""

from __future__ import annotations

from typing import NamedTuple

from kvcluster import pb


class Violation(AssertionError):
    """The cluster broke a guarantee; the message says which and how. Running the seed again reproduces it."""


class KeyChange(NamedTuple):
    """One watch event. `value` is None for a delete."""

    key: bytes
    value: bytes | None
    create_revision: int
    version: int
    lease: int


def decode_changes(events: bytes | tuple[bytes, ...]) -> dict[int, tuple[KeyChange, ...]]:
    """Decodes the events of a WatchResponse, grouped by revision."""
    if isinstance(events, tuple):
        events = b"".join(events)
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

    def record(self, reporter: str, revision: int, changes: tuple[KeyChange, ...]) -> None:
        """Adds the changes that `reporter` observed. Raises Violation if another report differs."""
        known = self._changes.get(revision)
        if known is not None:
            if known != changes:
                raise Violation(f"revision {revision} is {changes} at {reporter}, but was {known}")
            return
        if revision != self.last_revision + 1:
            raise Violation(f"{reporter} is the first to report revision {revision}, after {self.last_revision}")
        self.last_revision = revision
        self._changes[revision] = changes
        for change in changes:
            self._keys.setdefault(change.key, []).append(KeyState(revision, change.value))
            if change.value is not None:
                first = self._values.setdefault(change.value, revision)
                if first != revision:
                    raise Violation(f"value {change.value!r} was written at {first} and again at {revision}")

    def changes(self, revision: int) -> tuple[KeyChange, ...]:
        """Returns the changes of a revision. Revision 1 has none."""
        return self._changes.get(revision, ())

    def at(self, key: bytes, revision: int) -> KeyState:
        """Returns the state of the key at `revision`. Its mod_revision is 0 if it did not exist."""
        found = KeyState(0, None)
        for written in reversed(self._keys.get(key, [])):
            if written.mod_revision <= revision:
                found = written
                break
        return KeyState(0, None) if found.value is None else found

    def list_keys(self, revision: int) -> dict[bytes, int]:
        """Returns the mod_revision of each key that existed at `revision`."""
        existing = {}
        for key in self._keys:
            if mod_revision := self.at(key, revision).mod_revision:
                existing[key] = mod_revision
        return existing


class EventSequence:
    """Checks the order of events from one member's watcher; a restart begins a new sequence."""

    def __init__(self, history: ChangeHistory, reporter: str) -> None:
        self._history = history
        self._reporter = reporter
        self.last_revision: int | None = None

    def begin(self, last_revision: int) -> None:
        """Starts the sequence: the first event must have the revision after `last_revision`."""
        self.last_revision = last_revision

    def add(self, changes: dict[int, tuple[KeyChange, ...]]) -> None:
        """Adds a delivery of whole revisions. Raises Violation."""
        for revision, of_revision in changes.items():
            expected = None if self.last_revision is None else self.last_revision + 1
            if revision != expected:
                raise Violation(f"{self._reporter} reports revision {revision}, expected {expected}")
            self.last_revision = revision
            self._history.record(self._reporter, revision, of_revision)
