"""A Kubernetes-style control plane in pure Python, on a store that speaks etcd.

    from apiserver import LocalCluster

    async with LocalCluster(nodes=3) as cluster:
        ...                                      # cluster.url for any client, cluster.client() without sockets

Modules are loaded on first use, so importing the package is cheap.
"""

from __future__ import annotations

from kvcluster import __version__ as __version__
lazy from apiserver.client import Client
lazy from apiserver.client.manifests import ManifestError
lazy from apiserver.cluster.snapshots import ClusterSnapshot
lazy from apiserver.config import AccessConfig, ApiServerConfig, AuditConfig, KubeletConfig
lazy from apiserver.diagnosis.connections import ConnectionVerdict
lazy from apiserver.diagnosis.history import History, HistoryEntry
lazy from apiserver.errors import (
    AssumedOutcomeWarning,
    InvalidNameError,
    ServerUnreachableError,
    SimulationError,
    StatusError,
)
lazy from apiserver.explore.results import ExplorationError, ExplorationInterrupted, ExplorationWarning
lazy from apiserver.load.client import ClientLoad, assert_sustained, run_client_load, sweep_client_load
lazy from apiserver.real_nodes.runtimes.cri import ArchiveError, BuildError, add_bare_image, build_image
lazy from apiserver.sandbox.host_token import ExposedTokenError
lazy from apiserver.scheduler.placement import Placement
lazy from apiserver.server import Credentials, User
lazy from apiserver.server.fault_injection import LoggedRequest
lazy from apiserver.server.fault_injection.matching import FaultMatch, Match
lazy from apiserver.server.fault_injection.watches import WatchMatch
lazy from apiserver.testing.commands.objects import ObjectCommands
lazy from apiserver.testing.handles.nodes import AsyncDevice, AsyncNode, Device, Node
lazy from apiserver.testing.handles.pods import AsyncPods, AsyncRule, Pods, Rule
lazy from apiserver.testing.handles.requests import AsyncRequests, Requests
lazy from apiserver.testing.kube import KubeCluster
lazy from apiserver.testing.kube_async import AsyncKubeCluster
lazy from apiserver.testing.local import LocalCluster
lazy from apiserver.testing.local_async import AsyncLocalCluster
lazy from apiserver.testing.manifests.webhooks import WebhookEndpoint
lazy from apiserver.testing.operator.handles import AsyncOperator, Operator
lazy from apiserver.testing.processes.errors import OperatorStartError
lazy from apiserver.testing.processes.obstacles import find_run_obstacle
lazy from kvcluster.harness.faults.handles import AsyncFault, Fault
lazy from kvcluster.support.concurrency.failed_checks import InvalidResultError, TaskFailedError
lazy from kvcluster.support.errors import ConfigError, IncompleteRecordError, UnusedFaultError
lazy from kvcluster.support.kubeconfig import KubeconfigError

__all__ = [
    "AccessConfig",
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
    "Client",
    "ClientLoad",
    "ClusterSnapshot",
    "ConfigError",
    "Credentials",
    "Device",
    "ExplorationError",
    "ExplorationInterrupted",
    "ExplorationWarning",
    "ExposedTokenError",
    "Fault",
    "FaultMatch",
    "ConnectionVerdict",
    "History",
    "HistoryEntry",
    "IncompleteRecordError",
    "InvalidNameError",
    "InvalidResultError",
    "KubeCluster",
    "KubeconfigError",
    "KubeletConfig",
    "LocalCluster",
    "LoggedRequest",
    "ManifestError",
    "Match",
    "Node",
    "ObjectCommands",
    "Operator",
    "OperatorStartError",
    "Placement",
    "Pods",
    "Requests",
    "Rule",
    "ServerUnreachableError",
    "SimulationError",
    "StatusError",
    "TaskFailedError",
    "UnusedFaultError",
    "User",
    "WatchMatch",
    "WebhookEndpoint",
    "add_bare_image",
    "assert_sustained",
    "build_image",
    "find_run_obstacle",
    "run_client_load",
    "sweep_client_load",
]


def __dir__() -> list[str]:
    return __all__
