"""Counts pods by topology domain, for PodTopologySpread and InterPodAffinity.

Only the domains that have matching pods are stored, and pod_index.py finds these pods. So the first pod of a new application
costs no pass over the nodes or over the pods of other applications, and a further replica costs one update.
"""

from __future__ import annotations

from collections.abc import Iterator

from apiserver.scheduler.cache.cache import Cache
from apiserver.scheduler.cache.node_info import NodeInfo
from apiserver.scheduler.cache.node_sets import NodeSet, add_nodes, remove_nodes
from apiserver.scheduler.cache.pod_index import Pods
from apiserver.scheduler.cache.pod_info import PodInfo
from apiserver.scheduler.framework import SUCCESS, Status
from apiserver.scheduler.runtime.plugin_results import PluginResults

INVALID = -1
"""The topology version of counts that must be built anew."""


class DomainSums:
    """A sum for each domain of one topology key, such as the number of matching pods in each zone.

    Attributes:
        by_sum: The nodes, by the sum of their domain. Nodes with the sum 0 are left out.
    """

    def __init__(self) -> None:
        self.by_sum: dict[int, NodeSet] = {}
        self._sums: dict[str, int] = {}

    def __len__(self) -> int:
        """Returns the number of domains whose sum is not 0."""
        return len(self._sums)

    def add(self, domain: str, nodes: NodeSet, amount: int) -> None:
        """Changes the sum of a domain. `nodes` are all nodes of that domain."""
        before = self._sums.pop(domain, 0)
        if before:
            remove_nodes(self.by_sum, before, nodes)
        after = before + amount
        if after:
            self._sums[domain] = after
            add_nodes(self.by_sum, after, nodes)


class PodCounts(PluginResults):
    """Keeps the counts of a subclass up to date while pods come and go. If the domains change, the pods are counted anew."""

    def __init__(self, cache: Cache) -> None:
        super().__init__()
        self.cache = cache
        self._topology_version = INVALID
        self._position = cache.changes.position

    def reset(self, step: int) -> Iterator[None]:
        """Sets all counts to zero, and yields after every `step` nodes that it examines."""
        raise NotImplementedError

    def find_pods(self) -> Pods:
        """Returns at least the pods that `count` does not ignore."""
        raise NotImplementedError

    def count(self, pod: PodInfo, node: NodeInfo, change: int) -> None:
        """Counts a pod that was added to a node (`change` is 1), or removed from it (-1)."""
        raise NotImplementedError

    def count_supposed(self, pod: PodInfo, node: NodeInfo, change: int) -> None:
        """Like `count`, for a pod that `check` only supposes to be added or removed: a nominated pod, or a victim."""
        self.count(pod, node, change)

    @property
    def is_outdated(self) -> bool:
        return not self.cache.changes.retains(self._position)

    def catch_up(self, step: int) -> Iterator[None]:
        cache = self.cache
        version = cache.index.topology_version
        changes = cache.changes.since(self._position) if version == self._topology_version else None
        self._position = cache.changes.position
        self._topology_version = INVALID  # until all pods are counted, because the caller may stop early

        # Collect the pods before the first yield. Later changes are in the log for the next call.
        pods: list[tuple[PodInfo, int]] = []
        if changes is None:
            pods = [(pod, 1) for pod in self.find_pods().values()]
            yield from self.reset(step)
        else:
            for change in changes:
                if change.removed is not None:
                    pods.append((change.removed, -1))
                if change.added is not None:
                    pods.append((change.added, 1))

        for number, (pod, amount) in enumerate(pods, 1):
            if cache.index.topology_version != version:
                return  # the domains have changed during a yield, so the next call starts again
            node = cache.nodes.get(pod.node_name)
            if node is not None:
                self.count(pod, node, amount)
            if number % step == 0:
                yield
        self._topology_version = version

    def check(self, pod: PodInfo, node: NodeInfo) -> Status:
        if self.is_local:
            return SUCCESS
        actual = self.cache.nodes[node.name].pods
        differences = [(other, -1) for key, other in actual.items() if key not in node.pods]
        differences += [(other, 1) for key, other in node.pods.items() if key not in actual]
        for other, amount in differences:
            self.count_supposed(other, node, amount)
        rejections = self.filter(pod, self.cache.index.set_of(node.name))
        for other, amount in differences:
            self.count_supposed(other, node, -amount)
        return next(iter(rejections), SUCCESS)
