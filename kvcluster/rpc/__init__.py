"""etcd's gRPC services on top of a member, independent of the transport: request bytes in, response bytes out.

methods                          the method table that transports serve
authorizer, tokens, passwords    authentication and authorization of calls
recipe                           coroutines without an event loop, for lock and election
quota, fair                      the storage quota, and fair queuing of large requests
status                           maps errors to gRPC codes

The services: kv, range_stream, watch, lease, cluster, maintenance, snapshot, downgrade, auth, lock, election, health,
reflection.

Upstream: server/etcdserver/api/v3rpc.
"""

from kvcluster.rpc.methods import GRPC_OVERHEAD_BYTES, AuthOptions, RpcServices
from kvcluster.rpc.version import CLUSTER_VERSION, SERVER_VERSION
