"""Stand-in plugins that reproduce kube-scheduler's errors when a plugin's PreFilter or PreScore is disabled.

Such a profile is valid, but upstream a filter without its PreFilter fails for every pod, because its cycle state is
missing. A score without its PreScore fails if more than one node is feasible. Our plugins do not need these steps, so
the stand-ins report the errors instead.

Upstream: getPreFilterState and getPreScoreState of the plugins in pkg/scheduler/framework/plugins.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence

from apiserver.scheduler.cache.node_info import NodeInfo
from apiserver.scheduler.cache.pod_info import PodInfo
from apiserver.scheduler.framework import SKIP, CycleState, Status, error

_NEED_PRE_FILTER = (
    "NodePorts",
    "NodeResourcesFit",
    "VolumeRestrictions",
    "VolumeBinding",
    "PodTopologySpread",
    "InterPodAffinity",
    "DynamicResources",
)
WORK_WITHOUT_PRE_FILTER = ("NodeAffinity", "NodeVolumeLimits", "VolumeZone", "NodeDeclaredFeatures")
"""Upstream's filters of these plugins do not need their PreFilter. Ours do, so a profile cannot disable it alone."""
_NEED_PRE_SCORE = ("TaintToleration", "PodTopologySpread", "InterPodAffinity")


class _MissingPreFilter:
    def __init__(self, plugin: str) -> None:
        self.name = f"{plugin} without preFilter"
        self._failure = error(f'reading "PreFilter{plugin}" from cycleState: not found')

    def pre_filter(self, state: CycleState, pod: PodInfo, nodes: Collection[NodeInfo]) -> Status:
        return self._failure


class _MissingPreScore:
    def __init__(self, plugin: str) -> None:
        self.name = f"{plugin} without preScore"
        self._failure = error(f'reading "PreScore{plugin}" from cycleState: not found')

    def pre_score(self, state: CycleState, pod: PodInfo, nodes: Collection[NodeInfo]) -> Status:
        return self._failure if len(nodes) > 1 else SKIP

    def score(self, state: CycleState, pod: PodInfo, node: NodeInfo) -> int:
        return 0


def find_missing_states(points: Mapping[str, Sequence[str]]) -> Iterator[_MissingPreFilter | _MissingPreScore]:
    """Yields a stand-in for each plugin whose cycle state is missing. `points` has the plugins of each extension point."""
    for name in points["filter"]:
        if name in _NEED_PRE_FILTER and name not in points["pre_filter"]:
            yield _MissingPreFilter(name)
    for name in points["score"]:
        if name in _NEED_PRE_SCORE and name not in points["pre_score"]:
            yield _MissingPreScore(name)
