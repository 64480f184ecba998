"""PodTopologySpread: spreads pods that match a selector over zones, hosts or other domains.

DoNotSchedule constraints filter nodes: no domain may get more than maxSkew pods above the emptiest domain.
ScheduleAnyway constraints score nodes: domains with fewer matching pods are better. Pods without constraints are spread
over hosts and zones by Kubernetes' default constraints. These count the pods of the same ReplicaSet, StatefulSet or
ReplicationController, or else the pods of the same Services.

For each equivalence class of pods (candidates.py), the matching pods are counted by domain. For the key
kubernetes.io/hostname, every node is a domain.

The rules are specified in KEP-895, KEP-3022 (minDomains), KEP-3094 (inclusion policies).

Upstream: pkg/scheduler/framework/plugins/podtopologyspread.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Mapping
from typing import Any, NamedTuple

from apiserver.client import InformerFactory
from apiserver.objects.meta import LabelSelector, label_selector_of
from apiserver.objects.placement import HARD_EFFECTS, node_matches, tolerates
from apiserver.scheduler.framework import MAX_NODE_SCORE, SUCCESS, Status, unresolvable, unschedulable
from apiserver.scheduler.node_info import NodeInfo
from apiserver.scheduler.pod_info import PodInfo

HOSTNAME, ZONE = "kubernetes.io/hostname", "topology.kubernetes.io/zone"
MAX_SELECTORS = 1000
"""Limit on cached selectors, one for each set of pod labels.

