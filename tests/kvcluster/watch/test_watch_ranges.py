"""The table that finds the groups of watchers for a key, compared with testing every group."""

from __future__ import annotations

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


@given(st.lists(st.tuples(RANGES, st.booleans()), max_size=14), st.lists(KEYS, max_size=8))
def test_find_returns_all_groups_that_want_the_key(steps: list[tuple[tuple[bytes, bytes], bool]], keys: list[bytes]):
    """Each step adds a group, and may remove the one in the middle of the list."""
    table, groups = GroupTable(), []
    for (key, range_end), remove in steps:
        group = WatcherGroup(key, range_end, False, False, False)
        table.add(group)
        groups.append(group)
        if remove:
            table.remove(groups.pop(len(groups) // 2))
        table.check_invariants(groups)
        for probe in [*keys, key, range_end, key + b"\x00"]:
            exact = [g for g in groups if _wants(g, probe) and not g.range_end]
            ranges = [g for g in groups if _wants(g, probe) and g.range_end]
            assert list(table.find(probe)) == exact + ranges


def test_the_example_in_the_docstring_of_ranges_py():
    table = GroupTable()
    one, two, three = (
        WatcherGroup(*ends, False, False, False) for ends in ((b"a", b"f"), (b"c", b"\x00"), (b"k", b"\x00"))
    )
    for group in (one, two, three):
        table.add(group)
    found = [tuple(table.find(key)) for key in (b"a", b"b", b"c", b"f", b"k", b"z")]
    assert found == [(one,), (one,), (one, two), (two,), (two, three), (two, three)]
