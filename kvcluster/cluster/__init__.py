"""Multi-member etcd clusters for tests and local development.

`Cluster` runs in a background thread, `AsyncCluster` in the caller's event loop, and `ProcessCluster` as local
processes. They are imported lazily, because stopping a cluster of processes needs none of them.

in_process/  Cluster and AsyncCluster
processes/   ProcessCluster
status/      the status, the logs and the timeline of a running cluster
methods      declares the methods that all three classes have
faults       implements those that inject faults
shortcuts    implements those that read and write strings
roles        resolves "leader" and "follower" to members
replacement  replaces a lost member
compactor    auto-compaction

Upstream: etcd's tests/framework.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvcluster.support.errors import ClusterError
from kvcluster.support.lazy import lazy_getattr

if TYPE_CHECKING:
    from kvcluster.cluster.compactor import build_compactor, run_compactor
    from kvcluster.cluster.in_process.aio import AsyncCluster
    from kvcluster.cluster.in_process.sync import Cluster
    from kvcluster.cluster.processes.cluster import ProcessCluster
    from kvcluster.cluster.processes.layout import BASE_PORT, HOST, MEMBER_COUNT, Layout
    from kvcluster.cluster.processes.member_specs import RESERVED_FLAGS, split_flags
    from kvcluster.cluster.processes.state import MemberProcess, StateDir, default_state_dir, terminate_cluster
    from kvcluster.cluster.roles import ROLES, resolve_roles
    from kvcluster.cluster.status.endpoints import endpoint_status
    from kvcluster.cluster.status.logs import LogReader
    from kvcluster.cluster.status.members import (
        MemberStatus,
        cluster_status,
        describe_alarms,
        describe_disks,
        describe_down_members,
        describe_lost_quorum,
        may_be_slow,
    )
    from kvcluster.cluster.status.timeline import Timeline, TimelineEvent
    from kvcluster.raft import Snapshot
else:
    __getattr__ = lazy_getattr(
        __name__,
        {
            "kvcluster.cluster.in_process.aio": ["AsyncCluster"],
            "kvcluster.cluster.compactor": ["build_compactor", "run_compactor"],
            "kvcluster.cluster.status.endpoints": ["endpoint_status"],
            "kvcluster.cluster.processes.layout": ["BASE_PORT", "HOST", "MEMBER_COUNT", "Layout"],
            "kvcluster.cluster.status.logs": ["LogReader"],
            "kvcluster.cluster.processes.member_specs": ["RESERVED_FLAGS", "split_flags"],
            "kvcluster.cluster.processes.cluster": ["ProcessCluster"],
            "kvcluster.cluster.processes.state": [
                "MemberProcess",
                "StateDir",
                "default_state_dir",
                "terminate_cluster",
            ],
            "kvcluster.cluster.roles": ["ROLES", "resolve_roles"],
            "kvcluster.cluster.status.members": [
                "MemberStatus",
                "cluster_status",
                "describe_alarms",
                "describe_disks",
                "describe_down_members",
                "describe_lost_quorum",
                "may_be_slow",
            ],
            "kvcluster.cluster.in_process.sync": ["Cluster"],
            "kvcluster.cluster.status.timeline": ["Timeline", "TimelineEvent"],
            "kvcluster.raft": ["Snapshot"],
        },
    )
