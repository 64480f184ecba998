"""Service helpers: headless Services and endpoint readiness.

Upstream: pkg/apis/core/v1/helper (IsServiceIPSet).
"""

from __future__ import annotations

from apiserver.objects.meta import Object

HEADLESS = "None"
"""The clusterIP of a headless Service."""


def is_headless(spec: Object) -> bool:
    """Whether the Service has no cluster IP, so that DNS returns the IPs of its pods."""
    return (spec.get("clusterIPs") or [spec.get("clusterIP")])[0] == HEADLESS


def is_endpoint_ready(endpoint: Object) -> bool:
    """Whether an endpoint of an EndpointSlice receives traffic. An unknown state counts as ready."""
    return (endpoint.get("conditions") or {}).get("ready") is not False
