"""Builds what a node reports about itself and its pods, for real nodes and simulated ones alike.

pod_conditions   the conditions in the status of a pod, and whether they are up to date
node_conditions  the conditions of a Node
device_claims    whether a pod may use its claims for devices
log_query        the options of a request for a log, and the errors of such requests
admit            whether a node has room for a pod, or for a larger one
restarts         what follows the end of a container, and after which delay
resizing         the conditions and events of resizes
"""

from apiserver.nodes.reports.admit import Objection, ResizeObjection, find_objection, find_resize_objection
from apiserver.nodes.reports.device_claims import ClaimRejectedError, claim_statuses, read_claims
from apiserver.nodes.reports.log_query import LogQuery, RejectedError, read_log_query, reject_waiting
from apiserver.nodes.reports.node_conditions import KUBELET_VERSION, build_node_conditions, is_healthy
from apiserver.nodes.reports.pod_conditions import (
    build_pod_conditions,
    duration_text,
    is_overwritten,
    is_reported,
    is_stale,
    keep_times,
    os_error_text,
    patch_of,
    pod_text,
)
from apiserver.nodes.reports.resizing import Resizing, needs_restart, reported_resources, resize_rank, total_resources
from apiserver.nodes.reports.restarts import (
    RESTARTING_ALL,
    RESTARTING_ALL_CODE,
    RESTARTING_ALL_TEXT,
    BackOff,
    restart_conditions,
)
