"""The Kubernetes API server. It imports none of its clients.

A request passes through these packages from top to bottom:

http            connections, routing, authentication and authorization, content negotiation
subresources    requests that do more than read or write an object; aggregation: API groups of extension servers
registry        the steps of every write, including admission
storage         the objects in the store, and the watch cache
assembly        wires these together into an `ApiServer`

Applications import only the module `interception`. Modules are imported on first use.

Upstream: cmd/kube-apiserver and apiserver/pkg/server.
"""

lazy from apiserver.server.assembly.identity import Credentials
lazy from apiserver.server.assembly.in_process import InProcessTransport
lazy from apiserver.server.assembly.listener import Listener
lazy from apiserver.server.assembly.server import ApiServer, SavedServer, connect_to_store
lazy from apiserver.server.auth import User
