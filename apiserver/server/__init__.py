"""The Kubernetes API server. It imports none of its clients.

A request passes through these packages from top to bottom:

http            connections, routing, authentication and authorization, content negotiation
subresources    requests that do more than read or write an object; aggregation: API groups of extension servers
registry        the steps of every write, including admission
storage         the objects in the store, and the watch cache
assembly        wires these together into an `ApiServer`

Further modules:

admission/        admission control: plugins that mutate or deny objects before they are stored
aggregation/      the aggregation layer: proxies requests to the extension API server that an APIService names
allocation/       allocates the cluster IPs and node ports of Services
audit/            the audit log: a file that records the requests to the API server, according to an audit policy
auth/             authentication and authorization: tokens, certificates, service accounts and RBAC, without HTTP or the store
configuration/    dynamic configuration: the server watches CRDs, admission webhooks, policies and roles for changes
fault_injection/  fault injection and the request log: tests can make API requests fail, and inspect them
interception      the interface of the API server for applications that stand in the path of a client's requests
upstreams/        outbound connections of the API server: to webhooks, aggregated API servers, and servers in pods

Applications import only the module `interception`. Modules are imported on first use.

Upstream: cmd/kube-apiserver and apiserver/pkg/server.
"""

lazy from apiserver.server.assembly.identity import Credentials
lazy from apiserver.server.assembly.in_process import InProcessTransport
lazy from apiserver.server.assembly.listener import Listener
lazy from apiserver.server.assembly.server import ApiServer, SavedServer, connect_to_store
lazy from apiserver.server.auth import User
