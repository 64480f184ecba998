"""Allocates the cluster IPs and node ports of Services.

services        allocates and releases both, in the transaction that writes a Service
ip_families     the IP families of a Service
cluster_ips     one IPAddress object for each IP in use
port_requests   the node ports that a write needs
node_ports      a bitmap of the ports in use, kept in the store

Upstream: pkg/registry/core/service.
"""

from apiserver.server.allocation.services import ServiceAllocator, ServiceRanges
