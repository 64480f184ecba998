"""Snapshots of the store: writing and reading them in steps, restoring, and detection of damage."""

from __future__ import annotations

import struct
import zlib

import pytest

from kvcluster.errors import CompactedError, CorruptSnapshotError
from kvcluster.mvcc import ChunkReader, SnapshotDecoder, Store, WireCache


def _store() -> Store:
    store = Store()
    for number in range(30):
        store.put(b"k%d" % (number % 7), b"value %d" % number, number % 3)
    txn = store.begin()
    txn.delete_range(b"k3", b"k5")
    txn.put(b"new", b"1")
    txn.commit()
    store.compact(20)
    store.compact_step(4)
    return store


def test_a_restored_store_has_the_old_revisions_and_events():
    store = _store()
    restored = Store.restore(store.snapshot())
    restored.check_invariants()
    for revision in range(20, store.revision + 1):
        assert restored.range(b"", b"\x00", revision=revision) == store.range(b"", b"\x00", revision=revision)
    for (revision, events), (restored_revision, restored_events) in zip(
        store.events(b"", b"\x00", 20), restored.events(b"", b"\x00", 20), strict=True
    ):
        assert revision == restored_revision
        assert [event.wire_with_prev(WireCache()) for event in events] == [
            event.wire_with_prev(WireCache()) for event in restored_events
        ]
    with pytest.raises(CompactedError):
        restored.range(b"k1", revision=19)
    assert restored.put(b"k1", b"next").kv == store.put(b"k1", b"next").kv


def test_an_empty_store_can_be_restored():
    restored = Store.restore(Store().snapshot())
    assert (restored.revision, restored.compacted_revision) == (1, -1)
    restored.put(b"a", b"")
    restored.check_invariants()


def test_loading_replaces_the_store_or_changes_nothing():
    store, other = _store(), Store()
    other.put(b"mine", b"")
    before = other.snapshot()
    with pytest.raises(CorruptSnapshotError):
        other.load(store.snapshot()[:-1])
    assert other.snapshot() == before
    other.load(store.snapshot())
    assert other.hash() == store.hash()


def test_finishing_a_compaction_leaves_the_replaced_content_to_later_steps():
    store = _store()
    store.load(Store().snapshot())
    store.finish_compaction()
    assert store.compact_step(1), "all old keys were freed at once"


@pytest.mark.parametrize("position", [0, 3, 4, 8, 12, 20, 28, 60, 200, -1])
def test_a_flipped_bit_is_detected(position: int):
    corrupt = bytearray(_store().snapshot())
    corrupt[position] ^= 0x40
    with pytest.raises(CorruptSnapshotError, match="snapshot"):
        Store.restore(bytes(corrupt))


@pytest.mark.parametrize("length", [0, 3, 19, 20, 21, 100])
def test_a_truncated_snapshot_is_rejected(length: int):
    with pytest.raises(CorruptSnapshotError):
        Store.restore(_store().snapshot()[:length])


def test_an_unknown_format_version_is_reported():
    snapshot = bytearray(_store().snapshot())
    snapshot[4] = 9
    with pytest.raises(CorruptSnapshotError, match="version 9; this release reads version 1"):
        Store.restore(bytes(snapshot))


@pytest.mark.parametrize(
    "body",
    [
        b"",
        struct.pack("<qqQQ", 5, -1, 0, 1),
        struct.pack("<qqQQ", 2, -1, 0, 1),
        struct.pack("<qqQQ", 1, -1, 3, 0),
        struct.pack("<qqQQI", 2, -1, 0, 1, 1) + struct.pack("<IIqqqq", 1, 0, 2, 9, 1, 0) + b"a",
        struct.pack("<qqQQI", 2, -1, 0, 1, 1) + struct.pack("<IIqqqq", 500, 0, 2, 2, 1, 0) + b"a",
        struct.pack("<qqQQ", 1, -1, 0, 0) + b"left over",
    ],
)
def test_invalid_data_with_a_valid_checksum_is_rejected(body: bytes):
    header = struct.pack("<4sHHIQ", b"kvms", 1, 0, zlib.crc32(body), len(body))
    with pytest.raises(CorruptSnapshotError):
        Store.restore(header + body)


