"""InterPodAffinity: places pods in the same topology domain (host, zone, …) as other pods, or in another one.

In filtering, every required affinity term needs a matching pod in the node's domain, unless the terms match the pod itself and no
other pod. A required anti-affinity term excludes domains with a matching pod. The required anti-affinity terms of existing
pods exclude the pods that they match.

Scoring sums the weights of preferred terms, both the pod's own and those of existing pods.

Matching pods and weights are summed by domain (pod_counts.py).

The order and wording of the reasons are kube-scheduler's.

Upstream: pkg/scheduler/framework/plugins/interpodaffinity.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterator, Mapping

from apiserver.objects import api
from apiserver.scheduler.cache.affinity_terms import AffinityTerm, NamespaceLabels
from apiserver.scheduler.cache.cache import Cache
from apiserver.scheduler.cache.node_info import NodeInfo
from apiserver.scheduler.cache.node_sets import NodeSet, add_nodes, add_up, union
from apiserver.scheduler.cache.pod_index import Pods
from apiserver.scheduler.cache.pod_info import PodInfo
from apiserver.scheduler.framework import MAX_NODE_SCORE, SUCCESS, Reads, Status, unresolvable, unschedulable
from apiserver.scheduler.handle import Handle
from apiserver.scheduler.plugins.helpers.pod_counts import DomainSums, PodCounts
from apiserver.scheduler.runtime.plugin_results import ClusterPlugin

AFFINITY_MISMATCH = unresolvable("node(s) didn't match pod affinity rules")
ANTI_AFFINITY_MISMATCH = unschedulable("node(s) didn't match pod anti-affinity rules")
EXISTING_ANTI_AFFINITY_MISMATCH = unschedulable("node(s) didn't satisfy existing pods anti-affinity rules")

AFFINITY, ANTI_AFFINITY, EXCLUDED, PREFERRED = range(4)
"""The indexes of the per-domain sums.

They count pods that match the required affinity terms, pods that match a required anti-affinity term, existing pods
whose required anti-affinity terms match the pod, and the weights of preferred terms.
"""


class AffinityCounts(PodCounts):
    """Sums affinity matches and weights by topology domain."""

    def __init__(
        self, pod: PodInfo, cache: Cache, namespaces: NamespaceLabels, required_weight: int, is_scored: bool
    ) -> None:
        super().__init__(cache)
        self.is_local = False
        self._pod = pod
        self._namespaces = namespaces
        self._required_weight = required_weight
        self._is_scored = is_scored
        self._required = [term for term in pod.terms if not term.is_anti and not term.weight]
        self._other_terms = [term for term in pod.terms if term.is_anti or term.weight]
        self._matches_itself = bool(self._required) and all(self._matches(term, pod) for term in self._required)
        self._sums: list[dict[str, DomainSums]] = []  # for each of the four indexes, by topology key

    def _matches(self, term: AffinityTerm, pod: PodInfo) -> bool:
        return term.matches(pod.key.namespace, pod.labels, self._namespaces)

    # ---- counting ----

    def reset(self, step: int) -> Iterator[None]:
        self._sums = [{}, {}, {}, {}]
        yield from ()

    def find_pods(self) -> Pods:
        pods = self.cache.pods.find_selecting(self._pod.labels)
        for term in self._pod.terms:
            selected = self.cache.pods.find_selected(term.selector)
            if len(selected) == len(self.cache.pods.all):
                return selected
            pods.update(selected)
        return pods

    def count(self, pod: PodInfo, node: NodeInfo, change: int) -> None:
        if not pod.terms and not self._pod.terms:
            return
        for index, key, amount in self._contributions(pod, node.labels):
            domain = node.labels.get(key)
            if domain is None:
                continue
            sums = self._sums[index]
            if key not in sums:
                sums[key] = DomainSums()
            sums[key].add(domain, self.cache.index.labels[key][domain], change * amount)
            if not sums[key].by_sum:
                del sums[key]

    def _contributions(self, other: PodInfo, labels: Mapping[str, str]) -> Iterator[tuple[int, str, int]]:
        """Yields another pod's contributions as (sum index, topology key, amount). `labels` are those of its node."""
        if self._required and all(self._matches(term, other) for term in self._required):
            for term in self._required:
                yield AFFINITY, term.topology_key, 1
        for term in self._other_terms:
            if term.topology_key in labels and self._matches(term, other):
                yield PREFERRED if term.weight else ANTI_AFFINITY, term.topology_key, term.weight or 1
        for term in other.terms:
            if not self._matches(term, self._pod):
                continue
            if term.is_anti and not term.weight:
                yield EXCLUDED, term.topology_key, 1
            elif term.weight or self._required_weight:
                yield PREFERRED, term.topology_key, term.weight or self._required_weight

    # ---- results ----

    def check(self, pod: PodInfo, node: NodeInfo) -> Status:
        # Upstream skips the filter if neither the pod nor an assigned pod has a required term that applies. The
        # anti-affinity of nominated pods then has no effect.
        if not self._sums[EXCLUDED] and all(term.weight for term in self._pod.terms):
            return SUCCESS
        return super().check(pod, node)

    def filter(self, pod: PodInfo, nodes: NodeSet) -> dict[Status, NodeSet]:
        rejections: dict[Status, NodeSet] = {}

        # The first pod of a group that attracts itself needs no matching pod, or no pod of the group could ever start.
        is_first = self._matches_itself and not self._sums[AFFINITY]
        near = nodes
        for term in self._required:
            if is_first:
                near &= self.cache.index.labeled.get(term.topology_key, 0)
            elif term.topology_key in self._sums[AFFINITY]:
                near &= union(self._sums[AFFINITY][term.topology_key].by_sum.values())
            else:
                near = 0
        add_nodes(rejections, AFFINITY_MISMATCH, nodes ^ near)

        remaining = near
        for index, rejection in ((ANTI_AFFINITY, ANTI_AFFINITY_MISMATCH), (EXCLUDED, EXISTING_ANTI_AFFINITY_MISMATCH)):
            for sums in self._sums[index].values():
                excluded = remaining & union(sums.by_sum.values())
                add_nodes(rejections, rejection, excluded)
                remaining ^= excluded
        return rejections

    def score(self, pod: PodInfo, nodes: NodeSet) -> dict[int, NodeSet]:
        if not self._is_scored or not self._sums[PREFERRED]:
            return {}
        by_weight: dict[int, NodeSet] = {0: nodes}
        for sums in self._sums[PREFERRED].values():
            by_weight = add_up(by_weight, sums.by_sum)
        low = min(by_weight)
        width = max(by_weight) - low
        if not width:
            return {0: nodes}
        by_score: dict[int, NodeSet] = {}
        for weight, members in by_weight.items():
            add_nodes(by_score, int(MAX_NODE_SCORE * ((weight - low) / width)), members)
        return by_score


