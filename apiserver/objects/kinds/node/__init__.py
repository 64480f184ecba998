"""node.k8s.io/v1: RuntimeClass.

Upstream: pkg/apis/node.
"""