@pytest.mark.parametrize("budget", [1, 3, 1000])
def test_writes_do_not_change_a_snapshot_that_is_being_written(budget: int):
    """Meanwhile keys are created, changed, deleted, created again and compacted."""
    store = _store()
    expected = store.snapshot()
    encoder = store.begin_snapshot()
    number = 0
    while encoder.step(budget):
        store.put(b"k%d" % (number % 9), b"later")
        store.put(b"a new one %d" % number, b"")
        txn = store.begin()
        txn.delete_range(b"k%d" % ((number + 2) % 9))
        txn.put(b"k%d" % ((number + 4) % 9), b"")
        txn.commit()
        store.compact(store.revision - 1)
        store.finish_compaction()
        assert store.freed_revision < store.compacted_revision, "the compaction has not waited for the snapshot"
        number += 1
    store.end_snapshot()
    assert b"".join(encoder.image.chunks()) == expected
    while store.compact_step():
        pass
    store.check_invariants()


def test_only_one_snapshot_can_be_written_at_a_time():
    store = _store()
    store.begin_snapshot()
    with pytest.raises(RuntimeError, match="is being written"):
        store.begin_snapshot()
    store.end_snapshot()
    store.begin_snapshot()


@pytest.mark.parametrize("size", [1, 7, 64, 10_000])
def test_a_snapshot_is_decoded_in_steps_from_chunks_of_any_size(size: int):
    store = _store()
    snapshot = store.snapshot()
    data = snapshot + b"behind"
    source = ChunkReader([data[at : at + size] for at in range(0, len(data), size)])
    source.begin_section(len(snapshot))
    decoder = SnapshotDecoder(source)
    steps = 1
    while decoder.step(3):
        steps += 1
    assert steps > 5 and not source.is_at_end()
    other = Store()
    for number in range(50):
        other.put(b"mine%d" % (number % 3), b"")
    other.adopt(decoder)
    assert other.snapshot() == snapshot
    assert other._old_state._indexes and other.compact_step(1)
    while other.compact_step(1):
        pass
    assert not other._old_state._indexes and not other._old_state._histories
    other.check_invariants()


def test_a_history_walk_finds_each_version_once_although_keys_change_meanwhile():
    store = Store(step_records=7)
    for number in range(200):
        store.put(b"%03d" % (number * 13 % 200), b"old")
    store.compact(150)
    walk = store.begin_history_walk()
    for number, _ in enumerate(walk.capture()):
        txn = store.begin()
        txn.put(b"%03d" % (number * 37 % 200), b"new")
        txn.delete_range(b"%03d" % (number * 11 % 200))
        txn.commit()
        store.compact(store.revision)
        store.compact_step()
    store.end_history_walk()
    assert [kv.mod_revision for kv in walk.versions()] == list(range(2, 202))


def test_reading_a_history_continues_if_a_snapshot_replaces_the_store():
    store = Store()
    for number in range(1000):
        store.put(b"%03d" % (number % 500), b"")
    store.compact(400)
    undisturbed, walk = store.begin_history_walk(), store.begin_history_walk()
    list(undisturbed.capture())
    store.end_history_walk()
    expected = list(undisturbed.versions())
    steps = walk.capture()
    next(steps)
    store.load(Store().snapshot())
    store.compact_step(10_000)
    list(steps)
    store.end_history_walk()
    store.finish_compaction()
    assert list(walk.versions()) == expected and len(expected) == 1000
    while store.compact_step():
        pass


def test_chunk_reader_reads_sections_across_chunks():
    source = ChunkReader([b"ab", b"", b"cdefg", b"hi"])
    source.begin_section(8)
    assert (source.read(1), source.read(4), source.remaining_bytes) == (b"a", b"bcde", 3)
    source.begin_checksum()
    assert (source.read(3), source.checksum()) == (b"fgh", zlib.crc32(b"fgh"))
    with pytest.raises(EOFError):
        source.read(1)
    source.begin_section(9)
    assert not source.is_at_end() and source.read(1) == b"i" and source.is_at_end()
    with pytest.raises(EOFError):
        source.read(1)
