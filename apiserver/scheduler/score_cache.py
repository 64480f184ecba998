"""Caches the per-node filter and score results of pods that have the same node requirements.

The pods of two Deployments with equal templates are in different equivalence classes (candidates.py), because each is
spread separately. But their node requirements are the same, so they share one `ScoreCache`. A result is cached until its
node changes.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterator
from typing import Any

from apiserver.scheduler.cache import Cache
from apiserver.scheduler.framework import CycleState, Status
from apiserver.scheduler.node_info import NodeInfo
from apiserver.scheduler.plugin_calls import call_for_status, call_plugin, check_score, rejection_of
from apiserver.scheduler.pod_info import PodInfo
from apiserver.scheduler.profile import SchedulingProfile

NodeScores = tuple[tuple[Hashable, ...], int]
"""A node's scores that are normalized later, and the weighted sum of its other scores."""


class ScoreCache:
    """The `filter` and `score` results of the cacheable plugins (those with `sign`), for `pod` and its equivalents.

    `normalized` names the plugins whose scores are normalized, in the order of NodeScores.
    """

    def __init__(self, profile: SchedulingProfile, pod: PodInfo, cache: Cache) -> None:
        self.normalized = [name for name, _ in profile.cached["score"] if name in profile.normalizers]
        self._profile = profile
        self._pod = pod
        self._cache = cache
        self._state: CycleState = {}
        self._results: dict[str, Status | NodeScores] = {}
        self._position = cache.position

    def evaluate(self, node: NodeInfo) -> Status | NodeScores:
        """Returns the rejection or the scores of a node in the cache."""
        self._invalidate_changed()
        result = self._results.get(node.name)
        if result is None:
            result = self._results[node.name] = self.rejection(node) or self._score_node(node)
        return result

    def _invalidate_changed(self) -> None:
        if self._position == self._cache.position:
            return
        changes = self._cache.changes_since(self._position)
        self._position = self._cache.position
        if changes is None:
            self._results.clear()
            return
        for change in changes:
            self._results.pop(change.node_name, None)

    def rejection(self, node: NodeInfo) -> Status | None:
        """Filters a node, which may be a modified copy. Returns the rejection, or None if these pods fit."""
        for name, method in self._profile.cached["filter"]:
            status = call_for_status(name, method, self._state, self._pod, node)
            if not status.ok:
                return rejection_of(name, status)
        return None

    def _score_node(self, node: NodeInfo) -> NodeScores:
        group: list[Hashable] = []
        total = 0
        for name, method in self._profile.cached["score"]:
            score = call_plugin(name, method, self._state, self._pod, node)
            if name in self.normalized:
                group.append(score)
            else:
                total += check_score(name, node.name, score) * self._profile.weights[name]
        return tuple(group), total

    def normalize(self, name: str, scores: dict[Any, Any]) -> None:
        """Normalizes scores of one plugin in place."""
        call_plugin(name, self._profile.normalizers[name], self._state, self._pod, scores)

    def explain(self, node: NodeInfo) -> Iterator[tuple[str, int]]:
        """Yields the name and weighted score of each plugin whose scores are not normalized."""
        for name, method in self._profile.cached["score"]:
            if name not in self.normalized:
                score = call_plugin(name, method, self._state, self._pod, node)
                yield name, score * self._profile.weights[name]
