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
    from kvcluster.client._lazy_exports import *
else:
    __getattr__ = lazy_getattr(__name__)
