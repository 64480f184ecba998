"""Gives each node a slot in the sets of node_sets.py, and indexes the nodes by their labels, images and resources."""

from __future__ import annotations

from collections.abc import Hashable, Mapping, Sequence
from itertools import zip_longest
from typing import Any

from apiserver.objects.semantics.nodes import topology_labels
from apiserver.scheduler.cache.node_info import NodeInfo
from apiserver.scheduler.cache.node_sets import NodeSet, add_nodes, partition_by_score, remove_nodes, slots_of
from apiserver.scheduler.cache.node_usage import NodeUsage, usage_of

MANY_SCORES = 1000
"""Above this number of nodes, `partition_by_score` is faster than adding each node to the set of its score."""


def _image_sizes(node: NodeInfo) -> dict[str, int]:
    """Returns the size in bytes of each image on the node, under each of its names."""
    sizes = {}
    for image in (node.node.get("status") or {}).get("images") or ():
        for name in image.get("names") or ():
            sizes[name] = int(image.get("sizeBytes") or 0)
    return sizes


def _resources_of(node: NodeInfo) -> Hashable:
    return len(node.pods), tuple(node.allocatable.items()), tuple(node.requested.items()), tuple(node.scored.items())


def _index[T](partitions: dict[str, dict[T, NodeSet]], values: Mapping[str, T], node: NodeSet) -> None:
    for key, value in values.items():
        add_nodes(partitions.setdefault(key, {}), value, node)


def _unindex[T](partitions: dict[str, dict[T, NodeSet]], values: Mapping[str, T], node: NodeSet) -> None:
    for key, value in values.items():
        remove_nodes(partitions[key], value, node)
        if not partitions[key]:
            del partitions[key]


class NodeIndex:
    """The nodes of the cache, as sets. The cache reports each change.

    Attributes:
        all: The set of all nodes.
        slots: The slot of each node, by name. The slot of a removed node goes to a later node.
        labels: For each label key, the nodes by their value.
        labeled: For each label key, the nodes that have it.
        images: For each image name, the nodes that have the image, by its size in bytes.
        by_resources: The nodes, grouped by their allocatable and requested resources and their number of pods.
        usage: The CPU and memory of each node, by slot.
        topology_version: Increases when a node is added or removed, or its labels or taints change.
    """

    def __init__(self) -> None:
        self.all: NodeSet = 0
        self.slots: dict[str, int] = {}
        self.labels: dict[str, dict[str, NodeSet]] = {}
        self.labeled: dict[str, NodeSet] = {}
        self.images: dict[str, dict[int, NodeSet]] = {}
        self.by_resources: dict[Hashable, NodeSet] = {}
        self.usage: list[NodeUsage] = []
        self.topology_version = 0
        self._nodes: list[NodeInfo] = []  # by slot; a free slot still has its last node
        self._free_slots: list[int] = []
        self._zone_order: list[int] = []
        self._names: tuple[str, ...] = ()

    def node_at(self, slot: int) -> NodeInfo:
        return self._nodes[slot]

    def nodes_at(self, slots: list[int]) -> list[NodeInfo]:
        nodes = self._nodes
        return [nodes[slot] for slot in slots]

    def nodes_of(self, nodes: NodeSet) -> list[NodeInfo]:
        """Returns the nodes of a set, in the order of their slots."""
        if nodes.bit_count() == len(self._nodes):
            return self._nodes.copy()
        return self.nodes_at(slots_of(nodes))

    def set_of(self, name: str) -> NodeSet:
        """Returns the set with only this node. It is empty if there is no such node."""
        slot = self.slots.get(name)
        return 0 if slot is None else 1 << slot

    def list_names(self) -> tuple[str, ...]:
        """Returns the name of the node in each slot, or "" for a free slot. It is one object until the nodes change."""
        if not self._names:
            names = [""] * len(self._nodes)
            for name, slot in self.slots.items():
                names[slot] = name
            self._names = tuple(names)
        return self._names

    def in_zone_order(self) -> list[int]:
        """Returns the slots of all nodes: the first node of each zone, then the second of each, and so on.

        Upstream: nodeTree.list in pkg/scheduler/backend/cache.
        """
        if not self._zone_order:
            zones: dict[Hashable, list[int]] = {}
            for slot in self.slots.values():
                zones.setdefault(tuple(topology_labels(self._nodes[slot].labels).items()), []).append(slot)
            for row in zip_longest(*zones.values()):
                self._zone_order += [slot for slot in row if slot is not None]
        return self._zone_order

    # ---- changes ----

    def add(self, node: NodeInfo) -> int:
        """Adds a node, and returns its slot."""
        if self._free_slots:
            slot = self._free_slots.pop()
            self._nodes[slot] = node
            self.usage[slot] = usage_of(node)
        else:
            slot = len(self._nodes)
            self._nodes.append(node)
            self.usage.append(usage_of(node))
        self.slots[node.name] = slot
        self._names = ()
        bit = 1 << slot
        self.all |= bit
        self._add_labels(node, bit)
        _index(self.images, _image_sizes(node), bit)
        add_nodes(self.by_resources, _resources_of(node), bit)
        return slot

    def remove(self, name: str) -> int:
        """Removes a node, and returns the slot that it had."""
        slot = self.slots.pop(name)
        self._names = ()
        node = self._nodes[slot]
        self._free_slots.append(slot)
        bit = 1 << slot
        self.all ^= bit
        self._remove_labels(node, bit)
        _unindex(self.images, _image_sizes(node), bit)
        remove_nodes(self.by_resources, _resources_of(node), bit)
        return slot

    def replace(self, node: NodeInfo, *, is_same_node: bool) -> int:
        """Stores a new version of a node, and returns its slot. `is_same_node` means that only its pods may differ."""
        slot = self.slots[node.name]
        old = self._nodes[slot]
        self._nodes[slot] = node
        self.usage[slot] = usage_of(node)
        bit = 1 << slot
        remove_nodes(self.by_resources, _resources_of(old), bit)
        add_nodes(self.by_resources, _resources_of(node), bit)
        if is_same_node:
            return slot
        _unindex(self.images, _image_sizes(old), bit)
        _index(self.images, _image_sizes(node), bit)
        if old.labels != node.labels or old.taints != node.taints:
            self._remove_labels(old, bit)
            self._add_labels(node, bit)
        return slot

    def _add_labels(self, node: NodeInfo, bit: NodeSet) -> None:
        _index(self.labels, node.labels, bit)
        for key in node.labels:
            add_nodes(self.labeled, key, bit)
        self._topology_changed()

    def _remove_labels(self, node: NodeInfo, bit: NodeSet) -> None:
        _unindex(self.labels, node.labels, bit)
        for key in node.labels:
            remove_nodes(self.labeled, key, bit)
        self._topology_changed()

    def _topology_changed(self) -> None:
        self.topology_version += 1
        self._zone_order = []


