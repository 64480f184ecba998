"""The cold tier: a store with tiny slabs and leaves behaves like one whose records are all hot, and costs less."""

from __future__ import annotations

import gc
import tracemalloc
from collections.abc import Callable
from contextlib import nullcontext
from itertools import product
from random import Random

import pytest

from kvcluster.errors import CorruptSnapshotError
from kvcluster.mvcc import (
    ChunkReader,
    Event,
    KeyValue,
    SnapshotDecoder,
    SnapshotEncoder,
    Store,
    TierLimits,
    WireCache,
    chunks,
    cold_index,
    history,
)
from kvcluster.mvcc.slabs import MAX_RECORD_BYTES
from kvcluster.steps import finish
from tests.helpers.call_counter import calls_of
from tests.helpers.repetitions import divide_seeds

ALL_HOT = TierLimits(min_keys=1 << 60)
ALL_COLD = TierLimits(min_keys=0, hot_revisions=0)


def _wires(events: list[Event] | tuple[Event, ...]) -> list[bytes]:
    return [event.wire_with_prev(WireCache()) for event in events]


def _decode(snapshot: bytes, limits: TierLimits, chunk_bytes: int, budget: int) -> SnapshotDecoder:
    source = ChunkReader([snapshot[at : at + chunk_bytes] for at in range(0, len(snapshot), chunk_bytes)])
    source.begin_section(len(snapshot))
    decoder = SnapshotDecoder(source, limits)
    while decoder.step(budget):
        pass
    return decoder


def _encode_in_steps(store: Store) -> list[bytes]:
    """Returns the chunks of a snapshot, which contains the store's slabs."""
    encoder = store.begin_snapshot()
    while encoder.step(10):
        pass
    store.end_snapshot()
    return list(encoder.image.chunks())


def _walk(store: Store, disturb: Callable[[], object] = lambda: None) -> list[tuple[int, KeyValue]]:
    """Returns all versions in revision order. `disturb` is called after each step of the capture."""
    walk = store.begin_history_walk()
    for _ in walk.capture():
        disturb()
    store.end_history_walk()
    return list(filter(None, walk.versions()))


def _filled(limits: TierLimits, count: int) -> Store:
    store = Store(limits)
    for number in range(count):
        store.put(b"key %012d" % number, b"%0256d" % number)
        store.tier_step()
    return store


