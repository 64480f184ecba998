"""Multi-member etcd clusters for tests and local development.

`Cluster` runs in a background thread, `AsyncCluster` in the caller's event loop, and `ProcessCluster` as local
processes. They are imported lazily, because stopping a cluster of processes needs none of them.

Upstream: etcd's tests/framework.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvcluster.cluster.signals import terminate_cluster
from kvcluster.cluster.state import (
    ClusterError,
    MemberProcess,
    StateDir,
    default_state_dir,
    is_alive,
    is_paused,
    process_start_time,
)
from kvcluster.support.lazy import lazy_getattr

if TYPE_CHECKING:
    from kvcluster.cluster.aio import AsyncCluster
    from kvcluster.cluster.compactor import build_compactor, run_compactor
    from kvcluster.cluster.endpoints import endpoint_status
    from kvcluster.cluster.layout import BASE_PORT, HOST, MEMBER_COUNT, Layout
    from kvcluster.cluster.logs import LogReader
    from kvcluster.cluster.member_specs import RESERVED_FLAGS, split_flags
    from kvcluster.cluster.processes import ProcessCluster
    from kvcluster.cluster.roles import ROLES, resolve_roles
    from kvcluster.cluster.status import (
        MemberStatus,
        cluster_status,
        describe_alarms,
        describe_disks,
        describe_down_members,
        describe_lost_quorum,
        may_be_slow,
    )
    from kvcluster.cluster.sync import Cluster
    from kvcluster.cluster.timeline import Timeline, TimelineEvent
    from kvcluster.raft import Snapshot
else:
    __getattr__ = lazy_getattr(
        __name__,
        {
            "kvcluster.cluster.aio": ["AsyncCluster"],
            "kvcluster.cluster.compactor": ["build_compactor", "run_compactor"],
            "kvcluster.cluster.endpoints": ["endpoint_status"],
            "kvcluster.cluster.layout": ["BASE_PORT", "HOST", "MEMBER_COUNT", "Layout"],
            "kvcluster.cluster.logs": ["LogReader"],
            "kvcluster.cluster.member_specs": ["RESERVED_FLAGS", "split_flags"],
            "kvcluster.cluster.processes": ["ProcessCluster"],
            "kvcluster.cluster.roles": ["ROLES", "resolve_roles"],
            "kvcluster.cluster.status": [
                "MemberStatus",
                "cluster_status",
                "describe_alarms",
                "describe_disks",
                "describe_down_members",
                "describe_lost_quorum",
                "may_be_slow",
            ],
            "kvcluster.cluster.sync": ["Cluster"],
            "kvcluster.cluster.timeline": ["Timeline", "TimelineEvent"],
            "kvcluster.raft": ["Snapshot"],
        },
    )
