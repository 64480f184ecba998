"""Reserves cluster IPs and node ports for a Service before it is stored.

    reserve ─▶ validate, admit, store ─▶ stored       releases the addresses and ports that the service no longer uses
                          │
                          ├──────────▶ rejected      releases the new addresses and ports
                          └──────────▶ unknown      keeps both: the service may have been stored

If a server crashes before it releases addresses, `repair_addresses` releases them later.

Upstream: pkg/registry/core/service/storage/alloc.go.
"""

from __future__ import annotations

import asyncio
import ipaddress
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from apiserver.errors import StatusError, ignoring, internal_error, invalid
from apiserver.objects.kinds.core.service_update import EXTERNAL_NAME, node_ports_of
from apiserver.objects.kinds.resource import Resource
from apiserver.objects.meta import Object, parse_legacy_ip
from apiserver.objects.meta import invalid as invalid_value
from apiserver.objects.placement.services import HEADLESS, Network, is_headless
from apiserver.server.admission import DeleteOptions
from apiserver.server.allocation.cluster_ips import (
    GROUP,
    AddressTakenError,
    ClusterIpAllocator,
    ClusterIpsByService,
    ip_version,
    service_key,
)
from apiserver.server.allocation.ip_families import complete_families
from apiserver.server.allocation.node_ports import NodePortAllocator, PortTakenError
from apiserver.server.allocation.port_requests import PortRequest, find_port_requests
from apiserver.server.registry import Registry, Reservation
from apiserver.server.storage import UNCERTAIN_ERRORS
from kvcluster.client import Client

_ADDRESSES, _SERVICES = (GROUP, "ipaddresses"), ("", "services")


class ServiceRanges(NamedTuple):
    """The ranges of cluster IPs and node ports for Services.

    Attributes:
        networks: One CIDR for each IP family, the default family first.
        node_ports: The first and the last port.
    """

    networks: tuple[str, ...]
    node_ports: tuple[int, int]

    def parse_networks(self) -> tuple[Network, ...]:
        """Parses the networks. Raises ValueError for an invalid one, and for two of the same IP family."""
        networks = tuple(ipaddress.ip_network(cidr) for cidr in self.networks)
        if not networks or len({network.version for network in networks}) != len(networks):
            raise ValueError("at least one Service CIDR is required, and at most one per IP family")
        return networks


@dataclass
class _Reservation(Reservation):
    """The addresses and ports that one write of a Service has allocated, and the old ones that it no longer uses."""

    dry_run: bool
    allocated_addresses: list[str] = field(default_factory=list)
    allocated_ports: list[int] = field(default_factory=list)
    unused_addresses: list[str] = field(default_factory=list)
    unused_ports: list[int] = field(default_factory=list)


