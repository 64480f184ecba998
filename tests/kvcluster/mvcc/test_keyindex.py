"""The versions of one key. VERSIONS is the example in the docstring of kvcluster/mvcc/keyindex.py."""

from __future__ import annotations

import pytest

from kvcluster.mvcc import KeyValue
from kvcluster.mvcc.keyindex import as_list, count_superseded, newest_of, version_at, version_before

# put a=1 @2, put a=2 @4, delete a @6, put a=3 @9
VERSIONS = [
    KeyValue(b"a", b"1", 2, 2, 1),
    KeyValue(b"a", b"2", 2, 4, 2),
    KeyValue(b"a", b"", 0, 6, 0),
    KeyValue(b"a", b"3", 9, 9, 1),
]


@pytest.mark.parametrize(
    ("revision", "value"),
    [(1, None), (2, b"1"), (3, b"1"), (4, b"2"), (5, b"2"), (6, None), (8, None), (9, b"3"), (100, b"3")],
)
def test_version_at_returns_the_version_that_a_read_sees(revision: int, value: bytes | None):
    found = version_at(VERSIONS, revision)
    assert (found.value if found else None) == value


@pytest.mark.parametrize(
    ("compacted", "count"), [(1, 0), (2, 0), (3, 0), (4, 1), (5, 1), (6, 2), (7, 3), (8, 3), (9, 3), (50, 3)]
)
def test_superseded_counts_the_versions_that_a_compaction_frees(compacted: int, count: int):
    assert count_superseded(VERSIONS, compacted) == count


def test_the_last_change_within_a_revision_counts():
    """One transaction that changes a key twice leaves two versions with one mod_revision."""
    twice = [KeyValue(b"a", b"1", 2, 2, 1), KeyValue(b"a", b"2", 2, 2, 2)]
    seen = version_at(twice, 2)
    assert seen is twice[1]
    assert count_superseded(twice, 2) == 1
    assert version_before(twice, twice[1]) is twice[0] and version_before(twice, twice[0]) is None


def test_version_before_returns_the_previous_version():
    previous = [version_before(VERSIONS, kv) for kv in VERSIONS]
    assert previous == [None, VERSIONS[0], VERSIONS[1], None], "only the second and third version have a previous one"


def test_a_single_version_works_like_a_list_of_one():
    alone, tombstone = VERSIONS[0], VERSIONS[2]
    assert newest_of(alone) is alone and as_list(alone) == [alone]
    assert version_at(alone, 2) is alone and version_at(alone, 1) is None and version_at(tombstone, 9) is None
    assert count_superseded(alone, 9) == 0 and [count_superseded(tombstone, at) for at in (5, 6, 7)] == [0, 0, 1]
    assert version_before(alone, alone) is None
