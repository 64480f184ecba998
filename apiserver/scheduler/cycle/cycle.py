"""The scheduling cycle: filters and scores nodes, and selects one for a pod. It is synchronous and does no I/O.

Filters and scores work on sets of nodes (node_sets.py). Each filter removes nodes from the feasible set, each score plugin
groups the remaining nodes by their score, and one of the best nodes is chosen at random, as in kube-scheduler. The results of
each plugin with `sign` are cached by its own signature (plugin_results.py). So a pod with a new request needs a pass of the two
resource plugins over the nodes, and a further replica needs no pass at all. scheduler.py assumes and binds the pod.

Upstream: pkg/scheduler/schedule_one.go.
"""

from __future__ import annotations

import logging
import sys
from collections import Counter
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator
from typing import NamedTuple

from apiserver.objects import api
from apiserver.objects.semantics.nodes import affinity_node_names
from apiserver.scheduler.cache.affinity_terms import PREFERRED, REQUIRED
from apiserver.scheduler.cache.cache import Cache
from apiserver.scheduler.cache.node_info import NodeInfo
from apiserver.scheduler.cache.node_sets import (
    NodeSet,
    add_nodes,
    add_up,
    find_best,
    nth_slot,
    slots_of,
    split,
    union,
    value_of,
)
from apiserver.scheduler.cache.pod_info import PodInfo
from apiserver.scheduler.cycle.equivalence import Equivalence
from apiserver.scheduler.cycle.plugin_table import CachedPlugin, FilterSources, PluginTable
from apiserver.scheduler.cycle.uncached_plugins import UncachedFilter, run_pre_filters, run_scores
from apiserver.scheduler.decisions import Decision
from apiserver.scheduler.framework import Code, CycleState, Status
from apiserver.scheduler.node_to_status import NodeToStatus, Nomination
from apiserver.scheduler.runtime.plugin_calls import PluginFailure, call_plugin, check_nomination, rejection_of
from apiserver.scheduler.runtime.plugin_results import PluginResults
from apiserver.scheduler.runtime.profile import SchedulingProfile
from kvcluster.support.concurrency.failed_checks import report_bug, report_failed_check, sync_callback_errors

log = logging.getLogger(__name__)

MANY_COMPARISONS = 50_000
"""The limit on rules × nodes. Above it, the evaluation yields to the event loop.

That is ten rules on 5,000 nodes, so ordinary pods avoid the cost of yielding.
"""
COMPARISONS_PER_STEP = 5_000
"""The rules × nodes, or rules × pods, after which such an evaluation yields. That is a tenth of the limit."""
MAX_NAMED = 10
"""The number of nodes that a pod's affinity may list by name, and still be evaluated without yielding.

The usual case is a DaemonSet's pod, which names one.
"""
MIN_SAMPLE = 100
"""Upstream's minFeasibleNodesToFind: with `percentageOfNodesToScore`, at least so many feasible nodes are scored."""
RUNNERS_UP = 3
"""The number of other nodes whose scores `explain` returns, so that they fit into a table beside the chosen node."""

NOT_SAMPLED = Status(Code.UNRESOLVABLE)
"""The status of a node outside the sample. As upstream, it adds no reason to the message, and excludes preemption."""

Filters = list[tuple[str, PluginResults]]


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
    # The equivalence key that the pod has when its volumes matter (equivalence.py).
    narrow_key: Hashable = None
    # What the filters and scores have found. None if they have not run.
    record: Decision | None = None


def _count_rules(pod: PodInfo) -> int:
    """Returns the number of affinity terms, their requirements, and spread constraints."""
    affinity = (pod.spec.get("affinity") or {}).get("nodeAffinity") or {}
    terms: list[api.NodeSelectorTerm] = [*((affinity.get(REQUIRED) or {}).get("nodeSelectorTerms") or ())]
    terms += [weighted.get("preference") or {} for weighted in affinity.get(PREFERRED) or ()]
    own = sum(1 + len(term.get("matchExpressions") or ()) for term in terms)
    return own + len(pod.terms) + len(pod.spec.get("topologySpreadConstraints") or ())


def _with_pods(node: NodeInfo, pods: Iterable[PodInfo]) -> NodeInfo:
    full = node.copy()
    for pod in pods:
        full.add_pod(pod)
    return full


