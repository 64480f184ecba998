"""A pure Python etcd: a Raft-replicated key-value store with etcd's gRPC API, as a server or embedded in a process.

    from kvcluster import AsyncCluster, connect

    async with AsyncCluster(members=3) as cluster:       # three members in this process
        client = cluster.client()                        # without sockets
        await client.put(b"greeting", b"hello")
        url = await cluster.listen()                     # for etcdctl and any other etcd client

    async with await connect("http://127.0.0.1:2379") as client:     # any etcd v3 server
        await client.get(b"greeting")

`Server` runs one durable member of a cluster in this process.

Names are imported on first use, so importing the package is cheap. The exceptions are in kvcluster.errors.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvcluster.support.lazy import lazy_getattr

if TYPE_CHECKING:  # declares the lazy exports for type checkers and editors
    from kvcluster.client.admin import READ, READWRITE, WRITE, Alarm, Permission
    from kvcluster.client.concurrency import Election, Lock, NoLeader, NotLeader, Session, SessionExpired, Stm, run_stm
    from kvcluster.client.endpoints import TlsConfig
    from kvcluster.client.errors import ClientClosedError, RpcError, UnavailableError
    from kvcluster.client.interface import (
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
    from kvcluster.client.keepalive import KeepAlive, LeaseLost, keep_alive
    from kvcluster.client.namespace import Namespaced
    from kvcluster.client.remote import RemoteClient, connect
    from kvcluster.cluster import AsyncCluster, Cluster, ClusterError, MemberProcess, MemberStatus, ProcessCluster
    from kvcluster.cluster.in_process.handles import AsyncRequests, Requests
    from kvcluster.cluster.in_process.request_log import LoggedRequest
    from kvcluster.cluster.in_process.request_matching import FaultMatch, Match, WatchMatch
    from kvcluster.config import ServerConfig
    from kvcluster.embedded import EmbeddedClient
    from kvcluster.server.server import Server
    from kvcluster.support.configuration.tls_files import TlsFiles
    from kvcluster.support.faults.handles import AsyncFault, Fault
    from kvcluster.testing.unittest_case import ClusterTestCase
else:
    __getattr__ = lazy_getattr(
        __name__,
        {
            "kvcluster.client.admin": ["READ", "READWRITE", "WRITE", "Alarm", "Permission"],
            "kvcluster.client.concurrency": [
                "Election",
                "Lock",
                "NoLeader",
                "NotLeader",
                "Session",
                "SessionExpired",
                "Stm",
                "run_stm",
            ],
            "kvcluster.client.endpoints": ["TlsConfig"],
            "kvcluster.client.errors": ["ClientClosedError", "RpcError", "UnavailableError"],
            "kvcluster.client.interface": [
                "Client",
                "Compare",
                "DeleteOp",
                "DeleteResult",
                "Event",
                "GetResult",
                "KeyValue",
                "LeaseInfo",
                "MemberInfo",
                "PutIfResult",
                "PutOp",
                "PutResult",
                "RangeOp",
                "RangeOptions",
                "RangeResult",
                "Status",
                "TxnOp",
                "TxnResult",
                "WatchBatch",
                "Watcher",
                "prefix_end",
            ],
            "kvcluster.client.keepalive": ["KeepAlive", "LeaseLost", "keep_alive"],
            "kvcluster.client.namespace": ["Namespaced"],
            "kvcluster.client.remote": ["RemoteClient", "connect"],
            "kvcluster.cluster": [
                "AsyncCluster",
                "Cluster",
                "ClusterError",
                "MemberProcess",
                "MemberStatus",
                "ProcessCluster",
            ],
            "kvcluster.cluster.in_process.handles": ["AsyncRequests", "Requests"],
            "kvcluster.cluster.in_process.request_log": ["LoggedRequest"],
            "kvcluster.cluster.in_process.request_matching": ["FaultMatch", "Match", "WatchMatch"],
            "kvcluster.config": ["ServerConfig"],
            "kvcluster.embedded": ["EmbeddedClient"],
            "kvcluster.server.server": ["Server"],
            "kvcluster.support.configuration.tls_files": ["TlsFiles"],
            "kvcluster.support.faults.handles": ["AsyncFault", "Fault"],
            "kvcluster.testing.unittest_case": ["ClusterTestCase"],
        },
    )

__version__ = "0.1.0"

__all__ = [
    "LoggedRequest",
    "FaultMatch",
    "Match",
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
    "Client",
    "ClientClosedError",
    "Cluster",
    "ClusterError",
    "ClusterTestCase",
    "Compare",
    "DeleteOp",
    "DeleteResult",
    "Election",
    "EmbeddedClient",
    "Event",
    "GetResult",
    "KeepAlive",
    "KeyValue",
    "LeaseInfo",
    "LeaseLost",
    "Lock",
    "MemberInfo",
    "MemberProcess",
    "MemberStatus",
    "Namespaced",
    "NoLeader",
    "NotLeader",
    "Permission",
    "ProcessCluster",
    "PutIfResult",
    "PutOp",
    "PutResult",
    "RangeOp",
    "RangeOptions",
    "RangeResult",
    "RemoteClient",
    "RpcError",
    "Server",
    "ServerConfig",
    "Session",
    "SessionExpired",
    "Status",
    "Stm",
    "TlsConfig",
    "TlsFiles",
    "TxnOp",
    "TxnResult",
    "UnavailableError",
    "WatchBatch",
    "Watcher",
    "connect",
    "keep_alive",
    "prefix_end",
    "run_stm",
]


def __dir__() -> list[str]:
    return __all__
