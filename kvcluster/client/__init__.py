"""etcd v3 clients: the common interface, and a gRPC client for any etcd v3 server.

    from kvcluster.client import connect

    async with await connect("http://127.0.0.1:2379") as client:
        await client.put(b"k", b"v")
        async for batch in await client.watch(b"k", start_revision=1):
            print(batch.events)
            break

calls             all RPCs as methods        concurrency   locks, elections, software transactional memory
namespace         keys under a prefix        sync          blocking client for code without an event loop

Read interface.py first: the embedded client (kvcluster.embedded) shares its protocol and types. Modules are imported
lazily, because the embedded client needs only the interface. This package exports what the API server and the load tester
use; `kvcluster` exports the public names.

Upstream: etcd's client/v3.
"""

from typing import TYPE_CHECKING

from kvcluster.support.lazy import lazy_getattr

if TYPE_CHECKING:
    from kvcluster.client import codec
    from kvcluster.client.admin import Alarm
    from kvcluster.client.calls import UnaryCalls
    from kvcluster.client.channel import Channel, open_channel
    from kvcluster.client.endpoints import Endpoint, TlsConfig, parse_endpoints
    from kvcluster.client.errors import TOKEN_ERRORS, UNAVAILABLE, ClientClosedError, error_of, is_retryable
    from kvcluster.client.interface import (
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
    from kvcluster.client.remote import RemoteClient, connect
    from kvcluster.status_marker import STATUS_MARKER
else:
    __getattr__ = lazy_getattr(
        __name__,
        {
            "kvcluster.client": ["codec"],
            "kvcluster.client.admin": ["Alarm"],
            "kvcluster.client.calls": ["UnaryCalls"],
            "kvcluster.client.channel": ["Channel", "open_channel"],
            "kvcluster.client.endpoints": ["Endpoint", "TlsConfig", "parse_endpoints"],
            "kvcluster.client.errors": ["TOKEN_ERRORS", "UNAVAILABLE", "ClientClosedError", "error_of", "is_retryable"],
            "kvcluster.client.interface": [
                "Client",
                "Compare",
                "DeleteOp",
                "DeleteResult",
                "Event",
                "KeyValue",
                "MemberInfo",
                "PutIfResult",
                "PutOp",
                "RangeOp",
                "RangeResult",
                "TxnOp",
                "TxnResult",
                "Watcher",
                "prefix_end",
            ],
            "kvcluster.client.remote": ["RemoteClient", "connect"],
            "kvcluster.status_marker": ["STATUS_MARKER"],
        },
    )
