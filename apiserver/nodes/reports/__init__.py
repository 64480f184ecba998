"""Conditions, events and admission checks that real and simulated nodes share.

pod_conditions   pod conditions, and whether they are up to date
node_conditions  node conditions
device_claims    checks that a pod may use its ResourceClaims
log_query        the options and errors of log requests
admit            kubelet admission of pods and resizes
restarts         restart conditions and backoff
resizing         the conditions and events of in-place resizes

Upstream: pkg/kubelet/status, pkg/kubelet/nodestatus and pkg/kubelet/lifecycle.
"""

from typing import TYPE_CHECKING

from kvcluster.support.lazy import lazy_getattr

if TYPE_CHECKING:
    from apiserver.nodes.reports.admit import (
        Rejection,
        ResizeRejection,
        find_forbidden_sysctl,
        find_rejection,
        find_resize_rejection,
    )
    from apiserver.nodes.reports.device_claims import ClaimRejectedError, claim_statuses, read_claims
    from apiserver.nodes.reports.log_query import LogQuery, RejectedError, read_log_query, waiting_error
    from apiserver.nodes.reports.node_conditions import build_node_conditions, is_healthy, kubelet_version
    from apiserver.nodes.reports.pod_conditions import (
        build_pod_conditions,
        build_status_patch,
        format_delay,
        format_os_error,
        format_pod,
        is_overwritten,
        is_reported,
        is_stale,
        order_conditions,
        preserve_timestamps,
    )
    from apiserver.nodes.reports.resizing import (
        Resizing,
        needs_restart,
        reported_resources,
        resize_rank,
        total_resources,
    )
    from apiserver.nodes.reports.restarts import (
        RESTARTING_ALL,
        RESTARTING_ALL_CODE,
        RESTARTING_ALL_MESSAGE,
        BackOff,
        restart_conditions,
    )
else:
    __getattr__ = lazy_getattr(
        __name__,
        {
            "apiserver.nodes.reports.admit": [
                "Rejection",
                "ResizeRejection",
                "find_forbidden_sysctl",
                "find_rejection",
                "find_resize_rejection",
            ],
            "apiserver.nodes.reports.device_claims": ["ClaimRejectedError", "claim_statuses", "read_claims"],
            "apiserver.nodes.reports.log_query": ["LogQuery", "RejectedError", "read_log_query", "waiting_error"],
            "apiserver.nodes.reports.node_conditions": ["build_node_conditions", "is_healthy", "kubelet_version"],
            "apiserver.nodes.reports.pod_conditions": [
                "build_pod_conditions",
                "build_status_patch",
                "order_conditions",
                "format_delay",
                "format_os_error",
                "format_pod",
                "is_overwritten",
                "is_reported",
                "is_stale",
                "preserve_timestamps",
            ],
            "apiserver.nodes.reports.resizing": [
                "Resizing",
                "needs_restart",
                "reported_resources",
                "resize_rank",
                "total_resources",
            ],
            "apiserver.nodes.reports.restarts": [
                "RESTARTING_ALL",
                "RESTARTING_ALL_CODE",
                "RESTARTING_ALL_MESSAGE",
                "BackOff",
                "restart_conditions",
            ],
        },
    )
