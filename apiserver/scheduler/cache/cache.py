"""The scheduler cache: the nodes and their pods, including assumed pods.

As soon as a node is chosen for a pod, the pod is assumed to be on it, so that the next cycle accounts for it before it is
bound. The watch confirms this; if the binding fails, the assumption is forgotten:

              assume                       watch: pod with nodeName
    (absent) ────────▶ assumed ─────────────────────────────────────▶ added
        ▲                 │ forget (binding failed)                      │ watch: deleted, finished
        └─────────────────┴──────────────────────────────────────────────┘

A pod is on one node at most. The watch overrides an assumption. Pods of an unknown node are kept until the node appears.
The cache records every change, so that plugin_results.py can update its results for the changed nodes only.

Upstream: pkg/scheduler/backend/cache.
"""

from __future__ import annotations

from collections import Counter
from typing import NamedTuple

from apiserver.objects import api
from apiserver.objects.semantics.nodes import topology_labels
from apiserver.scheduler.cache.node_index import NodeIndex
from apiserver.scheduler.cache.node_info import NodeInfo, is_same_for_plugins
from apiserver.scheduler.cache.node_sets import NodeSet
from apiserver.scheduler.cache.pod_index import PodIndex
from apiserver.scheduler.cache.pod_info import PodInfo, PodKey

MIN_CHANGES = 10
"""The minimum length of the change log. Otherwise the log keeps about as many entries as there are nodes.

With more changes than that, a full scan is cheaper. The minimum keeps a cluster of a few nodes from scanning after nearly
every pod.
"""
MAX_PRIORITY = 2**31 - 1


class NodeChange(NamedTuple):
    """A pod was removed from or added to a node. If both are None, the node itself was added, changed or removed."""

    node_name: str
    slot: int
    removed: PodInfo | None = None
    added: PodInfo | None = None


class ChangeLog:
    """The recent changes. `position` is the number of changes so far."""

    def __init__(self) -> None:
        self.position = 0
        self._changes: list[NodeChange] = []
        self._dropped = 0
        self._last_changed: tuple[int, int, NodeSet] = (0, 0, 0)

    def retains(self, position: int) -> bool:
        """Returns whether the log still reaches back to this position."""
        return position >= self._dropped

    def since(self, position: int) -> list[NodeChange] | None:
        """Returns the changes after a position, or None if the log no longer reaches back to it."""
        return self._changes[position - self._dropped :] if self.retains(position) else None

    def changed_nodes(self, position: int) -> NodeSet | None:
        """Returns the nodes that have changed after a position, or None if the log no longer reaches back to it."""
        start, end, changed = self._last_changed
        if start == position and end == self.position:  # the filter and the scores of a pod ask for the same changes
            return changed
        changes = self.since(position)
        if changes is None:
            return None
        changed = 0
        for change in changes:
            changed |= 1 << change.slot
        self._last_changed = position, self.position, changed
        return changed

    def record(self, change: NodeChange, node_count: int) -> None:
        self._changes.append(change)
        self.position += 1
        limit = max(MIN_CHANGES, node_count)
        if len(self._changes) > 2 * limit:
            del self._changes[:limit]
            self._dropped += limit


