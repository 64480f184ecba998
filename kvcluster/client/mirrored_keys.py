"""The data of a mirror: the keys at one revision, and the differences that each reader has not seen. It does no I/O."""

from __future__ import annotations

import threading
from collections.abc import ItemsView, Iterable, Iterator, KeysView, Mapping, ValuesView
from typing import NamedTuple
from weakref import WeakSet

from kvcluster.client.interface import WatchBatch


class Change(NamedTuple):
    """A difference between two states of a `Mirror`.

    Attributes:
        key: The key.
        old: The value that the reader has seen last, or None if the key is new.
        new: The current value, or None if the key was deleted.
    """

    key: bytes
    old: bytes | None
    new: bytes | None


class Unread:
    """What one reader has not seen yet.

    Attributes:
        seen: For each key that now has another value, the value that the reader has seen last. So it never has more keys
            than that state and the current one together.
    """

    def __init__(self, keys: Iterable[bytes]) -> None:
        self.seen: dict[bytes, bytes | None] = dict.fromkeys(keys)


class MirroredKeys:
    """The values of a range of keys at one revision. One thread changes them, and any thread may read them."""

    def __init__(self) -> None:
        self.revision = 0
        self.values: dict[bytes, bytes] = {}
        self.lock = threading.Lock()
        """Keeps the caller of a blocking client from reading half of a transaction."""
        self._listed_revision = 0
        self._readers: WeakSet[Unread] = WeakSet()

    def check_loaded(self) -> None:
        """Raises RuntimeError before the first list. Otherwise a reader would take every key for missing."""
        if not self._listed_revision:
            raise RuntimeError(
                "this mirror has not loaded its keys; enter it first, as in `async with client.mirror(prefix) as mirror:`, "
                "or with a plain `with` for the blocking client"
            )

    def replace(self, values: dict[bytes, bytes], revision: int) -> None:
        """Takes over a new list. After a restore, its revision may be lower than the current one."""
        with self.lock:
            if self._readers:
                for key in sorted(self.values.keys() | values.keys()):
                    self._record(key, values.get(key))
            self.values = values
            self.revision = self._listed_revision = revision

    def apply(self, batch: WatchBatch) -> None:
        """Applies a response of a watch that began before the list, and so may repeat what the list has."""
        with self.lock:
            for is_delete, kv, _ in batch.events:
                if kv.mod_revision <= self._listed_revision:
                    continue
                if self._readers:
                    self._record(kv.key, None if is_delete else kv.value)
                if is_delete:
                    self.values.pop(kv.key, None)
                else:
                    self.values[kv.key] = kv.value
            self.revision = max(self.revision, batch.revision)

    def add_reader(self) -> Unread:
        """Returns the record of a reader that has seen nothing. It is kept up to date as long as the reader refers to it."""
        self.check_loaded()
        with self.lock:
            unread = Unread(self.values)
            self._readers.add(unread)
        return unread

    def take_changes(self, unread: Unread) -> list[Change]:
        with self.lock:
            changes = [Change(key, old, self.values.get(key)) for key, old in unread.seen.items()]
            unread.seen = {}
        return changes

    def _record(self, key: bytes, new: bytes | None) -> None:
        """Tells the readers that a key is about to get a value."""
        for unread in self._readers:
            if unread.seen.setdefault(key, self.values.get(key)) == new:
                del unread.seen[key]


class MirrorView(Mapping[bytes, bytes]):
    """The methods of a mirror that make no request. A loop gets a copy, because the keys may change while its body waits."""

    _keys: MirroredKeys

    @property
    def revision(self) -> int:
        """The revision at which the store had exactly these keys and values."""
        return self._keys.revision

    def copy(self) -> dict[bytes, bytes]:
        """Returns the keys and values of one revision as a dict, which no longer changes."""
        self._keys.check_loaded()
        with self._keys.lock:
            return self._keys.values.copy()

    def keys(self) -> KeysView[bytes]:
        """Returns the keys of a `copy`."""
        return self.copy().keys()

    def values(self) -> ValuesView[bytes]:
        """Returns the values of a `copy`."""
        return self.copy().values()

    def items(self) -> ItemsView[bytes, bytes]:
        """Returns the items of a `copy`."""
        return self.copy().items()

    def __getitem__(self, key: bytes) -> bytes:
        if isinstance(key, str):  # `get` and `in` would silently find nothing
            raise TypeError(f"key {key!r}: expected bytes")
        self._keys.check_loaded()
        with self._keys.lock:
            return self._keys.values[key]

    def __iter__(self) -> Iterator[bytes]:
        return iter(self.copy())

    def __len__(self) -> int:
        self._keys.check_loaded()
        with self._keys.lock:
            return len(self._keys.values)

    def __repr__(self) -> str:
        return f"<{type(self).__name__} of {len(self._keys.values)} keys at revision {self.revision}>"
