"""The handlers of stored objects, and of discovery, health checks and metrics.

Start with routes.py and objects.py. Upstream: apiserver/pkg/endpoints/handlers.
"""
