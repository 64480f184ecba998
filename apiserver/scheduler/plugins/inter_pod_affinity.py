"""InterPodAffinity: places pods in the same topology domain (host, zone, …) as other pods, or in another one.

In filtering, every required affinity term needs a matching pod in the node's domain, unless the terms match the pod itself and no
other pod. A required anti-affinity term excludes domains with a matching pod. The required anti-affinity terms of existing
pods exclude the pods that they match.

Scoring sums the weights of preferred terms, both the pod's own and those of existing pods.

For each equivalence class of pods (candidates.py), matching pods and weights are summed by domain. For the key
kubernetes.io/hostname, every node is a domain.

The order and wording of the reasons are kube-scheduler's.

Upstream: pkg/scheduler/framework/plugins/interpodaffinity.
"""

from __future__ import annotations

from collections.abc import Collection, Hashable, Iterable, Iterator, Mapping
from typing import Any

from apiserver.client import InformerFactory
from apiserver.scheduler.affinity_terms import AffinityTerm, NamespaceLabels
from apiserver.scheduler.framework import MAX_NODE_SCORE, SUCCESS, Status, unresolvable, unschedulable
from apiserver.scheduler.node_info import NodeInfo
from apiserver.scheduler.pod_info import PodInfo

HOSTNAME = "kubernetes.io/hostname"
AFFINITY_MISMATCH = unresolvable("node(s) didn't match pod affinity rules")
ANTI_AFFINITY_MISMATCH = unschedulable("node(s) didn't match pod anti-affinity rules")
EXISTING_ANTI_AFFINITY_MISMATCH = unschedulable("node(s) didn't satisfy existing pods anti-affinity rules")

AFFINITY, ANTI_AFFINITY, EXCLUDED, PREFERRED = range(4)
"""The indexes of the per-domain sums.

They count pods that match the required affinity terms, pods that match a required anti-affinity term, existing pods
whose required anti-affinity terms match the pod, and the weights of preferred terms.
"""
Sums = dict[tuple[str, str], int]


