"""The kinds of the core API group (v1).

Upstream: pkg/apis/core.
"""