class Cache:
    """The nodes with their pods, and logs of recent changes.

    Args:
        adds_topology_labels: Whether a binding copies the node's zone and region labels to the pod (the gate
            PodTopologyLabelsAdmission). An assumed pod must equal the bound pod, or its node changes twice.
        records_all_changes: Whether every new version of a node or a pod invalidates the cached results for its node. That is
            needed for a plugin with `sign` but without `reads`, which may read any field. Otherwise only the fields of
            `Reads.PODS` count.

    Attributes:
        nodes: Immutable NodeInfos, by name.
        index: The same nodes, as sets.
        pods: The pods that have a node, even if that node is unknown.
        changes: The changes of nodes and of their pods.
        node_changes: Only the changes of Node objects.
        selected_labels: The label keys by which pods select other pods, each with the number of these pods.
        topology_keys: The topology keys of the pods' affinity terms, each with the number of these terms.
        keys_added: How often one of these two has got a new key. Cached results stay valid when a key is dropped.
        nominated: The nominated pods of each node.
    """

    def __init__(self, *, adds_topology_labels: bool = True, records_all_changes: bool = False) -> None:
        self._records_all_changes = records_all_changes
        self._adds_topology_labels = adds_topology_labels
        self.nodes: dict[str, NodeInfo] = {}
        self.index = NodeIndex()
        self.pods = PodIndex()
        self.changes = ChangeLog()
        self.node_changes = ChangeLog()
        self.selected_labels: dict[str, int] = {}
        self.topology_keys: dict[str, int] = {}
        self.keys_added = 0
        self._selecting: dict[PodKey, PodInfo] = {}  # the pods that these keys are from, also pending ones
        self.nominated: dict[str, dict[PodKey, PodInfo]] = {}
        self._nominations: dict[PodKey, str] = {}
        self._priorities: Counter[int] = Counter()
        self._pods_of_unknown_nodes: dict[str, dict[PodKey, PodInfo]] = {}
        self._assumed: dict[PodKey, str] = {}

    # ---- nodes ----

    def set_node(self, node: api.Node) -> bool:
        """Adds or updates a node. Returns False if no change is a reason to retry unschedulable pods."""
        name = node["metadata"]["name"]
        known = self.nodes.get(name)
        info = self.nodes[name] = NodeInfo(node, known)
        if known is None:
            for pod in self._pods_of_unknown_nodes.pop(name, {}).values():
                info.add_pod(pod)
            self._record_node_change(name, self.index.add(info))
            return True
        is_same = is_same_for_plugins(known.node, node)
        slot = self.index.replace(info, is_same_node=is_same)
        if not is_same:
            self._record_node_change(name, slot)
        elif self._records_all_changes:
            self.invalidate_node(name)
        return not is_same

    def invalidate_node(self, name: str) -> None:
        """Replaces a node with an equal copy, to invalidate the cached results of the plugins that read more than the node."""
        if name in self.nodes:
            self._replace(name, None, None)

    def remove_node(self, name: str) -> None:
        info = self.nodes.pop(name, None)
        if info is not None:
            self._record_node_change(name, self.index.remove(name))
            if info.pods:
                self._pods_of_unknown_nodes[name] = dict(info.pods)

    def _record_node_change(self, name: str, slot: int) -> None:
        change = NodeChange(name, slot)
        self.changes.record(change, len(self.nodes))
        self.node_changes.record(change, len(self.nodes))

    # ---- pods ----

    def _replace(self, node_name: str, old: PodInfo | None, new: PodInfo | None) -> None:
        """Replaces a pod of one node. If `old` is None, the pod is added. If `new` is None, it is removed."""
        info = self.nodes.get(node_name)
        if info is None:
            pods = self._pods_of_unknown_nodes.setdefault(node_name, {})
            if old is not None:
                pods.pop(old.key, None)
            if new is not None:
                pods[new.key] = new
            if not pods:
                del self._pods_of_unknown_nodes[node_name]
            return
        info = self.nodes[node_name] = info.copy()
        if old is not None:
            info.remove_pod(old.key)
        if new is not None:
            info.add_pod(new)
        slot = self.index.replace(info, is_same_node=True)
        self.changes.record(NodeChange(node_name, slot, old, new), len(self.nodes))

    def note_selectors(self, pod: PodInfo) -> None:
        """Adds the keys that a pod uses to `selected_labels` and `topology_keys`, until `drop_selectors`."""
        if not (pod.selects or pod.terms) or self._selecting.get(pod.key) is pod:
            return
        self._count_keys(pod, +1)  # first, so that a key of both versions is not dropped and added again
        if pod.key in self._selecting:
            self._count_keys(self._selecting[pod.key], -1)
        self._selecting[pod.key] = pod

    def drop_selectors(self, key: PodKey) -> None:
        """Undoes `note_selectors` for a pod that is not pending anymore, unless it is on a node."""
        if key in self._selecting and key not in self.pods.all:
            self._count_keys(self._selecting.pop(key), -1)

    def _count_keys(self, pod: PodInfo, change: int) -> None:
        topology_keys = [term.topology_key for term in pod.terms]
        for counts, keys in ((self.selected_labels, pod.selects), (self.topology_keys, topology_keys)):
            for key in keys:
                if key not in counts:
                    self.keys_added += 1
                counts[key] = counts.get(key, 0) + change
                if not counts[key]:
                    del counts[key]

    def _place(self, pod: PodInfo) -> None:
        self.clear_nomination(pod.key)
        known = self.pods.all.get(pod.key)
        if known is not None:
            self._uncount(known)
        self.pods.add(pod)
        self._priorities[pod.priority] += 1
        self.note_selectors(pod)
        if known is not None and known.node_name != pod.node_name:
            self._replace(known.node_name, known, None)
            known = None
        self._replace(pod.node_name, known, pod)

    def assume(self, pod: PodInfo, node_name: str) -> None:
        """Counts the pod on the node before it is bound. Raises ValueError if the pod already has a node."""
        if pod.key in self.pods.all:
            raise ValueError(f"pod {pod.name} is on {self.node_of(pod.key)} already")
        self._assumed[pod.key] = node_name
        node = self.nodes.get(node_name)
        labels = topology_labels(node.labels) if node is not None and self._adds_topology_labels else {}
        self._place(pod.on_node(node_name, labels))

    def forget(self, key: PodKey) -> None:
        """Removes an assumed pod whose binding failed, unless the watch has confirmed it."""
        if key in self._assumed:
            self.remove_pod(key)

    def set_pod(self, pod: PodInfo) -> None:
        """Adds or updates a pod that has a node."""
        if pod.is_finished:
            self.remove_pod(pod.key)
            return
        self._assumed.pop(pod.key, None)
        self._place(pod)

    def refresh(self, key: PodKey, pod: api.Pod) -> bool:
        """Stores a new version of a pod if nothing that plugins use has changed. Otherwise returns False."""
        known = self.pods.all.get(key)
        if known is None or self._records_all_changes or not known.refresh(pod):
            return False
        self._assumed.pop(key, None)
        return True

    def remove_pod(self, key: PodKey) -> None:
        """Removes a deleted or finished pod from its node."""
        self._assumed.pop(key, None)
        known = self.pods.all.get(key)
        if known is not None:
            self._uncount(known)
            self._replace(known.node_name, known, None)
        self.drop_selectors(key)

    def _uncount(self, pod: PodInfo) -> None:
        self._priorities[pod.priority] -= 1
        if not self._priorities[pod.priority]:
            del self._priorities[pod.priority]
        self.pods.remove(pod)

    @property
    def lowest_priority(self) -> int:
        """The lowest priority of the pods that have a node."""
        return min(self._priorities, default=MAX_PRIORITY)

    # ---- nominations ----

    def nominate(self, pod: PodInfo, node_name: str) -> None:
        """Nominates the pod for a node, which reserves its resources against pods of the same or a lower priority."""
        self.clear_nomination(pod.key)
        self._nominations[pod.key] = node_name
        self.nominated.setdefault(node_name, {})[pod.key] = pod

    def clear_nomination(self, key: PodKey) -> None:
        node_name = self._nominations.pop(key, None)
        if node_name is not None:
            del self.nominated[node_name][key]
            if not self.nominated[node_name]:
                del self.nominated[node_name]

    def nominated_node(self, key: PodKey) -> str:
        """Returns the node for which the pod is nominated, or ""."""
        return self._nominations.get(key, "")

    # ---- pod lookups ----

    def node_of(self, key: PodKey) -> str | None:
        pod = self.pods.all.get(key)
        return pod.node_name if pod else None

    def is_assumed(self, key: PodKey) -> bool:
        return key in self._assumed
