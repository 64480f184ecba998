"""The history of changes, which watchers of old revisions read: dropping revisions, and condensing old blocks."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from kvcluster.mvcc import Batch, Store, history
from kvcluster.mvcc.history import BLOCK, EventHistory


def _batches(first: int, last: int) -> Iterator[Batch]:
    """Yields the events of these revisions, one put in each."""
    store = Store()
    for revision in range(2, last + 1):
        event = store.put(b"k", b"")
        if revision >= first:
            yield (event,)


@pytest.mark.parametrize("block", [1, 2, 7, 1000])
def test_dropping_old_revisions_keeps_the_others(monkeypatch: pytest.MonkeyPatch, block: int):
    monkeypatch.setattr(history, "BLOCK", block)
    changes = EventHistory(first=5)
    for batch in _batches(5, 60):
        changes.append(batch)
    for first in (5, 6, 20, 20, 41, 59, 60):
        changes.drop_before(first)
        changes.check_invariants()
        assert (changes.first, changes.last) == (first, 60)
        assert [kvs[0].mod_revision for kvs in changes.records(first, 3)] == list(range(first, min(first + 3, 61)))
        assert changes.items(61, 5) == []
    changes.drop_before(100)
    changes.check_invariants()
    assert (changes.first, changes.last) == (61, 60) and changes.items(61, 5) == []


def test_compacted_blocks_are_freed():
    """The size of the history depends on the revisions since the last compaction, not on all revisions so far."""
    store = Store()
    for number in range(6 * BLOCK):
        store.put(b"k%d" % (number % 9), b"").wire(store.wire_cache)
        if number % 50 == 49:
            store.compact(store.revision - 10)
            while store.compact_step(25):
                pass
    assert len(store._history._blocks) <= 2
    store.check_invariants()


def test_condensed_revisions_return_the_same_events(monkeypatch: pytest.MonkeyPatch):
    """Including prev_kv, also if one transaction changes a key twice, and none if the key is created."""
    monkeypatch.setattr(history, "BLOCK", 2)
    store = Store()
    committed = []
    for round in range(5):
        committed.append([store.put(b"a", b"%d" % round)])
        txn = store.begin()
        txn.put(b"b", b"1")
        txn.put(b"b", b"2")
        txn.delete_range(b"a")
        committed.append(txn.commit())
    wires = [[event.wire_with_prev(store.wire_cache) for event in events] for events in committed]
    batches = store.batches(2, 100)
    assert [[event.wire_with_prev(store.wire_cache) for event in batch] for batch in batches] == wires
    assert [[event.type for event in batch] for batch in batches] == [[e.type for e in events] for events in committed]
