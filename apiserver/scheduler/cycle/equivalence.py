"""Decides to which other pods the rejection of a pod applies, so that the queue retries only one of them.

It depends on the filters that have rejected a node. The other filters could only reject more nodes.

    rejected by                             applies to                                 key
    only filters with `sign`                pods with the same signatures              broad
    a built-in filter without `sign`        those of them that have the same volumes   narrow
    a third-party filter without `sign`     no other pod                               None

A built-in plugin has the method `sign_for_queue(pod)` if it lacks `sign`, or if its signature changes with the cluster.
The result is equal for pods that the plugin treats the same at any one time.

Upstream has no counterpart: kube-scheduler retries every pod.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Sequence, Set

from apiserver.scheduler.cache.pod_info import PodInfo
from apiserver.scheduler.cycle.plugin_table import CachedPlugin
from apiserver.scheduler.runtime.plugin_calls import call_plugin
from apiserver.scheduler.runtime.profile import SchedulingProfile, is_built_in

Signers = dict[str, Callable[[PodInfo], Hashable]]


class Equivalence:
    """Computes the equivalence keys of one profile, whose plugins with cached results are `cached`."""

    def __init__(self, profile: SchedulingProfile, cached: Sequence[CachedPlugin]) -> None:
        self._profile_name = profile.name
        self._cached = [plugin.name for plugin in cached]
        self._uncached_filters = {name for name, _ in profile.uncached["filter"]}
        self._broad: Signers = {name: sign for name, sign in profile.points["sign"] if name not in self._cached}
        self._narrow: Signers = {}
        self._has_third_party_post_filter = False
        post_filters = dict(profile.points["post_filter"])
        for plugin, _ in profile.plugins:
            if not is_built_in(plugin):  # also a subclass, which may have other rules
                self._has_third_party_post_filter |= plugin.name in post_filters
            elif sign := getattr(plugin, "sign_for_queue", None):
                signers = self._narrow if plugin.name in self._uncached_filters else self._broad
                signers[plugin.name] = sign

    def keys_of(self, pod: PodInfo, signatures: Sequence[Hashable], rejected_by: Set[str]) -> tuple[Hashable, Hashable]:
        """Returns the key of the pods to which a rejection applies, and the pod's narrow key. Raises PluginFailure.

        `signatures` has the pod's signature for each cached plugin. `rejected_by` names the filters that have rejected
        a node, with or without the victims of a preemption.
        """
        if self._has_third_party_post_filter:
            return None, None  # it may act on each pod, for example by ordering a node for it
        uncached = self._uncached_filters & rejected_by
        if not uncached.issubset(self._narrow):
            return None, None

        parts: list[Hashable] = [self._profile_name, pod.key.namespace]
        for name, signature in zip(self._cached, signatures, strict=True):
            if name not in self._broad:
                parts.append(signature)
        for name, sign in self._broad.items():
            parts.append(call_plugin(name, sign, pod))
        broad_key = tuple(parts)

        for sign in self._narrow.values():
            parts.append(sign(pod))
        narrow_key = tuple(parts)
        if uncached:
            return narrow_key, narrow_key
        return broad_key, narrow_key
