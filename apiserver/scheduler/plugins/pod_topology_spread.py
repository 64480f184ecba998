"""PodTopologySpread: spreads pods that match a selector over zones, hosts or other domains.

DoNotSchedule constraints filter nodes: no domain may get more than maxSkew pods above the emptiest domain.
ScheduleAnyway constraints score nodes: domains with fewer matching pods are better. Pods without constraints are spread
over hosts and zones by Kubernetes' default constraints. These count the pods of the same ReplicaSet, StatefulSet or
ReplicationController, or else the pods of the same Services.

The matching pods are counted by domain (pod_counts.py). In a ScheduleAnyway constraint with the key kubernetes.io/hostname,
every node is a domain.

The rules are specified in KEP-895, KEP-3022 (minDomains), KEP-3094 (inclusion policies).

Upstream: pkg/scheduler/framework/plugins/podtopologyspread.
"""

from __future__ import annotations

import math
from collections import OrderedDict
from collections.abc import Hashable, Iterator, Mapping
from typing import NamedTuple

from apiserver.client.selection import SelectorIndex
from apiserver.objects import api
from apiserver.objects.meta import LabelSelector, label_selector_of
from apiserver.objects.meta.selectors import EVERYTHING, NOTHING, Requirement
from apiserver.objects.semantics.nodes import HARD_EFFECTS, node_matches, tolerates
from apiserver.scheduler.cache.affinity_terms import REQUIRED
from apiserver.scheduler.cache.cache import Cache
from apiserver.scheduler.cache.node_info import NodeInfo
from apiserver.scheduler.cache.node_sets import NodeSet, add_nodes, add_up, split, union
from apiserver.scheduler.cache.pod_index import Pods
from apiserver.scheduler.cache.pod_info import PodInfo
from apiserver.scheduler.framework import MAX_NODE_SCORE, Reads, Status, unresolvable, unschedulable
from apiserver.scheduler.handle import Handle
from apiserver.scheduler.plugins.helpers.pod_counts import DomainSums, PodCounts
from apiserver.scheduler.runtime.plugin_results import ClusterPlugin, NodeValues, remember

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


def _parse(spec: api.TopologySpreadConstraint, labels: Mapping[str, str]) -> SpreadConstraint:
    selector: api.LabelSelector = {**(spec.get("labelSelector") or {})}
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


def _has_spread_owner(pod: PodInfo) -> bool:
    return bool(pod.owner) and pod.owner_kind in SPREAD_OWNERS


def _read_service_selector(service: api.Service) -> LabelSelector:
    labels = (service.get("spec") or {}).get("selector")
    return label_selector_of({"matchLabels": labels}) if labels else NOTHING


def _node_rules(pod: PodInfo) -> str:
    """Returns the pod's nodeSelector and required node affinity as a signature, or "" if it has neither."""
    selector = pod.spec.get("nodeSelector")
    required = ((pod.spec.get("affinity") or {}).get("nodeAffinity") or {}).get(REQUIRED)
    return repr((selector, required)) if selector or required else ""


class InclusionPolicies:
    """Applies nodeAffinityPolicy and nodeTaintsPolicy. Pods with the same node affinity and tolerations share the results."""

    def __init__(self) -> None:
        self._known: OrderedDict[Hashable, NodeValues] = OrderedDict()

    def find_included(self, constraint: SpreadConstraint, pod: PodInfo, cache: Cache, nodes: NodeSet) -> NodeSet:
        """Returns the nodes among `nodes` whose pods the policies of the constraint count."""
        node_rules = _node_rules(pod) if constraint.honors_affinity else ""
        tolerations = repr(pod.tolerations) if constraint.honors_taints else ""
        if not node_rules and not tolerations:
            return nodes

        def is_included(node: NodeInfo) -> bool:
            if node_rules and not node_matches(pod.spec, node.name, node.labels):
                return False
            if constraint.honors_taints:
                for taint in node.taints:
                    if taint.get("effect") in HARD_EFFECTS and not tolerates(pod.tolerations, taint):
                        return False
            return True

        key = cache, node_rules, tolerations
        values = self._known.pop(key, None) or NodeValues(cache, Reads.NODE)
        remember(self._known, key, values)
        return values.get(nodes, lambda missing: list(map(is_included, missing))).get(True, 0)


class Spread:
    """The state of one constraint.

    Attributes:
        constraint: The constraint.
        is_per_node: Whether every node is a domain, and counts whatever the policies say. Upstream scores hosts in this way.
        included: The nodes whose pods are counted.
        counts: The number of matching pods in each domain.
    """

    def __init__(self, constraint: SpreadConstraint) -> None:
        self.constraint = constraint
        self.is_per_node = not constraint.is_hard and constraint.key == HOSTNAME
        self.included: NodeSet = 0
        self.counts = DomainSums()


