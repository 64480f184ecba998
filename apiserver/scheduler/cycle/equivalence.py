"""Decides to which other pods the rejection of a pod applies, so that the queue retries only one of them.

It depends on the filters that have rejected a node. The other filters could only reject more nodes.

    rejected by                              applies to                                       key
    only filters with `sign`                 pods with the same signatures                    broad
    a filter with only `sign_for_queue`      those of them that agree in that signature too   narrow
    a filter with neither                    no other pod                                     None

A plugin with both has a `sign` that changes with the cluster, so `sign_for_queue` takes its place.

Upstream has no counterpart: kube-scheduler retries every pod.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Sequence, Set

from apiserver.scheduler.cache.pod_info import PodInfo
from apiserver.scheduler.cycle.plugin_table import CachedPlugin
from apiserver.scheduler.runtime.plugin_calls import call_plugin
from apiserver.scheduler.runtime.profile import SchedulingProfile

Signers = dict[str, Callable[[PodInfo], Hashable]]


def _sign(name: str, sign: Callable[[PodInfo], Hashable], pod: PodInfo) -> Hashable:
    signature: Hashable = call_plugin(name, sign, pod)
    call_plugin(name, hash, signature)  # so that the error for a list or a dict names the plugin
    return signature


class Equivalence:
    """Computes the equivalence keys of one profile, whose plugins with cached results are `cached`."""

    def __init__(self, profile: SchedulingProfile, cached: Sequence[CachedPlugin]) -> None:
        self._profile_name = profile.name
        self._cached = [plugin.name for plugin in cached]
        self._uncached_filters = {name for name, _ in profile.uncached["filter"]}
        self._broad: Signers = {name: sign for name, sign in profile.points["sign"] if name not in self._cached}
        self._narrow: Signers = {}
        for name, sign in profile.points["sign_for_queue"]:
            signers = self._narrow if name in self._uncached_filters else self._broad
            signers[name] = sign
        signed = dict(profile.points["sign_for_queue"])
        self._has_unsigned_post_filter = any(name not in signed for name, _ in profile.points["post_filter"])

    def keys_of(self, pod: PodInfo, signatures: Sequence[Hashable], rejected_by: Set[str]) -> tuple[Hashable, Hashable]:
        """Returns the key of the pods to which a rejection applies, and the pod's narrow key. Raises PluginFailure.

        `signatures` has the pod's signature for each cached plugin. `rejected_by` names the filters that have rejected
        a node, with or without the victims of a preemption.
        """
        if self._has_unsigned_post_filter:
            return None, None  # it may act on each pod, for example by ordering a node for it
        uncached = self._uncached_filters & rejected_by
        if not uncached.issubset(self._narrow):
            return None, None

        parts: list[Hashable] = [self._profile_name, pod.key.namespace]
        for name, signature in zip(self._cached, signatures, strict=True):
            if name not in self._broad:
                parts.append(signature)
        for name, sign in self._broad.items():
            parts.append(_sign(name, sign, pod))
        broad_key = tuple(parts)

        for name, sign in self._narrow.items():
            parts.append(_sign(name, sign, pod))
        narrow_key = tuple(parts)
        if uncached:
            return narrow_key, narrow_key
        return broad_key, narrow_key
