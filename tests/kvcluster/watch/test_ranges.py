"""The table that finds the groups of watchers for a key, compared with testing every group."""

from __future__ import annotations

from random import Random

from hypothesis import given
from hypothesis import strategies as st

from kvcluster.watch import WatcherGroup
from kvcluster.watch.ranges import GroupTable

KEYS = st.binary(max_size=2) | st.sampled_from([b"a", b"b", b"c", b"d"])
RANGES = st.tuples(KEYS, st.just(b"") | st.just(b"\x00") | KEYS).filter(
    lambda key_range: not key_range[1] or key_range[1] == b"\x00" or key_range[0] < key_range[1]
)


def _wants(group: WatcherGroup, key: bytes) -> bool:
    if not group.range_end:
        return key == group.key
    return key >= group.key and (group.range_end == b"\x00" or key < group.range_end)


@given(st.lists(RANGES, min_size=20, max_size=50, unique=True), st.lists(KEYS, max_size=8), st.randoms())
def test_find_returns_all_groups_that_want_the_key(
    ranges: list[tuple[bytes, bytes]], keys: list[bytes], random: Random
):
    """The tree grows to several levels, while some groups are removed, and then shrinks to nothing."""
    table, groups = GroupTable(max_node_entries=3), []
    while ranges or groups:
        if ranges and (not groups or random.random() < 0.8):
            group = table.get_or_create((*ranges.pop(), False, False, False, False))
            assert table.get_or_create(group.identity) is group
            groups.append(group)
        else:
            group = groups.pop(random.randrange(len(groups)))
            table.remove(group)
        table.check_invariants(groups)
        for probe in [*keys, group.key, group.range_end, group.key + b"\x00"]:
            exact = [g for g in groups if _wants(g, probe) and not g.range_end]
            covering = [g for g in groups if _wants(g, probe) and g.range_end]
            assert list(table.find(probe)) == exact + sorted(covering, key=lambda g: g.identity)


def test_the_example_in_the_docstring_of_ranges_py():
    table = GroupTable()
    one, two, three = (
        table.get_or_create((*ends, False, False, False, False))
        for ends in ((b"a", b"f"), (b"c", b"\x00"), (b"k", b"\x00"))
    )
    found = [tuple(table.find(key)) for key in (b"a", b"b", b"c", b"f", b"k", b"z")]
    assert found == [(one,), (one,), (one, two), (two,), (two, three), (two, three)]
