"""Wires the components of the API server together, and syncs them with stored roles, webhooks and policies.

Upstream: cmd/kube-apiserver/app and pkg/controlplane.
"""
