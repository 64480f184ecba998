"""Assembles a whole cluster: in one process (LocalCluster), or one process per component (SupervisedCluster).

Modules are imported lazily, so that using one helper from this package does not load a whole cluster.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvcluster.lazy import lazy_getattr

if TYPE_CHECKING:
    from apiserver.cluster.aio import AsyncLocalCluster
    from apiserver.cluster.control import NodeControl, StoreControl, forward_request, serve_control
    from apiserver.cluster.data_version import choose_version
    from apiserver.cluster.free_nodes import find_free_nodes
    from apiserver.cluster.kubeconfig import build_kubeconfig, find_free_kubeconfig, write_kubeconfig
    from apiserver.cluster.manifest_check import Finding, Manifest, check_manifests, read_manifests
    from apiserver.cluster.node_host import run_container
    from apiserver.cluster.objects import ManifestError, ObjectCommands, load_manifests
    from apiserver.cluster.processes import ProcessFailed, SupervisedCluster
    from apiserver.cluster.real_nodes import RealNodes
    from apiserver.cluster.records import Records
    from apiserver.cluster.runtimes import access_control_for, check_cloud, check_runtime, runtime_name
    from apiserver.cluster.snapshots import ClusterSnapshot
    from apiserver.cluster.sync import LocalCluster
    from apiserver.cluster.system_pods import keep_system_pods
    from apiserver.cluster.waiting import STALL_S, wait_devices, wait_for, wait_nodes, wait_workloads
    from apiserver.cluster.webhooks import WebhookEndpoint
    from apiserver.protocols.capability_url import HOST, CapabilityUrl
else:
    __getattr__ = lazy_getattr(__name__)
