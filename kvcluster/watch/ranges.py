"""Finds the watcher groups that match a key: single keys in a dict, ranges in a table of segments.

The ends of all watched ranges divide the key space into segments; all keys of a segment match the same groups. So a
look-up is one binary search, whatever the number of ranges. Three ranges and their table:

    a-------------f          bounds   b"a"   b"c"     b"f"   b"k"
        c-----------------   cover    (1,)   (1, 2)   (2,)   (2, 3)
                      k---

Adding or removing a range changes the segments that it covers: one or two for typical prefixes, all of them for a range over all
keys. Groups change far more rarely than events happen; etcd's interval tree makes the opposite trade-off.

Invariants (`check_invariants`): bounds are sorted and distinct; each is the end of at least one range; cover[i] contains the
groups that include [bounds[i], bounds[i + 1]), in order of creation.

Upstream: server/storage/mvcc/watcher_group.go.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right

from kvcluster.mvcc import FROM_KEY
from kvcluster.watch.subscription import WatcherGroup


class GroupTable:
    """The watcher groups by key and range. A group's `range_end` is above its `key`, or is FROM_KEY."""

    __slots__ = ("_exact", "_bounds", "_cover", "_ref_counts")

    def __init__(self) -> None:
        self._exact: dict[bytes, tuple[WatcherGroup, ...]] = {}
        self._bounds: list[bytes] = []
        self._cover: list[tuple[WatcherGroup, ...]] = []
        self._ref_counts: dict[bytes, int] = {}  # bound -> number of ranges that begin or end there

    def find(self, key: bytes) -> tuple[WatcherGroup, ...]:
        """Returns the groups that match `key`: single-key groups first, then ranges, each in order of creation."""
        exact = self._exact.get(key, ())
        segment = bisect_right(self._bounds, key)
        return exact + self._cover[segment - 1] if segment else exact

    def add(self, group: WatcherGroup) -> None:
        """Adds a group, which must be newer than all groups in the table."""
        if not group.range_end:
            self._exact[group.key] = (*self._exact.get(group.key, ()), group)
            return
        for bound in _range_bounds(group):
            self._retain_bound(bound)
        for segment in self._segments(group):
            self._cover[segment] = (*self._cover[segment], group)

    def remove(self, group: WatcherGroup) -> None:
        if not group.range_end:
            remaining = tuple(other for other in self._exact[group.key] if other is not group)
            if remaining:
                self._exact[group.key] = remaining
            else:
                del self._exact[group.key]
            return
        for segment in self._segments(group):
            self._cover[segment] = tuple(other for other in self._cover[segment] if other is not group)
        for bound in _range_bounds(group):
            self._release_bound(bound)

    def _segments(self, group: WatcherGroup) -> range:
        stop = len(self._bounds)
        if group.range_end != FROM_KEY:
            stop = bisect_left(self._bounds, group.range_end)
        return range(bisect_left(self._bounds, group.key), stop)

    def _retain_bound(self, bound: bytes) -> None:
        ref_count = self._ref_counts.get(bound, 0)
        self._ref_counts[bound] = ref_count + 1
        if not ref_count:
            position = bisect_left(self._bounds, bound)
            self._bounds.insert(position, bound)
            self._cover.insert(position, self._cover[position - 1] if position else ())

    def _release_bound(self, bound: bytes) -> None:
        self._ref_counts[bound] -= 1
        if not self._ref_counts[bound]:
            del self._ref_counts[bound]
            position = bisect_left(self._bounds, bound)
            del self._bounds[position], self._cover[position]

    def check_invariants(self, groups: list[WatcherGroup]) -> None:
        """Raises AssertionError if the table does not match `groups`, given in order of creation. For tests."""
        ranges = [group for group in groups if group.range_end]
        assert self._bounds == sorted({bound for group in ranges for bound in _range_bounds(group)})
        assert sorted(self._ref_counts) == self._bounds
        for bound, cover in zip(self._bounds, self._cover, strict=True):
            inside = (g for g in ranges if g.key <= bound and (g.range_end == FROM_KEY or bound < g.range_end))
            assert cover == tuple(inside)
        for key in self._exact:
            assert self._exact[key] == tuple(g for g in groups if g.key == key and not g.range_end)


def _range_bounds(group: WatcherGroup) -> tuple[bytes, ...]:
    return (group.key,) if group.range_end == FROM_KEY else (group.key, group.range_end)