Pods with unique labels would grow the cache forever, so it is cleared beyond this.
"""
SPREAD_OWNERS = ("ReplicaSet", "StatefulSet", "ReplicationController")
NO_LABEL = unresolvable("node(s) didn't match pod topology spread constraints (missing required label)")
MAX_SKEW_EXCEEDED = unschedulable("node(s) didn't match pod topology spread constraints")


class SpreadConstraint(NamedTuple):
    """A topology spread constraint of a pod."""

    # The node label whose values are the domains.
    key: str
    # Whether it excludes nodes (DoNotSchedule), or only lowers their scores.
    is_hard: bool
    # The largest allowed difference between the numbers of pods of two domains.
    max_skew: int
    # Selects the pods to count. None selects the pods of the same owner.
    selector: LabelSelector | None
    min_domains: int = 1
    # Whether domains count only if the pod could run there.
    honors_affinity: bool = True
    honors_taints: bool = False


DEFAULTS = [SpreadConstraint(HOSTNAME, False, 3, None), SpreadConstraint(ZONE, False, 5, None)]


def _parse(spec: dict[str, Any], labels: Mapping[str, str]) -> SpreadConstraint:
    selector = dict(spec.get("labelSelector") or {})
    own = {key: labels[key] for key in spec.get("matchLabelKeys") or () if key in labels}
    selector["matchLabels"] = {**(selector.get("matchLabels") or {}), **own}
    return SpreadConstraint(
        spec["topologyKey"],
        spec.get("whenUnsatisfiable") == "DoNotSchedule",
        int(spec.get("maxSkew") or 1),
        label_selector_of(None if spec.get("labelSelector") is None else selector),
        int(spec.get("minDomains") or 1),
        spec.get("nodeAffinityPolicy") != "Ignore",
        spec.get("nodeTaintsPolicy") == "Honor",
    )


class Domains:
    """The count of matching pods in each domain of a constraint, and a histogram of these counts."""

    def __init__(self) -> None:
        self.nodes: Counter[str] = Counter()
        self.pods: dict[str, int] = {}
        self._levels: Counter[int] = Counter()

    def copy(self) -> Domains:
        clone = Domains()
        clone.nodes, clone.pods, clone._levels = self.nodes.copy(), self.pods.copy(), self._levels.copy()
        return clone

    def add_node(self, domain: str) -> None:
        if domain not in self.pods:
            self.pods[domain] = 0
            self._levels[0] += 1
        self.nodes[domain] += 1

    def remove_node(self, domain: str) -> None:
        """Removes a node whose pods were subtracted with `count`."""
        self.nodes[domain] -= 1
        if not self.nodes[domain]:
            del self.nodes[domain]
            self._move(self.pods.pop(domain), None)

    def count(self, domain: str, change: int) -> None:
        before = self.pods[domain]
        self.pods[domain] = before + change
        self._move(before, before + change)

    def _move(self, before: int, after: int | None) -> None:
        self._levels[before] -= 1
        if not self._levels[before]:
            del self._levels[before]
        if after is not None:
            self._levels[after] += 1

    def min_count(self, min_domains: int) -> int:
        """Returns the number of pods in the emptiest domain, or 0 if there are fewer than `min_domains` domains."""
        return 0 if len(self.pods) < min_domains else min(self._levels, default=0)


class NodeDomain(NamedTuple):
    """A node's domain for one constraint (None without the label), and whether its pods count towards that domain.

    Counting is unnecessary if every node is a domain and none is excluded.
    """

    domain: str | None
    counts: bool


class SpreadTracker:
    """Counts matching pods per domain.

    A node's group has its domain for each constraint, or its number of matching pods for the key HOSTNAME.
    """

    def __init__(self, pod: PodInfo, constraints: Iterable[SpreadConstraint], *, needs_all_labels: bool) -> None:
        self._pod = pod
        self._constraints = list(constraints)
        self.filters = any(constraint.is_hard for constraint in self._constraints)
        self._domains = [Domains() for _ in self._constraints]
        self._needs_all_labels = needs_all_labels
        self._node_domains: dict[str, list[NodeDomain]] = {}
        self._matching: dict[str, list[int]] = {}  # by node: the number of matching pods for each constraint
        self._no_pods = [0] * len(self._constraints)
        self._selects_nodes = not pod.spec.keys().isdisjoint(("nodeSelector", "affinity"))
        self._is_by_owner = all(constraint.selector is None for constraint in self._constraints)
        self._counts_itself = [self._matches(constraint, pod) for constraint in self._constraints]

    def copy_for(self, pod: PodInfo) -> SpreadTracker:
        clone = SpreadTracker(pod, self._constraints, needs_all_labels=self._needs_all_labels)
        clone._node_domains, clone._domains = self._node_domains.copy(), [domains.copy() for domains in self._domains]
        return clone

    def _matches(self, constraint: SpreadConstraint, other: PodInfo) -> bool:
        if other.is_terminating or other.key.namespace != self._pod.key.namespace:
            return False
        if constraint.selector is None:
            return other.owner == self._pod.owner
        # An empty selector counts no pods, although it selects all pods elsewhere. Upstream changes that in 1.38.
        return not constraint.selector.is_everything and constraint.selector.matches(other.labels)

    def _includes(self, constraint: SpreadConstraint, node: NodeInfo) -> bool:
        """Returns whether the node's pods are counted, given nodeAffinityPolicy, nodeTaintsPolicy and required labels."""
        if self._needs_all_labels:
            keys = [other.key for other in self._constraints if other.is_hard is constraint.is_hard]
            if any(key not in node.labels for key in keys):
                return False
        if (
            self._selects_nodes
            and constraint.honors_affinity
            and not node_matches(self._pod.spec, node.name, node.labels)
        ):
            return False
        if not constraint.honors_taints:
            return True
        hard = [taint for taint in node.taints if taint.get("effect") in HARD_EFFECTS]
        return all(tolerates(self._pod.tolerations, taint) for taint in hard)

    # ---- node changes ----

    def add_node(self, node: NodeInfo) -> None:
        node_domains = self._node_domains[node.name] = []
        for constraint, domains in zip(self._constraints, self._domains, strict=True):
            domain = node.labels.get(constraint.key)
            has_domains = constraint.is_hard or constraint.key != HOSTNAME
            node_domain = NodeDomain(domain, domain is not None and has_domains and self._includes(constraint, node))
            node_domains.append(node_domain)
            if domain is not None and node_domain.counts:
                domains.add_node(domain)
        pods = node.pods.values()
        for pod in [other for other in pods if other.owner == self._pod.owner] if self._is_by_owner else pods:
            self.add_pod(pod, node.name)

    def remove_node(self, name: str) -> None:
        counts = self._matching.pop(name, self._no_pods)
        for node_domain, domains, count in zip(self._node_domains.pop(name, ()), self._domains, counts, strict=False):
            if node_domain.domain is not None and node_domain.counts:
                domains.count(node_domain.domain, -count)
                domains.remove_node(node_domain.domain)

    def add_pod(self, pod: PodInfo, node_name: str) -> None:
        self._count(pod, node_name, 1)

    def remove_pod(self, pod: PodInfo, node_name: str) -> None:
        self._count(pod, node_name, -1)

    def _count(self, pod: PodInfo, node_name: str, change: int) -> None:
        if self._is_by_owner and pod.owner != self._pod.owner:
            return
        for index, node_domain in enumerate(self._node_domains[node_name]):
            if node_domain.domain is not None and self._matches(self._constraints[index], pod):
                self._matching.setdefault(node_name, self._no_pods.copy())[index] += change
                if node_domain.counts:
                    self._domains[index].count(node_domain.domain, change)

    # ---- results ----

    def group(self, node_name: str) -> tuple[str | int | None, ...]:
        counts = self._matching.get(node_name, self._no_pods)
        group: list[str | int | None] = []
        for constraint, node_domain, count in zip(
            self._constraints, self._node_domains[node_name], counts, strict=True
        ):
            if node_domain.domain is None or constraint.key != HOSTNAME:
                group.append(node_domain.domain)
            else:
                group.append(count if node_domain.counts or not constraint.is_hard else 0)
        return tuple(group)

    def _pods(self, index: int, domain_or_count: str | int) -> int:
        return (
            domain_or_count if isinstance(domain_or_count, int) else self._domains[index].pods.get(domain_or_count, 0)
        )

    def filter(self, group: tuple[str | int | None, ...]) -> Status:
        for index, (constraint, domain_or_count) in enumerate(zip(self._constraints, group, strict=True)):
            if constraint.is_hard:
                if domain_or_count is None:
                    return NO_LABEL
                lowest = self._domains[index].min_count(constraint.min_domains)
                if self._pods(index, domain_or_count) + self._counts_itself[index] - lowest > constraint.max_skew:
                    return MAX_SKEW_EXCEEDED
        return SUCCESS

    def score(self, groups: Mapping[tuple[str | int | None, ...], int]) -> dict[Any, int]:
        soft = [index for index, constraint in enumerate(self._constraints) if not constraint.is_hard]
        if not soft:
            return {}
        scored = [g for g in groups if not self._needs_all_labels or all(g[index] is not None for index in soft)]
        factors = {index: self._normalizing_weight(index, scored, groups) for index in soft}
        raw = dict.fromkeys(scored, 0)
        for group in scored:
            raw_score = 0.0
            for index, factor in factors.items():
                domain_or_count = group[index]
                if domain_or_count is not None:
                    raw_score += self._pods(index, domain_or_count) * factor + self._constraints[index].max_skew - 1
            raw[group] = round(raw_score)
        top, low = max(raw.values(), default=0), min(raw.values(), default=0)
        scores = dict.fromkeys(groups, 0)
        for group, value in raw.items():
            scores[group] = MAX_NODE_SCORE * (top + low - value) // top if top else MAX_NODE_SCORE
        return scores

    def _normalizing_weight(self, index: int, scored: list[Any], groups: Mapping[Any, int]) -> float:
        """Returns a constraint's weight. It grows with the number of domains, since more domains have fewer pods each."""
        if self._constraints[index].key == HOSTNAME:
            return math.log(sum(groups[group] for group in scored) + 2)
        return math.log(len({group[index] for group in scored}) + 2)