class NodeBatch:
    """The nodes that must be examined to get a value, such as a score, for each node of a set.

    If the value depends only on a node's resources (`by_resources`), one node may stand for all nodes with the same resources.
    """

    def __init__(self, index: NodeIndex, nodes: NodeSet, *, by_resources: bool) -> None:
        self._index = index
        self._set = nodes
        self._groups: list[NodeSet] = []
        # Finding the groups is worth it if it saves half of the nodes.
        if by_resources and 2 * len(index.by_resources) < nodes.bit_count():
            self._groups = [common for members in index.by_resources.values() if (common := members & nodes)]

    def nodes(self) -> list[NodeInfo]:
        if self._groups:
            return self._index.nodes_at(self._slots())
        return self._index.nodes_of(self._set)

    def usage(self) -> list[NodeUsage]:
        """Returns the usage of `nodes()`. The caller must not modify the list."""
        usage = self._index.usage
        if not self._groups and self._set.bit_count() == len(usage):
            return usage
        return [usage[slot] for slot in self._slots()]

    def _slots(self) -> list[int]:
        if self._groups:
            return [group.bit_length() - 1 for group in self._groups]
        return slots_of(self._set)

    def partition(self, values: Sequence[Any], *, are_scores: bool) -> dict[Any, NodeSet]:
        """Returns all nodes of the set by their value. `values` has the order of `nodes()`, and scores are from 0 to 127."""
        if values.count(values[0]) == len(values):  # for example, all nodes pass a filter
            return {values[0]: self._set}
        partition: dict[Any, NodeSet] = {}
        if self._groups:
            for value, group in zip(values, self._groups, strict=True):
                partition[value] = partition.get(value, 0) | group
        elif are_scores and len(values) > MANY_SCORES:
            partition = partition_by_score(self._set, values)
        else:
            for value, slot in zip(values, self._slots(), strict=True):
                partition[value] = partition.get(value, 0) | 1 << slot
        return partition
