"""Views of the store, and the sorted keys that their cursors read."""

from __future__ import annotations

from random import Random

import pytest

from kvcluster.mvcc import Store
from kvcluster.mvcc.sorted_keys import SortedKeys
from kvcluster.steps import RECORD_COST, finish


@pytest.fixture
def store() -> Store:
    store = Store(step_records=10)
    for number in range(1000):
        store.put(b"k%03d" % number, b"")
    return store


def test_a_count_at_an_older_revision_visits_only_the_later_changes(store: Store) -> None:
    store.put(b"k-new", b"")
    store.put(b"k001", b"changed")
    assert finish(store.view().count(b"k", b"l", 1001)) == 1000
    assert sum(store.view().count(b"k", b"l", 1001)) == 2 * RECORD_COST


def test_a_count_of_few_keys_does_not_visit_a_long_history(store: Store) -> None:
    assert finish(store.view().count(b"k000", b"k005", 4)) == 3
    assert sum(store.view().count(b"k000", b"k005", 4)) < 10 * RECORD_COST


def test_a_view_outlives_the_snapshot_that_replaces_the_store(store: Store) -> None:
    with store.view() as view:
        cursor = view.cursor(b"k", b"l")
        store.load(Store().snapshot())
        store.finish_compaction()
        while not cursor.is_done:
            cursor.read()
        assert cursor.count == 1000 and store.is_held_back_by(view)
    assert store.compact_step(), "the old content is not freed"


@pytest.mark.parametrize("block_keys", [2, 3, 16])
def test_sorted_keys_behave_like_a_sorted_list(block_keys: int) -> None:
    random = Random(block_keys)
    candidates = [b"%02d" % number for number in range(100)]
    keys = SortedKeys(block_keys)
    model: set[bytes] = set()
    for _ in range(2000):
        key, end, limit = (
            random.choice(candidates),
            random.choice([None, random.choice(candidates)]),
            random.randrange(30),
        )
        in_range = [other for other in sorted(model) if key <= other and (end is None or other < end)]
        assert keys.between(key, end, limit) == in_range[:limit]
        assert keys.count_between(key, end) == len(in_range)
        action = random.choice(["add many", "remove many", "pop many", "toggle"])
        if action == "add many":
            new = set(random.sample(candidates, limit)) - model
            keys.add_sorted(sorted(new), sorted(new))
            model |= new
        elif action == "remove many":
            keys.remove_run(key, len(in_range[:limit]))
            model -= set(in_range[:limit])
        elif action == "pop many":
            share = random.choice([0.3, 0.9, 1])
            chosen = [other for other in in_range[:limit] if random.random() < share]
            assert keys.pop_sorted(chosen) == chosen
            model -= set(chosen)
        elif key in model:
            keys.remove(key)
            model.remove(key)
        else:
            keys.add(key, None)
            keys.replace(key, key)
            model.add(key)
        assert list(keys) == sorted(model) and len(keys) == len(model)