class AffinityTracker:
    """Tracks affinity matches and weights per topology domain.

    A node's group consists of its domain for each topology key, or of its sums for kubernetes.io/hostname.
    """

    filters = True

    def __init__(
        self, pod: PodInfo, keys: Collection[str], namespaces: NamespaceLabels, required_weight: int, own_only: bool
    ) -> None:
        self._pod = pod
        self._keys = keys
        self._namespaces = namespaces
        self._required_weight = required_weight
        self._own_only = own_only
        self._required = [term for term in pod.terms if not term.is_anti and not term.weight]
        self._other_terms = [term for term in pod.terms if term.is_anti or term.weight]
        self._sums: tuple[Sums, ...] = ({}, {}, {}, {})
        self._nodes: dict[str, tuple[Mapping[str, str], dict[Any, PodInfo]]] = {}
        self._matches_itself = bool(self._required) and all(self._matches(term, pod) for term in self._required)

    def copy_for(self, pod: PodInfo) -> AffinityTracker:
        clone = AffinityTracker(pod, self._keys, self._namespaces, self._required_weight, self._own_only)
        clone._sums = tuple([sums.copy() for sums in self._sums])
        clone._nodes = {name: (labels, pods.copy()) for name, (labels, pods) in self._nodes.items()}
        return clone

    def _matches(self, term: AffinityTerm, pod: PodInfo) -> bool:
        return term.matches(pod.key.namespace, pod.labels, self._namespaces)

    # ---- node changes ----

    def add_node(self, node: NodeInfo) -> None:
        pods = node.pods if self._pod.terms else node.pods_with_terms
        self._nodes[node.name] = (node.labels, {})
        for pod in pods.values():
            self.add_pod(pod, node.name)

    def remove_node(self, name: str) -> None:
        if name in self._nodes:
            for pod in list(self._nodes[name][1].values()):
                self.remove_pod(pod, name)
            del self._nodes[name]

    def add_pod(self, pod: PodInfo, node_name: str) -> None:
        if pod.terms or self._pod.terms:
            labels, pods = self._nodes[node_name]
            pods[pod.key] = pod
            self._update_sums(pod, labels, 1)

    def remove_pod(self, pod: PodInfo, node_name: str) -> None:
        if pod.terms or self._pod.terms:
            labels, pods = self._nodes[node_name]
            del pods[pod.key]
            self._update_sums(pod, labels, -1)

    def _update_sums(self, pod: PodInfo, labels: Mapping[str, str], sign: int) -> None:
        for index, key, amount in self._contributions(pod, labels):
            domain = labels.get(key)
            if domain is not None:
                sums = self._sums[index]
                value = sums.get((key, domain), 0) + sign * amount
                if value:
                    sums[key, domain] = value
                else:
                    del sums[key, domain]

    def _contributions(self, other: PodInfo, labels: Mapping[str, str]) -> Iterator[tuple[int, str, int]]:
        """Yields another pod's contributions as (sum index, topology key, amount). `labels` are those of its node."""
        if self._required and all(self._matches(term, other) for term in self._required):
            for term in self._required:
                yield AFFINITY, term.topology_key, 1
        for term in self._other_terms:
            if term.topology_key in labels and self._matches(term, other):
                yield PREFERRED if term.weight else ANTI_AFFINITY, term.topology_key, term.weight or 1
        for term in other.terms:
            if (term.weight and self._own_only) or not self._matches(term, self._pod):
                continue
            if term.is_anti and not term.weight:
                yield EXCLUDED, term.topology_key, 1
            elif term.weight or self._required_weight:
                yield PREFERRED, term.topology_key, term.weight or self._required_weight

    # ---- results ----

    def group(self, node_name: str) -> tuple[Any, ...]:
        labels = self._nodes[node_name][0]
        few, many = (self._keys, labels) if len(self._keys) < len(labels) else (labels, self._keys)
        keys = sorted([key for key in few if key in many])
        return tuple([(key, self._host(labels[key]) if key == HOSTNAME else labels[key]) for key in keys])

    def _host(self, host: str) -> tuple[int, ...]:
        return tuple(sums.get((HOSTNAME, host), 0) for sums in self._sums)

    def _sum(self, index: int, key: str, domain: Any) -> int:
        total: int = domain[index] if key == HOSTNAME else self._sums[index].get((key, domain), 0)
        return total

    def filter(self, group: tuple[Any, ...]) -> Status:
        domains = dict(group)
        if self._required:
            if any(term.topology_key not in domains for term in self._required):
                return AFFINITY_MISMATCH
            is_near = all(self._sum(AFFINITY, term.topology_key, domains[term.topology_key]) for term in self._required)
            if not is_near and (self._sums[AFFINITY] or not self._matches_itself):
                return AFFINITY_MISMATCH
        for index, rejection in ((ANTI_AFFINITY, ANTI_AFFINITY_MISMATCH), (EXCLUDED, EXISTING_ANTI_AFFINITY_MISMATCH)):
            if self._sums[index] and any(self._sum(index, key, domain) for key, domain in group):
                return rejection
        return SUCCESS

    def score(self, groups: Mapping[tuple[Any, ...], int]) -> dict[Any, int]:
        if not self._sums[PREFERRED]:
            return {}
        raw = {group: sum(self._sum(PREFERRED, key, domain) for key, domain in group) for group in groups}
        low, width = min(raw.values()), max(raw.values()) - min(raw.values())
        return {group: int(MAX_NODE_SCORE * ((value - low) / width)) if width else 0 for group, value in raw.items()}


class InterPodAffinity:
    """The InterPodAffinity plugin.

    `hard_pod_affinity_weight` is the score that an existing pod's required affinity term gives to pods that match it.
    """

    name = "InterPodAffinity"
    events = ("Node/Add", "Node/Update", "Pod/Add", "Pod/Update", "Pod/Delete")

    def __init__(
        self, hard_pod_affinity_weight: int = 1, ignore_preferred_terms_of_existing_pods: bool = False
    ) -> None:
        self._required_weight = hard_pod_affinity_weight
        self._own_only = ignore_preferred_terms_of_existing_pods
        self._namespaces: dict[str, Mapping[str, str]] = {}
        self._relabeled = 0

    def use(self, informers: InformerFactory) -> None:
        """Watches namespaces, to match their labels against each term's namespaceSelector."""
        informers.informer("namespaces").add_handler(on_change=self.set_namespace)

    def set_namespace(self, namespace: dict[str, Any]) -> None:
        name, labels = namespace["metadata"]["name"], namespace["metadata"].get("labels") or {}
        self._relabeled += self._namespaces.get(name, labels) != labels
        self._namespaces[name] = labels

    def sign(self, pod: PodInfo) -> Hashable:
        return pod.terms, self._relabeled

    def track(self, pod: PodInfo, topology_keys: Iterable[str]) -> AffinityTracker | None:
        keys = dict.fromkeys([*topology_keys, *(term.topology_key for term in pod.terms)])
        if not keys:
            return None
        return AffinityTracker(pod, keys, self._namespaces, self._required_weight, self._own_only)
