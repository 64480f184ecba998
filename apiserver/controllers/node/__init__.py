"""Nodes, and the pods of nodes that fail. Upstream: pkg/controller/nodelifecycle, tainteviction, podgc and nodeipam.

lifecycle              monitors heartbeats, and taints nodes by their conditions
zones                  rate-limits evictions per zone
taint_eviction         evicts pods from nodes with NoExecute taints
pod_garbage_collector  deletes the pods of deleted nodes, and finished pods beyond a threshold
ipam                   allocates pod CIDRs to nodes
"""
