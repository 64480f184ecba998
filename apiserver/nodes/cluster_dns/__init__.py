"""The cluster's DNS server, for real nodes and for the processes of simulated pods.

names    turns the records of objects/semantics/dns_records.py into DNS messages
server   serves them over UDP and TCP, and forwards other queries

Upstream: CoreDNS.
"""

from apiserver.nodes.cluster_dns.names import ClusterNames
from apiserver.nodes.cluster_dns.server import DnsServer
