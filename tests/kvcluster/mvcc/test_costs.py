"""Costs of the store, counted in function calls, records and bytes: puts, reads, caches, compactions and snapshots."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from kvcluster.mvcc import KeyValue, Store, compaction, encode_pairs, records
from kvcluster.mvcc.history import BLOCK, LARGE_BATCH
from kvcluster.mvcc.index import KeyIndex
from kvcluster.mvcc.keyindex import as_list
from tests.helpers.call_counter import calls_of


def test_a_put_costs_at_most_six_calls():
    store = Store()
    store.put(b"a", b"1")
    assert len(calls_of(lambda: store.put(b"a", b"2"))) <= 6
    assert len(calls_of(lambda: store.put(b"new", b"2"))) <= 6


def test_a_get_does_not_visit_old_versions():
    store = Store()
    for number in range(500):
        store.put(b"a", b"%d" % number)
    assert len(calls_of(lambda: store.get(b"a"))) <= 3


@pytest.mark.parametrize("options", [{}, {"count_only": True}, {"limit": 3}])
def test_a_range_at_the_newest_revision_does_not_visit_old_versions(options: dict[str, Any]):
    """The number of calls does not depend on the number of versions, tombstones or keys within a step."""
    small, large = Store(), Store()
    for number in range(4):
        small.put(b"k%d" % number, b"")
    for number in range(300):
        large.put(b"k%d" % (number % 100), b"")
    txn = large.begin()
    txn.delete_range(b"k2", b"k3")
    txn.commit()
    large.compact(100)
    assert calls_of(lambda: large.range(b"k", b"l", **options)) == calls_of(lambda: small.range(b"k", b"l", **options))


def test_only_recent_events_keep_their_encoded_bytes():
    """For a watcher of old revisions events are encoded again, with the same bytes, and nothing stays cached."""
    store = Store()
    events = []
    for number in range(3 * BLOCK):
        event = store.put(b"k%d" % (number % 5), b"v%d" % number)
        event.wire_with_prev(store.wire_cache)
        events.append(event)
    kept = [event.kv._wire is not None for event in events]
    assert not any(kept[:BLOCK]) and all(kept[-BLOCK:])
    (again,) = store.batches(events[7].kv.mod_revision, 1)[0]
    assert again is not events[7] and again.kv is events[7].kv and again.prev is events[7].prev
    assert again.wire(store.wire_cache) == events[7].wire(store.wire_cache) and again.wire_with_prev(
        store.wire_cache
    ) == events[7].wire_with_prev(store.wire_cache)
    assert again.kv._wire is None and again.prev._wire is None


def test_a_read_caches_no_value_and_no_long_key():
    store = Store()
    short, long = store.put(b"k", b"v" * 200).kv, store.put(b"k" * 1000, b"").kv
    assert encode_pairs([short, long]) == encode_pairs([short, long])
    assert short._wire is None and len(short._head) < 20
    assert long._wire is None and long._head is None
    assert "encode_key_value" not in calls_of(lambda: encode_pairs([short]))


def test_keys_only_gives_the_same_bytes_from_the_cache_of_the_records():
    store = Store()
    kvs = [store.put(b"k" * size, b"value").kv for size in range(1, 200)]
    first = encode_pairs(kvs, keys_only=True)
    assert encode_pairs(kvs, keys_only=True) == first


def test_a_read_of_the_newest_revision_skips_deleted_keys_after_a_rollback():
    store = Store()
    for key in (b"a", b"b"):
        store.put(key, b"")
    txn = store.begin()
    txn.delete_range(b"a")
    txn.commit()
    txn = store.begin()
    txn.delete_range(b"b")
    txn.rollback()
    assert [kv.key for kv in store.range(b"a", b"z").kvs] == [b"b"]


def test_events_of_one_store_do_not_evict_the_encoded_bytes_of_another():
    """The stores of a process may run in different threads, so they must not share a cache."""
    quiet, busy = Store(), Store()
    value = bytes(1 << 20)
    event = quiet.put(b"k", value)
    cached = event.wire(quiet.wire_cache)
    for _ in range(records.WIRE_CACHE_BYTES // len(value) + 1):
        busy.put(b"k", value).wire(busy.wire_cache)
    assert event.wire(quiet.wire_cache) is cached


def test_encoded_bytes_of_large_events_count_toward_the_limit():
    store = Store()
    store.wire_cache.max_bytes = 100_000
    events = [store.put(b"k%d" % number, b"v" * records.SMALL_BYTES) for number in range(100)]
    wires = [event.wire(store.wire_cache) for event in events]
    kept = [owner._wire for event in events for owner in (event, event.kv) if owner._wire is not None]
    assert 0 < sum(map(len, kept)) <= 100_000
    assert [event.wire(store.wire_cache) for event in events] == wires


def test_a_key_with_one_version_is_stored_as_a_single_record():
    """Lists or copies of the key would take much memory with a million keys."""
    store = Store()
    for number in range(3 * BLOCK):
        store.put(b"k%d" % number, b"")
    assert isinstance(store._index.versions_of(b"k0"), KeyValue)
    assert store._history.items(2, 1) == [store.get(b"k0")]
    store.put(bytes(bytearray(b"k0")), b"again")
    first, second = store._index.versions_of(b"k0")
    assert first.key is second.key


def test_a_revision_with_many_events_stores_only_records():
    store = Store()
    for number in range(LARGE_BATCH + 1):
        store.put(b"k%d" % number, b"")
    txn = store.begin()
    txn.delete_range(b"k", b"l")
    events = txn.commit()
    assert store._history.items(store.revision, 1) == [[event.kv for event in events]]
    events[0].wire(store.wire_cache)
    assert events[0].kv._wire is None


def _count_versions(index: KeyIndex, key: bytes) -> int:
    return len(as_list(index.versions_of(key))) if key in index._table_of(key) else 0


class CutCounter:
    """Counts the keys that a compaction visits (`cuts`), and the versions that it frees."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.cuts = 0
        self.freed = 0
        compact_key = KeyIndex.compact_key

        def counting(index: KeyIndex, key: bytes, revision: int) -> None:
            before = _count_versions(index, key)
            compact_key(index, key, revision)
            self.cuts += 1
            self.freed += before - _count_versions(index, key)

        monkeypatch.setattr(KeyIndex, "compact_key", counting)

    def count(self, action: Callable[[], object]) -> tuple[int, int]:
        """Runs the action and returns its (cuts, freed versions)."""
        self.cuts = self.freed = 0
        action()
        return self.cuts, self.freed


