"""A Kubernetes-style control plane in pure Python, on a store that speaks etcd.

    from apiserver import LocalCluster

    async with LocalCluster(nodes=3) as cluster:
        ...                                      # cluster.url for any client, cluster.client() without sockets

Modules are loaded on first use, so importing the package is cheap.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvcluster import __version__ as __version__
from kvcluster.support.lazy import lazy_getattr

if TYPE_CHECKING:  # Declares the lazily imported names for type checkers and editors.
    from apiserver.client import Client
    from apiserver.cluster.snapshots import ClusterSnapshot
    from apiserver.config import AccessConfig, ApiServerConfig, AuditConfig, KubeletConfig
    from apiserver.diagnosis.history import History
    from apiserver.errors import AssumedOutcomeWarning, SimulationError, StatusError
    from apiserver.explore.differences import Difference, DifferenceContent, NotCompared, ObjectName
    from apiserver.explore.results import (
        Alarm,
        Check,
        Exploration,
        ExplorationError,
        ExplorationInterrupted,
        ExplorationWarning,
        FieldCoverage,
        LeftOut,
        PlannedFault,
        Point,
        Run,
        Step,
    )
    from apiserver.load.client import ClientLoad, assert_sustained, run_client_load, sweep_client_load
    from apiserver.real_nodes.runtimes.cri import ArchiveError, BuildError, add_bare_image, build_image
    from apiserver.server import Credentials, User
    from apiserver.server.fault_injection import LoggedRequest
    from apiserver.server.fault_injection.matching import FaultMatch, Match
    from apiserver.server.fault_injection.watches import WatchMatch
    from apiserver.testing.handles import AsyncRequests, Requests
    from apiserver.testing.kube import KubeCluster
    from apiserver.testing.kube_async import AsyncKubeCluster
    from apiserver.testing.local import LocalCluster
    from apiserver.testing.local_async import AsyncLocalCluster
    from apiserver.testing.node_handles import AsyncDevice, AsyncNode, AsyncPods, AsyncRule, Device, Node, Pods, Rule
    from apiserver.testing.objects import ObjectCommands
    from apiserver.testing.operator.handles import AsyncOperator, Operator
    from apiserver.testing.webhooks import WebhookEndpoint
    from kvcluster.support.faults.handles import AsyncFault, Fault
else:
    __getattr__ = lazy_getattr(
        __name__,
        {
            "apiserver.client": ["Client"],
            "apiserver.cluster.snapshots": ["ClusterSnapshot"],
            "apiserver.config": ["AccessConfig", "ApiServerConfig", "AuditConfig", "KubeletConfig"],
            "apiserver.diagnosis.history": ["History"],
            "apiserver.errors": ["AssumedOutcomeWarning", "SimulationError", "StatusError"],
            "apiserver.explore.differences": ["Difference", "DifferenceContent", "NotCompared", "ObjectName"],
            "apiserver.explore.results": [
                "Alarm",
                "Check",
                "Exploration",
                "ExplorationError",
                "ExplorationInterrupted",
                "ExplorationWarning",
                "FieldCoverage",
                "LeftOut",
                "PlannedFault",
                "Point",
                "Run",
                "Step",
            ],
            "apiserver.load.client": ["ClientLoad", "assert_sustained", "run_client_load", "sweep_client_load"],
            "apiserver.real_nodes.runtimes.cri": ["ArchiveError", "BuildError", "add_bare_image", "build_image"],
            "apiserver.server": ["Credentials", "User"],
            "apiserver.server.fault_injection": ["LoggedRequest"],
            "apiserver.server.fault_injection.matching": ["FaultMatch", "Match"],
            "apiserver.server.fault_injection.watches": ["WatchMatch"],
            "apiserver.testing.local_async": ["AsyncLocalCluster"],
            "apiserver.testing.handles": ["AsyncRequests", "Requests"],
            "apiserver.testing.node_handles": [
                "AsyncDevice",
                "AsyncNode",
                "AsyncPods",
                "AsyncRule",
                "Device",
                "Node",
                "Pods",
                "Rule",
            ],
            "apiserver.testing.kube": ["KubeCluster"],
            "apiserver.testing.kube_async": ["AsyncKubeCluster"],
            "apiserver.testing.objects": ["ObjectCommands"],
            "apiserver.testing.operator.handles": ["AsyncOperator", "Operator"],
            "apiserver.testing.local": ["LocalCluster"],
            "apiserver.testing.webhooks": ["WebhookEndpoint"],
            "kvcluster.support.faults.handles": ["AsyncFault", "Fault"],
        },
    )

__all__ = [
    "AccessConfig",
    "Alarm",
    "ApiServerConfig",
    "ArchiveError",
    "AssumedOutcomeWarning",
    "AsyncDevice",
    "AsyncFault",
    "AsyncKubeCluster",
    "AsyncLocalCluster",
    "AsyncNode",
    "AsyncOperator",
    "AsyncPods",
    "AsyncRequests",
    "AsyncRule",
    "AuditConfig",
    "BuildError",
    "Check",
    "Client",
    "ClientLoad",
    "ClusterSnapshot",
    "Credentials",
    "Device",
    "Difference",
    "DifferenceContent",
    "Exploration",
    "ExplorationError",
    "ExplorationInterrupted",
    "ExplorationWarning",
    "Fault",
    "FaultMatch",
    "FieldCoverage",
    "History",
    "KubeCluster",
    "KubeletConfig",
    "LeftOut",
    "LocalCluster",
    "LoggedRequest",
    "Match",
    "Node",
    "NotCompared",
    "ObjectCommands",
    "ObjectName",
    "Operator",
    "PlannedFault",
    "Pods",
    "Point",
    "Requests",
    "Rule",
    "Run",
    "SimulationError",
    "StatusError",
    "Step",
    "User",
    "WatchMatch",
    "WebhookEndpoint",
    "add_bare_image",
    "assert_sustained",
    "build_image",
    "run_client_load",
    "sweep_client_load",
]


def __dir__() -> list[str]:
    return __all__
