"""The multi-version store: revisions, ranges, transactions, compaction, events, backups and hashes."""

from __future__ import annotations

import pytest

from kvcluster.errors import CompactedError, FutureRevisionError
from kvcluster.mvcc import DELETE, PUT, KeyValue, Store, encode_versions

ALL = (b"", b"\x00")


def _fields(kv: KeyValue | None) -> tuple[bytes, bytes, int, int, int, int] | None:
    return kv and (kv.key, kv.value, kv.create_revision, kv.mod_revision, kv.version, kv.lease)


def _keys(store: Store, key: bytes, range_end: bytes = b"", **options: int) -> list[bytes]:
    return [kv.key for kv in store.range(key, range_end, **options).kvs]


def _filled(*keys: bytes) -> Store:
    store = Store()
    for key in keys:
        store.put(key, b"v-" + key)
    return store


# -- revisions --------------------------------------------------------------------------------------------------------


def test_an_empty_store_has_revision_1():
    store = Store()
    assert (store.revision, store.compacted_revision) == (1, -1)
    assert store.range(*ALL) == ([], 0, 1, False)
    assert store.get(b"a") is None
    store.check_invariants()


def test_every_put_creates_a_revision():
    store = Store()
    store.put(b"a", b"1", 7)
    assert _fields(store.get(b"a")) == (b"a", b"1", 2, 2, 1, 7)
    event = store.put(b"a", b"1")
    assert _fields(store.get(b"a")) == (b"a", b"1", 2, 3, 2, 0), (
        "the put must replace the lease and keep create_revision"
    )
    assert event.type == PUT and event.prev is not None and event.prev.lease == 7
    assert store.revision == 3


def test_a_key_created_again_after_a_delete_starts_at_version_1():
    store = _filled(b"a")
    txn = store.begin()
    assert [kv.key for kv in txn.delete_range(b"a")] == [b"a"]
    (event,) = txn.commit()
    assert event.type == DELETE and _fields(event.kv) == (b"a", b"", 0, 3, 0, 0)
    assert event.prev is not None and event.prev.mod_revision == 2
    created = store.put(b"a", b"again")
    assert _fields(created.kv) == (b"a", b"again", 4, 4, 1, 0)
    assert created.prev is None, "the event of a created key has a previous version"


def test_deleting_missing_keys_creates_no_revision():
    store = _filled(b"a")
    txn = store.begin()
    assert txn.delete_range(b"b", b"z") == []
    assert txn.revision == 2
    assert txn.commit() == []
    assert store.revision == 2


# -- ranges -----------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("key", "range_end", "expected"),
    [
        (b"b", b"", [b"b"]),
        (b"bb", b"", []),
        (b"a", b"c", [b"a", b"b"]),
        (b"b", b"\x00", [b"b", b"c", b"d"]),
        (b"", b"\x00", [b"a", b"b", b"c", b"d"]),
        (b"c", b"a", []),
        (b"c", b"c", []),
        (b"a", b"\xff", [b"a", b"b", b"c", b"d"]),
    ],
)
def test_ranges_include_the_key_and_exclude_the_end(key: bytes, range_end: bytes, expected: list[bytes]):
    store = _filled(b"a", b"b", b"c", b"d")
    assert _keys(store, key, range_end) == expected
    assert _keys(store, key, range_end, revision=store.revision) == expected
    store.put(b"later", b"")
    assert _keys(store, key, range_end, revision=store.revision - 1) == expected
    assert store.range(key, range_end, revision=store.revision - 1, count_only=True).count == len(expected)


def test_a_limit_reduces_the_keys_but_not_the_count():
    store = _filled(b"a", b"b", b"c")
    for revision in (0, store.revision):
        result = store.range(*ALL, limit=2, revision=revision)
        assert ([kv.key for kv in result.kvs], result.count, result.more) == ([b"a", b"b"], 3, True)
    assert store.range(*ALL, limit=3).more is False
    assert store.range(*ALL, limit=-1).more is False
    assert store.range(*ALL, limit=1, count_only=True) == ([], 3, 4, False)
    store.put(b"d", b"")
    past = store.range(*ALL, limit=2, revision=4)
    assert ([kv.key for kv in past.kvs], past.count, past.more) == ([b"a", b"b"], 3, True)


def test_count_ignores_deleted_keys():
    store = _filled(b"a", b"b", b"c")
    store_txn = store.begin()
    store_txn.delete_range(b"b")
    store_txn.commit()
    assert store.range(*ALL, count_only=True).count == 2
    assert store.range(*ALL, count_only=True, revision=4).count == 3


def test_reads_at_an_old_revision():
    """The response has the store's newest revision, not the one that was read."""
    store = Store()
    store.put(b"a", b"1")
    store.put(b"a", b"2")
    result = store.range(b"a", revision=2)
    assert result.kvs[0].value == b"1" and result.revision == 3
    assert store.range(b"a", revision=-5).kvs[0].value == b"2", "a negative revision must mean the newest one"
    with pytest.raises(FutureRevisionError, match="^etcdserver: mvcc: required revision is a future revision$"):
        store.range(b"a", revision=4)


