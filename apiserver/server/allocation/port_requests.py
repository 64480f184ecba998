"""Decides which node ports a write of a Service needs. The rules differ between a create and an update.

Upstream: pkg/registry/core/service/storage/alloc.go (initNodePorts, updateNodePorts, updateHealthCheckNodePort).
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from apiserver.errors import StatusError
from apiserver.objects.kinds.core.service_update import (
    allocates_node_ports,
    has_node_ports,
    needs_health_check_node_port,
    node_ports_of,
)
from apiserver.objects.meta import Object


class PortRequest(NamedTuple):
    """A node port to allocate.

    Attributes:
        number: The port that the client wants, or 0 for any.
        indexes: The items of spec.ports that get it. It is empty for the health check node port.
    """

    number: int
    indexes: list[int]


def find_port_requests(spec: Object, before: Object) -> list[PortRequest]:
    """Returns the ports to allocate, in order. `before` is the stored spec, or {} for a new Service.

    Raises StatusError 500, as Kubernetes does, if an update has a node port twice for one protocol.
    """
    requests: list[PortRequest] = []
    if has_node_ports(spec):
        requests += _requests_of_update(spec, before) if before else _requests_of_create(spec)
    if needs_health_check_node_port(spec) and not needs_health_check_node_port(before):
        requests.append(PortRequest(spec.get("healthCheckNodePort", 0), []))
    return requests


def _ports_with_node_ports(spec: Object) -> Iterator[tuple[int, Object]]:
    """Yields the ports that have or need a node port, with their indexes."""
    allocates = allocates_node_ports(spec)
    return ((index, port) for index, port in enumerate(spec.get("ports") or ()) if allocates or port.get("nodePort"))


def _requests_of_create(spec: Object) -> list[PortRequest]:
    """Ports with the same number share a node port, unless the client wants different ones."""
    wanted = {port.get("port"): port["nodePort"] for port in reversed(spec.get("ports") or ()) if port.get("nodePort")}
    requests: list[PortRequest] = []
    shared: dict[int | None, PortRequest] = {}
    for index, port in _ports_with_node_ports(spec):
        number = port.get("port")
        if number not in shared:
            shared[number] = PortRequest(wanted.get(number, 0), [index])
            requests.append(shared[number])
        elif port.get("nodePort", 0) in (0, shared[number].number):
            shared[number].indexes.append(index)
        else:
            requests.append(PortRequest(port["nodePort"], [index]))
    return requests


def _requests_of_update(spec: Object, before: Object) -> Iterator[PortRequest]:
    """Each port without a node port gets one of its own."""
    allocated = set(node_ports_of(before))
    seen: set[tuple[str, int]] = set()
    for index, port in _ports_with_node_ports(spec):
        protocol, number = port.get("protocol", ""), port.get("nodePort", 0)
        if (protocol, number) in seen:
            raise StatusError(500, "", f"duplicate nodePort: {{{protocol} {number}}}")
        if number not in allocated:
            yield PortRequest(number, [index])
        if number:
            allocated.add(number)
            seen.add((protocol, number))
