"""The scheduling cycle: filters and scores nodes, and selects one for a pod. It is synchronous and does no I/O.

One of the best nodes is chosen at random, as in kube-scheduler. Cacheable plugins (those with `sign`) run only for
nodes that have changed since the last equivalent pod (candidates.py). So every cycle considers all nodes, while
kube-scheduler samples them (percentageOfNodesToScore). scheduler.py assumes and binds the pod.

Upstream: pkg/scheduler/schedule_one.go.
"""

from __future__ import annotations

import logging
from collections import Counter, OrderedDict
from collections.abc import Callable, Hashable, Iterable, Iterator
from functools import partial
from itertools import chain, islice
from typing import NamedTuple, TypeVar

from apiserver.objects.placement import affinity_node_names
from apiserver.scheduler.affinity_terms import PREFERRED, REQUIRED
from apiserver.scheduler.cache import Cache
from apiserver.scheduler.candidates import Candidates, Group
from apiserver.scheduler.framework import CycleState, Status
from apiserver.scheduler.node_info import NodeInfo
from apiserver.scheduler.node_to_status import NodeToStatus, Nomination
from apiserver.scheduler.plugin_calls import PluginFailure, call_plugin
from apiserver.scheduler.pod_info import PodInfo
from apiserver.scheduler.profile import SchedulingProfile
from apiserver.scheduler.score_cache import ScoreCache
from apiserver.scheduler.uncached_plugins import (
    Filters,
    Groups,
    filter_nodes,
    prepare_filters,
    run_filters,
    score_nodes,
    without_nodes,
)

log = logging.getLogger(__name__)

T = TypeVar("T")

MANY_COMPARISONS = 50_000
"""The limit on rules × nodes. Above it, the evaluation yields to the event loop between nodes.

That is ten rules on 5,000 nodes, so ordinary pods avoid the cost of yielding.
"""
MAX_NAMED = 10
"""The maximum number of nodes that a pod's affinity may list by name. With more, all nodes are evaluated.

The usual case is a DaemonSet's pod, which names one. For long lists, the cached class is cheaper.
"""
MAX_CLASSES = 64
"""The size of the LRU cache of equivalence classes.

Each holds state for all nodes, so more take memory. A pod of an evicted class needs a new scan of the nodes.
"""


class ScheduleResult(NamedTuple):
    """The chosen node, or None with the reason and the plugins that rejected the pod."""

    node_name: str | None
    state: CycleState
    reason: str = ""
    rejected_by: tuple[str, ...] = ()
    # A plugin failed, so the pod is retried after a backoff instead of after an event.
    failed: bool = False
    nomination: Nomination = Nomination()
    # The equivalence key, which is equal for pods that fit on the same nodes. None if the pod has no equivalents.
    equivalence_key: Hashable = None
    # The cluster events that requeue the pod, if a plugin specified any.
    queueing_hints: tuple[str, ...] = ()


def _required_node_names(pod: PodInfo) -> list[str] | None:
    names = affinity_node_names(pod.spec) if "affinity" in pod.spec else None
    return names if names is None or len(names) <= MAX_NAMED else None


def _count_rules(pod: PodInfo) -> int:
    """Returns the number of affinity terms, their requirements, and spread constraints."""
    affinity = (pod.spec.get("affinity") or {}).get("nodeAffinity") or {}
    terms = [*((affinity.get(REQUIRED) or {}).get("nodeSelectorTerms") or ())]
    terms += [weighted.get("preference") or {} for weighted in affinity.get(PREFERRED) or ()]
    own = sum(1 + len(term.get("matchExpressions") or ()) for term in terms)
    return own + len(pod.terms) + len(pod.spec.get("topologySpreadConstraints") or ())


def _with_pods(node: NodeInfo, pods: Iterable[PodInfo]) -> NodeInfo:
    full = node.copy()
    for pod in pods:
        full.add_pod(pod)
    return full


def _filter_node(
    state: CycleState, pod: PodInfo, filters: Filters, candidates: Candidates, node: NodeInfo
) -> Status | None:
    """Filters one node, which may be a modified copy. Returns the rejection, or None if the pod fits."""
    return candidates.check(node) or run_filters(filters, state, pod, node)


class ClassKey(NamedTuple):
    """Identifies an equivalence class: pods that all plugins treat the same.

    Pods with equal signatures of the cacheable plugins share a ScoreCache.
    """

    cached_signatures: Hashable
    other_signatures: Hashable


def _lru_put(known: OrderedDict[Hashable, T], key: Hashable, value: T) -> None:
    """Adds an LRU cache entry, and evicts the oldest one beyond MAX_CLASSES."""
    known[key] = value
    if len(known) > MAX_CLASSES:
        known.popitem(last=False)


