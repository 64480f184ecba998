"""Clients of the store: the common interface, and a client that speaks gRPC to any etcd v3 server.

    from kvcluster.client import connect

    async with await connect("http://127.0.0.1:2379") as client:
        await client.put(b"k", b"v")
        async for batch in await client.watch(b"k", start_revision=1):
            print(batch.events)
            break

calls, admin      all RPCs as methods        concurrency   locks, elections, transactions that retry (STM)
namespace         keys under a prefix        sync          blocking client for programs without an event loop

Read interface.py first: its protocols and records are shared with the embedded client (kvcluster.embedded).

Modules are loaded on first use: the embedded client needs only the interface.
"""

from typing import TYPE_CHECKING

from kvcluster.lazy import lazy_getattr

if TYPE_CHECKING:
    from kvcluster.client import codec
    from kvcluster.client.admin import READ, READWRITE, WRITE, Alarm, Permission
    from kvcluster.client.calls import UnaryCalls
    from kvcluster.client.channel import Channel, open_channel
    from kvcluster.client.concurrency import Election, Lock, NoLeader, NotLeader, Session, SessionExpired, Stm, run_stm
    from kvcluster.client.endpoints import Endpoint, TlsConfig, parse_endpoints
    from kvcluster.client.errors import ClientClosedError, RpcError, UnavailableError, error_of, is_safe_to_repeat
    from kvcluster.client.interface import (
        KV,
        Client,
        Compare,
        DeleteOp,
        DeleteResult,
        Event,
        GetResult,
        KeyValue,
        Lease,
        LeaseInfo,
        MemberInfo,
        Op,
        PutIfResult,
        PutOp,
        PutResult,
        RangeOp,
        RangeOptions,
        RangeResult,
        Status,
        TxnOp,
        TxnResult,
        Watch,
        WatchBatch,
        Watcher,
        prefix_end,
    )
    from kvcluster.client.keepalive import KeepAlive, LeaseLost, keep_alive
    from kvcluster.client.namespace import Namespaced
    from kvcluster.client.queue import WatchQueue
    from kvcluster.client.remote import RemoteClient, connect

__all__ = [
    "KV",
    "READ",
    "READWRITE",
    "WRITE",
    "Alarm",
    "Channel",
    "Client",
    "ClientClosedError",
    "Compare",
    "DeleteOp",
    "DeleteResult",
    "Election",
    "Endpoint",
    "Event",
    "GetResult",
    "KeepAlive",
    "KeyValue",
    "Lease",
    "LeaseInfo",
    "LeaseLost",
    "Lock",
    "MemberInfo",
    "Namespaced",
    "NoLeader",
    "NotLeader",
    "Op",
    "Permission",
    "PutIfResult",
    "PutOp",
    "PutResult",
    "RangeOp",
    "RangeOptions",
    "RangeResult",
    "RemoteClient",
    "RpcError",
    "Session",
    "SessionExpired",
    "Status",
    "Stm",
    "TlsConfig",
    "TxnOp",
    "TxnResult",
    "UnaryCalls",
    "UnavailableError",
    "Watch",
    "WatchBatch",
    "WatchQueue",
    "Watcher",
    "codec",
    "connect",
    "error_of",
    "is_safe_to_repeat",
    "keep_alive",
    "open_channel",
    "parse_endpoints",
    "prefix_end",
    "run_stm",
]

if not TYPE_CHECKING:
    __getattr__ = lazy_getattr(
        __name__,
        interface=__all__,
        admin=["READ", "READWRITE", "WRITE", "Alarm", "Permission"],
        calls=["UnaryCalls"],
        channel=["Channel", "open_channel"],
        codec=["codec"],
        concurrency=["Election", "Lock", "NoLeader", "NotLeader", "Session", "SessionExpired", "Stm", "run_stm"],
        endpoints=["Endpoint", "TlsConfig", "parse_endpoints"],
        errors=["ClientClosedError", "RpcError", "UnavailableError", "error_of", "is_safe_to_repeat"],
        keepalive=["KeepAlive", "LeaseLost", "keep_alive"],
        namespace=["Namespaced"],
        queue=["WatchQueue"],
        remote=["RemoteClient", "connect"],
    )
