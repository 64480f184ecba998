"""The scheduling queue, and the event handlers that add pods to it and retry them when the cluster changes.

Upstream: pkg/scheduler/backend/queue and pkg/scheduler/eventhandlers.go.
"""