class Twins:
    """Applies the same random operations to a store with a cold tier and to one without, and compares all results."""

    def __init__(self, seed: int) -> None:
        random = self.random = Random(seed)
        slab_records = random.choice([1, 4, 12])
        self.limits = TierLimits(
            min_keys=random.choice([0, 5]),
            hot_revisions=random.choice([0, 3]),
            slab_records=slab_records,
            min_slab_records=min(slab_records, random.choice([1, 1, 2])),
            leaf_keys=random.choice([1, 3, 16]),
        )
        self.key_count = random.choice([60, 400])
        self.tiered, self.hot = self.stores = Store(self.limits), Store(ALL_HOT)
        self.encoder: SnapshotEncoder | None = None
        self.expected_snapshot = b""

    def key(self) -> bytes:
        number = self.random.randrange(self.key_count)
        return b"%d" % (number // 2) + bytes(number % 2)

    def key_range(self) -> tuple[bytes, bytes]:
        key = self.key()
        return key, self.random.choice([b"", b"", key + b"\xff", key + b"\0", self.key(), b"\0"])

    def value(self) -> bytes:
        return self.random.randbytes(MAX_RECORD_BYTES if self.random.random() < 0.02 else self.random.randrange(9))

    def put(self) -> None:
        for _ in range(self.random.randint(1, 12)):
            arguments = self.key(), self.value(), self.random.randrange(2)
            assert _wires([self.tiered.put(*arguments)]) == _wires([self.hot.put(*arguments)])

    def transact(self) -> None:
        txns = tiered, hot = self.tiered.begin(), self.hot.begin()
        for _ in range(self.random.randint(1, 4)):
            key, value = self.key(), self.value()
            if self.random.random() < 0.7:
                assert tiered.put(key, value) == hot.put(key, value)
            else:
                range_end = self.random.choice([b"", key + b"\xff"])
                assert tiered.delete_range(key, range_end) == hot.delete_range(key, range_end)
        key_range = self.key_range()
        assert tiered.view.cursor(*key_range).read() == hot.view.cursor(*key_range).read()
        assert finish(tiered.view.count(*key_range)) == finish(hot.view.count(*key_range))
        if self.random.random() < 0.8:
            assert _wires(tiered.commit()) == _wires(hot.commit())
        for txn in txns:
            txn.rollback()

    def past_revision(self) -> int:
        return self.random.randint(max(self.hot.compacted_revision, 1), self.hot.revision)

    def read(self) -> None:
        key, range_end = self.key_range()
        options = {
            "revision": self.random.choice([0, self.past_revision()]),
            "limit": self.random.choice([0, 1, 7]),
            "count_only": self.random.random() < 0.2,
        }
        assert self.tiered.range(key, range_end, **options) == self.hot.range(key, range_end, **options)
        assert self.tiered.get(key) == self.hot.get(key)

    def read_history(self) -> None:
        first = self.past_revision()
        assert list(map(_wires, self.tiered.batches(first, 20))) == list(map(_wires, self.hot.batches(first, 20)))

    def compact(self) -> None:
        revision = self.past_revision()
        if revision > self.hot.compacted_revision:
            for store in self.stores:
                store.compact(revision)

    def work_in_background(self) -> None:
        self.tiered.compact_step(self.random.randint(1, 20))
        for _ in range(self.random.randrange(8)):
            self.tiered.tier_step()

    def write_snapshot(self) -> None:
        if self.encoder is None:
            self.encoder, self.expected_snapshot = self.tiered.begin_snapshot(), self.hot.snapshot()
        elif not self.encoder.step(self.random.randint(1, 150)):
            restored = Store.restore(b"".join(self.encoder.image.chunks()), self.random.choice([self.limits, ALL_HOT]))
            restored.check_invariants()
            assert restored.snapshot() == self.expected_snapshot
            self.tiered.end_snapshot()
            self.encoder = None

    def restore(self) -> None:
        self.tiered.end_snapshot()
        self.encoder = None
        chunk_bytes, budget = self.random.choice([40, 500, 1 << 20]), self.random.choice([0, 2, 50])
        snapshot = b"".join(_encode_in_steps(self.random.choice(self.stores)))
        self.tiered.adopt(_decode(snapshot, self.limits, chunk_bytes, budget))

    def compare_everything(self) -> None:
        self.tiered.check_invariants()
        assert self.tiered.snapshot() == self.hot.snapshot()
        assert (self.tiered.hash(), self.tiered.hash_at(0)) == (self.hot.hash(), self.hot.hash_at(0))
        assert _walk(self.tiered, self.tiered.tier_step) == _walk(self.hot)


@pytest.mark.parametrize("seed", divide_seeds(test=2, ci=8, total=200))
def test_clients_cannot_observe_the_tiers(monkeypatch: pytest.MonkeyPatch, seed: int):
    monkeypatch.setattr(history, "BLOCK", 5)
    twins = Twins(seed)
    weights = {
        twins.put: 15, twins.transact: 15, twins.read: 40, twins.read_history: 5, twins.compact: 2,
        twins.work_in_background: 30, twins.write_snapshot: 10, twins.restore: 2, twins.compare_everything: 2,
    }  # fmt: skip
    max_cold_count = 0
    for operation in twins.random.choices(list(weights), list(weights.values()), k=400):
        operation()
        max_cold_count = max(max_cold_count, twins.tiered.cold_count)
    twins.compare_everything()
    twins.tiered.end_snapshot()
    for store in twins.stores:
        store.finish_compaction()
    assert twins.tiered.size_bytes == twins.hot.size_bytes
    assert max_cold_count and not twins.hot.cold_count


def test_a_small_store_has_no_cold_keys():
    limits = TierLimits(min_keys=1000, hot_revisions=0)
    store = _filled(limits, 1000)
    assert store.cold_count == Store.restore(store.snapshot(), limits).cold_count == 0


def test_a_cold_key_takes_less_than_40_bytes_besides_its_key_and_value():
    tracemalloc.start()
    try:
        store = _filled(ALL_COLD, 5120)
        used_bytes = tracemalloc.get_traced_memory()[0]
    finally:
        tracemalloc.stop()
    assert store.cold_count == 5120
    assert used_bytes / 5120 < 16 + 256 + 40


def test_a_step_demotes_one_slab():
    store = Store(ALL_COLD)
    for number in range(100):
        txn = store.begin()
        for other in range(number % 3 * 50 + 1):
            txn.put(b"%d/%d" % (number, other), b"")
        txn.commit()
    for number in range(ALL_COLD.slab_records):
        store.put(b"%d" % number, b"")
    assert store.tier_step() and ALL_COLD.slab_records <= store.cold_count < 2 * ALL_COLD.slab_records


@pytest.mark.pure
@pytest.mark.parametrize("is_compacted", [False, True])
def test_a_snapshot_is_written_and_loaded_without_work_for_each_cold_key(is_compacted: bool):
    store = Store(ALL_COLD)
    for number in Random(1).sample(range(5120), 5120):
        store.put(b"key %012d" % number, b"value")
        store.tier_step()
    if is_compacted:
        store.compact(store.revision)
    restored = Store(ALL_COLD)
    calls = calls_of(lambda: restored.adopt(_decode(b"".join(_encode_in_steps(store)), ALL_COLD, 1 << 20, 0)))
    assert len(calls) < 5120 // 2
    assert restored.cold_count == 5120 and restored.snapshot() == store.snapshot()


@pytest.mark.parametrize("is_compacted", [False, True])
def test_the_keys_of_a_large_snapshot_without_slabs_become_cold_while_it_is_loaded(is_compacted: bool):
    store = _filled(ALL_HOT, 1200)
    if is_compacted:
        store.compact(store.revision)
    restored = Store.restore(store.snapshot(), ALL_COLD)
    assert restored.cold_count == 1024 and restored.snapshot() == store.snapshot()


def test_a_store_without_slabs_writes_version_1():
    store = _filled(ALL_COLD, 100)
    assert b"".join(_encode_in_steps(store)) == store.snapshot()


def test_every_corrupt_byte_of_a_snapshot_with_slabs_is_detected():
    limits = TierLimits(min_keys=0, hot_revisions=0, slab_records=3, min_slab_records=1, leaf_keys=2)
    store = Store(limits)
    for number in (5, 1, 3, 3, 2, 9, 8, 7, 4, 1, 9):
        store.put(b"%d" % number, b"value", lease=number // 8)
        store.tier_step()
    store.compact(4)
    snapshot = b"".join(_encode_in_steps(store))
    assert store.cold_count and Store.restore(snapshot, limits).hash() == store.hash()
    reserved = (6, 7)
    for position, flipped in product(range(len(snapshot)), (0x01, 0x80)):
        corrupt = bytearray(snapshot)
        corrupt[position] ^= flipped
        with nullcontext() if position in reserved else pytest.raises(CorruptSnapshotError):
            Store.restore(bytes(corrupt), limits)


def test_a_corrupt_leaf_size_is_detected_if_base_records_are_added_to_the_leaves():
    store = _filled(ALL_COLD._replace(slab_records=4, min_slab_records=1), 6)
    for number in range(5):
        store.put(b"other %d" % number, b"hot")
    store.compact(store.revision)
    snapshot = b"".join(_encode_in_steps(store))
    corrupt = snapshot[:52] + bytes(4) + snapshot[56:]  # the first field of the cold section
    with pytest.raises(CorruptSnapshotError):
        Store.restore(corrupt, store.limits)


def test_a_member_with_smaller_leaves_loads_a_snapshot():
    store = _filled(ALL_COLD, 512)
    restored = Store.restore(b"".join(_encode_in_steps(store)), ALL_COLD._replace(leaf_keys=2))
    restored.check_invariants()
    assert restored.snapshot() == store.snapshot()


def test_a_cold_base_record_keeps_the_version_of_a_key_that_one_transaction_put_twice():
    store = Store(ALL_HOT)
    txn = store.begin()
    txn.put(b"key", b"first")
    txn.put(b"key", b"second")
    txn.commit()
    store.put(b"other", b"")
    store.compact(store.revision)
    restored = Store.restore(store.snapshot(), ALL_COLD._replace(slab_records=1))
    assert restored.cold_count == 1 and restored.get(b"key") == store.get(b"key")


def test_a_cold_key_that_was_read_stays_deleted_after_a_compaction():
    store, key = _filled(ALL_COLD, 512), b"key %012d" % 7
    assert store.get(key) is not None
    txn = store.begin()
    txn.delete_range(key, b"")
    txn.commit()
    store.put(b"other", b"")
    store.compact(store.revision)
    store.finish_compaction()
    assert store.get(key) is None


def test_a_snapshot_shares_the_bytes_of_slabs():
    store = _filled(ALL_COLD, 2048)
    first, second = _encode_in_steps(store), _encode_in_steps(store)
    shared = [chunk for chunk, other in zip(first, second, strict=True) if chunk is other]
    assert sum(map(len, shared)) == 2048 * (16 + 256)
    assert store.snapshot_cost_bytes() < store.size_bytes // 16


def test_a_loaded_store_shares_the_bytes_of_a_large_chunk():
    snapshot = b"".join(_encode_in_steps(_filled(ALL_COLD._replace(slab_records=64), 2048)))
    tracemalloc.start()
    try:
        restored = Store.restore(snapshot, ALL_COLD)
        used_bytes = tracemalloc.get_traced_memory()[0]
    finally:
        tracemalloc.stop()
    assert restored.cold_count == 2048 and used_bytes < len(snapshot) // 4


def _memory_per_snapshot_byte(store: Store, chunk_bytes: int) -> float:
    """Loads a snapshot of the store from chunks, and returns the memory that stays in use, relative to its size."""
    pieces = _encode_in_steps(store)
    restored = Store(store.limits)
    tracemalloc.start()
    try:
        restored.adopt(_decode(b"".join(pieces), store.limits, chunk_bytes, 0))
        gc.collect()
        return tracemalloc.get_traced_memory()[0] / sum(map(len, pieces))
    finally:
        tracemalloc.stop()


@pytest.mark.usefixtures("small_heap")
def test_a_loaded_store_keeps_slabs_of_different_sizes_in_memory_once():
    store = Store(ALL_COLD._replace(slab_records=16))
    for number in range(1024):
        store.put(b"key %012d" % number, bytes(3000 if number // 16 % 4 else 100))
        store.tier_step()
    assert _memory_per_snapshot_byte(store, 512 << 10) < 1.3


@pytest.mark.pure
@pytest.mark.usefixtures("small_heap")
def test_slabs_do_not_keep_a_whole_snapshot_from_the_leader_in_memory(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(chunks, "MAX_SHARED_CHUNK_BYTES", 1 << 20)
    store = _filled(ALL_COLD._replace(slab_records=16), 16)
    for number in range(20):
        store.put(b"large %d" % number, bytes(100_000))
    assert store.cold_count and _memory_per_snapshot_byte(store, 4 << 20) < 1.3


def test_slabs_are_freed_when_their_keys_have_changed():
    store = _filled(ALL_COLD, 1024)
    for number in range(0, 1024, 2):
        store.put(b"key %012d" % number, b"new")
    while store.tier_step():
        pass
    assert store.cold_count == store._index.cold.slab_bytes == 0
    store.check_invariants()


def test_cold_keys_stay_cold_when_they_are_read_or_compacted():
    store = _filled(ALL_COLD, 1024)
    store.compact(store.revision)
    store.finish_compaction()
    assert len(store.range(b"", b"\0").kvs) == store.cold_count == 1024


@pytest.mark.pure
def test_the_cache_of_decoded_records_is_limited(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(cold_index, "CACHE_BYTES", 10_000)
    store = _filled(ALL_COLD, 512)
    assert store.get(b"key %012d" % 7) is store.get(b"key %012d" % 7)
    assert len(store.range(b"", b"\0").kvs) == 512
    assert len(store._index.cold._cache) < 20


def test_a_store_that_outgrows_the_limit_demotes_its_first_keys_gradually():
    store = Store(TierLimits(min_keys=100, hot_revisions=0, slab_records=10, min_slab_records=1))
    cold_counts = {}
    for count in range(1, 501):
        store.put(b"key-%03d" % count, b"value")
        while store.tier_step():
            pass
        cold_counts[count] = store.cold_count
    assert [cold_counts[count] for count in (100, 130, 300, 500)] == [0, 40, 250, 500]


def test_a_store_that_has_stopped_growing_demotes_no_more_keys():
    store = _filled(TierLimits(min_keys=100, hot_revisions=0, slab_records=10, min_slab_records=1), 140)
    assert store.cold_count == 50
    for number in range(0, 140, 10):
        store.put(b"key %012d" % number, b"new")
        store.tier_step()
    assert store.cold_count == 45


def test_a_history_walk_finds_each_key_once_although_keys_are_promoted_meanwhile():
    store = _filled(ALL_COLD._replace(slab_records=16), 200)
    store.compact(150)
    numbers = iter(range(0, 100_000, 37))

    def disturb() -> None:
        store.put(b"key %012d" % (next(numbers) % 200), b"new")
        store.tier_step()
        store.compact(store.revision)
        store.compact_step()

    assert [kv.mod_revision for _, kv in _walk(store, disturb)] == list(range(2, 202))


def test_a_history_walk_contains_no_later_revision_although_keys_could_be_demoted_meanwhile():
    """A new slab could have revisions from before and after the start of the walk."""
    store = Store(ALL_COLD._replace(slab_records=16, min_slab_records=1))

    def disturb() -> None:
        store.put(b"key %012d" % store.revision, b"")
        store.tier_step()

    for _ in range(20):
        store.put(b"key %012d" % store.revision, b"")
    assert [kv.mod_revision for _, kv in _walk(store, disturb)] == list(range(2, 22))