class SchedulingCycle:
    """Selects nodes for the pods of one profile. `pick(n)` returns a number below n, to break ties."""

    def __init__(self, profile: SchedulingProfile, cache: Cache, pick: Callable[[int], int]) -> None:
        self._profile = profile
        self._cache = cache
        self._pick = pick
        self._classes: OrderedDict[Hashable, Candidates] = OrderedDict()
        self._score_caches: OrderedDict[Hashable, ScoreCache] = OrderedDict()
        per_node = {name for point in ("filter", "score") for name, _ in profile.cached[point]}
        self._cached_signers = [(name, sign) for name, sign in profile.cached["sign"] if name in per_node]
        self._other_signers = [(name, sign) for name, sign in profile.cached["sign"] if name not in per_node]

    def prepare(self, pod: PodInfo) -> Iterator[None]:
        """Precomputes the candidates of a pod with many rules for `schedule_pod`, yielding so that other tasks can run."""
        rules = _count_rules(pod) + sum(call_plugin(name, rules, pod) for name, rules in self._profile.points["rules"])
        if rules * len(self._cache.nodes) < MANY_COMPARISONS or _required_node_names(pod) is not None:
            return
        key = self._class_of(pod)
        if key not in self._classes:
            candidates = self._new_candidates(pod, key)
            yield from candidates.scan()
            self._classes[key] = candidates

    def schedule_pod(self, pod: PodInfo) -> ScheduleResult:
        """Chooses a node for the pod. Never raises."""
        try:
            status = self._profile.run_pre_enqueue(pod)  # checked again, because the plugin may have failed before
            if not status.ok:
                return ScheduleResult(None, {}, status.reason, (status.plugin,), queueing_hints=status.queueing_hints)
            return self._schedule_pod(pod)
        except PluginFailure as failure:
            return ScheduleResult(None, {}, str(failure), failed=True)
        except Exception as cause:  # such as a result of a plugin that is not hashable
            log.exception("pod %s", pod.name)
            return ScheduleResult(None, {}, f"{type(cause).__name__}: {cause}", failed=True)

    def _schedule_pod(self, pod: PodInfo) -> ScheduleResult:
        nodes = self._cache.nodes
        if not nodes:
            return ScheduleResult(
                None, {}, "no nodes available to schedule pods", tuple(self._profile.weights), equivalence_key=()
            )
        state: CycleState = {}
        filters, rejection = prepare_filters(self._profile, state, pod, nodes)
        if rejection is not None:
            return self._reject(state, pod, self._reject_all_nodes(pod, rejection), is_pod_specific=True)
        candidates, groups, statuses = self._search(state, pod, filters)
        if not groups:
            rejections = self._rejections(state, pod, filters, candidates, statuses)
            return self._reject(state, pod, rejections, is_pod_specific=bool(filters))
        nominated = self._cache.nominated_node(pod.key)
        if nominated and any(nominated in bucket for buckets in groups.values() for bucket in buckets.values()):
            return ScheduleResult(nominated, state)
        totals = candidates.score_groups(groups)
        if self._profile.uncached["score"]:
            return ScheduleResult(self._select_host_uncached(state, pod, groups, totals), state)
        return ScheduleResult(self._select_host(groups, totals), state)

    def _reject_all_nodes(self, pod: PodInfo, rejection: Status) -> NodeToStatus:
        cache = self._cache
        return NodeToStatus(
            nodes=cache.nodes,
            counts={rejection: len(cache.nodes)},
            find=lambda name: rejection,
            check=lambda node: rejection,
            lowest_priority=cache.lowest_priority,
            nominated=cache.nominated_node(pod.key),
            nominated_pods=cache.nominated,
            pre_filter_status=rejection,
        )

    def _search(
        self, state: CycleState, pod: PodInfo, filters: Filters
    ) -> tuple[Candidates, Groups, dict[str, Status]]:
        """Finds the feasible nodes, and the status of the nodes that only uncached plugins or nominated pods exclude."""
        candidates = self._candidates(pod)
        groups, statuses = candidates.feasible(), self._filter_with_nominated(state, pod, filters, candidates)
        if statuses:
            groups = without_nodes(groups, statuses)
        return candidates, filter_nodes(filters, state, pod, self._cache.nodes, groups, statuses), statuses

    def _rejections(
        self, state: CycleState, pod: PodInfo, filters: Filters, candidates: Candidates, statuses: dict[str, Status]
    ) -> NodeToStatus:
        """Collects the filter status of each node, for a pod that fits on none."""

        def check(node: NodeInfo) -> Status | None:
            filter_node = partial(_filter_node, state, pod, filters, candidates)
            status, nominated_pods = filter_node(node), self._other_nominated_pods(pod, node.name)
            return filter_node(_with_pods(node, nominated_pods)) if status is None and nominated_pods else status

        return NodeToStatus(
            nodes=self._cache.nodes,
            counts=candidates.count_rejections() + Counter(statuses.values()),
            find=lambda name: statuses.get(name) or candidates.rejection(name),
            check=check,
            lowest_priority=self._cache.lowest_priority,
            nominated=self._cache.nominated_node(pod.key),
            nominated_pods=self._cache.nominated,
            equivalence_key=None if filters or not candidates.is_local else self._class_of(pod),
        )

    def explain(self, pod: PodInfo, node_name: str) -> dict[str, dict[str, int]]:
        """Returns the weighted scores by plugin for the chosen node and the best other nodes, best first.

        Raises PluginFailure.
        """
        state: CycleState = {}
        filters, _ = prepare_filters(self._profile, state, pod, self._cache.nodes)
        candidates, groups, _ = self._search(state, pod, filters)
        has_uncached = self._profile.uncached["score"]
        runners_up = [
            name
            for buckets in groups.values()
            for score in (buckets if has_uncached else sorted(buckets, reverse=True)[:2])
            for name in (buckets[score] if has_uncached else islice(buckets[score], 2))
        ]
        names = list(dict.fromkeys([node_name, *runners_up]))
        scores_by_node = candidates.explain(names, groups)
        for plugin, scores in score_nodes(self._profile, state, pod, [self._cache.nodes[name] for name in names]):
            for name, score in scores.items():
                scores_by_node[name][plugin] = score
        return dict(sorted(scores_by_node.items(), key=lambda item: -sum(item[1].values())))

    def feasible(self, pod: PodInfo) -> list[NodeInfo]:
        """Returns the nodes that are feasible before the `prepare` methods of plugins run. Raises PluginFailure."""
        state: CycleState = {}
        filters, rejection = prepare_filters(self._profile, state, pod, self._cache.nodes)
        if rejection is not None or not self._cache.nodes:
            return []
        _, groups, _ = self._search(state, pod, filters)
        buckets = chain.from_iterable(group.values() for group in groups.values())
        return [self._cache.nodes[name] for name in chain.from_iterable(buckets)]

    # ---- candidates ----

    def _candidates(self, pod: PodInfo) -> Candidates:
        names = _required_node_names(pod)
        if names is not None:  # typically a DaemonSet pod, which has no equivalents
            score_cache = ScoreCache(self._profile, pod, self._cache)
            return self._scan(Candidates(self._profile, pod, self._cache, score_cache, only=names))
        for name, method in self._profile.points["stale_nodes"]:
            for node_name in call_plugin(name, method):
                self._cache.invalidate_node(node_name)
        return self._cached_candidates(self._class_of(pod), pod)

    def _cached_candidates(self, key: ClassKey, pod: PodInfo) -> Candidates:
        candidates = self._classes.pop(key, None)  # stored again below, unless a plugin fails
        if candidates is None or not candidates.catch_up():
            candidates = self._copy_equivalent(key, pod) or self._scan(self._new_candidates(pod, key))
        _lru_put(self._classes, key, candidates)
        # outdated classes hold an entry per node, and cannot be reused
        while next(iter(self._classes.values())).is_outdated:
            self._classes.popitem(last=False)
        return candidates

    def _copy_equivalent(self, key: ClassKey, pod: PodInfo) -> Candidates | None:
        """Copies the candidates for the first pod of an owner, such as a new ReplicaSet.

        Returns None if a scan is needed.
        """
        if not pod.owner or self._cache.has_pods_of(pod.owner):
            return None
        equal = pod.with_new_owner()
        equal_key = self._class_of(equal)
        if equal_key == key or equal_key.cached_signatures != key.cached_signatures:
            return None
        return self._cached_candidates(equal_key, equal).copy_for(pod)

    def _new_candidates(self, pod: PodInfo, key: ClassKey) -> Candidates:
        score_cache = self._score_caches.pop(key.cached_signatures, None) or ScoreCache(self._profile, pod, self._cache)
        _lru_put(self._score_caches, key.cached_signatures, score_cache)
        return Candidates(self._profile, pod, self._cache, score_cache)

    def _scan(self, candidates: Candidates) -> Candidates:
        for _ in candidates.scan():
            pass
        return candidates

    def _class_of(self, pod: PodInfo) -> ClassKey:
        """Returns the pod's equivalence class. A label matters only if some pod selects others by it."""
        self._cache.selected_labels.update(dict.fromkeys(pod.selects))
        self._cache.topology_keys.update(dict.fromkeys(term.topology_key for term in pod.terms))
        selected = self._cache.selected_labels
        labels = frozenset([item for item in pod.labels.items() if item[0] in selected])
        cached = [call_plugin(name, sign, pod) for name, sign in self._cached_signers]
        rest = [call_plugin(name, sign, pod) for name, sign in self._other_signers]
        return ClassKey((pod.key.namespace, *cached), (len(self._cache.topology_keys), len(selected), labels, *rest))

    # ---- the result ----

    def _filter_with_nominated(
        self, state: CycleState, pod: PodInfo, filters: Filters, candidates: Candidates
    ) -> dict[str, Status]:
        """Returns the status of the nodes where the pod would not fit together with their nominated pods."""
        statuses: dict[str, Status] = {}
        is_cacheable = candidates.is_local and not filters  # a result for a node is valid until the node changes
        for node_name in self._cache.nominated:
            node = self._cache.nodes.get(node_name)
            nominated_pods = self._other_nominated_pods(pod, node_name)
            if node is None or not nominated_pods or candidates.rejection(node_name) is not None:
                continue
            known = candidates.with_nominated.get(node_name)
            if known is None or not is_cacheable or known[0] is not node or known[1] != nominated_pods:
                status = _filter_node(state, pod, filters, candidates, _with_pods(node, nominated_pods))
                known = candidates.with_nominated[node_name] = node, nominated_pods, status
            if known[2] is not None:
                statuses[node_name] = known[2]
        return statuses

    def _other_nominated_pods(self, pod: PodInfo, node_name: str) -> list[PodInfo]:
        """Returns the other pods that are nominated for the node and have at least this pod's priority."""
        nominated = self._cache.nominated.get(node_name, {}).values()
        return [other for other in nominated if other.priority >= pod.priority and other.key != pod.key]

    def _reject(
        self, state: CycleState, pod: PodInfo, rejections: NodeToStatus, *, is_pod_specific: bool
    ) -> ScheduleResult:
        """Runs PostFilter and builds the failed result. `is_pod_specific` means that equivalent pods may still fit."""
        nomination, reasons = self._nominate(state, pod, rejections)
        plugins = [status.plugin for status in rejections.counts]
        in_order = tuple(name for name in self._profile.weights if name in plugins)
        is_pod_specific = is_pod_specific or bool(nomination.node_name) or _required_node_names(pod) is not None
        equivalence_key = None if is_pod_specific else (self._profile.name, self._class_of(pod))
        reason = f"{rejections.message} {', '.join(reasons)}".rstrip()
        queueing_hints = rejections.pre_filter_status.queueing_hints if rejections.pre_filter_status is not None else ()
        return ScheduleResult(
            None,
            state,
            reason,
            in_order,
            nomination=nomination,
            equivalence_key=equivalence_key,
            queueing_hints=queueing_hints,
        )

    def _nominate(self, state: CycleState, pod: PodInfo, rejections: NodeToStatus) -> tuple[Nomination, list[str]]:
        """Runs PostFilter plugins until one nominates a node.

        Returns the nomination, and the plugins' reasons if no node was nominated.
        """
        nomination, reasons = Nomination(), []
        for name, method in self._profile.points["post_filter"]:
            nomination = call_plugin(name, method, state, pod, rejections) or Nomination()
            if nomination.node_name and not nomination.reason:
                return nomination, []
            reasons += [nomination.reason] if nomination.reason else []
            if nomination.node_name or nomination.is_last:
                break
        return nomination, reasons

    def _select_host(self, groups: Groups, totals: dict[Group, int]) -> str:
        """Picks one of the nodes with the highest score. Such nodes are always in the highest bucket of their group."""
        tops = {group: max(buckets) for group, buckets in groups.items()}
        best = max(total + tops[group] for group, total in totals.items())
        equal = [groups[group][tops[group]] for group, total in totals.items() if total + tops[group] == best]
        index = self._pick(sum(map(len, equal)))
        for bucket in equal[:-1]:
            if index < len(bucket):
                return bucket.names[index]
            index -= len(bucket)
        return equal[-1].names[index]

    def _select_host_uncached(self, state: CycleState, pod: PodInfo, groups: Groups, totals: dict[Group, int]) -> str:
        """Picks one of the best nodes when uncached plugins have to score every node."""
        scores = {
            node: totals[group] + score
            for group, buckets in groups.items()
            for score, bucket in buckets.items()
            for node in bucket
        }
        for _, more in score_nodes(self._profile, state, pod, [self._cache.nodes[name] for name in scores]):
            for name, score in more.items():
                scores[name] += score
        best = max(scores.values())
        equal = [name for name, score in scores.items() if score == best]
        return equal[self._pick(len(equal))]
