"""Sets of nodes as the bits of an integer, so that one operation works on all nodes at once.

Each node has a slot (node_index.py). The set of the nodes in slots 0 and 2 is 0b101. `a & b` is the intersection of two sets,
`a | b` their union, and `a & ~b` their difference. With 5,000 nodes, a set has 625 bytes.

A *partition* groups nodes by a value, such as their score or their zone: {75: 0b011, 50: 0b100}. No node is in two of its sets,
and no set is empty. Work on a partition depends on the number of distinct values, and hardly on the number of nodes.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import compress, count
from typing import Any

NodeSet = int

FEW_NODES = 16
"""Up to this size, the slots of a set are found bit by bit. For larger sets, it is cheaper to convert all bits at once."""

_DIGITS_TO_FLAGS = bytes.maketrans(b"01", b"\0\1")
_SCORES_TO_DIGITS = {bit: (b"0" * bit + b"1" * bit) * (128 // bit) for bit in (1, 2, 4, 8, 16, 32, 64)}
"""For each bit of a score, the table that translates a score to the digit "1" if it has that bit, and otherwise to "0"."""


def slots_of(nodes: NodeSet) -> list[int]:
    """Returns the slots of the nodes, in ascending order."""
    if nodes.bit_count() > FEW_NODES:
        lowest_bit_first = format(nodes, "b")[::-1]
        return list(compress(count(), lowest_bit_first.encode().translate(_DIGITS_TO_FLAGS)))
    slots = []
    while nodes:
        slot = nodes.bit_length() - 1
        slots.append(slot)
        nodes ^= 1 << slot
    slots.reverse()
    return slots


def nth_slot(nodes: NodeSet, number: int) -> int:
    """Returns `slots_of(nodes)[number]`, by binary search."""
    slot = 0
    while nodes.bit_length() > 1:
        half = nodes.bit_length() // 2
        lower = nodes & ((1 << half) - 1)
        lower_count = lower.bit_count()
        if number < lower_count:
            nodes = lower
        else:
            nodes >>= half
            number -= lower_count
            slot += half
    return slot


def split(nodes: NodeSet, size: int) -> list[NodeSet]:
    """Splits a set into sets of at most `size` nodes, for work in steps."""
    if nodes.bit_length() <= size:
        return [nodes]
    window = (1 << size) - 1
    return [nodes & (window << start) for start in range(0, nodes.bit_length(), size)]


def partition_by_score(nodes: NodeSet, scores: Sequence[int]) -> dict[int, NodeSet]:
    """Returns the nodes by their score, from 0 to 127. `scores` has the order of `slots_of(nodes)`.

    Adding one node to a set copies the set. It is cheaper to convert each of the seven bits of all scores at once to a set.
    """
    if len(scores) == nodes.bit_length():  # no slot is left out
        by_slot = bytearray(scores)
    else:
        by_slot = bytearray(nodes.bit_length())
        for slot, score in zip(slots_of(nodes), scores, strict=True):
            by_slot[slot] = score
    by_slot.reverse()  # a binary number begins with its highest bit
    partition = {0: nodes}
    for bit, to_digits in _SCORES_TO_DIGITS.items():
        partition = add_up(partition, {bit: int(by_slot.translate(to_digits), 2)})
    return partition


def union(sets: Iterable[NodeSet]) -> NodeSet:
    united = 0
    for nodes in sets:
        united |= nodes
    return united


def intersect(groups: Iterable[NodeSet], others: Collection[NodeSet]) -> list[NodeSet]:
    """Returns the intersection of each group with each of the others, if it is not empty."""
    intersections = []
    for group in groups:
        for other in others:
            if group & other:
                intersections.append(group & other)
    return intersections


def add_nodes[T](partition: dict[T, NodeSet], value: T, nodes: NodeSet) -> None:
    """Adds nodes, which may be none, to the set of a value."""
    if nodes:
        partition[value] = partition.get(value, 0) | nodes


def remove_nodes[T](partition: dict[T, NodeSet], value: T, nodes: NodeSet) -> None:
    """Removes nodes from the set of a value. That set must contain all of them."""
    remaining = partition[value] ^ nodes
    if remaining:
        partition[value] = remaining
    else:
        del partition[value]


def restrict[T](partition: Mapping[T, NodeSet], nodes: NodeSet) -> dict[T, NodeSet]:
    """Returns a copy of the partition with only these nodes."""
    restricted = {}
    for value, members in partition.items():
        common = members & nodes
        if common:
            restricted[value] = common
    return restricted


def value_of[T](partition: Mapping[T, NodeSet], slot: int) -> T | None:
    """Returns the value of the node in a slot, or None if the node is not in the partition."""
    node = 1 << slot
    for value, members in partition.items():
        if members & node:
            return value
    return None


def add_up(totals: Mapping[Any, NodeSet], amounts: Mapping[Any, NodeSet]) -> dict[Any, NodeSet]:
    """Adds each node's amount to its total. A node without an amount keeps its total, and one without a total is ignored."""
    sums: dict[Any, NodeSet] = {}
    for total, remaining in totals.items():
        for amount, members in amounts.items():
            common = remaining & members
            if common:
                add_nodes(sums, total + amount, common)
                remaining ^= common
        add_nodes(sums, total, remaining)
    return sums


def find_best(nodes: NodeSet, partitions: Iterable[Mapping[int, NodeSet]]) -> NodeSet:
    """Returns the nodes that have the highest sum of scores.

    Each partition has a score for all of `nodes`, or for none. The search tries high scores first, and skips the combinations
    that cannot reach the best sum so far, so most sums are never computed.
    """
    # A partition in which all nodes have the same score does not change their order.
    rankings = [sorted(partition.items(), reverse=True) for partition in partitions if len(partition) > 1]
    if not rankings:
        return nodes
    lowest_sum = 0
    for ranking in rankings:
        lowest_sum += ranking[-1][0]  # an extender's scores may be negative
    _, best = _search(nodes, rankings, lowest_sum)
    return best


def _search(nodes: NodeSet, rankings: Sequence[list[tuple[int, NodeSet]]], needed: int) -> tuple[int, NodeSet]:
    """Returns the highest sum among these nodes, and the nodes that have it. There are none if the sum is below `needed`."""
    if not rankings:
        return 0, nodes
    others = rankings[1:]
    most_of_others = 0
    for ranking in others:
        most_of_others += ranking[0][0]
    best = 0
    for score, members in rankings[0]:
        if not nodes or score + most_of_others < needed:
            break
        common = nodes & members
        if not common:
            continue
        nodes ^= common
        rest, best_of_common = _search(common, others, needed - score)
        if not best_of_common:
            continue
        if score + rest > needed:
            needed = score + rest
            best = best_of_common
        else:
            best |= best_of_common
    return needed, best