@pytest.mark.pure
@pytest.mark.parametrize("keys", [1, 30, 3000])
def test_a_compaction_step_does_a_limited_amount_of_work(monkeypatch: pytest.MonkeyPatch, keys: int):
    """3000 versions of `keys` keys, then one transaction that deletes all keys and puts 2000 new ones."""
    store = Store()
    for number in range(3000):
        store.put(b"k%d" % (number % keys), b"")
    txn = store.begin()
    txn.delete_range(b"k", b"l")
    for number in range(2000):
        txn.put(b"again%d" % number, b"")
    txn.commit()
    store.put(b"last", b"")
    counter = CutCounter(monkeypatch)
    total_freed = 0
    for target in (1500, store.revision - 1, store.revision):
        store.compact(target)
        is_more = True
        while is_more:
            before = store._history.first
            results = []
            cuts, freed = counter.count(lambda results=results: results.append(store.compact_step(100)))
            is_more = results[0]
            total_freed += freed
            assert cuts <= 200 and freed <= 200 and store._history.first - before <= 100
    store.check_invariants()
    assert total_freed == 3000 + keys


@pytest.mark.pure
def test_a_compaction_does_not_look_up_keys_that_were_only_created(monkeypatch: pytest.MonkeyPatch):
    store = Store()
    for number in range(100):
        store.put(b"k%d" % number, b"")
    store.put(b"k7", b"changed")
    store.compact(store.revision)
    assert CutCounter(monkeypatch).count(store.finish_compaction) == (1, 1)


@pytest.mark.pure
def test_a_compaction_step_frees_a_limited_number_of_bytes(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(compaction, "MAX_STEP_BYTES", 1000)
    store = Store()
    for _ in range(50):
        store.put(b"k", b"v" * 400)
    store.compact(store.revision)
    assert store.compact_step(1000) and store._history.first == 5


@pytest.mark.pure
def test_a_compaction_step_frees_a_limited_number_of_deleted_bytes(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(compaction, "MAX_STEP_BYTES", 1000)
    store = Store()
    for number in range(50):
        store.put(b"k%d" % number, b"v" * 400)
    store.compact(store.revision)
    store.finish_compaction()
    txn = store.begin()
    txn.delete_range(b"k", b"l")
    txn.commit()
    store.put(b"last", b"")
    store.compact(store.revision)
    while store.has_garbage:
        before_bytes = store.size_bytes
        store.compact_step(1000)
        assert before_bytes - store.size_bytes < 2000
    assert store.size_bytes < 100
    store.check_invariants()


@pytest.mark.pure
def test_a_snapshot_step_encodes_a_limited_number_of_records():
    store = Store()
    for number in range(1000):
        store.put(b"k%d" % (number % 300), b"v" * (number % 7 * 100))
    store.compact(500)
    encoder = store.begin_snapshot()
    calls = []
    is_more = True
    while is_more:
        results = []
        calls.append(calls_of(lambda results=results: results.append(encoder.step(10))).count("encode_record"))
        is_more = results[0]
    assert max(calls) == 10 and sum(calls) >= 500
