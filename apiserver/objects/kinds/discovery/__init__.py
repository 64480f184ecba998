"""discovery.k8s.io/v1: EndpointSlice.

Upstream: pkg/apis/discovery.
"""
