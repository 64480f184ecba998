"""A pure Python etcd: a Raft-replicated key-value store with etcd's gRPC API, as a server or embedded in a process.

    from kvcluster import AsyncCluster, connect

    async with AsyncCluster(members=3) as cluster:       # three members in this process
        client = cluster.client()                        # without sockets
        await client.put(b"greeting", b"hello")
        url = await cluster.listen()                     # for etcdctl and any other etcd client

    async with await connect("http://127.0.0.1:2379") as client:     # any etcd v3 server
        await client.get(b"greeting")

`Server` runs one durable member of a cluster in this process.

Names are imported on first use, so importing the package is cheap.
The errors that a `Cluster` raises are exported here. kvcluster.errors has those of all etcd requests.
"""

from __future__ import annotations

lazy from kvcluster.client.admin import READ, READWRITE, WRITE, Alarm, Permission
lazy from kvcluster.client.concurrency import (
    Election,
    ElectionNoLeader,
    ElectionNotLeader,
    Lock,
    Session,
    SessionExpired,
)
lazy from kvcluster.client.endpoints import TlsConfig
lazy from kvcluster.client.errors import ClientClosedError, RpcError, UnavailableError
lazy from kvcluster.client.interface import (
    Client,
    Compare,
    DeleteOp,
    DeleteResult,
    Event,
    GetResult,
    KeyValue,
    LeaseInfo,
    MemberInfo,
    PutIfResult,
    PutOp,
    PutResult,
    RangeOp,
    RangeOptions,
    RangeResult,
    Status,
    TxnOp,
    TxnResult,
    WatchBatch,
    Watcher,
    prefix_end,
)
lazy from kvcluster.client.keepalive import KeepAlive, keep_alive
lazy from kvcluster.client.mirror import Mirror
lazy from kvcluster.client.mirrored_keys import Change
lazy from kvcluster.client.namespace import Namespaced
lazy from kvcluster.client.opening import Opening
lazy from kvcluster.client.remote import RemoteClient, connect
lazy from kvcluster.client.stm import Stm, run_stm
lazy from kvcluster.cluster import AsyncCluster, Cluster, ClusterError, MemberProcess, MemberStatus, ProcessCluster
lazy from kvcluster.cluster.in_process.handles import AsyncRequests, Requests
lazy from kvcluster.cluster.in_process.member_handles import AsyncMemberHandle, MemberHandle
lazy from kvcluster.cluster.in_process.request_log import LoggedRequest
lazy from kvcluster.cluster.in_process.request_matching import FaultMatch, Match, WatchMatch
lazy from kvcluster.cluster.lasting_faults import AsyncLastingFault, LastingFault
lazy from kvcluster.cluster.processes.member_handle import ProcessMemberHandle
lazy from kvcluster.config import ServerConfig
lazy from kvcluster.embedded import EmbeddedClient
lazy from kvcluster.errors import (
    BadLeaderTransfereeError,
    CompactedError,
    EmptyKeyError,
    EtcdError,
    FutureRevisionError,
    LeaseLost,
    LeaseNotFoundError,
    NoLeaderError,
    NoSpaceError,
    NotEnoughStartedMembersError,
    RequestTimeoutError,
    RequestTooLargeError,
    StoppedError,
    TooManyLearnersError,
    TransientError,
    UnhealthyClusterError,
)
lazy from kvcluster.harness.faults.handles import AsyncFault, Fault
lazy from kvcluster.raft import Snapshot
lazy from kvcluster.server.server import Server
lazy from kvcluster.support.concurrency.failed_checks import TaskFailedError
lazy from kvcluster.support.configuration.tls_files import TlsFiles
lazy from kvcluster.support.errors import ConfigError, IncompleteRecordError, UnusedFaultError, WrongLoopError
lazy from kvcluster.testing.unittest_case import ClusterTestCase

__version__ = "0.1.0"

__all__ = [
    "EmptyKeyError",
    "EtcdError",
    "FutureRevisionError",
    "LoggedRequest",
    "FaultMatch",
    "Match",
    "NoSpaceError",
    "RequestTooLargeError",
    "WatchMatch",
    "Requests",
    "AsyncRequests",
    "Fault",
    "READ",
    "READWRITE",
    "WRITE",
    "Alarm",
    "AsyncCluster",
    "AsyncFault",
    "AsyncLastingFault",
    "AsyncMemberHandle",
    "BadLeaderTransfereeError",
    "Change",
    "Client",
    "ClientClosedError",
    "Cluster",
    "ClusterError",
    "ClusterTestCase",
    "CompactedError",
    "Compare",
    "ConfigError",
    "DeleteOp",
    "DeleteResult",
    "Election",
    "ElectionNoLeader",
    "ElectionNotLeader",
    "EmbeddedClient",
    "Event",
    "GetResult",
    "IncompleteRecordError",
    "KeepAlive",
    "KeyValue",
    "LeaseInfo",
    "LeaseLost",
    "LeaseNotFoundError",
    "Lock",
    "LastingFault",
    "MemberHandle",
    "MemberInfo",
    "MemberProcess",
    "MemberStatus",
    "Mirror",
    "Namespaced",
    "NoLeaderError",
    "NotEnoughStartedMembersError",
    "Opening",
    "Permission",
    "ProcessCluster",
    "ProcessMemberHandle",
    "PutIfResult",
    "PutOp",
    "PutResult",
    "RangeOp",
    "RangeOptions",
    "RangeResult",
    "RemoteClient",
    "RequestTimeoutError",
    "RpcError",
    "Server",
    "ServerConfig",
    "Session",
    "SessionExpired",
    "Snapshot",
    "Status",
    "Stm",
    "StoppedError",
    "TaskFailedError",
    "TlsConfig",
    "TlsFiles",
    "TooManyLearnersError",
    "TransientError",
    "TxnOp",
    "TxnResult",
    "UnavailableError",
    "UnhealthyClusterError",
    "UnusedFaultError",
    "WatchBatch",
    "Watcher",
    "WrongLoopError",
    "connect",
    "keep_alive",
    "prefix_end",
    "run_stm",
]


def __dir__() -> list[str]:
    return __all__
