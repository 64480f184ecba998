"""A pure Python etcd: a Raft-replicated key-value store with etcd's gRPC API, as a server or embedded in a program.

    from kvcluster import AsyncCluster, connect

    async with AsyncCluster(members=3) as cluster:       # three members in this process
        client = cluster.client()                        # without sockets
        await client.put(b"greeting", b"hello")
        url = await cluster.listen()                     # for etcdctl and any other etcd client

    async with await connect("http://127.0.0.1:2379") as client:     # any etcd v3, ours or a real one
        await client.get(b"greeting")

Names are imported on first use, so importing the package is cheap. Errors: kvcluster.errors.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvcluster.lazy import lazy_getattr

if TYPE_CHECKING:  # tells type checkers and editors what `__getattr__` returns
    from kvcluster.client import (
        Client,
        Compare,
        DeleteOp,
        DeleteResult,
        Event,
        GetResult,
        KeyValue,
        LeaseInfo,
        LeaseLost,
        MemberInfo,
        PutIfResult,
        PutOp,
        PutResult,
        RangeOp,
        RangeResult,
        Status,
        TxnOp,
        TxnResult,
        WatchBatch,
        Watcher,
        connect,
        keep_alive,
        prefix_end,
    )
    from kvcluster.cluster import AsyncCluster, Cluster, ProcessCluster

__version__ = "0.1.0"

__all__ = [
    "AsyncCluster",
    "Client",
    "Cluster",
    "Compare",
    "DeleteOp",
    "DeleteResult",
    "Event",
    "GetResult",
    "KeyValue",
    "LeaseInfo",
    "LeaseLost",
    "MemberInfo",
    "ProcessCluster",
    "PutIfResult",
    "PutOp",
    "PutResult",
    "RangeOp",
    "RangeResult",
    "Status",
    "TxnOp",
    "TxnResult",
    "WatchBatch",
    "Watcher",
    "connect",
    "keep_alive",
    "prefix_end",
]

if not TYPE_CHECKING:
    __getattr__ = lazy_getattr(__name__, client=__all__, cluster=["AsyncCluster", "Cluster", "ProcessCluster"])


def __dir__() -> list[str]:
    return __all__
