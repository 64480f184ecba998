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
    from apiserver.client import Informer, InformerFactory
    from apiserver.objects.meta import LabelSelector
    from apiserver.objects.meta.selectors import Requirement
    from apiserver.scheduler.cache.affinity_terms import AffinityTerm
    from apiserver.scheduler.cache.node_info import NodeInfo
    from apiserver.scheduler.cache.pod_info import PodInfo, PodKey
    from apiserver.scheduler.config.config import ProfileConfig, SchedulerConfig
    from apiserver.scheduler.config.config_file import parse_config
    from apiserver.scheduler.config.extender_config import ExtenderConfig
    from apiserver.scheduler.extension_points import (
        BindPlugin,
        ClosablePlugin,
        EnqueueExtensions,
        FilterPlugin,
        InformerPlugin,
        NamedPlugin,
        NormalizeScorePlugin,
        PermitPlugin,
        Plugin,
        PostBindPlugin,
        PostFilterPlugin,
        PreBindPlugin,
        PreemptPlugin,
        PreEnqueuePlugin,
        PreFilterPlugin,
        PreparePlugin,
        PreScorePlugin,
        QueueingHintPlugin,
        QueueSortPlugin,
        ReservePlugin,
        RuleCountPlugin,
        ScorePlugin,
        SignPlugin,
        StaleNodesPlugin,
        TrackPlugin,
        UnreservePlugin,
    )
    from apiserver.scheduler.framework import (
        MAX_NODE_SCORE,
        SKIP,
        SUCCESS,
        Code,
        CycleState,
        Status,
        Tracker,
        allow,
        error,
        normalize_to_max,
        unresolvable,
        unschedulable,
        wait,
    )
    from apiserver.scheduler.node_to_status import Candidate, NodeToStatus, Nomination
    from apiserver.scheduler.profile_builder import check_config
    from apiserver.scheduler.runtime.profile import PluginError, WeightedPlugin
    from apiserver.scheduler.scheduler import Scheduler
    from apiserver.scheduler.simulation.simulation import Placement, Simulation, simulate
else:
    __getattr__ = lazy_getattr(
        __name__,
        {
            "apiserver.client": ["Informer", "InformerFactory"],
            "apiserver.objects.meta": ["LabelSelector"],
            "apiserver.objects.meta.selectors": ["Requirement"],
            "apiserver.scheduler.cache.affinity_terms": ["AffinityTerm"],
            "apiserver.scheduler.config.config": ["ProfileConfig", "SchedulerConfig"],
            "apiserver.scheduler.profile_builder": ["check_config"],
            "apiserver.scheduler.config.config_file": ["parse_config"],
            "apiserver.scheduler.config.extender_config": ["ExtenderConfig"],
            "apiserver.scheduler.extension_points": [
                "BindPlugin",
                "ClosablePlugin",
                "EnqueueExtensions",
                "FilterPlugin",
                "InformerPlugin",
                "NamedPlugin",
                "NormalizeScorePlugin",
                "PermitPlugin",
                "Plugin",
                "PostBindPlugin",
                "PostFilterPlugin",
                "PreBindPlugin",
                "PreemptPlugin",
                "PreEnqueuePlugin",
                "PreFilterPlugin",
                "PreparePlugin",
                "PreScorePlugin",
                "QueueingHintPlugin",
                "QueueSortPlugin",
                "ReservePlugin",
                "RuleCountPlugin",
                "ScorePlugin",
                "SignPlugin",
                "StaleNodesPlugin",
                "TrackPlugin",
                "UnreservePlugin",
            ],
            "apiserver.scheduler.framework": [
                "MAX_NODE_SCORE",
                "SKIP",
                "SUCCESS",
                "Code",
                "CycleState",
                "Status",
                "Tracker",
                "allow",
                "error",
                "normalize_to_max",
                "unresolvable",
                "unschedulable",
                "wait",
            ],
            "apiserver.scheduler.cache.node_info": ["NodeInfo"],
            "apiserver.scheduler.node_to_status": ["Candidate", "NodeToStatus", "Nomination"],
            "apiserver.scheduler.cache.pod_info": ["PodInfo", "PodKey"],
            "apiserver.scheduler.runtime.profile": ["PluginError", "WeightedPlugin"],
            "apiserver.scheduler.scheduler": ["Scheduler"],
            "apiserver.scheduler.simulation.simulation": ["Placement", "Simulation", "simulate"],
        },
    )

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
    "Informer",
    "InformerFactory",
    "InformerPlugin",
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