class ServiceAllocator:
    """Allocates cluster IPs and node ports for the registry. `storage_prefix` is the key prefix of Services."""

    storage_prefix = "/registry/services/specs"

    def __init__(self, registry: Registry, kv: Client, ranges: ServiceRanges) -> None:
        """Raises ValueError for invalid ranges."""
        self._registry = registry
        self._addresses = ClusterIpAllocator(registry, ranges.parse_networks())
        self._families = [f"IPv{network.version}" for network in self._addresses.networks]
        first, last = ranges.node_ports
        self._ports = NodePortAllocator(kv, range(first, last + 1), self._find_used_ports)

    @asynccontextmanager
    async def reserve(self, service: Object, old: Object | None, dry_run: bool) -> AsyncIterator[Reservation]:
        """Sets the addresses and ports of the Service, in place.

        Raises StatusError: Invalid if a requested address or port is in use, or status 500 if the range is exhausted.
        """
        reservation, before = _Reservation(dry_run), (old or {}).get("spec") or {}
        may_be_stored = False
        try:
            await self._reserve_addresses(service, before, reservation)
            await self._reserve_ports(service, before, reservation)
            may_be_stored = True
            yield reservation
        except BaseException as error:
            is_unknown = may_be_stored and isinstance(error, (*UNCERTAIN_ERRORS, asyncio.CancelledError))
            if not dry_run and not is_unknown:
                await self._release_allocations(reservation.allocated_addresses, reservation.allocated_ports)
            raise
        if reservation.stored_at and not dry_run:
            await self._release_allocations(
                reservation.unused_addresses, reservation.unused_ports, reservation.stored_at
            )
        elif not dry_run:
            await self._release_allocations(reservation.allocated_addresses, reservation.allocated_ports)

    async def release(self, service: Object, revision: int) -> None:
        """Releases the addresses and ports of a service that was deleted at `revision`, and deletes its Endpoints."""
        spec, options = service.get("spec") or {}, DeleteOptions(is_admitted=False)
        try:
            with ignoring("NotFound"):  # the next Service of this name must not inherit them
                await self._registry.delete(self._resource("", "endpoints"), *service_key(service), options)
        finally:
            await self._release_allocations(_addresses(spec), _port_numbers(spec), revision)

    async def _release_allocations(self, addresses: Iterable[str], ports: Iterable[int], revision: int = 0) -> None:
        """Releases IPs and ports. An IP that was allocated after `revision` belongs to another Service, and is kept."""
        for address in addresses:
            await self._addresses.release(address, revision)
        await self._ports.release(ports)

    def assign_first(self, service: Object) -> tuple[bytes, bytes]:
        """Completes the first Service of a cluster in place, whose requested cluster IP cannot be in use.

        Returns the key and the value of its IPAddress, which the caller stores with it.
        """
        spec = service["spec"]
        spec["clusterIPs"] = [spec["clusterIP"]]
        complete_families(spec, {}, self._families)
        return self._addresses.encode_address(service_key(service), spec["clusterIP"])

    async def repair(self) -> bool:
        """Allocates the addresses and ports of all stored services, and releases unused addresses.

        It runs when a server starts. Returns whether there are any Services or IPAddresses.
        """
        if not await self.repair_addresses():
            return False
        await self._ports.mark_allocated(await self._find_used_ports())
        return True

    async def needs_repair(self) -> bool:
        """Returns whether the watch caches show missing or stale IPAddresses. A pending write may cause a false
        positive.
        """
        addresses, services = [await self._registry.cache(self._resource(*name)) for name in (_ADDRESSES, _SERVICES)]
        return any(self._addresses.plan_repairs(addresses.page().items, _cluster_ips_by_service(services.objects())))

    async def repair_addresses(self) -> bool:
        """Creates the missing IPAddress objects, and deletes those that no Service uses.

        Returns whether there were any Services or IPAddresses.
        """
        # IPAddresses are read first. Otherwise a Service that is deleted in between would get its address back.
        addresses = await self._registry.store(self._resource(*_ADDRESSES)).list()
        services = await self._list_services()
        await self._addresses.repair(self._addresses.plan_repairs(addresses.items, _cluster_ips_by_service(services)))
        return bool(addresses.items or services)

    def _resource(self, group: str, plural: str) -> Resource:
        return self._registry.catalog.builtin(group, "v1", plural)

    async def _list_services(self) -> list[Object]:
        return [stored.obj for stored in (await self._registry.store(self._resource(*_SERVICES)).list()).items]

    # ---- addresses ----

    async def _reserve_addresses(self, service: Object, before: Object, reservation: _Reservation) -> None:
        """Reserves the cluster IPs. `before` is the spec of the stored Service, or {}."""
        spec = service["spec"]
        if spec.get("type") != EXTERNAL_NAME:
            if causes := complete_families(spec, before, self._families):
                raise invalid("", "Service", service["metadata"].get("name", ""), causes)
            # A Service that had an address cannot become headless. Validation says so, and shows the new addresses.
            needs_addresses = not is_headless(spec) or (_addresses(before) and len(self._families) > 1)
            if needs_addresses and not is_headless(before):
                await self._allocate_addresses(service, len(_addresses(before)), reservation)
        reservation.unused_addresses = [address for address in _addresses(before) if address not in _addresses(spec)]

    async def _allocate_addresses(self, service: Object, start: int, reservation: _Reservation) -> None:
        """Allocates an address for each IP family from the index `start` on. Validation rejects changes before it."""
        spec = service["spec"]
        for index, family in enumerate(spec["ipFamilies"][start:], start):
            addresses = spec.get("clusterIPs") or []
            if index < len(addresses):
                try:
                    allocated = await self._addresses.allocate(service, addresses[index], reservation.dry_run)
                except AddressTakenError as error:
                    message = f"failed to allocate IP {addresses[index]}: {error}"
                    # Kubernetes shows an empty string for each address that it has yet to choose.
                    shown = addresses + [""] * (len(spec["ipFamilies"]) - len(addresses))
                    raise _invalid(service, "spec.clusterIPs", shown, message) from None
            else:
                allocated = await self._addresses.allocate_next(service, int(family[-1]), reservation.dry_run)
                spec["clusterIPs"] = [*addresses, allocated]
                spec["clusterIP"] = spec["clusterIPs"][0]
            reservation.allocated_addresses.append(allocated)

    # ---- node ports ----

    async def _reserve_ports(self, service: Object, before: Object, reservation: _Reservation) -> None:
        spec = service["spec"]
        if requests := find_port_requests(spec, before):
            wanted = [request.number for request in requests]
            try:
                if reservation.dry_run:
                    numbers = await self._ports.simulate(wanted)
                else:
                    seed = self._registry.identities.vary("/".join(service_key(service)))
                    numbers = await self._ports.allocate(wanted, seed)
            except PortTakenError as error:
                raise _port_error(service, requests[error.position], str(error)) from None
            reservation.allocated_ports = numbers
            for request, number in zip(requests, numbers, strict=True):
                for index in request.indexes:
                    spec["ports"][index]["nodePort"] = number
                if not request.indexes:
                    spec["healthCheckNodePort"] = number
        used = frozenset(_port_numbers(spec))
        reservation.unused_ports = [number for number in _port_numbers(before) if number not in used]

    async def _find_used_ports(self) -> Iterable[int]:
        return [port for service in await self._list_services() for port in _port_numbers(service.get("spec") or {})]


def _addresses(spec: Object) -> list[str]:
    """Returns the cluster IPs of a service."""
    return [address for address in spec.get("clusterIPs") or [spec.get("clusterIP")] if address and address != HEADLESS]


def _cluster_ips_by_service(services: Iterable[Object]) -> ClusterIpsByService:
    return {
        service_key(service): [
            str(parse_legacy_ip(ip)) for ip in _addresses(service.get("spec") or {}) if ip_version(ip)
        ]
        for service in services
    }


def _port_numbers(spec: Object) -> list[int]:
    """Returns the node ports of a service, each once."""
    numbers = node_ports_of(spec)
    if spec.get("healthCheckNodePort"):
        numbers.append(spec["healthCheckNodePort"])
    return list(dict.fromkeys(numbers))


def _invalid(service: Object, field: str, value: Any, message: str) -> StatusError:
    return invalid("", "Service", service["metadata"].get("name", ""), [invalid_value(field, value, message)])


def _port_error(service: Object, request: PortRequest, why: str) -> StatusError:
    if request.indexes:
        return _invalid(service, f"spec.ports[{request.indexes[0]}].nodePort", request.number, why)
    return internal_error(f"failed to allocate requested HealthCheck NodePort {request.number}: {why}")
