"""NetworkPolicies on real nodes: a packet filter in the network that the nodes share.

table          builds the nftables table, and the commands that change it
entrances      judges the connections that this process relays, such as those of a load balancer
policy_filter  keeps the table in sync, and holds back containers until it has their pod

objects/semantics/network_policies.py reads the policies. The closest counterpart elsewhere is kube-network-policies.
"""

from apiserver.real_nodes.policies.entrances import Entrances
from apiserver.real_nodes.policies.policy_filter import PolicyFilter, find_obstacle
