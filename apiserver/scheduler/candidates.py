"""Incremental filtering and scoring: caches the feasible nodes of an equivalence class of pods.

Pods from one template have the same requirements, and placing a pod changes one node. So plugin results are cached, and
recomputed only for nodes that have changed (score_cache.py).

    group    nodes with the same scores before normalization and the same tracker results: {(results…): buckets}
    bucket   the nodes of a group with the same sum of the other scores: {sum: bucket}

The best nodes are those in the highest bucket of the best group. Without preferences and spread constraints there is
one group.

For example, two equivalent pods request 1 CPU each. The nodes a and b have 4 free CPUs, c has none:

    first pod    scan       a: 187, b: 187, c: rejected    groups {(): {187: a b}}, rejections {"Insufficient cpu": 1}
                            a and b are equally good; b is chosen at random
    second pod   catch_up   b: 181                         groups {(): {187: a, 181: b}}
                            a is chosen; only b, which has changed, was scored again

Upstream: pkg/scheduler/schedule_one.go, which filters and scores the nodes, and opportunistic batching (KEP-5598),
which reuses the results for pods with the same signature.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Iterable, Iterator, Mapping
from typing import Any

from apiserver.scheduler.cache import Cache
from apiserver.scheduler.framework import Code, Status, Tracker
from apiserver.scheduler.node_info import NodeInfo
from apiserver.scheduler.plugin_calls import call_for_status, call_plugin, check_score, rejection_of
from apiserver.scheduler.pod_info import PodInfo
from apiserver.scheduler.profile import SchedulingProfile
from apiserver.scheduler.score_cache import ScoreCache

Group = tuple[Hashable, ...]


class Bucket(dict[str, int]):
    """Maps the names of nodes to their indexes in `names`. Picking a random node and removing a node take constant time."""

    __slots__ = ("names",)

    def __init__(self, names: Iterable[str] = ()) -> None:
        self.names = list(names)
        super().__init__(zip(self.names, range(len(self.names)), strict=True))

    def add(self, name: str) -> None:
        self[name] = len(self.names)
        self.names.append(name)

    def remove(self, name: str) -> None:
        """Removes a name, and moves the last name to its index."""
        index, last = self.pop(name), self.names.pop()
        if last != name:
            self.names[index] = last
            self[last] = index


Buckets = dict[int, Bucket]

NOT_NAMED = Status(Code.UNRESOLVABLE, "node(s) didn't satisfy plugin(s) [NodeAffinity]", "NodeAffinity")
"""The status of the unlisted nodes, for a pod whose node affinity lists its nodes by name."""


def count_nodes(buckets: Buckets) -> int:
    return sum(map(len, buckets.values()))


class Candidates:
    """The feasible nodes of one equivalence class, grouped by score. Call `scan` once, before anything else.

    Args:
        profile: The plugins.
        pod: Any pod of the class.
        cache: The nodes.
        score_cache: The per-node results for this pod.
        only: The nodes that the pod lists by name, if any. As these are few, preferences that depend on other nodes are
            skipped.

    Attributes:
        groups: The nodes that pass the filters of cacheable plugins (those with `sign`).
        rejections: The number of other nodes, by status.
        with_nominated: The last result for each node with nominated pods: the node, those pods, and the rejection or
            None.
    """

    def __init__(
        self,
        profile: SchedulingProfile,
        pod: PodInfo,
        cache: Cache,
        score_cache: ScoreCache,
        *,
        only: Iterable[str] | None = None,
    ) -> None:
        self.groups: dict[Group, Buckets] = {}
        self.rejections: Counter[Status] = Counter()
        self.with_nominated: dict[str, tuple[NodeInfo, list[PodInfo], Status | None]] = {}
        self._profile = profile
        self._cache = cache
        self._score_cache = score_cache
        self._results: dict[str, Status | tuple[Group, int]] = {}
        tracked = [
            (name, call_plugin(name, method, pod, cache.topology_keys)) for name, method in profile.cached["track"]
        ]
        self._position = cache.position
        self._only = only
        self._use([(name, tracker) for name, tracker in tracked if tracker and (only is None or tracker.filters)])

    def _use(self, trackers: list[tuple[str, Tracker]]) -> None:
        self._trackers = trackers
        self._filtering = [
            (index, name, tracker)
            for index, (name, tracker) in enumerate(trackers, len(self._score_cache.normalized))
            if tracker.filters and self._profile.uses(name, "filter")
        ]

    def copy_for(self, pod: PodInfo) -> Candidates | None:
        """Copies the results for an equivalent pod of another owner. Neither owner may have assigned pods.

        Returns None if a tracker cannot be copied.
        """
        trackers: list[tuple[str, Any]] = [*self._trackers]
        if not all(hasattr(tracker, "copy_for") for _, tracker in trackers):
            return None
        clone = Candidates(self._profile, pod, self._cache, self._score_cache)
        clone.groups = {
            group: {score: Bucket(bucket.names) for score, bucket in buckets.items()}
            for group, buckets in self.groups.items()
        }
        clone.rejections, clone._results = self.rejections.copy(), self._results.copy()
        clone._use([(name, call_plugin(name, tracker.copy_for, pod)) for name, tracker in trackers])
        return clone

    def scan(self) -> Iterator[None]:
        """Evaluates all nodes, yielding after each. If the cache changes meanwhile, call `catch_up` afterwards."""
        nodes = self._cache.nodes.copy()
        for node in nodes.values() if self._trackers else ():
            for name, tracker in self._trackers:
                call_plugin(name, tracker.add_node, node)
            yield
        for node_name in nodes if self._only is None else self._only:
            self._place(node_name)
            yield
        if self._only is not None and len(self._results) < len(nodes):
            self.rejections[NOT_NAMED] = len(nodes) - len(self._results)

    # ---- node changes ----

    @property
    def is_outdated(self) -> bool:
        """Whether `catch_up` would return False."""
        return not self._cache.retains(self._position)

    def catch_up(self) -> bool:
        """Updates the results for changed nodes. Returns False if so many have changed that a new scan is cheaper."""
        changes = self._cache.changes_since(self._position)
        if changes is None:
            return False
        self._position = self._cache.position
        if self._trackers:
            self._track({change.node_name for change in changes if change.removed is change.added}, changes)
        for node_name in {change.node_name: None for change in changes}:
            self._place(node_name)
        return True

    def _track(self, renewed: set[str], changes: Iterable[Any]) -> None:
        for name, tracker in self._trackers:
            for node_name, removed, added in changes:
                if node_name not in renewed:
                    if removed is not None:
                        call_plugin(name, tracker.remove_pod, removed, node_name)
                    if added is not None:
                        call_plugin(name, tracker.add_pod, added, node_name)
            for node_name in sorted(renewed):
                call_plugin(name, tracker.remove_node, node_name)
                node = self._cache.nodes.get(node_name)
                if node is not None:
                    call_plugin(name, tracker.add_node, node)

    def _place(self, node_name: str) -> None:
        """Adds the node to its bucket, or records its rejection."""
        result, known = self._evaluate(node_name), self._results.get(node_name)
        if result == known:
            return
        if known is not None:
            self._remove(node_name, known)
        if result is None:
            return
        self._results[node_name] = result
        if isinstance(result, Status):
            self.rejections[result] += 1
            return
        group, score = result
        buckets = self.groups.setdefault(group, {})
        if score not in buckets:
            buckets[score] = Bucket()
        buckets[score].add(node_name)

    def _evaluate(self, node_name: str) -> Status | tuple[Group, int] | None:
        """Returns the node's rejection, or its group and score. Returns None if the node does not exist."""
        node = self._cache.nodes.get(node_name)
        if node is None:
            return None
        result = self._score_cache.evaluate(node)
        if isinstance(result, Status) or not self._trackers:
            return result
        values = [call_plugin(name, tracker.group, node_name) for name, tracker in self._trackers]
        return (*result[0], *values), result[1]

    def _remove(self, node_name: str, result: Status | tuple[Group, int]) -> None:
        del self._results[node_name]
        if isinstance(result, Status):
            self.rejections[result] -= 1
            if not self.rejections[result]:
                del self.rejections[result]
            return
        group, score = result
        buckets = self.groups[group]
        buckets[score].remove(node_name)
        if not buckets[score]:
            del buckets[score]
            if not buckets:
                del self.groups[group]

    # ---- results for a group ----

    def feasible(self) -> dict[Group, Buckets]:
        """Returns the groups that pass the filters of the trackers."""
        if self.is_local:
            return self.groups
        return {group: buckets for group, buckets in self.groups.items() if self._group_rejection(group) is None}

    def count_rejections(self) -> Counter[Status]:
        """Returns the number of infeasible nodes, by status."""
        rejections = self.rejections.copy()
        for group, buckets in self.groups.items():
            status = self._group_rejection(group)
            if status is not None:
                rejections[status] += count_nodes(buckets)
        return rejections

    def _group_rejection(self, group: Group) -> Status | None:
        for index, name, tracker in self._filtering:
            status = call_plugin(name, tracker.filter, group[index])
            if not status.ok:
                return rejection_of(name, status)
        return None

    def score_groups(self, groups: Mapping[Group, Buckets]) -> dict[Group, int]:
        """Sums the normalized scores of each group. Scores that are equal for all groups are omitted."""
        totals = dict.fromkeys(groups, 0)
        if len(groups) > 1:
            for index, values in enumerate(zip(*groups, strict=True)):
                if values.count(values[0]) < len(values):
                    _, scores = self._score_column(index, groups)
                    for group in totals if scores else ():
                        totals[group] += scores[group[index]]
        return totals

    def _score_column(self, index: int, groups: Mapping[Group, Buckets]) -> tuple[str, dict[Hashable, int]]:
        """Returns the plugin at this index of the group keys, and its weighted scores ({} if all are equal)."""
        normalized = self._score_cache.normalized
        if index < len(normalized):
            name = normalized[index]
            scores: dict[Any, Any] = {group[index]: group[index] for group in groups}
            self._score_cache.normalize(name, scores)
        else:
            name, tracker = self._trackers[index - len(normalized)]
            if not self._profile.uses(name, "score"):
                return name, {}
            sizes: dict[Hashable, int] = {}
            for group, buckets in groups.items():
                sizes[group[index]] = sizes.get(group[index], 0) + count_nodes(buckets)
            scores = call_plugin(name, tracker.score, sizes)
        weight = self._profile.weights[name]
        return name, {value: check_score(name, value, score) * weight for value, score in scores.items()}

    def explain(self, node_names: Iterable[str], groups: Mapping[Group, Buckets]) -> dict[str, dict[str, int]]:
        """Returns the weighted scores of these nodes, by plugin. All of the nodes must be feasible."""
        count = len(self._score_cache.normalized) + len(self._trackers)
        by_plugin = [self._score_column(index, groups) for index in range(count)]
        scores_by_node = {}
        for node_name in node_names:
            result = self._results[node_name]
            assert not isinstance(result, Status), "the node fits"
            values = zip(by_plugin, result[0], strict=True)
            scores_by_node[node_name] = {name: scores[value] for (name, scores), value in values if scores}
            scores_by_node[node_name].update(self._score_cache.explain(self._cache.nodes[node_name]))
        return scores_by_node

    def check(self, node: NodeInfo) -> Status | None:
        """Filters a modified copy of a node. Returns the rejection, or None if pods of this class would fit."""
        status = self._score_cache.rejection(node)
        for _, name, tracker in self._filtering if status is None else ():
            self._replace(name, tracker, node)
            try:
                filtered = call_for_status(name, tracker.filter, call_plugin(name, tracker.group, node.name))
            finally:
                self._replace(name, tracker, self._cache.nodes[node.name])
            if not filtered.ok:
                return rejection_of(name, filtered)
        return status

    def _replace(self, name: str, tracker: Tracker, node: NodeInfo) -> None:
        call_plugin(name, tracker.remove_node, node.name)
        call_plugin(name, tracker.add_node, node)

    @property
    def is_local(self) -> bool:
        """Whether a node's feasibility is independent of changes to other nodes."""
        return not self._filtering

    def rejection(self, node_name: str) -> Status | None:
        """Returns the status that excludes the node, or None if it is feasible."""
        result = self._results.get(node_name, NOT_NAMED)
        return result if isinstance(result, Status) else self._group_rejection(result[0])
