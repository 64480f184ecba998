"""The changes since the compacted revision, ordered by revision; watchers that start in the past read them.

Every revision has at least one event, and there are no gaps (only a change creates a revision). So the events of revision r are
at position r - first, and finding them is one subtraction.

    blocks    [ condensed ] ... [ condensed | events ] [ events, being filled ]      BLOCK revisions each

The newest BLOCK revisions have their events as published, with the encoded bytes that watchers share. Older ones are
*condensed*: a revision with one event (nearly all) is stored as its KeyValue only. Its event is created again on request: the
type follows from the record, and the previous version is found in the index (`find_before`). So a change costs the history eight
bytes in addition to the record that the index holds anyway. The value of the version that it replaced is compressed.

A revision with many events (a deleted prefix) is condensed at once, because doing it later would cause one long pause.

Compaction drops records from the front, then whole blocks. No step moves more than a block.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from kvcluster.mvcc.records import DELETE, PUT, Event, KeyValue
from kvcluster.support.encoding.packed import GroupCompressor

BLOCK: Final = 1024
"""Revisions per block, and number of revisions whose events are not condensed.

It covers one read of an unsynced watcher (1,000 revisions). Watchers that are further behind get events that are encoded
again; a larger block would keep more encoded bytes.
"""

STEP: Final = 16
"""Revisions that are condensed together.

It is the size of a compressed group (encoding/packed.py). The write that completes a step pays for all of it.
"""

LARGE_BATCH: Final = 64
"""A revision with more events is condensed at once. So condensing a STEP of revisions later visits at most 1,024 events."""

Batch = tuple[Event, ...]
Item = Batch | KeyValue | list[KeyValue] | None
FindBefore = Callable[[KeyValue], KeyValue | None]


class EventHistory:
    """The changes of revisions `first` .. `last` (read only); empty if last == first - 1."""

    __slots__ = ("first", "last", "uncommitted", "_blocks", "_newest", "_start", "_size", "_replaced")

    def __init__(self, first: int) -> None:
        self.first = first
        self.last = first - 1
        self.uncommitted: list[KeyValue] = []
        """The records of the open transaction, which are in the index already. They will be revision last + 1."""
        self._size = BLOCK
        self._newest: list[Item] = []
        self._blocks: list[list[Item]] = [self._newest]
        self._replaced = GroupCompressor[
            KeyValue
        ]()  # compresses versions that are not the newest of their keys any more
        self._start = first  # the revision at the front of the first block, even if it has been dropped

    def is_newest(self, revision: int) -> bool:
        """Returns whether a read at this revision sees every change, including those of an open transaction."""
        # A revision above the history is that of the open transaction, which sees its own changes.
        return revision > self.last or (revision == self.last and not self.uncommitted)

    def append(self, batch: Batch) -> None:
        """Adds the events of revision last + 1, in the order in which they happened."""
        newest = self._newest
        newest.append(batch if len(batch) <= LARGE_BATCH else _condense(batch))
        self.last += 1
        if not len(newest) % STEP or len(newest) == self._size:
            self._condense_old_revisions(len(newest))

    def append_records(self, kvs: KeyValue | list[KeyValue]) -> None:
        """Adds a past or a large revision as its record, or a list of several. Events are created when a watcher needs them."""
        newest = self._newest
        newest.append(kvs)
        self.last += 1
        if not len(newest) % STEP or len(newest) == self._size:
            self._condense_old_revisions(len(newest))

    def _condense_old_revisions(self, count: int) -> None:
        """Condenses the revisions that are a block older than the newest ones. `count` is the newest block's length."""
        if len(self._blocks) > 1:
            block, begin = self._blocks[-2], (count - 1) // STEP * STEP
            pack = self._replaced.add
            block[begin:count] = [
                _condense(item, pack) if isinstance(item, tuple) else item for item in block[begin:count]
            ]
        if count == self._size:
            self._newest = []
            self._blocks.append(self._newest)

    def items(self, from_revision: int, limit: int) -> list[Item]:
        """Returns the stored changes of up to `limit` revisions, beginning with from_revision.

        from_revision must not be below `first`. The items belong to the history: do not change them. A compaction may later take
        records from the end of a list below the compacted revision.
        """
        limit = min(limit, self.last + 1 - from_revision)
        if limit <= 0:
            return []
        number, start = divmod(from_revision - self._start, self._size)
        items = self._blocks[number][start : start + limit]
        while len(items) < limit:
            number += 1
            items += self._blocks[number][: limit - len(items)]
        return items

    def sizes(self, from_revision: int, limit: int) -> list[int]:
        """Returns the number of records in each of up to `limit` revisions, beginning with from_revision."""
        sizes: list[int] = []
        for item in self.items(from_revision, limit):
            if isinstance(item, KeyValue):
                sizes.append(1)
            else:
                sizes.append(len(item or ()))
        return sizes

    def records(self, from_revision: int, limit: int) -> list[list[KeyValue]]:
        """Returns the changed records of up to `limit` revisions from `from_revision` on, in order. Do not modify them."""
        return [records_of(item) for item in self.items(from_revision, limit)]

    def drop_before(self, revision: int) -> None:
        """Drops all revisions below `revision`."""
        end = min(revision, self.last + 1)
        if end <= self.first:
            return
        size, blocks = self._size, self._blocks
        number, start = divmod(self.first - self._start, size)
        self.first = end
        end_number, stop = divmod(end - self._start, size)
        if end_number == 0:
            blocks[0][start:stop] = [None] * (stop - start)  # frees the records now, and the block when it is empty
            return
        blocks[end_number][:stop] = [None] * stop
        del blocks[:end_number]
        self._start += end_number * size

    def check_invariants(self) -> None:
        """Raises AssertionError if an invariant is broken. For tests."""
        assert sum(map(len, self._blocks)) == self.last + 1 - self._start
        assert self._newest is self._blocks[-1] and len(self._newest) < self._size
        assert all(len(block) == self._size for block in self._blocks[:-1])
        assert 0 <= self.first - self._start < self._size
        for revision, kvs in enumerate(self.records(self.first, self.last + 1 - self.first), self.first):
            assert kvs and all(kv.mod_revision == revision for kv in kvs)
        for block in self._blocks[:-2]:
            assert not any(isinstance(item, tuple) for item in block)


def records_of(item: Item) -> list[KeyValue]:
    if isinstance(item, KeyValue):
        return [item]
    if isinstance(item, list):
        return item
    return [event.kv for event in item or ()]


def events_of(item: Item, find_before: FindBefore) -> Batch:
    """Returns the events of a revision. `find_before` returns the version that precedes a stored version."""
    if isinstance(item, tuple):
        return item
    return tuple(Event(PUT if kv.version else DELETE, kv, find_before(kv), True) for kv in records_of(item))


def _condense(batch: Batch, pack: Callable[[KeyValue], None] | None = None) -> KeyValue | list[KeyValue]:
    """Reduces events to their records, and calls `pack` with each large version that was replaced."""
    for event in batch:
        replaced = event.on_dropped()
        if replaced is not None and pack is not None:
            pack(replaced)
    return batch[0].kv if len(batch) == 1 else [event.kv for event in batch]
