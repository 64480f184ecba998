"""NodeAffinity: spec.nodeSelector and required node affinity filter nodes, preferred node affinity scores them.

The argument `added_affinity` is a nodeAffinity for all pods of the profile, in addition to their own.
apiserver/objects/semantics/nodes.py matches nodes and terms.

Upstream: pkg/scheduler/framework/plugins/nodeaffinity.
"""

from __future__ import annotations

from collections.abc import Collection, Hashable

from apiserver.objects import api
from apiserver.objects.semantics.nodes import affinity_node_names, node_matches, term_matches
from apiserver.scheduler.cache.affinity_terms import PREFERRED, REQUIRED
from apiserver.scheduler.cache.node_info import NodeInfo
from apiserver.scheduler.cache.pod_info import PodInfo
from apiserver.scheduler.framework import SUCCESS, CycleState, Reads, Status, normalize_to_max, unresolvable
from apiserver.scheduler.plugins.basic import is_newly_accepted

MISMATCH = unresolvable("node(s) didn't match Pod's node affinity/selector")

MANY_TERMS = 20
"""The number of required terms above which results are cached, because preemption filters a node once per pod on it.

Ordinary pods have a few terms, which are cheap to match again.
"""


def _node_affinity(pod: PodInfo) -> api.NodeAffinity:
    return (pod.spec.get("affinity") or {}).get("nodeAffinity") or {}


class NodeAffinity:
    name = "NodeAffinity"
    events = ("Node/Add", "Node/Update")

    def __init__(self, added_affinity: api.NodeAffinity | None = None) -> None:
        self._added = added_affinity or {}
        self._added_spec: api.PodSpec = {"affinity": {"nodeAffinity": self._added}}

    def sign(self, pod: PodInfo) -> Hashable:
        affinity = _node_affinity(pod)
        return repr((pod.spec.get("nodeSelector"), affinity)) if affinity or "nodeSelector" in pod.spec else ""

    def reads(self, pod: PodInfo) -> Reads:
        return Reads.NODE

    def pre_filter(self, state: CycleState, pod: PodInfo, nodes: Collection[NodeInfo]) -> Status:
        """Rejects a pod whose terms each require two different node names."""
        if "affinity" in pod.spec and affinity_node_names(pod.spec) == []:
            return unresolvable("pod affinity terms conflict")
        return SUCCESS

    def filter(self, state: CycleState, pod: PodInfo, node: NodeInfo) -> Status:
        if self._added and not node_matches(self._added_spec, node.name, node.labels):
            return unresolvable("node(s) didn't match scheduler-enforced node affinity")
        if not self._matches(state, pod, node):
            return MISMATCH
        return SUCCESS

    def node_hint(self, pod: PodInfo, old: NodeInfo | None, new: NodeInfo) -> bool:
        return is_newly_accepted(self.filter, pod, old, new)

    def filter_nodes(self, state: CycleState, pod: PodInfo, nodes: list[NodeInfo]) -> list[Status]:
        if self._added or REQUIRED in _node_affinity(pod):
            return [self.filter(state, pod, node) for node in nodes]
        # Most pods have at most a nodeSelector.
        selected = (pod.spec.get("nodeSelector") or {}).items()
        return [SUCCESS if selected <= node.labels.items() else MISMATCH for node in nodes]

    def _matches(self, state: CycleState, pod: PodInfo, node: NodeInfo) -> bool:
        required = _node_affinity(pod).get(REQUIRED) or {}
        if len(required.get("nodeSelectorTerms") or ()) <= MANY_TERMS:
            return node_matches(pod.spec, node.name, node.labels)
        cache: dict[str, tuple[dict[str, str], bool]] = state.setdefault(self.name, {})
        if node.name not in cache or cache[node.name][0] is not node.labels:
            cache[node.name] = node.labels, node_matches(pod.spec, node.name, node.labels)
        return cache[node.name][1]

    def score(self, state: CycleState, pod: PodInfo, node: NodeInfo) -> int:
        return self.score_nodes(state, pod, [node])[0]

    def score_nodes(self, state: CycleState, pod: PodInfo, nodes: list[NodeInfo]) -> list[int]:
        scores = [0] * len(nodes)
        preferred: list[api.PreferredSchedulingTerm] = [
            *(_node_affinity(pod).get(PREFERRED) or ()),
            *(self._added.get(PREFERRED) or ()),
        ]
        for weighted in preferred:
            term = weighted.get("preference") or {}
            weight = int(weighted.get("weight") or 0)
            for position, node in enumerate(nodes):
                if term_matches(term, node.name, node.labels):
                    scores[position] += weight
        return scores

    def normalize_scores(self, state: CycleState, pod: PodInfo, scores: dict[str, int]) -> None:
        normalize_to_max(scores)
