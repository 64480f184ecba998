"""Operations on sets of nodes give the same results as those on lists."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from apiserver.scheduler.cache.node_sets import (
    NodeSet,
    add_nodes,
    add_up,
    find_best,
    nth_slot,
    partition_by_score,
    slots_of,
    split,
    union,
)
from apiserver.scheduler.runtime.plugin_results import PluginResults, ResultCache


def set_of(slots: list[int]) -> NodeSet:
    return sum(1 << slot for slot in slots)


def partition_of(values: tuple[int, ...]) -> dict[int, NodeSet]:
    partition: dict[int, NodeSet] = {}
    for slot, value in enumerate(values):
        add_nodes(partition, value, 1 << slot)
    return partition


@given(st.integers(0, 2**100), st.integers(1, 120))
def test_a_set_has_the_slots_of_its_bits(nodes: NodeSet, size: int):
    slots = [slot for slot in range(101) if nodes >> slot & 1]
    assert slots_of(nodes) == slots
    assert [nth_slot(nodes, number) for number in range(len(slots))] == slots
    assert union(split(nodes, size)) == sum(split(nodes, size)) == nodes
    assert all(batch.bit_count() <= size for batch in split(nodes, size))


@given(st.lists(st.tuples(*[st.integers(0, 4)] * 3), min_size=2, max_size=12))
def test_the_best_nodes_have_the_highest_sum(scores: list[tuple[int, ...]]):
    partitions = [partition_of(column) for column in zip(*scores, strict=True)]
    sums = tuple(sum(of_node) for of_node in scores)
    assert add_up(add_up(partitions[0], partitions[1]), partitions[2]) == partition_of(sums)
    slots = list(range(1, len(scores)))  # the node in slot 0 has scores too, but is not a candidate
    assert slots_of(find_best(set_of(slots), partitions)) == [slot for slot in slots if sums[slot] == max(sums[1:])]


@given(st.lists(st.none() | st.integers(0, 100), min_size=1, max_size=20))
def test_nodes_are_partitioned_by_score(scores: list[int | None]):
    scores.append(100)
    slots = [slot for slot, score in enumerate(scores) if score is not None]
    expected = {score: nodes for score, nodes in partition_of(tuple(scores)).items() if score is not None}
    assert partition_by_score(set_of(slots), [scores[slot] for slot in slots]) == expected


@pytest.mark.pure  # compiled code checks the type of the pod
@pytest.mark.parametrize(("entries", "kept"), [(101, 128), (5_000, 7), (50_000, 1)])
def test_the_cache_of_a_plugin_keeps_fewer_signatures_if_their_partitions_are_large(entries: int, kept: int):
    class Results(PluginResults):
        entries = 0

    cache = ResultCache(lambda pod: Results())
    sizes = []
    for signature in range(200):
        results = cache.get(signature, None)
        results.entries = entries  # results grow after the lookup
        assert cache.get(signature, None) is results
        sizes.append(len(cache))
    assert max(sizes) == kept
    assert min(sizes[kept:]) >= kept * 3 // 4, "a full cache drops a quarter"