class SpreadCounts(PodCounts):
    """Counts the matching pods of each constraint by domain.

    With `needs_all_labels`, a node counts only if it has the topology keys of all constraints of the same kind. That is so
    except for the system's default constraints.
    """

    def __init__(
        self,
        pod: PodInfo,
        cache: Cache,
        constraints: list[SpreadConstraint],
        policies: InclusionPolicies,
        *,
        needs_all_labels: bool,
    ) -> None:
        super().__init__(cache)
        self.is_local = not any(constraint.is_hard for constraint in constraints)
        self._pod = pod
        self._constraints = constraints
        self._policies = policies
        self._needs_all_labels = needs_all_labels
        self._spreads: list[Spread] = []

    def _matches(self, constraint: SpreadConstraint, other: PodInfo) -> bool:
        if other.key.namespace != self._pod.key.namespace:
            return False
        if constraint.selector is None:
            return other.owner == self._pod.owner
        return constraint.selector.matches(other.labels)

    def _with_needed_labels(self, nodes: NodeSet, *, is_hard: bool) -> NodeSet:
        if self._needs_all_labels:
            for constraint in self._constraints:
                if constraint.is_hard == is_hard:
                    nodes &= self.cache.index.labeled.get(constraint.key, 0)
        return nodes

    def _count_domains(self, key: str, nodes: NodeSet) -> int:
        count = 0
        for members in self.cache.index.labels.get(key, {}).values():
            if members & nodes:
                count += 1
        return count

    # ---- counting ----

    def reset(self, step: int) -> Iterator[None]:
        index = self.cache.index
        self._spreads = [Spread(constraint) for constraint in self._constraints]
        for spread in self._spreads:
            constraint = spread.constraint
            nodes = index.labeled.get(constraint.key, 0)
            if spread.is_per_node:
                spread.included = nodes
                continue
            nodes = self._with_needed_labels(nodes, is_hard=constraint.is_hard)
            for batch in split(nodes, step):
                spread.included |= self._policies.find_included(constraint, self._pod, self.cache, batch & index.all)
                yield

    def find_pods(self) -> Pods:
        pods: Pods = {}
        for constraint in self._constraints:
            if constraint.selector is None:
                pods.update(self.cache.pods.find_owned(self._pod.owner))
            elif not constraint.selector.is_everything:
                pods.update(self.cache.pods.find_selected(constraint.selector))
        return pods

    def count(self, pod: PodInfo, node: NodeInfo, change: int) -> None:
        if pod.is_terminating:
            return
        # An empty selector counts no pods, although it selects all pods elsewhere. Upstream changes that in 1.38.
        spreads = [spread for spread in self._spreads if spread.constraint.selector != EVERYTHING]
        self._add(spreads, pod, node, change)

    def count_supposed(self, pod: PodInfo, node: NodeInfo, change: int) -> None:
        # Upstream's updateWithPod has neither of the exceptions in `count`. For example, a terminating victim lowers the
        # count of its domain, although it has never been counted.
        self._add(self._spreads, pod, node, change)

    def _add(self, spreads: list[Spread], pod: PodInfo, node: NodeInfo, change: int) -> None:
        index = self.cache.index
        for spread in spreads:
            if not self._matches(spread.constraint, pod):
                continue
            bit = index.set_of(node.name)
            if not bit & spread.included:
                continue
            if spread.is_per_node:
                spread.counts.add(node.name, bit, change)
            else:
                key = spread.constraint.key
                domain = node.labels[key]
                spread.counts.add(domain, index.labels[key][domain], change)

    # ---- results ----

    def filter(self, pod: PodInfo, nodes: NodeSet) -> dict[Status, NodeSet]:
        rejections: dict[Status, NodeSet] = {}
        for spread in self._spreads:
            constraint = spread.constraint
            if not constraint.is_hard:
                continue
            unlabeled = nodes & ~self.cache.index.labeled.get(constraint.key, 0)
            add_nodes(rejections, NO_LABEL, unlabeled)
            nodes ^= unlabeled

            # A domain without matching pods is not in `by_sum`. It always fits, because maxSkew is at least 1.
            allowed = self._lowest_count(spread) + constraint.max_skew
            if self._matches(constraint, pod):
                allowed -= 1
            for count, members in spread.counts.by_sum.items():
                if count > allowed:
                    add_nodes(rejections, MAX_SKEW_EXCEEDED, nodes & members)
                    nodes &= ~members
        return rejections

    def _lowest_count(self, spread: Spread) -> int:
        """Returns the number of pods in the emptiest domain, or 0 if there are fewer than `min_domains` domains."""
        by_count = spread.counts.by_sum
        if spread.included & ~union(by_count.values()):
            return 0
        if len(spread.counts) < spread.constraint.min_domains:  # each included domain has pods, and so has a sum
            return 0
        return min(by_count, default=0)

    def score(self, pod: PodInfo, nodes: NodeSet) -> dict[int, NodeSet]:
        soft = [spread for spread in self._spreads if not spread.constraint.is_hard]
        if not soft:
            return {}
        scored = self._with_needed_labels(nodes, is_hard=False)
        if not scored:
            return {0: nodes}

        # Sum the penalties of the constraints. A node without the label of a constraint gets no penalty for it.
        by_penalty: dict[float, NodeSet] = {0.0: scored}
        for spread in soft:
            constraint = spread.constraint
            labeled = scored & self.cache.index.labeled.get(constraint.key, 0)
            if spread.is_per_node:
                domains = scored.bit_count()
            else:
                domains = self._count_domains(constraint.key, scored)
                if labeled != scored:  # the nodes without the label are one more domain
                    domains += 1
            # More domains have fewer pods each, so each pod weighs more.
            weight = math.log(domains + 2)
            penalties: dict[float, NodeSet] = {}
            for count, members in spread.counts.by_sum.items():
                add_nodes(penalties, count * weight + (constraint.max_skew - 1), members)
                labeled &= ~members
            add_nodes(penalties, float(constraint.max_skew - 1), labeled)
            by_penalty = add_up(by_penalty, penalties)

        top = round(max(by_penalty))
        low = round(min(by_penalty))
        by_score: dict[int, NodeSet] = {}
        for penalty, members in by_penalty.items():
            score = MAX_NODE_SCORE * (top + low - round(penalty)) // top if top else MAX_NODE_SCORE
            add_nodes(by_score, score, members)
        add_nodes(by_score, 0, nodes ^ scored)
        return by_score


