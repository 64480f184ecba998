"""The key index: a hash table for single keys, and sorted lists for ranges. Upstream: server/storage/mvcc/index.go.

It contains the state that puts and deletes change. Current revision, transactions and history are in store.py and txn.py, which
also determine the revision of each change.

    tables     TABLES dicts   key -> its versions: one record, or a list of them, oldest first (keyindex.py)
    live       SortedKeys   keys whose newest version is a value
    dead       SortedKeys   keys whose newest version is a tombstone, still needed for reads in the past
    cold       ColdIndex    further live keys, each with one version, which is in a slab (tiering.py)

`live` and `dead` refer to the same `Versions` objects as the tables, so a range needs no lookups. A put has to update them only
if it turns a single record into a list.

A key is either hot (in the tables) or cold. A change first promotes a cold key to the tables; a read looks at both.

Live and dead keys are separate, so that the most common read, "the newest pairs of a range", skips all tombstones, and a count
takes two binary searches. A read in the past merges both lists.

A single dict would cause pauses when it grows: at 700,000 keys doubling takes 60 ms. So the keys are distributed over TABLES
dicts by the last bits of their hash; each doubles separately, within a millisecond. Selecting the dict costs 0.05 µs.

New keys are inserted into the sorted list at once. Merging them in at the next range would save about 1.5 µs per new key, but
that range would have to wait for the merge.

All versions of a key share one bytes object: the key of its first put.

Invariants (`check_invariants`): live and dead are disjoint and together are the keys of the tables; no key is both hot
and cold; `size_bytes` is the sum of `version_size_bytes` over all versions stored.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Iterator
from operator import attrgetter
from typing import Final

from kvcluster.mvcc.cold_index import ColdContent, ColdIndex
from kvcluster.mvcc.keyindex import Versions, as_list, count_superseded, newest_of, version_at, version_before
from kvcluster.mvcc.limits import TierLimits
from kvcluster.mvcc.records import DELETE, PUT, Event, KeyValue
from kvcluster.mvcc.slabs import Slab, build_slab, fits_in_slab
from kvcluster.mvcc.sorted_keys import SortedKeys

# A range_end of one zero byte means every key from `key` on (etcd: RangeRequest.range_end in rpc.proto).
FROM_KEY: Final = b"\x00"

# Size of a stored version besides its key and value: the 17-byte revision key and the fields, rounded up.
VERSION_OVERHEAD_BYTES: Final = 64


def end_of(key: bytes, range_end: bytes) -> bytes | None:
    """Converts the `range_end` of a request to the first key after the range, or to None if there is no upper bound."""
    if not range_end:
        return key + b"\0"
    return None if range_end == FROM_KEY else range_end


def version_size_bytes(kv: KeyValue) -> int:
    """Returns the size of one stored version, as counted for --quota-backend-bytes."""
    return len(kv.key) + kv.size_bytes + VERSION_OVERHEAD_BYTES


TABLES: Final = 64
"""Number of hash tables. It must be a power of two.

With a million keys, each has about 16,000, so that it doubles within a millisecond. The pause grows with the store.
"""

MIN_RATIO_FOR_INSERTION: Final = 6
"""If one tier has this many times as many keys of a range as the other, the few are inserted instead of sorting all.

