"""Expands the plugins of a profile to the ordered list of each extension point.

Upstream: updatePluginList, expandMultiPointPlugins and getScoreWeights in pkg/scheduler/framework/runtime/framework.go.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

from apiserver.scheduler.extension_points import Plugin
from apiserver.scheduler.runtime.plugin_results import ClusterPlugin
from apiserver.scheduler.runtime.profile import PluginError

POINTS = {
    "preEnqueue": "pre_enqueue", "queueSort": "sort_key", "preFilter": "pre_filter", "filter": "filter",
    "postFilter": "post_filter", "preScore": "pre_score", "score": "score", "reserve": "reserve", "permit": "permit",
    "preBind": "pre_bind", "bind": "bind", "postBind": "post_bind",
}  # fmt: skip
"""Maps the name of each extension point in a configuration file to the name of the plugin method."""
GROUP_POINTS = ("placementGenerate", "placementScore", "podGroupPostFilter")
"""The extension points for pod groups. They can be configured, but pod groups are not scheduled."""

_ONLY_UPSTREAM = {
    "pre_enqueue": ("DefaultPreemption",),
    "pre_filter": (
        "NodeName", "NodeUnschedulable", "TaintToleration", "NodeAffinity", "NodePorts", "NodeResourcesFit",
        "PodTopologySpread", "InterPodAffinity",
    ),
    "filter": ("PodTopologySpread", "InterPodAffinity"),
    "pre_score": (
        "TaintToleration", "NodeAffinity", "NodeResourcesFit", "VolumeBinding", "PodTopologySpread", "InterPodAffinity",
        "NodeResourcesBalancedAllocation",
    ),
    "score": ("PodTopologySpread", "InterPodAffinity", "ImageLocality"),
    "placementScore": ("NodeResourcesFit",),
    "podGroupPostFilter": ("DynamicResources", "DefaultPreemption"),
}  # fmt: skip
"""The names of the plugins that implement an extension point in kube-scheduler, but have no method for it here."""


def implements(plugin: Plugin, method: str) -> bool:
    """Returns whether a plugin can be enabled at an extension point."""
    if callable(getattr(plugin, method, None)):
        return True
    if method == "reserve" and callable(getattr(plugin, "unreserve", None)):  # upstream has one interface for both
        return True
    if plugin.name in _ONLY_UPSTREAM.get(method, ()):
        return True
    # The table has the points of Kubernetes' own ClusterPlugins, such as ImageLocality, which does not filter.
    is_unlisted = isinstance(plugin, ClusterPlugin) and plugin.name not in _ONLY_UPSTREAM["score"]
    return method in ("filter", "score") and (hasattr(plugin, "track") or is_unlisted)


def expand(
    method: str,
    plugins: Mapping[str, Plugin],
    multi_point: Sequence[str],
    enabled: Sequence[str],
    disabled: Collection[str],
) -> list[str]:
    """Returns the plugins of one extension point, in the order in which they run.

    Args:
        method: The extension point.
        plugins: The plugins by name.
        multi_point: The plugins of `multiPoint`.
        enabled: The plugins that are enabled for this point. Those that are also in `multi_point` run first, the others last.
        disabled: The plugins of `multi_point` that are disabled for this point, or "*".

    Raises:
        PluginError: A plugin is listed twice, or does not implement the point.
    """
    point = next((name for name, point_method in POINTS.items() if point_method == method), method)
    interface = f"{point[0].upper()}{point[1:]}Plugin"
    for name in enabled:
        if not implements(plugins[name], method):
            raise PluginError(f'plugin "{name}" does not extend {interface} plugin')
    shared = [name for name in multi_point if implements(plugins[name], method) and {name, "*"}.isdisjoint(disabled)]
    names = [
        *(name for name in enabled if name in shared),
        *(name for name in shared if name not in enabled),
        *(name for name in enabled if name not in shared),
    ]
    for index, name in enumerate(names):
        if name in names[:index]:
            raise PluginError(f'plugin "{name}" already registered as "{interface}"')
    return names


def score_weights(entries: Sequence[tuple[str, int]]) -> dict[str, int]:
    """Returns the weights of score plugins. The first entry of each plugin counts.

    Raises:
        PluginError: The sum is negative before the last plugin, which trips upstream's check for an overflow.
    """
    weights: dict[str, int] = {}
    for name, weight in entries:
        if name not in weights and sum(weights.values()) < 0:
            raise PluginError("total score of Score plugins could overflow: a weight is negative")
        weights.setdefault(name, weight)
    return weights