def _check_node(filters: Filters, pod: PodInfo, node: NodeInfo) -> Status | None:
    """Filters one node, which may be a modified copy. Returns the rejection, or None if the pod fits."""
    for name, results in filters:
        status = results.check(pod, node)
        if not status.ok:
            return rejection_of(name, status)
    return None


def _filter_nodes(filters: Filters, pod: PodInfo, nodes: NodeSet, rejected: dict[Status, NodeSet]) -> NodeSet:
    """Returns the nodes that pass all filters. Adds each other node to `rejected`, with the status of its first rejection."""
    for name, results in filters:
        if not nodes:
            break
        for status, members in results.filter(pod, nodes).items():
            if not status.ok:
                add_nodes(rejected, rejection_of(name, status), members)
                nodes ^= members
    return nodes


class Attempt:
    """What one scheduling cycle has found out about a pod.

    Attributes:
        state: The cycle state of the plugins.
        results: The cached results that apply to the pod.
        signatures: The signatures of these results. Together they are equal for pods that all cached plugins treat the same.
        filters: All filters that apply to the pod, in order.
        pre_filter_status: The status with which PreFilter has rejected all nodes, or None.
        feasible: The nodes on which the pod fits.
        rejected: The other nodes that were filtered, by status.
        sampled: The number of nodes that were examined to find a sample of the feasible nodes, or 0 without sampling.
        scores: For each plugin, the feasible nodes by their weighted score. None if the nodes were not scored.
    """

    def __init__(self) -> None:
        self.state: CycleState = {}
        self.results: dict[CachedPlugin, PluginResults] = {}
        self.signatures: list[Hashable] = []
        self.filters: Filters = []
        self.pre_filter_status: Status | None = None
        self.feasible: NodeSet = 0
        self.rejected: dict[Status, NodeSet] = {}
        self.sampled = 0
        self.scores: dict[str, dict[int, NodeSet]] | None = None

    @property
    def local_key(self) -> Hashable:
        """A key that is equal for pods with the same statuses, or None if a node's status depends on other nodes."""
        if all(results.is_local for _, results in self.filters):
            return tuple(self.signatures)
        return None