A sort reads every key, which is mostly cache misses. With 450 hot and 50 cold keys, inserting saves a tenth of a range read.
"""

_MASK: Final = TABLES - 1  # selects the last bits of a hash

_key_of = attrgetter("key")


class KeyIndex:
    """All stored versions by key."""

    __slots__ = ("tables", "live", "dead", "cold", "size_bytes", "_stride", "_deleted_revision")

    def __init__(self, limits: TierLimits) -> None:
        self.tables: tuple[dict[bytes, Versions], ...] = tuple({} for _ in range(TABLES))
        self.live: SortedKeys[Versions] = SortedKeys()
        self.dead: SortedKeys[Versions] = SortedKeys()
        self.cold = ColdIndex(limits.leaf_keys)
        self.size_bytes = 0
        self._stride = limits.slab_records  # the number of keys that `walk` looks up at once
        self._deleted_revision = 0  # no tombstone is newer, so a read from this revision on can ignore the dead keys

    def _table_of(self, key: bytes) -> dict[bytes, Versions]:
        """Returns the table that holds the key if it is hot.

        A call costs about 330 instructions (CPython 3.11, callgrind). So the hot paths have inlined copies, each marked with
        the share that the call would add to the store's operation.
        """
        return self.tables[hash(key) & _MASK]

    # -- changes ----------------------------------------------------------------------------------------------------

    def put(self, key: bytes, value: bytes, lease: int, revision: int) -> Event:
        """Adds a version at `revision`, which must not be below any version of the key."""
        table = self.tables[hash(key) & _MASK]  # `_table_of`, inlined: 2 % of a put
        versions = table.get(key)
        if versions is None and self.cold.count:
            versions = self.promote(key)
        prev: KeyValue | None
        if versions is None:
            prev = None
            kv = KeyValue(key, value, revision, revision, 1, lease)
            table[key] = kv
            self.live.add(key, kv)
        else:
            before = versions[-1] if isinstance(versions, list) else versions
            key = before.key
            if before.version:
                prev = before
                kv = KeyValue(key, value, before.create_revision, revision, before.version + 1, lease)
            else:
                prev = None
                kv = KeyValue(key, value, revision, revision, 1, lease)
                self.dead.remove(key)
                self.live.add(key, versions)
            if isinstance(versions, list):
                versions.append(kv)
            else:
                versions = table[key] = [before, kv]
                self.live.replace(key, versions)
        self.size_bytes += len(key) + len(value) + VERSION_OVERHEAD_BYTES
        return Event(PUT, kv, prev)

    def delete(self, key: bytes, revision: int) -> Event | None:
        """Adds a tombstone. Returns None, and changes nothing, if the key is not live."""
        table = self._table_of(key)
        hot = table.get(key)
        versions = self.cold.pop(key) if hot is None else hot
        if versions is None:
            return None
        prev = newest_of(versions)
        if not prev.version:
            return None
        key = prev.key
        tombstone = KeyValue(key, b"", 0, revision, 0)
        if hot is not None:
            self.live.remove(key)
        self.dead.add(key, _append(table, versions, tombstone))
        self.size_bytes += len(key) + VERSION_OVERHEAD_BYTES
        self._deleted_revision = revision
        return Event(DELETE, tombstone, prev)

    def delete_run(
        self, key: bytes, end: bytes | None, limit: int, revision: int
    ) -> tuple[list[KeyValue], list[KeyValue]]:
        """Deletes the first `limit` live keys of [key, end). Returns their tombstones and their last versions, in order."""
        stored = self.live.between(key, end, limit)
        cold_keys = self.cold.keys_between(key, end, limit) if self.cold.count else []
        if len(stored) + len(cold_keys) > limit:
            hot_keys = list(map(_key_of_versions, stored))
            first_kept = sorted(hot_keys + cold_keys)[limit]
            del stored[bisect_left(hot_keys, first_kept) :]
            del cold_keys[bisect_left(cold_keys, first_kept) :]
        self.live.remove_run(key, len(stored))
        if cold_keys:
            stored += self.cold.pop_between(key, cold_keys[-1] + b"\0")
            stored.sort(key=_key_of_versions)

        tables = self.tables
        tombstones: list[KeyValue] = []
        prevs: list[KeyValue] = []
        for position, versions in enumerate(stored):
            if isinstance(versions, list):
                prev = versions[-1]
                tombstone = KeyValue(prev.key, b"", 0, revision, 0)
                versions.append(tombstone)
            else:
                prev = versions
                tombstone = KeyValue(prev.key, b"", 0, revision, 0)
                stored[position] = tables[hash(prev.key) & _MASK][prev.key] = [prev, tombstone]
            tombstones.append(tombstone)
            prevs.append(prev)
        keys = list(map(_key_of, prevs))
        self.dead.add_sorted(keys, stored)
        self.size_bytes += sum(map(len, keys)) + len(keys) * VERSION_OVERHEAD_BYTES
        if keys:
            self._deleted_revision = revision
        return tombstones, prevs

    def undo(self, kv: KeyValue) -> None:
        """Removes the newest version of a key. A transaction that is rolled back undoes its changes in reverse order."""
        key = kv.key
        table = self._table_of(key)
        versions = table[key]
        assert newest_of(versions) is kv, "only the newest change can be undone"
        self.size_bytes -= version_size_bytes(kv)
        self._keys_like(kv).remove(key)
        if not isinstance(versions, list):
            del table[key]
            return
        versions.pop()
        if len(versions) == 1:
            table[key] = versions[0]
        self._keys_like(versions[-1]).add(key, table[key])

    def _keys_like(self, newest: KeyValue) -> SortedKeys[Versions]:
        """Returns `live` or `dead`, for a key with this newest version."""
        return self.live if newest.version else self.dead

    def compact_key(self, key: bytes, revision: int) -> None:
        """Drops the versions of one key that compaction at `revision` makes invisible (keyindex.count_superseded)."""
        table = self._table_of(key)
        versions = table.get(key)
        if versions is None:
            return
        dropped = count_superseded(versions, revision)
        if not dropped:
            return
        listed = as_list(versions)
        self.size_bytes -= sum(map(version_size_bytes, listed[:dropped]))
        if dropped == len(listed):
            del table[key]
            self.dead.remove(key)
        elif dropped == len(listed) - 1:
            table[key] = listed[-1]
            self._keys_like(listed[-1]).replace(key, listed[-1])
        else:
            del listed[:dropped]

    def load(self, kvs: Iterable[KeyValue]) -> None:
        """Adds versions from a snapshot. Each must be the newest of its key so far. Version 0 marks a tombstone."""
        size_bytes = 0
        for kv in kvs:
            key = kv.key
            size_bytes += len(key) + len(kv.value) + VERSION_OVERHEAD_BYTES
            table = self._table_of(key)
            if self.cold.count and key not in table:
                self.promote(key)
            if not kv.version:
                self._deleted_revision = max(self._deleted_revision, kv.mod_revision)
            versions = table.setdefault(key, kv)
            if versions is kv:
                self._keys_like(kv).add(key, kv)
                continue
            before = newest_of(versions)
            key = kv.key = before.key
            appended = _append(table, versions, kv)
            if (before.version == 0) != (kv.version == 0):
                self._keys_like(before).remove(key)
                self._keys_like(kv).add(key, appended)
            elif appended is not versions:
                self._keys_like(kv).replace(key, appended)
        self.size_bytes += size_bytes

    # -- tiers ------------------------------------------------------------------------------------------------------

    def load_cold(self, content: ColdContent) -> None:
        """Fills an empty index with the cold keys of a snapshot."""
        self.cold.load(content)
        self.size_bytes = self._cold_bytes

    def load_as_slab(self, kvs: list[KeyValue]) -> None:
        """Adds base records from a snapshot as cold keys. The index must not contain their keys."""
        slab = build_slab(kvs)
        self.cold.add(slab, [kv.key for kv in kvs])
        self.size_bytes += slab.size_bytes + slab.count * VERSION_OVERHEAD_BYTES

    @property
    def hot_bytes(self) -> int:
        """The part of `size_bytes` that belongs to hot keys."""
        return self.size_bytes - self._cold_bytes

    @property
    def _cold_bytes(self) -> int:
        return self.cold.live_bytes + self.cold.count * VERSION_OVERHEAD_BYTES

    def is_hot(self, key: bytes) -> bool:
        return key in self._table_of(key)

    def can_demote(self, kv: KeyValue) -> bool:
        """Returns whether a record has created its key, is its only version, and is small and uncompressed."""
        return kv.version == 1 and self._table_of(kv.key).get(kv.key) is kv and fits_in_slab(kv)

    def demote(self, kvs: list[KeyValue]) -> Slab:
        """Moves hot records, which are whole revisions in order, to a new slab."""
        slab, keys = build_slab(kvs), [kv.key for kv in kvs]
        for key in keys:
            del self._table_of(key)[key]
            self.live.remove(key)
        self.cold.add(slab, keys)
        return slab

    def promote(self, key: bytes) -> KeyValue | None:
        """Makes a cold key hot, and returns its record. Returns None if the key is not cold."""
        kv = self.cold.pop(key)
        if kv is not None:
            self._table_of(key)[kv.key] = kv
            self.live.add(kv.key, kv)
        return kv

    # -- reads ------------------------------------------------------------------------------------------------------

    def find(self, key: bytes) -> KeyValue | None:
        """Returns the newest version, or None if the key does not exist."""
        versions = self.tables[hash(key) & _MASK].get(key)  # `_table_of`, inlined: 13 % of a get
        if versions is None:
            return self.cold.find(key) if self.cold.count else None
        kv = versions[-1] if isinstance(versions, list) else versions
        return kv if kv.version else None

    def find_at(self, key: bytes, revision: int) -> KeyValue | None:
        """Returns the version that a read at `revision` returns."""
        versions = self.tables[hash(key) & _MASK].get(key)  # `_table_of`, inlined as in `find`
        if versions is None and self.cold.count:
            versions = self.cold.find(key)
        return None if versions is None else version_at(versions, revision)

    def versions_of(self, key: bytes) -> Versions:
        """Returns all versions of a hot key."""
        return self.tables[hash(key) & _MASK][key]

    def find_before(self, kv: KeyValue) -> KeyValue | None:
        """Returns the live version before `kv`, which must be a stored record unless it has created its key."""
        return None if kv.version == 1 else version_before(self.versions_of(kv.key), kv)

    def count(self, key: bytes, end: bytes | None) -> int:
        """Returns the number of live keys in [key, end), without visiting them."""
        count = self.live.count_between(key, end)
        if self.cold.count:
            count += self.cold.count_between(key, end)
        return count

    def scan(
        self, key: bytes, end: bytes | None, revision: int, max_keys: int, is_newest: bool
    ) -> tuple[list[KeyValue], int, bytes | None]:
        """Reads the beginning of [key, end) at `revision`: up to `max_keys` hot keys, and as many cold ones.

        `is_newest` promises that no version is newer than `revision`, which saves checking each of them.

        Returns:
            The pairs in key order, the number of keys that were visited, and the key at which the next scan begins. That key
            is None at the end of the range.
        """
        # Each tier is asked for one key too many. If it has that key, the scan ends before it.
        next_key: bytes | None = None
        hot = self.live.between(key, end, max_keys + 1)
        may_see_dead_keys = not is_newest and revision < self._deleted_revision
        if may_see_dead_keys and (dead := self.dead.between(key, end, max_keys + 1)):
            hot = sorted(hot + dead, key=_key_of_versions)
        if len(hot) > max_keys:
            next_key = end = _key_of_versions(hot[max_keys])
        cold = self.cold.select(key, end, max_keys + 1) if self.cold.count else []
        if len(cold) > max_keys:
            next_key = cold.pop().key
        if next_key is not None:
            del hot[bisect_left(hot, next_key, key=_key_of_versions) :]
        visited = len(hot) + len(cold)

        kvs: list[KeyValue] = []
        if is_newest:
            kvs = [versions[-1] if isinstance(versions, list) else versions for versions in hot]
        else:
            for versions in hot:
                newest = versions[-1] if isinstance(versions, list) else versions
                if newest.mod_revision > revision:
                    older = version_at(versions, revision)
                    if older is not None:
                        kvs.append(older)
                elif newest.version:
                    kvs.append(newest)
            cold = [kv for kv in cold if kv.mod_revision <= revision]
        if cold:
            kvs = _merge(kvs, cold)
        return kvs, visited, next_key

    def walk(self, *, only_hot: bool = False) -> Iterator[Versions]:
        """Yields the versions of all keys, or of the hot ones, in key order.

        Meanwhile keys may be changed and move between the tiers, but not be compacted. Such changes may be missed.
        """
        key = b""
        while found := self._versions_from(key, only_hot, self._stride):
            yield from found
            key = newest_of(found[-1]).key + b"\0"  # the smallest key after the last one visited

    def _versions_from(self, key: bytes, only_hot: bool, stride: int) -> list[Versions]:
        """Returns the versions of the next `stride` keys from `key` on."""
        found = self.live.between(key, None, stride) + self.dead.between(key, None, stride)
        found = sorted(found, key=_key_of_versions)[:stride]
        if not only_hot:
            end = _key_of_versions(found[-1]) if len(found) == stride else None
            found += self.cold.select(key, end, stride)
            found = sorted(found, key=_key_of_versions)[:stride]
        return found

    def check_invariants(self) -> None:
        """Raises AssertionError if an invariant is broken. For tests."""
        live, dead = list(self.live), list(self.dead)
        assert live == sorted(
            key for table in self.tables for key, versions in table.items() if newest_of(versions).version
        )
        assert dead == sorted(
            key for table in self.tables for key, versions in table.items() if not newest_of(versions).version
        )
        for keys in (self.live, self.dead):
            for key, stored in zip(keys, keys.between(b"", None, len(keys)), strict=True):
                assert stored is self.versions_of(key)
        self.cold.check_invariants()
        cold = self.cold.select(b"", None)
        assert all(kv.version and not self.is_hot(kv.key) for kv in cold)
        size_bytes = sum(map(version_size_bytes, cold))
        for key, kept in [item for table in self.tables for item in table.items()]:
            assert not isinstance(kept, list) or len(kept) > 1
            versions = as_list(kept)
            assert all(kv.key is key for kv in versions)
            revisions = [kv.mod_revision for kv in versions]
            assert revisions == sorted(revisions)
            size_bytes += sum(map(version_size_bytes, versions))
        assert self.size_bytes == size_bytes


def _append(table: dict[bytes, Versions], versions: Versions, kv: KeyValue) -> Versions:
    """Adds a version to those of its key. Returns the new versions."""
    if isinstance(versions, list):
        versions.append(kv)
    else:
        versions = table[kv.key] = [versions, kv]
    return versions


def _key_of_versions(versions: Versions) -> bytes:
    return versions[0].key if isinstance(versions, list) else versions.key


def _merge(first: list[KeyValue], second: list[KeyValue]) -> list[KeyValue]:
    """Merges two lists that are sorted by key. It may change and return either of them."""
    shorter, longer = (first, second) if len(first) < len(second) else (second, first)
    if len(shorter) * MIN_RATIO_FOR_INSERTION <= len(longer):
        position = 0
        for kv in shorter:
            position = bisect_left(longer, kv.key, position, key=_key_of)
            longer.insert(position, kv)
    else:
        longer += shorter
        longer.sort(key=_key_of)  # two sorted runs, which the sort merges in one pass
    return longer
