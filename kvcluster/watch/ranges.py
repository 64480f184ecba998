"""Finds the watcher groups that match a key: single keys in a dict, ranges in an interval tree.

The tree is a B+ tree, sorted by the start of the ranges. Each entry of a node has an interval: in a leaf the range of a
group, and above it the smallest range that contains everything in the child. A look-up descends into the entries whose
interval contains the key. Adding or removing a range changes one node on each level, however the ranges overlap.

Events are far more frequent than changes, so a node remembers its results. The ends of its intervals divide the key space
into segments, and all keys of a segment match the same entries. Three intervals and their segments:

    a-------------f          bounds         b"a"   b"c"     b"f"   b"k"
        c-----------------   matches   ()   (1,)   (1, 2)   (2,)   (2, 3)
                      k---

So a look-up costs one binary search for each node that it visits. A binary interval tree, such as etcd's, would take a step
of Python for each comparison.

Nodes are removed when they are empty, and never merged. The height is still logarithmic in the number of insertions
(Sen and Tarjan, "Deletion without rebalancing in multiway search trees").

Upstream: server/storage/mvcc/watcher_group.go.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable
from itertools import chain
from operator import itemgetter, methodcaller
from typing import Any, Final

from kvcluster.mvcc import FROM_KEY
from kvcluster.watch.subscription import GroupKey, WatcherGroup

MAX_NODE_ENTRIES: Final = 128
"""A larger node is split. A kube-apiserver watches one prefix for each resource, about 70, and these fit into one node."""

_start = itemgetter(0)


class _Node:
    """A node of the tree. Its entries are sorted, and stored in three parallel lists.

    Attributes:
        children: WatcherGroups in a leaf, otherwise nodes.
        firsts: The identity of the first group in each child. It begins with the start of the child's interval.
        ends: The end of each child's interval, or FROM_KEY if it has none.
    """

    __slots__ = ("children", "firsts", "ends", "_bounds", "_matches")

    def __init__(self) -> None:
        self.children: list[Any] = []
        self.firsts: list[GroupKey] = []
        self.ends: list[bytes] = []
        self._bounds: list[bytes] | None = None  # None from a change until the next look-up
        self._matches: dict[int, tuple[Any, ...]] = {}  # by segment; there are at most two segments per entry

    def match(self, key: bytes) -> tuple[Any, ...]:
        """Returns the children whose interval contains `key`."""
        if self._bounds is None:
            self._bounds = list(map(_start, self.firsts))
            for end in self.ends:
                if end != FROM_KEY:
                    self._bounds.append(end)
            self._bounds.sort()
        segment = bisect_right(self._bounds, key)
        matches = self._matches.get(segment)
        if matches is None:
            matches = self._matches[segment] = self._scan(key, segment)
        return matches

    def _scan(self, key: bytes, segment: int) -> tuple[Any, ...]:
        # Each bound up to the key begins or ends an interval. So the number of matches is known, and the scan can stop
        # when it has them all: for ranges that do not overlap, after one step.
        begun = bisect_right(self.firsts, key, key=_start)
        ended = segment - begun
        matches: list[Any] = []
        position = begun
        while len(matches) < begun - ended:
            position -= 1
            end = self.ends[position]
            if key < end or end == FROM_KEY:
                matches.append(self.children[position])
        return tuple(reversed(matches))

    def find_end(self) -> bytes:
        """Returns the end of the smallest range that contains all intervals."""
        return FROM_KEY if FROM_KEY in self.ends else max(self.ends)

    def insert(self, position: int, child: Any, first: GroupKey, end: bytes) -> None:
        self.children.insert(position, child)
        self.firsts.insert(position, first)
        self.ends.insert(position, end)
        self._forget_matches()

    def insert_node(self, position: int, child: _Node) -> None:
        self.insert(position, child, child.firsts[0], child.find_end())

    def set_interval(self, position: int, first: GroupKey, end: bytes) -> None:
        if first != self.firsts[position] or end != self.ends[position]:
            self.firsts[position] = first
            self.ends[position] = end
            self._forget_matches()

    def delete(self, position: int) -> None:
        del self.children[position], self.firsts[position], self.ends[position]
        self._forget_matches()

    def split(self) -> tuple[_Node, _Node]:
        """Returns two new nodes with half of the entries each. This one is not changed: a look-up may be paused at it."""
        half = len(self.children) // 2
        return self._copy(slice(half)), self._copy(slice(half, None))

    def _copy(self, part: slice) -> _Node:
        node = _Node()
        node.children = self.children[part]
        node.firsts = self.firsts[part]
        node.ends = self.ends[part]
        return node

    def _forget_matches(self) -> None:
        self._bounds = None
        self._matches.clear()


class GroupTable:
    """The watcher groups by key and range. A group's `range_end` is empty, above its `key`, or FROM_KEY."""

    __slots__ = ("_exact", "_root", "_height", "_max_node_entries")

    def __init__(self, max_node_entries: int = MAX_NODE_ENTRIES) -> None:
        self._exact: dict[bytes, tuple[WatcherGroup, ...]] = {}  # a key has one group for each combination of options
        self._root = _Node()
        self._height = 0  # the number of levels above the leaves
        self._max_node_entries = max_node_entries

    def find(self, key: bytes) -> tuple[WatcherGroup, ...]:
        """Returns the groups that match `key`: single-key groups in order of creation, then ranges by their identity."""
        return tuple(chain.from_iterable(self.find_in_parts(key)))

    def find_in_parts(self, key: bytes) -> Iterable[tuple[WatcherGroup, ...]]:
        """Returns the result of `find` in parts of about a node's size, each of which is computed when it is read.

        The table may change between two parts. A group that is added or removed meanwhile may or may not be found.
        """
        exact = self._exact.get(key, ())
        if not self._root.children:
            return (exact,)
        if not self._height:
            return (exact + self._root.match(key),)
        nodes = self._root.match(key)
        for _ in range(self._height - 1):
            children: list[Any] = []
            for node in nodes:
                children += node.match(key)
            nodes = tuple(children)
        if len(nodes) == 1:
            return (exact + nodes[0].match(key),)
        return chain((exact,), map(methodcaller("match", key), nodes))

    def list_groups(self) -> list[WatcherGroup]:
        level: list[Any] = [self._root]
        for _ in range(self._height + 1):
            level = list(chain.from_iterable([node.children for node in level]))
        return [*chain.from_iterable(self._exact.values()), *level]

    def get_or_create(self, identity: GroupKey) -> WatcherGroup:
        """Returns the group with this identity. If the table has none, it is added."""
        key, range_end = identity[0], identity[1]
        if not range_end:
            groups = self._exact.get(key, ())
            for group in groups:
                if group.identity == identity:
                    return group
            group = WatcherGroup(identity)
            self._exact[key] = groups + (group,)  # noqa: RUF005 - unpacking builds a list first
            return group
        node, ancestors = self._find_leaf(identity)
        position = bisect_right(node.firsts, identity)
        if position and node.firsts[position - 1] == identity:
            existing: WatcherGroup = node.children[position - 1]
            return existing
        group = WatcherGroup(identity)
        node.insert(position, group, identity, range_end)
        # On the way up, split the nodes that are too large, and widen the intervals.
        for parent, position in reversed(ancestors):
            if len(node.children) > self._max_node_entries:
                parent.delete(position)
                for half in reversed(node.split()):
                    parent.insert_node(position, half)
            else:
                end = parent.ends[position]
                if end != FROM_KEY and (range_end > end or range_end == FROM_KEY):
                    parent.set_interval(position, node.firsts[0], range_end)
                elif node.firsts[0] is identity:
                    parent.set_interval(position, identity, end)
                else:
                    return group  # the intervals above contain this one
            node = parent
        if len(node.children) > self._max_node_entries:
            self._root = _Node()
            for half in reversed(node.split()):
                self._root.insert_node(0, half)
            self._height += 1
        return group

    def remove(self, group: WatcherGroup) -> None:
        """Removes a group, which must be in the table."""
        if not group.range_end:
            groups = self._exact.pop(group.key)
            if len(groups) > 1:
                self._exact[group.key] = tuple([other for other in groups if other is not group])
            return
        node, ancestors = self._find_leaf(group.identity)
        node.delete(node.children.index(group))
        # On the way up, remove the empty nodes, and narrow the intervals.
        for parent, position in reversed(ancestors):
            if node.children:
                end = parent.ends[position]
                if end == group.range_end:
                    end = node.find_end()
                elif node.firsts[0] is parent.firsts[position]:
                    return  # no interval changes
                parent.set_interval(position, node.firsts[0], end)
            else:
                parent.delete(position)
            node = parent
        while self._height and len(self._root.children) == 1:
            self._root = self._root.children[0]
            self._height -= 1

    def _find_leaf(self, identity: GroupKey) -> tuple[_Node, list[tuple[_Node, int]]]:
        """Returns the leaf to which a group belongs, and the path from the root: each node and the position taken in it."""
        node = self._root
        ancestors = []
        for _ in range(self._height):
            # The search skips the first entry, which also takes the groups that sort before all others.
            position = bisect_right(node.firsts, identity, 1) - 1
            ancestors.append((node, position))
            node = node.children[position]
        return node, ancestors

    def check_invariants(self, groups: list[WatcherGroup]) -> None:
        """Raises AssertionError if the table does not match `groups`, given in order of creation. For tests."""
        level: list[Any] = [self._root]
        for height in range(self._height, -1, -1):
            below = []
            for node in level:
                assert len(node.children) <= self._max_node_entries
                for child, first, end in zip(node.children, node.firsts, node.ends, strict=True):
                    if height:
                        assert (first, end) == (child.firsts[0], child.find_end())
                    else:
                        assert (first, end) == (child.identity, child.range_end)
                    below.append(child)
            level = below
        assert [group.identity for group in level] == sorted(group.identity for group in groups if group.range_end)
        for key in self._exact:
            assert self._exact[key] == tuple(g for g in groups if g.key == key and not g.range_end)
