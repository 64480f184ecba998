"""kube-proxy and cluster DNS for real nodes: nftables rules for Services, and a DNS server.

rules           builds nftables rules
batches         turns the diff between two rule sets into batches of commands
udp_flows       finds the UDP flows whose endpoint is gone
dns_service     connects cluster DNS to the host's resolvers, and publishes it as a Service
gateways        connects pods to endpoints outside the pod network, such as the API server
node_ports      exposes NodePorts on localhost
service_proxy   runs all of these and keeps them in sync

objects/semantics/routing.py finds the endpoints of each Service port, and nodes/cluster_dns serves DNS.

Upstream: pkg/proxy and CoreDNS.
"""

from apiserver.real_nodes.proxy.batches import pack_commands
from apiserver.real_nodes.proxy.gateways import Relay, RelayTarget
from apiserver.real_nodes.proxy.rules import CLOSED_PORT
from apiserver.real_nodes.proxy.service_proxy import ServiceNetwork, ServiceProxy
