"""coordination.k8s.io/v1: Lease.

Upstream: pkg/apis/coordination.
"""
