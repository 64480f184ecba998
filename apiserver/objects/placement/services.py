"""Where the connections to a Service go."""

from __future__ import annotations

from apiserver.objects.meta import Object

HEADLESS = "None"
"""Takes the place of the cluster IP."""


def is_headless(spec: Object) -> bool:
    """Whether the Service has no address of its own: DNS returns those of its pods."""
    return (spec.get("clusterIPs") or [spec.get("clusterIP")])[0] == HEADLESS


def is_endpoint_ready(endpoint: Object) -> bool:
    """Whether an endpoint of an EndpointSlice gets connections. An unknown state counts as ready."""
    return (endpoint.get("conditions") or {}).get("ready") is not False
