"""resource.k8s.io/v1: the kinds of Dynamic Resource Allocation (DRA).

Upstream: pkg/apis/resource.
"""
