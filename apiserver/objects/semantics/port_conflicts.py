"""The host ports of a pod, and their conflicts.

Upstream: pkg/scheduler (GetHostPorts, HostPortInfo).
"""

from __future__ import annotations

from collections.abc import Iterable

from apiserver.objects import api
from apiserver.objects.meta import Object

HostPort = tuple[str, str, int]
"""A host port: (address, protocol, port)."""
ANY_ADDRESS = "0.0.0.0"


def host_ports(spec: api.PodSpec | Object) -> tuple[HostPort, ...]:
    """Returns the host ports of a pod's containers and sidecars."""
    sidecars = (
        container for container in spec.get("initContainers") or () if container.get("restartPolicy") == "Always"
    )
    return tuple(
        (port.get("hostIP") or ANY_ADDRESS, port.get("protocol") or "TCP", int(port["hostPort"]))
        for container in (*(spec.get("containers") or ()), *sidecars)
        for port in container.get("ports") or ()
        if port.get("hostPort")
    )


def have_conflict(ports: Iterable[HostPort], other_ports: Iterable[HostPort]) -> bool:
    """Whether the host ports of two pods conflict: same port and protocol, on the same address or on 0.0.0.0."""
    other_ports = tuple(other_ports)
    return any(
        port[1:] == other[1:] and (port[0] == other[0] or ANY_ADDRESS in (port[0], other[0]))
        for port in ports
        for other in other_ports
    )