class InterPodAffinity(ClusterPlugin):
    """The InterPodAffinity plugin.

    `hard_pod_affinity_weight` is the score that an existing pod's required affinity term gives to pods that match it.
    `ignore_preferred_terms_of_existing_pods` turns off the score for pods without preferred terms. For other pods it changes
    nothing, in spite of its name.
    """

    name = "InterPodAffinity"
    events = ("Node/Add", "Node/Update", "Pod/Add", "Pod/Update", "Pod/Delete")

    def __init__(
        self, hard_pod_affinity_weight: int = 1, ignore_preferred_terms_of_existing_pods: bool = False
    ) -> None:
        self._required_weight = hard_pod_affinity_weight
        self._needs_own_preferences = ignore_preferred_terms_of_existing_pods
        self._namespaces: dict[str, Mapping[str, str]] = {}
        self._relabeled = 0

    def start(self, handle: Handle) -> None:
        """Watches namespaces, to match their labels against each term's namespaceSelector."""
        handle.informers.informer(api.NAMESPACES).add_handler(
            on_add=self.set_namespace,
            on_update=lambda old, new: self.set_namespace(new),
            on_delete=self._drop_namespace,
        )

    def set_namespace(self, namespace: api.Namespace) -> None:
        name, labels = namespace["metadata"]["name"], namespace["metadata"].get("labels") or {}
        # The pods of a namespace may arrive before it. They were then counted as if it had no labels.
        if self._namespaces.get(name, {}) != labels:
            self._relabeled += 1
        self._namespaces[name] = labels

    def _drop_namespace(self, namespace: api.Namespace) -> None:
        self._namespaces.pop(namespace["metadata"]["name"], None)
        self._relabeled += 1  # Its pods may still be counted, with the labels that it had.

    def sign(self, pod: PodInfo) -> Hashable:
        return pod.terms, self._relabeled

    def node_hint(self, pod: PodInfo, old: NodeInfo | None, new: NodeInfo) -> bool:
        return old is None or old.labels != new.labels

    def pod_hint(self, pod: PodInfo, old: PodInfo | None, new: PodInfo | None) -> bool:
        """Returns whether the other pod is new and attracts the pod, has other labels, or is gone and has repelled the pod."""
        if old is None:
            return self._selects(pod, new, is_anti=False)
        if new is not None:
            return old.labels != new.labels
        if self._selects(pod, old, is_anti=True) or self._selects(old, pod, is_anti=True):
            return True
        # When the last pod that matches its affinity is gone, a pod that matches that affinity itself may run anywhere.
        return self._selects(pod, old, is_anti=False)

    def _selects(self, pod: PodInfo, other: PodInfo | None, *, is_anti: bool) -> bool:
        """Returns whether a required term of the pod's affinity, or of its anti-affinity, selects the other pod."""
        if other is None:
            return False
        terms = [term for term in pod.terms if not term.weight and term.is_anti == is_anti]
        return any(term.matches(other.key.namespace, other.labels, self._namespaces) for term in terms)

    def reads(self, pod: PodInfo) -> Reads:
        return Reads.PODS

    def create_results(self, pod: PodInfo, cache: Cache) -> AffinityCounts | None:
        if not cache.topology_keys:  # no pod has a term
            return None
        is_scored = not self._needs_own_preferences or any(term.weight for term in pod.terms)
        return AffinityCounts(pod, cache, self._namespaces, self._required_weight, is_scored)