class PodTopologySpread:
    """The PodTopologySpread plugin.

    Pods without constraints get `default_constraints` if `defaulting_type` is "List", or the built-in ones for
    "System".
    """

    name = "PodTopologySpread"
    events = ("Node/Add", "Node/Update", "Node/Delete", "Pod/Add", "Pod/Update", "Pod/Delete")

    def __init__(
        self, default_constraints: list[dict[str, Any]] | None = None, defaulting_type: str = "System"
    ) -> None:
        given = [{**constraint, "labelSelector": {}} for constraint in default_constraints or ()]
        self._list_services: Callable[[str], list[dict[str, Any]]] = lambda namespace: []
        self._selectors: dict[Hashable, LabelSelector | None] = {}  # by namespace and labels of pods
        self._is_system = defaulting_type == "System"
        self._defaults = (
            DEFAULTS if self._is_system else [_parse(constraint, {})._replace(selector=None) for constraint in given]
        )

    def use(self, informers: InformerFactory) -> None:
        services = informers.informer("services")
        self._list_services = services.list
        services.add_handler(on_change=self._service_changed, on_delete=self._service_changed)

    def _service_changed(self, service: dict[str, Any]) -> None:
        self._selectors.clear()

    def _service_selector(self, pod: PodInfo) -> LabelSelector | None:
        """Returns the combined selector of all Services that select the pod, or None if there are none."""
        if not pod.labels:
            return None
        key = pod.key.namespace, *pod.labels.items()
        if key not in self._selectors:
            if len(self._selectors) > MAX_SELECTORS:
                self._selectors.clear()
            merged: dict[str, str] = {}
            for service in self._list_services(pod.key.namespace):
                selector = (service.get("spec") or {}).get("selector") or {}
                if selector and selector.items() <= pod.labels.items():
                    merged |= selector
            self._selectors[key] = label_selector_of({"matchLabels": merged}) if merged else None
        return self._selectors[key]

    def sign(self, pod: PodInfo) -> Hashable:
        constraints = pod.spec.get("topologySpreadConstraints")
        if constraints:
            return repr((constraints, pod.spec.get("nodeSelector"), pod.spec.get("affinity"), pod.tolerations))
        return pod.owner if pod.owner_kind in SPREAD_OWNERS else self._service_selector(pod)

    def track(self, pod: PodInfo, topology_keys: Iterable[str]) -> SpreadTracker | None:
        constraints = pod.spec.get("topologySpreadConstraints")
        if constraints:
            return SpreadTracker(
                pod, [_parse(constraint, pod.labels) for constraint in constraints], needs_all_labels=True
            )
        has_owner = pod.owner_kind in SPREAD_OWNERS
        selector = None if has_owner else self._service_selector(pod)
        if not self._defaults or not (has_owner or selector):
            return None
        defaults = [constraint._replace(selector=selector) for constraint in self._defaults]
        return SpreadTracker(pod, defaults, needs_all_labels=not self._is_system)
