"""etcd's gRPC services on top of a member, independent of the transport: request bytes in, response bytes out.

methods                          the method table that transports serve
authorizer, tokens, passwords    authentication and authorization of calls
recipe                           coroutines without an event loop, for lock and election
quota, fair                      the storage quota, and fair queuing of large requests
status                           maps errors to gRPC codes

Further modules:

auth            the Auth service: users, roles, permissions, and tokens in exchange for passwords
cluster         the Cluster service: lists, adds, removes, updates and promotes members
decoding        decodes requests; a malformed request fails the call with the error that grpc-go returns
downgrade       the Downgrade RPC: validates a downgrade to the previous minor version, and stores or clears its target
election        the Election service: server-side leader election (upstream: server/etcdserver/api/v3election)
encoding        splits concatenated watch events (each: tag 11, length, Event) into fragments or revisions, without the protobuf
                library
health          the gRPC health service (grpc.health.v1), for load balancers
kv              the KV service: Range, Put, DeleteRange, Txn, Compact
learner         restricts a learner to the RPCs that etcd allows it: Status, serializable reads and snapshots
lease           the Lease service: grant, revoke, keep-alive, time to live, and the list of leases
lock            the Lock service: the mutex of clientv3/concurrency, run server-side (upstream: server/etcdserver/api/v3lock)
maintenance     the Maintenance service: Status, Alarm, Hash, HashKV, MoveLeader, Defragment
range_stream    KV.RangeStream (etcd 3.7): streams a Range response in chunks at one revision, with bounded memory
reflection      gRPC server reflection (v1 and v1alpha), so that grpcurl and similar tools work without .proto files
snapshot        Maintenance.Snapshot: streams the store as a bbolt file, followed by its SHA-256
version         the etcd version that this server reports
watch           the Watch service: many watchers on one gRPC stream, with backpressure
watch_requests  parses the requests of a watch stream

Upstream: server/etcdserver/api/v3rpc.
"""

from kvcluster.rpc.methods import GRPC_OVERHEAD_BYTES, AuthOptions, RpcServices
from kvcluster.rpc.version import CLUSTER_VERSION, SERVER_VERSION
