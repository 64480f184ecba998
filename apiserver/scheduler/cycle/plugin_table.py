"""Sorts the filter and score plugins of a profile for the scheduling cycle, and gives each plugin with `sign` its cache."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

from apiserver.scheduler.cache.cache import Cache
from apiserver.scheduler.cache.pod_info import PodInfo
from apiserver.scheduler.cycle.resource_pass import ResourcePass
from apiserver.scheduler.framework import Status
from apiserver.scheduler.runtime.plugin_calls import call_plugin
from apiserver.scheduler.runtime.plugin_results import (
    ClusterPlugin,
    PluginResults,
    ResultCache,
    SignedResults,
    TrackedResults,
)
from apiserver.scheduler.runtime.profile import SchedulingProfile


class CachedPlugin:
    """A plugin with `sign`, and the cache of its results.

    Attributes:
        name: The plugin's name.
        sign: The plugin's method.
        reads_namespace: Whether it may read the namespace of the pod without signing it, because it has no `reads`.
        reads_cluster: Whether the results for a node depend on other nodes. Such a plugin may also read the namespace of the
            pod, and the labels by which other pods select it.
        results: Its results, by signature.
    """

    def __init__(
        self,
        name: str,
        methods: Mapping[str, Callable[..., Any]],
        create: Callable[[PodInfo], PluginResults | None],
        *,
        reads_cluster: bool,
    ) -> None:
        self.name = name
        self.sign = methods["sign"]
        self.reads_namespace = "reads" not in methods
        self.reads_cluster = reads_cluster
        self.results = ResultCache(create)


FilterSources = list[tuple[str, CachedPlugin | Callable[..., Status]]]


def _create_tracked(plugin: Any, cache: Cache, pod: PodInfo) -> PluginResults | None:
    tracker = call_plugin(plugin.name, plugin.track, pod, tuple(cache.topology_keys))
    return TrackedResults(plugin.name, tracker, cache) if tracker else None


def _create_from_indexes(plugin: Any, cache: Cache, pod: PodInfo) -> PluginResults | None:
    results: PluginResults | None = call_plugin(plugin.name, plugin.create_results, pod, cache)
    return results


class PluginTable:
    """The plugins of a profile that filter or score nodes.

    Attributes:
        cached: The plugins with `sign`.
        scorers: Those of them that score nodes.
        filters: The filters in the order in which they run, each with its cache, or with its method if it has no cache.
        late_filters: The filters of extenders and of other plugins with `prepare`, which run after all others.
    """

    def __init__(self, profile: SchedulingProfile, cache: Cache) -> None:
        self.cached: list[CachedPlugin] = []
        self.scorers: list[CachedPlugin] = []
        self.filters: FilterSources = []
        self.late_filters: FilterSources = []

        plugins: dict[str, Any] = {plugin.name: plugin for plugin, _ in profile.plugins}
        resource_pass = ResourcePass(cache, plugins.values())
        for name, _ in profile.points["sign"]:
            plugin, methods = plugins[name], profile.methods[name]
            points = [point for point in ("filter", "score") if profile.uses(name, point)]
            if per_node := [point for point in points if point in methods]:
                signed = partial(
                    SignedResults, name, methods, cache=cache, shortcuts=resource_pass.shortcuts_for(plugin)
                )
                self._add(CachedPlugin(name, methods, signed, reads_cluster=False), per_node)
            if points and ("track" in methods or isinstance(plugin, ClusterPlugin)):
                create = partial(_create_tracked if "track" in methods else _create_from_indexes, plugin, cache)
                self._add(CachedPlugin(name, methods, create, reads_cluster=True), points)

        # The first filter that rejects a node provides its reason, so the filters run in the order of the profile.
        self.filters += profile.uncached["filter"]
        order = profile.order.get("filter", list(plugins))
        self.filters.sort(key=lambda entry: order.index(entry[0]))

        # The late filters run in the order of the `prepare` calls, so that each gets only nodes that its plugin has seen.
        late = [name for name, _ in profile.points["prepare"]]
        for name in late:
            self.late_filters += [entry for entry in self.filters if entry[0] == name]
        self.filters = [entry for entry in self.filters if entry[0] not in late]

    def _add(self, plugin: CachedPlugin, points: list[str]) -> None:
        self.cached.append(plugin)
        if "filter" in points:
            self.filters.append((plugin.name, plugin))
        if "score" in points:
            self.scorers.append(plugin)
