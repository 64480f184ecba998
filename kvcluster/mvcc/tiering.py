"""Moves records between the hot tier (KeyValue objects) and the cold tier (slabs), in steps.

            demote: an old revision has only created keys, and they have not changed since
    hot   ─────────────────────────────────────────────────────────────────────────────────▶   cold
          ◀─────────────────────────────────────────────────────────────────────────────────
            promote: the key is put or deleted (index.py), or its slab is dissolved

Only a live key with one version is cold, so versions, tombstones, rollback and compaction concern only hot keys. A read does not
promote a key. A small store has no cold keys (`TierLimits.min_keys`). Above that limit, only new keys lead to demotions. So the
work is spread over the writes that follow, and a store that has stopped growing does not demote keys only to promote them again.

The history refers to a slab for each of its revisions, even after a key of it was promoted. So a promoted record exists twice.
When half of a slab's keys have been promoted, the slab is *dissolved*: the rest are promoted too, and its memory is freed.

Clients cannot observe the tiers. Reads, events, hashes and `size_bytes` are the same for any placement of the records.
"""

from __future__ import annotations

from typing import Final

from kvcluster.mvcc.history import EventHistory, records_of
from kvcluster.mvcc.index import KeyIndex
from kvcluster.mvcc.keyindex import as_list
from kvcluster.mvcc.limits import TierLimits
from kvcluster.mvcc.records import KeyValue
from kvcluster.mvcc.slabs import Slab

DEMOTIONS_PER_NEW_KEY: Final = 1.25
"""The number of records in slabs that each key above `min_keys` allows.

Demotion pauses when it is reached. With 1, `min_keys` keys would stay hot forever. With 1.25, the hot keys shrink by one
for every four new keys, so a store can be nearly all cold at five times `min_keys`. A higher value gets there sooner, but the
puts until then pay for more demotions, at about 4 µs each (decision 0039).
"""


class Tiering:
    """The progress of demotion in one index and its history. Each revision is considered once, oldest first."""

    __slots__ = ("_index", "_history", "_limits", "_next_revision")

    def __init__(self, index: KeyIndex, history: EventHistory, limits: TierLimits) -> None:
        self._index = index
        self._history = history
        self._limits = limits
        self._next_revision = 0

    def step(self, compacted_revision: int) -> bool:
        """Dissolves or creates at most one slab. Returns whether there may be more to do."""
        index, history, limits = self._index, self._history, self._limits
        sparse = index.cold.sparse_slab()
        if sparse is not None:
            self._dissolve(sparse)
            index.cold.drop_sparse_slab()
            return True
        excess_keys = len(index.live) + index.cold.count - limits.min_keys
        if index.cold.slab_records >= DEMOTIONS_PER_NEW_KEY * excess_keys:
            return False
        first = max(self._next_revision, history.first, compacted_revision + 1)
        if first + limits.slab_records > history.last + 1 - limits.hot_revisions:
            return False
        self._next_revision = self._demote(first)
        return True

    def _demote(self, first: int) -> int:
        """Demotes what it can of the revisions from `first` on. Returns the first revision that it has not considered."""
        limits, can_demote = self._limits, self._index.can_demote
        records: list[KeyValue] = []
        following, visited = first, 0
        for slot in self._history.slots(first, limits.slab_records):
            following += 1
            if isinstance(slot, Slab):
                continue
            kvs = records_of(slot)
            if len(kvs) <= limits.slab_records and all(map(can_demote, kvs)):
                records += kvs
            visited += len(kvs)
            if visited >= limits.slab_records:
                break
        if len(records) >= limits.min_slab_records:
            slab = self._index.demote(records)
            for revision in slab.revisions:
                self._history.replace(revision, slab)
        return following

    def _dissolve(self, slab: Slab) -> None:
        """Promotes the keys of a slab, and replaces it in the history by their records."""
        index, history = self._index, self._history
        batches: dict[int, list[KeyValue]] = {}
        for position, revision in enumerate(slab.revisions):
            key = slab.key_at(position)
            index.promote(key)
            if revision >= history.first:  # not yet compacted, so the record is still the first version of its key
                batches.setdefault(revision, []).append(as_list(index.versions_of(key))[0])
        for revision, kvs in batches.items():
            history.replace(revision, kvs if len(kvs) > 1 else kvs[0])
