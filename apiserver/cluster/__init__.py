"""A whole cluster: in one process (LocalCluster), or as one process per part (SupervisedCluster).

Modules are loaded on first use, so that a program that needs a part of this package does not load a whole cluster.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvcluster.lazy import lazy_getattr

if TYPE_CHECKING:
    from apiserver.cluster.aio import AsyncLocalCluster, ClusterSnapshot
    from apiserver.cluster.control import NodeControl, StoreControl, pass_on, serve_control
    from apiserver.cluster.free_nodes import find_free_nodes
    from apiserver.cluster.kubeconfig import build_kubeconfig, free_kubeconfig, write_kubeconfig
    from apiserver.cluster.machine import run_container
    from apiserver.cluster.manifest_check import Finding, Manifest, read_manifests, try_manifests
    from apiserver.cluster.objects import ManifestError, ObjectCommands, load_manifests
    from apiserver.cluster.processes import ProcessFailed, SupervisedCluster
    from apiserver.cluster.real_nodes import RealNodes
    from apiserver.cluster.records import Records
    from apiserver.cluster.runtimes import check_cloud, check_runtime, name_runtime, protect
    from apiserver.cluster.secret_address import HOST, SecretAddress
    from apiserver.cluster.sync import LocalCluster
    from apiserver.cluster.system_pods import keep_system_pods
    from apiserver.cluster.waiting import STILL_S, wait_devices, wait_for, wait_nodes, wait_workloads
    from apiserver.dashboard import DashboardServer
else:
    __getattr__ = lazy_getattr(
        __name__,
        control=["NodeControl", "StoreControl", "pass_on", "serve_control"],
        free_nodes=["find_free_nodes"],
        aio=["AsyncLocalCluster", "ClusterSnapshot"],
        machine=["run_container"],
        kubeconfig=["build_kubeconfig", "free_kubeconfig", "write_kubeconfig"],
        objects=["ManifestError", "ObjectCommands", "load_manifests"],
        page=["DashboardServer"],
        processes=["ProcessFailed", "SupervisedCluster"],
        real_nodes=["RealNodes"],
        records=["Records"],
        runtimes=["check_cloud", "check_runtime", "name_runtime", "protect"],
        secret_address=["HOST", "SecretAddress"],
        system_pods=["keep_system_pods"],
        sync=["LocalCluster"],
        manifest_check=["Finding", "Manifest", "read_manifests", "try_manifests"],
        waiting=["STILL_S", "wait_devices", "wait_for", "wait_nodes", "wait_workloads"],
    )