# -- transactions -----------------------------------------------------------------------------------------------------


def test_a_transaction_gets_one_revision_with_its_events_in_order():
    store = _filled(b"a", b"b")
    txn = store.begin()
    txn.put(b"z", b"1")
    txn.delete_range(b"a", b"c")
    txn.put(b"y", b"2", 5)
    events = txn.commit()
    assert [(event.type, event.kv.key) for event in events] == [
        (PUT, b"z"),
        (DELETE, b"a"),
        (DELETE, b"b"),
        (PUT, b"y"),
    ]
    assert {event.kv.mod_revision for event in events} == {4} and store.revision == 4
    store.check_invariants()


def test_a_transaction_sees_its_own_writes():
    store = _filled(b"a")
    txn = store.begin()
    assert txn.revision == 2
    txn.put(b"b", b"new")
    assert [kv.key for kv in txn.view.cursor(*ALL).read()] == [b"a", b"b"]
    assert txn.revision == 3
    assert txn.get(b"b") is not None
    assert [kv.key for kv in txn.view.cursor(*ALL, revision=2).read()] == [b"a"], (
        "a read at an older revision sees the writes of the transaction"
    )
    with pytest.raises(FutureRevisionError):
        store.range(*ALL, revision=3)
    assert store.get(b"b") is None
    txn.commit()


def test_rollback_undoes_everything():
    store = _filled(b"a", b"b")
    before = store.snapshot()
    txn = store.begin()
    txn.put(b"a", b"2")
    txn.delete_range(b"", b"\x00")
    txn.put(b"b", b"back")
    txn.put(b"new", b"")
    txn.rollback()
    assert store.snapshot() == before and store.revision == 3
    store.check_invariants()
    store.put(b"c", b"")
    assert store.revision == 4


def test_only_one_transaction_can_be_open():
    store = Store()
    txn = store.begin()
    for forbidden in (store.begin, lambda: store.put(b"a", b""), store.snapshot):
        with pytest.raises(RuntimeError, match="open"):
            forbidden()
    txn.commit()
    with pytest.raises(RuntimeError, match="ended"):
        txn.put(b"a", b"")
    txn.rollback()
    store.put(b"a", b"")


# -- compaction -------------------------------------------------------------------------------------------------------


def test_revisions_below_the_compacted_one_cannot_be_read():
    store = Store()
    for value in (b"1", b"2", b"3"):
        store.put(b"a", value)
    store.compact(3)
    assert store.range(b"a", revision=3).kvs[0].value == b"2", "the compacted revision itself cannot be read"
    with pytest.raises(CompactedError, match="^etcdserver: mvcc: required revision has been compacted$") as caught:
        store.range(b"a", revision=2)
    assert caught.value.compact_revision == 3
    for revision in (3, 2, 0, -7):
        with pytest.raises(CompactedError):
            store.compact(revision)
    with pytest.raises(FutureRevisionError):
        store.compact(5)
    store.compact(4)


def test_compaction_at_revision_0_works_once():
    store = Store()
    store.compact(0)
    with pytest.raises(CompactedError):
        store.compact(0)
    assert store.compact_step() is False
    store.compact(1)
    store.check_invariants()


def test_a_tombstone_at_the_compacted_revision_is_kept():
    """So that a watch that starts there still sees the delete (etcd 3.4.34, 3.5.16)."""
    store = _filled(b"a")
    txn = store.begin()
    txn.delete_range(b"a")
    txn.commit()
    store.compact(3)
    while store.compact_step():
        pass
    ((revision, (event,)),) = store.events(b"a", b"", 3)
    assert (revision, event.type, event.kv.key) == (3, DELETE, b"a")
    assert event.prev is None, "the event has a version from before the compacted revision"
    store.put(b"b", b"")
    store.compact(4)
    assert store.compact_step() is False
    only_b = Store()
    only_b.put(b"b", b"")
    assert store.size_bytes == only_b.size_bytes, "the next compaction has kept the tombstone"
    store.check_invariants()


def test_physical_compaction_frees_versions_in_steps():
    store = Store()
    for number in range(100):
        store.put(b"a", b"%d" % number)
    full_bytes = store.size_bytes
    store.compact(100)
    sizes = [store.size_bytes]
    while store.compact_step(30):
        sizes.append(store.size_bytes)
        store.check_invariants()
    assert sizes[0] == full_bytes and sizes == sorted(sizes, reverse=True) and len(sizes) == 4
    store.check_invariants()
    with pytest.raises(ValueError, match="at least 1"):
        store.compact_step(0)


def test_a_compaction_can_start_before_the_last_one_has_finished():
    store = Store()
    for number in range(50):
        store.put(b"k%d" % (number % 3), b"")
    store.compact(20)
    store.compact_step(5)
    store.compact(40)
    while store.compact_step(7):
        store.check_invariants()
    assert [revision for revision, _ in store.events(b"", b"\x00", 40)] == list(range(40, 52))