class PodTopologySpread(ClusterPlugin):
    """The PodTopologySpread plugin.

    Pods without constraints get `default_constraints` if `defaulting_type` is "List", or the built-in ones for
    "System".
    """

    name = "PodTopologySpread"
    events = ("Node/Add", "Node/Update", "Node/Delete", "Pod/Add", "Pod/Update", "Pod/Delete")

    def __init__(
        self, default_constraints: list[api.TopologySpreadConstraint] | None = None, defaulting_type: str = "System"
    ) -> None:
        given: list[api.TopologySpreadConstraint] = [
            {**constraint, "labelSelector": {}} for constraint in default_constraints or ()
        ]
        self._services = SelectorIndex()
        self._selectors: dict[Hashable, LabelSelector | None] = {}  # by namespace and labels of pods
        self._policies = InclusionPolicies()
        self._is_system = defaulting_type == "System"
        self._defaults = (
            DEFAULTS if self._is_system else [_parse(constraint, {})._replace(selector=None) for constraint in given]
        )

    def pod_hint(self, pod: PodInfo, old: PodInfo | None, new: PodInfo | None) -> bool:
        """Returns whether a pod of the same namespace has come, has gone, or has other labels."""
        other = old or new
        if other is None or other.key.namespace != pod.key.namespace:
            return False
        return old is None or new is None or old.labels != new.labels

    def start(self, handle: Handle) -> None:
        services = handle.informers.informer(api.SERVICES)
        self._services.follow(services, _read_service_selector)
        services.add_handler(on_change=self._service_changed, on_delete=self._service_changed)

    def _service_changed(self, service: api.Service) -> None:
        self._selectors.clear()

    def _service_selector(self, pod: PodInfo) -> LabelSelector | None:
        """Returns the combined selector of all Services that select the pod, or None if there are none."""
        if not pod.labels:
            return None
        key = pod.key.namespace, *pod.labels.items()
        if key not in self._selectors:
            if len(self._selectors) > MAX_SELECTORS:
                self._selectors.clear()
            merged: set[Requirement] = set()
            metadata: api.ObjectMeta = {"namespace": pod.key.namespace, "labels": pod.labels}
            for service_key in self._services.find_selecting({"metadata": metadata}):
                selector = self._services.find(service_key)
                assert selector is not None
                merged.update(selector.requirements)
            self._selectors[key] = LabelSelector(tuple(sorted(merged))) if merged else None
        return self._selectors[key]

    def sign(self, pod: PodInfo) -> Hashable:
        constraints = pod.spec.get("topologySpreadConstraints")
        if constraints:
            return repr(constraints), _node_rules(pod), repr(pod.tolerations)
        selected = pod.owner if _has_spread_owner(pod) else self._service_selector(pod)
        if not selected:
            return None
        return selected, _node_rules(pod), repr(pod.tolerations)

    def reads(self, pod: PodInfo) -> Reads:
        return Reads.PODS

    def create_results(self, pod: PodInfo, cache: Cache) -> SpreadCounts | None:
        given = pod.spec.get("topologySpreadConstraints")
        if given:
            constraints = [_parse(constraint, pod.labels) for constraint in given]
            return SpreadCounts(pod, cache, constraints, self._policies, needs_all_labels=True)
        has_owner = _has_spread_owner(pod)
        selector = None if has_owner else self._service_selector(pod)
        if not self._defaults or not (has_owner or selector):
            return None
        defaults = [constraint._replace(selector=selector) for constraint in self._defaults]
        return SpreadCounts(pod, cache, defaults, self._policies, needs_all_labels=not self._is_system)
