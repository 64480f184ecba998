"""Runs the components of a cluster: in one event loop (ControlPlane, ClusterStore), or one process for each.

Modules are imported lazily, so that using one helper from this package does not load a whole cluster.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvcluster.support.lazy import lazy_getattr

if TYPE_CHECKING:
    from apiserver.cluster.control import NodeControl, StoreControl, forward_request, serve_control
    from apiserver.cluster.data_version import choose_version
    from apiserver.cluster.free_nodes import find_free_nodes
    from apiserver.cluster.kubeconfig import build_kubeconfig, find_free_kubeconfig, write_kubeconfig
    from apiserver.cluster.processes import ProcessFailed, SupervisedCluster
    from apiserver.cluster.readiness import STALL_S, wait_devices, wait_nodes
    from apiserver.cluster.records import Records
    from apiserver.cluster.runtimes import access_control_for, check_cloud, check_runtime, runtime_name
    from apiserver.cluster.snapshots import ClusterSnapshot
    from apiserver.cluster.system_pods import keep_system_pods
else:
    __getattr__ = lazy_getattr(
        __name__,
        {
            "apiserver.cluster.control": ["NodeControl", "StoreControl", "forward_request", "serve_control"],
            "apiserver.cluster.data_version": ["choose_version"],
            "apiserver.cluster.free_nodes": ["find_free_nodes"],
            "apiserver.cluster.kubeconfig": ["build_kubeconfig", "find_free_kubeconfig", "write_kubeconfig"],
            "apiserver.cluster.processes": ["ProcessFailed", "SupervisedCluster"],
            "apiserver.cluster.readiness": ["STALL_S", "wait_devices", "wait_nodes"],
            "apiserver.cluster.records": ["Records"],
            "apiserver.cluster.runtimes": ["access_control_for", "check_cloud", "check_runtime", "runtime_name"],
            "apiserver.cluster.snapshots": ["ClusterSnapshot"],
            "apiserver.cluster.system_pods": ["keep_system_pods"],
        },
    )
