"""Lets the reconcile of a DaemonSet skip the nodes on which it has nothing to do.

By default, a rollout replaces one pod at a time, and each pod causes several reconciles. If each of them examined all nodes,
the cost of the rollout would be quadratic.

A node is *steady* if it is eligible, and its only pod is active and available. It stays so until the node, its pods or the
DaemonSet change. An informer replaces an object that has changed, so comparing identities finds every change.
"""

from __future__ import annotations

from typing import NamedTuple

from apiserver.controllers.daemon_set.pods import is_updated, node_of, rolling_update_counts
from apiserver.controllers.workload.pods import is_active, is_available
from apiserver.controllers.workload.revisions import REVISION_LABEL
from apiserver.objects import api


class SteadyNode(NamedTuple):
    """A steady node, its pod, whether that pod has the current template, and the hash of the pod's revision."""

    node: api.Node
    pod: api.Pod
    is_updated: bool
    hash_value: str | None


class SteadyNodes:
    """The steady nodes of one DaemonSet. A reconcile calls `find_other_pods`, `split` and `remember`, in that order."""

    def __init__(self, owner: api.DaemonSet, hash_value: str) -> None:
        self._owner = owner
        self._hash_value = hash_value
        self._by_name: dict[str, SteadyNode] = {}

    def is_valid_for(self, owner: api.DaemonSet, hash_value: str) -> bool:
        """Returns whether the DaemonSet is unchanged. One of its annotations has the generation of the template."""
        return (
            hash_value == self._hash_value
            and owner["metadata"]["uid"] == self._owner["metadata"]["uid"]
            and owner["spec"] == self._owner["spec"]
            and owner["metadata"].get("annotations") == self._owner["metadata"].get("annotations")
        )

    def find_other_pods(self, owned: list[api.Pod]) -> list[api.Pod]:
        """Forgets the nodes whose pod has changed or is gone. Returns the pods in `owned` that are not known as steady."""
        others = {id(pod): pod for pod in owned}
        for name, steady in list(self._by_name.items()):
            if others.pop(id(steady.pod), None) is None:
                del self._by_name[name]
        return list(others.values())

    def split(
        self, nodes: list[api.Node], other_pods: list[api.Pod]
    ) -> tuple[list[api.Node], list[api.Pod], list[SteadyNode]]:
        """Returns the nodes to examine, the pods to examine, and the nodes that only need to be counted."""
        with_other_pods = set(map(node_of, other_pods))
        # A step of a rolling update chooses among the first nodes with an old pod, so these are examined too.
        missing_candidates = max(rolling_update_counts(self._owner, len(nodes)))
        examined: list[api.Node] = []
        skipped: dict[str, SteadyNode] = {}
        for node in nodes:
            name = node["metadata"]["name"]
            steady = self._by_name.get(name)
            if steady is None or steady.node is not node or name in with_other_pods:
                examined.append(node)
            elif missing_candidates and not steady.is_updated:
                missing_candidates -= 1
                examined.append(node)
            else:
                skipped[name] = self._by_name.pop(name)
        # The remaining nodes are examined, or were deleted.
        pods = other_pods + [steady.pod for steady in self._by_name.values()]
        self._by_name = skipped
        return examined, pods, list(skipped.values())

    def remember(self, node: api.Node, pods: list[api.Pod], now_s: float) -> None:
        """Remembers an eligible node if it is steady. `pods` has all of the DaemonSet's pods on that node."""
        if len(pods) != 1:
            return
        pod = pods[0]
        if is_active(pod) and is_available(pod, self._owner["spec"].get("minReadySeconds") or 0, now_s):
            pod_hash = (pod["metadata"].get("labels") or {}).get(REVISION_LABEL)
            steady = SteadyNode(node, pod, is_updated(self._owner, pod, self._hash_value), pod_hash)
            self._by_name[node["metadata"]["name"]] = steady
