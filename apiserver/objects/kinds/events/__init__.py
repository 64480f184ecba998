"""events.k8s.io/v1: reports of what happened to objects.

Upstream: pkg/apis/events.
"""
