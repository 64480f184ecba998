"""Frees compacted versions step by step (physical compaction).

The logical compaction is one assignment in the store: from then on, reads and watches below the compacted revision fail. This
module walks the history from its oldest revision to the compacted one and drops old versions of the keys changed there. A key
that did not change in that range has nothing to free, so the work is proportional to the changes since the last compaction.

    history   [ 2 ][ 3 ][ 4 ] ...  [ c-1 ][ c ][ c+1 ] ...
                \\______ dropped ________/   kept: a watch may start at c; a tombstone at c is kept with it

Versions at revision c itself are kept. The next compaction begins there, and then drops the tombstones that were kept at c.

A step is limited by the number of records it touches (a revision may have a million) and by the bytes of their values, because
freeing memory takes time too. For each key it frees the versions within the revisions that it walks, and one before them.

`Store.compact_step(budget)` runs one step. The progress is not visible to clients.

Upstream: server/storage/mvcc/kvstore_compaction.go.
"""

from __future__ import annotations

from typing import Final

from kvcluster.mvcc.history import EventHistory, records_of
from kvcluster.mvcc.index import KeyIndex

MAX_STEP_BYTES: Final = 16 << 20
"""Maximum step size, in bytes of values. One record is always processed, however large.

Freeing large values takes time too. With 512 records in a step, this limit applies to values above 33 kB.
"""


class Compaction:
    """The progress of a store's physical compactions. A new one may begin before the last one has finished.

    Attributes:
        revision: The target. It is below the store's compacted revision while a reader needs the history in between.
        done_revision: The last target that was reached.
        is_done: Whether the target is reached.
    """

    __slots__ = ("revision", "done_revision", "is_done", "_changed", "_cut_at_target")

    def __init__(self, revision: int) -> None:
        self.revision = self.done_revision = revision
        self.is_done = True
        self._changed: dict[bytes, int] = {}  # the rest of the last result of `drop_records`
        self._cut_at_target = 0  # number of records at the compacted revision itself that are done

    def begin(self, revision: int) -> None:
        """Starts a physical compaction up to a higher revision."""
        assert revision > self.revision
        self.revision = revision
        self.is_done = False
        self._cut_at_target = 0

    def step(self, index: KeyIndex, history: EventHistory, budget: int) -> bool:
        """Frees up to `budget` (>= 1) records. Returns whether there is more to do."""
        compacted_revision = self.revision
        end = min(compacted_revision, history.last + 1)
        if not self._changed and history.first < end:
            self._changed = drop_records(history, end, budget)
        remaining = max(budget - len(self._changed), 1)
        # A tombstone is small, but may free a large value. So the keys that exceed the limit wait for the next step.
        changed, min_bytes = self._changed, index.size_bytes - MAX_STEP_BYTES
        while changed and index.size_bytes > min_bytes:
            key, revision = changed.popitem()
            # Compact at the next revision, which is not above the compacted one: that keeps a tombstone exactly at its own
            # revision, and here only a tombstone at the compacted revision may be kept.
            index.compact_key(key, revision + 1)
        if changed or history.first < end:
            return True
        if history.first == compacted_revision:
            kvs = history.records(compacted_revision, 1)[0]
            done = self._cut_at_target
            for kv in kvs[done : done + remaining]:
                index.compact_key(kv.key, compacted_revision)
            self._cut_at_target = done + remaining
            self.is_done = self._cut_at_target >= len(kvs)
        else:
            self.is_done = True  # compacted at 0 or 1, which have no changes
        if self.is_done:
            self.done_revision = compacted_revision
        return not self.is_done


def drop_records(history: EventHistory, end: int, budget: int) -> dict[bytes, int]:
    """Drops up to `budget` records below revision `end` from the front of the history.

    Returns the keys that have versions to free, each with its last dropped revision. A record that created its key frees
    nothing: if a tombstone precedes it, that tombstone is a record of the history too.
    """
    changed: dict[bytes, int] = {}
    remaining, size_bytes = budget, 0
    revision = history.first
    for item in history.items(revision, min(budget, end - revision)):
        kvs = records_of(item)
        is_split = len(kvs) > remaining and isinstance(item, list)
        if is_split:
            kvs = kvs[-remaining:]
        for kv in kvs:
            if kv.version != 1:
                changed[kv.key] = revision
            size_bytes += kv.size_bytes
        remaining -= len(kvs)
        if is_split:
            del item[-len(kvs) :]  # type: ignore[union-attr]  # it stays in front with what is left of it
            break
        revision += 1
        if remaining <= 0 or size_bytes >= MAX_STEP_BYTES:
            break
    history.drop_before(revision)
    return changed
