"""etcd v3 clients: the common interface, and a gRPC client for any etcd v3 server.

    from kvcluster.client import connect

    async with connect("http://127.0.0.1:2379") as client:
        await client.put(b"k", b"v")
        async with client.watch(b"k", start_revision=1) as watcher:
            print((await anext(watcher)).events)

calls             all RPCs as methods             concurrency   locks and elections
namespace         keys under a prefix             sync          blocking client for code without an event loop
stm               software transactional memory   holding       the short forms `lock` and `lead`
mirror            a live copy of a prefix         registration  a key that is kept alive, and put back

Read interface.py first: the embedded client (kvcluster.embedded) shares its protocol and types. Modules are imported
lazily, because the embedded client needs only the interface. This package exports what the API server and the load tester
use; `kvcluster` exports the public names.

Upstream: etcd's client/v3.
"""

lazy from kvcluster.client import codec
lazy from kvcluster.client.admin import Alarm
lazy from kvcluster.client.calls import UnaryCalls
lazy from kvcluster.client.channel import Channel, open_channel
lazy from kvcluster.client.endpoints import Endpoint, TlsConfig, parse_endpoints
lazy from kvcluster.client.errors import TOKEN_ERRORS, UNAVAILABLE, ClientClosedError, error_of, is_retryable
lazy from kvcluster.client.interface import (
    Client,
    Compare,
    DeleteOp,
    DeleteResult,
    Event,
    KeyValue,
    MemberInfo,
    PutIfResult,
    PutOp,
    RangeOp,
    RangeResult,
    TxnOp,
    TxnResult,
    Watcher,
    prefix_end,
)
lazy from kvcluster.client.remote import RemoteClient, connect
lazy from kvcluster.status_marker import STATUS_MARKER