class SchedulingCycle:
    """Selects nodes for the pods of one profile. `pick(n)` returns a number below n, to break ties."""

    def __init__(self, profile: SchedulingProfile, cache: Cache, pick: Callable[[int], int]) -> None:
        self._profile = profile
        self._cache = cache
        self._pick = pick
        self._plugins = PluginTable(profile, cache)
        self._equivalence = Equivalence(profile, self._plugins.cached)
        self._has_node_affinity = any(name == "NodeAffinity" for name, _ in profile.points["pre_filter"])
        # The position in `in_zone_order` at which the next sample starts.
        self._sample_start = 0
        self._last_attempt = Attempt()
        self._last_prepared: list[Hashable] = []
        # The last result for each node with nominated pods, for the pods with one `local_key`.
        self._nominated_key: Hashable = None
        self._with_nominated: dict[str, tuple[NodeInfo, list[PodInfo], Status | None]] = {}

    def find_step(self, pod: PodInfo) -> int:
        """Returns after how many nodes `prepare` must yield, or 0 if the pod has too few rules to need it."""
        rules = _count_rules(pod)
        for name, count_rules in self._profile.points["rules"]:
            rules += call_plugin(name, int, call_plugin(name, count_rules, pod))
        if rules * len(self._cache.nodes) < MANY_COMPARISONS:
            return 0
        names = self._required_node_names(pod)
        if names is not None and len(names) <= MAX_NAMED:
            return 0
        return max(1, COMPARISONS_PER_STEP // rules)

    def prepare(self, pod: PodInfo, step: int) -> Iterator[None]:
        """Fills the caches for a pod with many rules before `schedule_pod`, yielding so that other tasks can run."""
        attempt = Attempt()
        self._find_results(attempt, pod)
        if attempt.signatures == self._last_prepared:
            return  # a further replica
        self._last_prepared = attempt.signatures
        for results in attempt.results.values():
            yield from results.catch_up(step)

        filters: Filters = []
        for name, source in self._plugins.filters:
            if isinstance(source, CachedPlugin) and not source.reads_cluster:
                filters.append((name, attempt.results[source]))
        index = self._cache.index
        for batch in split(index.all, step):
            feasible = _filter_nodes(filters, pod, batch & index.all, {})  # nodes may be removed during a yield
            for scorer in self._plugins.scorers:
                if feasible and not scorer.reads_cluster:
                    attempt.results[scorer].score(pod, feasible)
            yield

    def schedule_pod(self, pod: PodInfo) -> ScheduleResult:
        """Chooses a node for the pod. Never raises."""
        try:
            status = self._profile.run_pre_enqueue(pod)  # checked again, because the plugin may have failed before
            if not status.ok:
                events = self._profile.events_of_status(status)
                return ScheduleResult(None, {}, status.reason, (status.plugin,), queueing_hints=events)
            return self._schedule_pod(pod)
        except PluginFailure as failure:
            return ScheduleResult(None, {}, str(failure), failed=True)
        except sync_callback_errors() as cause:  # such as a result of a plugin that is not hashable
            if self._profile.isolated:
                report_failed_check(cause)
                log.exception("pod %s", pod.name)
            else:
                report_bug(f"scheduling of pod {pod.name}", cause)
            return ScheduleResult(None, {}, f"{type(cause).__name__}: {cause}", failed=True)

    def _schedule_pod(self, pod: PodInfo) -> ScheduleResult:
        nodes = self._cache.nodes
        if not nodes:
            reason = "no nodes available to schedule pods"
            return ScheduleResult(
                None, {}, reason, nomination=Nomination(""), equivalence_key=(), queueing_hints=("Node/Add",)
            )
        attempt = self._search(pod, self._sample_start)
        self._last_attempt = attempt
        self._sample_start = (self._sample_start + attempt.sampled) % len(nodes)
        if not attempt.feasible:
            return self._reject(attempt, pod)._replace(record=self._record(attempt, ""))
        index = self._cache.index
        nominated = self._cache.nominated_node(pod.key)
        if attempt.feasible & index.set_of(nominated):
            return ScheduleResult(nominated, attempt.state, record=self._record(attempt, nominated))
        attempt.scores = self._score(attempt, pod)
        best = find_best(attempt.feasible, attempt.scores.values())
        slot = nth_slot(best, self._pick(best.bit_count()))
        chosen = index.node_at(slot).name
        return ScheduleResult(chosen, attempt.state, record=self._record(attempt, chosen, best, 1 << slot))

    def _record(self, attempt: Attempt, node_name: str, best: NodeSet = 0, chosen: NodeSet = 0) -> Decision:
        names = self._cache.index.list_names()
        return Decision(node_name, names, attempt.feasible, attempt.rejected, attempt.scores, best, chosen)

    def explain(self, pod: PodInfo, node_name: str, runners_up: int = RUNNERS_UP) -> dict[str, dict[str, int]]:
        """Returns the weighted scores by plugin for the node that was just chosen, and for the best other nodes, best first.

        If an uncached plugin scores the nodes, all feasible nodes are returned. Raises PluginFailure.
        """
        index = self._cache.index
        # The plugins are not called again, because one with a state of its own could contradict the decision.
        attempt = self._last_attempt
        if attempt.scores is None:  # the nominated node was chosen without scoring
            attempt.scores = self._score(attempt, pod)
        by_plugin = attempt.scores
        slots = [index.slots[node_name]]
        others = attempt.feasible & ~index.set_of(node_name)
        if any(name in by_plugin for name, _ in self._profile.uncached["score"]):
            slots += slots_of(others)
        else:
            while others and len(slots) <= runners_up:
                best = find_best(others, by_plugin.values())
                others ^= best
                for number in range(min(best.bit_count(), runners_up + 1 - len(slots))):
                    slots.append(nth_slot(best, number))
        scores_by_node = {}
        for slot in slots:
            scores = {name: value_of(by_score, slot) or 0 for name, by_score in by_plugin.items()}
            scores_by_node[index.node_at(slot).name] = scores
        return dict(sorted(scores_by_node.items(), key=lambda node_scores: -sum(node_scores[1].values())))

    def feasible(self, pod: PodInfo, prepared: Collection[str] = ()) -> list[NodeInfo]:
        """Returns the nodes for the next `prepare` method. Raises PluginFailure.

        Of the plugins with `prepare`, only those in `prepared` filter. The others still have the data of an earlier attempt.
        """
        if not self._cache.nodes:
            return []
        unprepared = [name for name, _ in self._profile.points["prepare"] if name not in prepared]
        return self._cache.index.nodes_of(self._search(pod, self._sample_start, unprepared).feasible)

    # ---- filtering and scoring ----

    def _required_node_names(self, pod: PodInfo) -> list[str] | None:
        """Returns the nodes to which NodeAffinity limits the pod by name, or None if there is no such limit."""
        if self._has_node_affinity and "affinity" in pod.spec:
            return affinity_node_names(pod.spec)
        return None

    def _find_results(self, attempt: Attempt, pod: PodInfo) -> None:
        """Looks up the cached results of each plugin for the pod."""
        cache = self._cache
        for name, method in self._profile.points["stale_nodes"]:
            for node_name in call_plugin(name, dict.fromkeys, call_plugin(name, method)):
                if node_name in cache.nodes:  # compiled, the call would raise for a value that is no string
                    cache.invalidate_node(node_name)

        # A label of the pod matters only if some pod selects others by it.
        cache.note_selectors(pod)
        selected = cache.selected_labels
        labels = frozenset([label for label in pod.labels.items() if label[0] in selected])
        identity = pod.key.namespace, labels, cache.keys_added

        for plugin in self._plugins.cached:
            signature = call_plugin(plugin.name, plugin.sign, pod)
            if plugin.reads_cluster:
                signature = signature, identity
            elif plugin.reads_namespace:
                signature = signature, pod.key.namespace
            attempt.signatures.append(signature)
            try:
                attempt.results[plugin] = plugin.results.get(signature, pod)
            except TypeError:
                call_plugin(plugin.name, hash, signature)  # so that the error for a list or a dict names the plugin
                raise

    def _search(self, pod: PodInfo, sample_start: int, ignored: Collection[str] = ()) -> Attempt:
        """Runs PreFilter and Filter, without the `ignored` plugins."""
        index = self._cache.index
        attempt = Attempt()
        skipped, rejection = run_pre_filters(self._profile, attempt.state, pod, self._cache.nodes, ignored)
        if rejection is not None:
            attempt.pre_filter_status = rejection
            attempt.rejected[rejection] = index.all
            return attempt

        # Collect the filters that apply to the pod.
        self._find_results(attempt, pod)
        for plugin, results in attempt.results.items():
            if plugin.reads_cluster:
                for _ in results.catch_up(sys.maxsize):
                    pass
        self._add_filters(attempt, self._plugins.filters, skipped)

        # Filter the nodes that the pod names, or a sample, or all nodes.
        names = self._required_node_names(pod)
        sample_size = self._sample_size()
        if names is not None:
            named = union(map(index.set_of, names))
            attempt.feasible = self._filter(attempt, pod, named)
            add_nodes(attempt.rejected, self._status_of_unnamed_nodes(attempt, pod), index.all ^ named)
        elif sample_size < len(self._cache.nodes):
            self._filter_sample(attempt, pod, sample_start, sample_size)
        else:
            attempt.feasible = self._filter(attempt, pod, index.all)

        # Plugins with `prepare`, such as extenders, come after the sampling, because they have seen only the sample.
        if self._plugins.late_filters:
            sources = [(name, source) for name, source in self._plugins.late_filters if name not in ignored]
            self._filter_late(attempt, pod, self._add_filters(attempt, sources, skipped))
        return attempt

    def _add_filters(self, attempt: Attempt, sources: FilterSources, skipped: Collection[str]) -> Filters:
        """Adds filters to the attempt, and returns them. Only a filter without a cache can be skipped."""
        filters: Filters = []
        for name, source in sources:
            if isinstance(source, CachedPlugin):
                filters.append((name, attempt.results[source]))
            elif name not in skipped:
                filters.append((name, UncachedFilter(name, source, attempt.state, self._cache.index)))
        attempt.filters += filters
        return filters

    def _filter_late(self, attempt: Attempt, pod: PodInfo, filters: Filters) -> None:
        """Removes the feasible nodes that these filters reject, with or without their nominated pods."""
        if not filters:
            return
        attempt.feasible = _filter_nodes(filters, pod, attempt.feasible, attempt.rejected)
        for node_name in self._cache.nominated:
            bit = attempt.feasible & self._cache.index.set_of(node_name)
            nominated_pods = self._other_nominated_pods(pod, node_name)
            if not bit or not nominated_pods:
                continue
            status = _check_node(filters, pod, _with_pods(self._cache.nodes[node_name], nominated_pods))
            if status is not None:
                add_nodes(attempt.rejected, status, bit)
                attempt.feasible ^= bit

    def _status_of_unnamed_nodes(self, attempt: Attempt, pod: PodInfo) -> Status:
        """Returns the status of the other nodes, for a pod whose node affinity lists its nodes by name."""
        plugins = {"NodeAffinity"}
        # Upstream has tried the nominated node by now, and also blames the plugin that has rejected that node.
        nominated = self._cache.index.set_of(self._cache.nominated_node(pod.key))
        for status, members in attempt.rejected.items():
            if members & nominated:
                plugins.add(status.plugin)
        reason = f"node(s) didn't satisfy plugin(s) [{' '.join(sorted(plugins))}]"
        return Status(Code.UNRESOLVABLE, reason, "NodeAffinity")

    def _sample_size(self) -> int:
        """Returns the number of feasible nodes after which filtering stops. Upstream: numFeasibleNodesToFind."""
        percentage = self._profile.percentage_of_nodes_to_score or 100
        return max(len(self._cache.nodes) * percentage // 100, MIN_SAMPLE)

    def _filter_sample(self, attempt: Attempt, pod: PodInfo, start: int, size: int) -> None:
        """Finds the first `size` feasible nodes from the position `start` on, or all of them if there are fewer."""
        index = self._cache.index
        order = index.in_zone_order()
        start %= len(order)
        order = order[start:] + order[:start]
        feasible_count = 0
        while feasible_count < size and attempt.sampled < len(order):
            batch = [1 << slot for slot in order[attempt.sampled : attempt.sampled + size]]
            feasible = self._filter(attempt, pod, union(batch))
            for node in batch:
                attempt.sampled += 1
                if node & feasible:
                    attempt.feasible |= node
                    feasible_count += 1
                    if feasible_count == size:
                        break
        # The nominated node is tried even if it is outside the sample.
        nominated = index.set_of(self._cache.nominated_node(pod.key))
        attempt.feasible |= self._filter(attempt, pod, nominated)

    def _filter(self, attempt: Attempt, pod: PodInfo, nodes: NodeSet) -> NodeSet:
        """Returns the nodes on which the pod fits, both with and without their nominated pods."""
        feasible = _filter_nodes(attempt.filters, pod, nodes, attempt.rejected)
        if not self._cache.nominated:
            return feasible
        others = nodes ^ feasible
        feasible ^= self._reject_with_nominated(attempt, pod, feasible)
        if not feasible:
            # Upstream filters a node with its nominated pods first, so that status is the one in the pod's message.
            self._reject_with_nominated(attempt, pod, others)
        return feasible

    def _reject_with_nominated(self, attempt: Attempt, pod: PodInfo, nodes: NodeSet) -> NodeSet:
        """Returns the nodes on which the pod does not fit beside their nominated pods, and replaces their statuses."""
        # While many pods preempt others, many nodes have nominated pods, so the results are kept for equivalent pods.
        key = attempt.local_key
        if key is None or key != self._nominated_key:
            self._nominated_key = key
            self._with_nominated = {}
        rejected: dict[Status, NodeSet] = {}
        for node_name in self._cache.nominated:
            bit = nodes & self._cache.index.set_of(node_name)
            if not bit:
                continue
            nominated_pods = self._other_nominated_pods(pod, node_name)
            if not nominated_pods:
                continue
            node = self._cache.nodes[node_name]
            known = self._with_nominated.get(node_name)
            if known is None or known[0] is not node or known[1] != nominated_pods:
                status = _check_node(attempt.filters, pod, _with_pods(node, nominated_pods))
                known = self._with_nominated[node_name] = node, nominated_pods, status
            if known[2] is not None:
                add_nodes(rejected, known[2], bit)

        all_rejected = union(rejected.values())
        for status, members in attempt.rejected.items():
            add_nodes(rejected, status, members & ~all_rejected)
        attempt.rejected = rejected
        return all_rejected

    def _score(self, attempt: Attempt, pod: PodInfo) -> dict[str, dict[int, NodeSet]]:
        """Runs PreScore and Score. Returns for each plugin the feasible nodes by their weighted score."""
        by_plugin: dict[str, dict[int, NodeSet]] = {}
        for plugin in self._plugins.scorers:
            by_score = attempt.results[plugin].score(pod, attempt.feasible)
            if by_score and plugin.name in by_plugin:  # a plugin with both `score` and `track`
                by_plugin[plugin.name] = add_up(by_plugin[plugin.name], by_score)
            elif by_score:
                by_plugin[plugin.name] = by_score
        by_plugin |= run_scores(self._profile, attempt.state, pod, self._cache.index, attempt.feasible)
        for name, by_score in by_plugin.items():
            weight = self._profile.weights[name]
            if weight != 1:
                by_plugin[name] = {score * weight: members for score, members in by_score.items()}
        return by_plugin

    def _other_nominated_pods(self, pod: PodInfo, node_name: str) -> list[PodInfo]:
        """Returns the other pods that are nominated for the node and have at least this pod's priority."""
        nominated = self._cache.nominated.get(node_name, {}).values()
        return [other for other in nominated if other.priority >= pod.priority and other.key != pod.key]

    # ---- rejections ----

    def _reject(self, attempt: Attempt, pod: PodInfo) -> ScheduleResult:
        """Runs PostFilter and builds the result for a pod that fits on no node."""
        cache = self._cache
        pre_filter_status = attempt.pre_filter_status
        # PostFilter needs a status for every node, also if a late filter has rejected a whole sample.
        add_nodes(attempt.rejected, NOT_SAMPLED, cache.index.all & ~union(attempt.rejected.values()))
        plugins = {status.plugin for status in attempt.rejected}
        rejected_in_preemption: set[str] = set()

        def find(node_name: str) -> Status | None:
            slot = cache.index.slots.get(node_name)
            return None if slot is None else value_of(attempt.rejected, slot)

        def check(node: NodeInfo) -> Status | None:
            status = pre_filter_status
            nominated_pods = self._other_nominated_pods(pod, node.name)
            if status is None and nominated_pods:
                status = _check_node(attempt.filters, pod, _with_pods(node, nominated_pods))
            status = status or _check_node(attempt.filters, pod, node)
            if status is not None:
                rejected_in_preemption.add(status.plugin)
            return status

        rejections = NodeToStatus(
            nodes=cache.nodes,
            counts=Counter({status: members.bit_count() for status, members in attempt.rejected.items()}),
            find=find,
            check=check,
            lowest_priority=cache.lowest_priority,
            nominated=cache.nominated_node(pod.key),
            nominated_pods=cache.nominated,
            pre_filter_status=pre_filter_status,
            equivalence_key=attempt.local_key if pre_filter_status is None else None,
        )
        nomination, reasons = self._nominate(attempt.state, pod, rejections)

        # The queue retries only one of many equivalent pods. In these cases, an equivalent pod may fare differently.
        is_pod_specific = (
            pre_filter_status is not None
            or bool(nomination.node_name or rejections.nominated)
            or NOT_SAMPLED in attempt.rejected
        )
        key: Hashable = None
        narrow_key: Hashable = None
        if not is_pod_specific:
            key, narrow_key = self._equivalence.keys_of(pod, attempt.signatures, plugins | rejected_in_preemption)
        return ScheduleResult(
            None,
            attempt.state,
            f"{rejections.message} {', '.join(reasons)}".rstrip(),
            tuple(name for name in self._profile.weights if name in plugins),
            nomination=nomination,
            equivalence_key=key,
            narrow_key=narrow_key,
            queueing_hints=() if pre_filter_status is None else self._profile.events_of_status(pre_filter_status),
        )

    def _nominate(self, state: CycleState, pod: PodInfo, rejections: NodeToStatus) -> tuple[Nomination, list[str]]:
        """Runs PostFilter plugins until one nominates a node.

        Returns the nomination, and the plugins' reasons if no node was nominated.
        """
        reasons: list[str] = []
        kept_or_cleared = Nomination()
        for name, method in self._profile.points["post_filter"]:
            nomination = check_nomination(name, call_plugin(name, method, state, pod, rejections))
            if nomination.node_name:
                return nomination, [*reasons, nomination.reason] if nomination.reason else []
            if nomination.node_name == "":
                kept_or_cleared = nomination
            if nomination.reason:
                reasons.append(nomination.reason)
            if nomination.is_last:
                break
        return kept_or_cleared, reasons