# -- history ----------------------------------------------------------------------------------------------------------


def test_events_returns_the_revisions_that_changed_a_range():
    store = _filled(b"a", b"b", b"a", b"c", b"a")
    assert [revision for revision, _ in store.events(b"a", b"", 0)] == [2, 4, 6]
    assert [revision for revision, _ in store.events(b"a", b"c", 3, 4)] == [3, 4]
    assert [revision for revision, _ in store.events(b"", b"\x00", 2, 0, 2)] == [2, 3]
    assert store.events(b"a", b"", 7) == []
    store.compact(4)
    with pytest.raises(CompactedError):
        store.events(b"a", b"", 3)
    assert [revision for revision, _ in store.events(b"a", b"", 4)] == [4, 6]


def test_batches_returns_a_limited_number_of_revisions():
    store = _filled(b"a", b"b", b"c")
    assert [batch[0].kv.mod_revision for batch in store.batches(3, 10)] == [3, 4]
    assert [batch[0].kv.mod_revision for batch in store.batches(1, 2)] == [2]
    assert store.batches(5, 3) == []


# -- restoring from the versions of a backup --------------------------------------------------------------------------


def _version(key: bytes, revision: int, version: int = 1) -> KeyValue:
    return KeyValue(key, b"v" if version else b"", revision if version else 0, revision, version)


def test_a_bump_of_the_revision_keeps_the_key_of_one_zero_byte():
    store = Store.restore(encode_versions([_version(b"\0", 2)], -1, 100))
    assert [kv.key for kv in store.range(b"\0", b"\0").kvs] == [b"\0"]


def test_a_store_can_be_restored_from_versions():
    versions = [_version(b"a", 2), _version(b"b", 3), _version(b"c", 3), _version(b"a", 4, 0), _version(b"b", 5, 2)]
    store = Store.restore(encode_versions(versions, -1))
    assert (store.revision, store.compacted_revision) == (5, -1)
    assert [kv.key for kv in store.range(b"a", b"d", revision=3).kvs] == [b"a", b"b", b"c"]
    assert [kv.key for kv in store.range(b"a", b"d").kvs] == [b"b", b"c"]
    assert Store.restore(encode_versions([], -1)).snapshot() == Store().snapshot()


def test_revisions_missing_in_a_backup_count_as_compacted():
    """etcd skips revisions if it restores with --bump-revision, and old versions of etcd drop the newest revision's tombstone."""
    store = Store.restore(encode_versions([_version(b"a", 2), _version(b"b", 1000), _version(b"a", 1001, 2)], -1))
    assert (store.revision, store.compacted_revision) == (1001, 1000)
    assert [kv.mod_revision for kv in store.range(b"a", b"d", revision=1000).kvs] == [2, 1000]
    store = Store.restore(encode_versions([_version(b"a", 2)], 7))
    assert (store.revision, store.compacted_revision, store.range(b"", b"\0").count) == (7, 7, 1)
    assert store.put(b"a", b"").kv.version == 2


@pytest.mark.parametrize("bump", [1, 1_000_000_000])
def test_a_bumped_revision_is_compacted(bump: int):
    store = Store.restore(encode_versions([_version(b"a", 2), _version(b"b", 3), _version(b"b", 4, 0)], -1, bump))
    assert (store.revision, store.compacted_revision) == (4 + bump, 4 + bump)
    assert [(kv.key, kv.mod_revision) for kv in store.range(b"a", b"d").kvs] == [(b"a", 2)]
    store.check_invariants()


# -- hash -------------------------------------------------------------------------------------------------------------


def test_hash_depends_only_on_the_visible_state():
    store, other = _filled(b"a", b"b", b"a"), _filled(b"a", b"b", b"a")
    assert store.hash() == other.hash() and store.hash_at(3) == other.hash_at(3) != store.hash_at(0)
    store.compact(3)
    other.compact(3)
    while store.compact_step(1):
        pass
    assert store.hash() == other.hash() == Store.restore(store.snapshot()).hash()
    assert store.snapshot() == other.snapshot()
    with pytest.raises(CompactedError):
        store.hash_at(2)
    with pytest.raises(FutureRevisionError):
        store.hash_at(5)
    other.put(b"a", b"x")
    store.put(b"a", b"y")
    assert store.hash() != other.hash() and store.hash_at(4) == other.hash_at(4)


def test_hashes_are_those_of_release_0_1():
    """Members of different releases compare their hashes while a cluster is upgraded."""
    store = Store(step_records=7)
    for number in range(300):
        store.put(b"k%d" % (number * 7 % 100), b"v" * number**2, lease=number % 3 - 1)
    txn = store.begin()
    txn.delete_range(b"k1", b"k3")
    txn.commit()
    store.compact(250)
    assert (store.hash(), store.hash_at(0), store.hash_at(260)) == (4029871216, 996710366, 3394158676)
