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

Further modules:

admin          the types of permissions and alarms, for the client methods of etcd's Auth and Maintenance services (calls.py)
channel        a gRPC channel: one HTTP/2 connection to one endpoint, with kvcluster.wire on an asyncio transport
claims         which task holds or awaits which lock
codec          converts between the client's types (interface.py) and etcd's protobuf messages
endpoints      parses server addresses: "http://host:port", "https://host:port", "host:port" and "unix:///path", also as lists
errors         maps gRPC statuses to the errors of kvcluster.errors, and decides which errors are retryable
interruption   interrupts the code that depends on a lease, in whichever task it runs
keepalive      keeps a lease alive in the background, and interrupts the work that depends on it when the lease is lost
leader         keeps writes away from a leader that has failed
login          the login of a remote client, which all of its calls and watches share
mirrored_keys  the data of a mirror: the keys at one revision, and the differences that each reader has not seen
opening        the result of `connect` and `watch`, which works with `await` and with `async with`
ownership      a client owns the leases of its sessions, from the grant until the store has confirmed the revocation
pool           a client's connection pool, with failover between endpoints
queue          a bounded queue of watch events, with backpressure from the reading task to the connection
remote         the gRPC client for any etcd v3 server, with failover and retries
retry          the client's retry policy: failover to the next endpoint, with exponential backoff and jitter
sync_holding   the blocking forms of `lock`, `lead` and `session`
sync_mirror    the blocking form of a mirror
tls_errors     explains why a TLS connection to a server could not be established, in one sentence
watch          multiplexes the client's watchers on one gRPC stream, and resumes them on failover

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
