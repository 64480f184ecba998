"""Reads and validates status.loadBalancer of a Service or Ingress.

Upstream: pkg/apis/core/validation (ValidateLoadBalancerStatus), pkg/printers/internalversion.
"""

from __future__ import annotations

from collections.abc import Sequence

from apiserver.errors import Cause
from apiserver.objects import api
from apiserver.objects.kinds.fields import dns_subdomain, ip, no_ip, warnings_for_ip


def load_balancer_entries(
    obj: api.Service | api.Ingress,
) -> Sequence[api.LoadBalancerIngress | api.IngressLoadBalancerIngress]:
    return ((obj.get("status") or {}).get("loadBalancer") or {}).get("ingress") or []


def load_balancer_addresses(obj: api.Service | api.Ingress) -> list[str]:
    """Returns the distinct IP addresses and hostnames, for `kubectl get`."""
    return sorted({entry.get("ip") or entry.get("hostname") or "" for entry in load_balancer_entries(obj)} - {""})


def validate_load_balancer_entry(
    entry: api.LoadBalancerIngress | api.IngressLoadBalancerIngress, path: str
) -> list[Cause]:
    causes = ip(entry["ip"], f"{path}.ip") if entry.get("ip") else []
    host = entry.get("hostname")
    return causes + dns_subdomain(host, f"{path}.hostname") + no_ip(host, f"{path}.hostname") if host else causes


def warnings_for_load_balancer(obj: api.Service | api.Ingress) -> list[str]:
    """Returns warnings for non-canonical IP addresses. Their field path is that of the entry, without `.ip`."""
    return [
        warning
        for index, entry in enumerate(load_balancer_entries(obj))
        for warning in warnings_for_ip(entry.get("ip", ""), f"status.loadBalancer.ingress[{index}]")
    ]
