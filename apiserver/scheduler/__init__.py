"""The scheduler, and the public API for authors of scheduler plugins.

A plugin implements one or more extension points, such as `FilterPlugin` or `ScorePlugin`, and is listed in a
`SchedulerConfig`. Import all names from this module; its submodules are internal.

To write a plugin, read framework.py, extension_points.py and the built-in plugins in plugins/. To understand the rest,
read scheduler.py (the main loop), then cycle/ (the scheduling cycle), queue/ and cache/ (with state diagrams).
The scheduler is an API client, and works with any Kubernetes API server.

Upstream: pkg/scheduler, which kube-scheduler runs.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvcluster.support.lazy import lazy_getattr

if TYPE_CHECKING:
    from apiserver.scheduler._lazy_exports import *
else:
    __getattr__ = lazy_getattr(__name__)

__all__ = [
    "MAX_NODE_SCORE",
    "SKIP",
    "SUCCESS",
    "AffinityTerm",
    "BindPlugin",
    "Candidate",
    "ClosablePlugin",
    "Code",
    "CycleState",
    "EnqueueExtensions",
    "ExtenderConfig",
    "FilterPlugin",
    "Handle",
    "HandlePlugin",
    "Informer",
    "InformerFactory",
    "LabelSelector",
    "NodeInfo",
    "NodeToStatus",
    "Nomination",
    "NormalizeScorePlugin",
    "PermitPlugin",
    "Placement",
    "Plugin",
    "PluginError",
    "PodInfo",
    "PodKey",
    "PostBindPlugin",
    "PostFilterPlugin",
    "PreBindPlugin",
    "PreEnqueuePlugin",
    "PreFilterPlugin",
    "PreScorePlugin",
    "PreemptPlugin",
    "PreparePlugin",
    "ProfileConfig",
    "QueueSortPlugin",
    "QueueingHintPlugin",
    "Requirement",
    "ReservePlugin",
    "RuleCountPlugin",
    "Scheduler",
    "SchedulerConfig",
    "ScorePlugin",
    "SignPlugin",
    "Simulation",
    "StaleNodesPlugin",
    "Status",
    "TrackPlugin",
    "Tracker",
    "UnreservePlugin",
    "WeightedPlugin",
    "allow",
    "check_config",
    "error",
    "normalize_to_max",
    "parse_config",
    "simulate",
    "unresolvable",
    "unschedulable",
    "wait",
]


def __dir__() -> list[str]:
    return __all__
