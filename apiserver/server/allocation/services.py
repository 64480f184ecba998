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

from apiserver.errors import StatusError, invalid
from apiserver.objects.kinds import Resource
from apiserver.objects.kinds.core.service_update import (
    EXTERNAL_NAME,
    NODE_PORT,
    cluster_ips_of,
    has_node_ports,
    needs_health_check_node_port,
)
from apiserver.objects.meta import Object, parse_legacy_ip
from apiserver.objects.meta import invalid as invalid_value
from apiserver.objects.placement import HEADLESS, Network
from apiserver.server.allocation.cluster_ips import (
    GROUP,
    AddressTakenError,
    ClusterIpAllocator,
    ClusterIpsByService,
    ip_version,
    service_key,
)
from apiserver.server.allocation.node_ports import NodePortAllocator, PortTakenError
from apiserver.server.registry import Registry, Reservation
from apiserver.server.storage import UNCERTAIN_ERRORS
from kvcluster.client import Client

_ADDRESSES, _SERVICES = (GROUP, "ipaddresses"), ("", "services")
DRY_RUN_PORT = 32769
"""The first node port that a dry run reports. A dry run allocates none."""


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
        """Releases the addresses and ports of a service that was deleted at `revision`."""
        spec = service.get("spec") or {}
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
        self._set_families(service, {})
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
        spec, old_values = service["spec"], _addresses(before)
        if spec.get("type") == EXTERNAL_NAME:
            reservation.unused_addresses = old_values
            return
        if spec.get("clusterIPs") and not spec.get("clusterIP"):
            message = "must be empty when `clusterIP` is not specified"
            raise _invalid(service, "spec.clusterIPs", spec["clusterIPs"], message)
        if _is_headless(spec):
            spec["clusterIP"], spec["clusterIPs"] = HEADLESS, spec.get("clusterIPs") or [HEADLESS]
            reservation.unused_addresses = old_values
            if spec.get("selector"):
                self._set_families(service, before)
            else:
                self._set_headless_families(spec)
            return
        self._set_families(service, before)
        if len(spec["ipFamilies"]) > 2 or any(family not in ("IPv4", "IPv6") for family in spec["ipFamilies"]):
            return  # validation rejects it
        addresses = list(cluster_ips_of(spec))
        for index, family in enumerate(spec["ipFamilies"]):
            wanted = addresses[index] if index < len(addresses) else ""
            if not wanted:
                allocated = await self._addresses.allocate_next(service, int(family[3]), reservation.dry_run)
                reservation.allocated_addresses.append(allocated)
                addresses[index:] = [allocated]
            elif wanted not in old_values:
                await self._allocate_address(service, wanted, reservation)
        spec["clusterIP"], spec["clusterIPs"] = addresses[0] if addresses else "", addresses
        reservation.unused_addresses = [address for address in old_values if address not in addresses]

    def _set_families(self, service: Object, before: Object) -> None:
        """Sets ipFamilies and ipFamilyPolicy. Raises Invalid for a family for which the cluster has no network."""
        spec = service["spec"]
        known = [f"IPv{network.version}" for network in self._addresses.networks]
        policy, old_policy = spec.get("ipFamilyPolicy", "SingleStack"), before.get("ipFamilyPolicy")
        families: list[str] = list(spec.get("ipFamilies") or ())
        addresses = spec.get("clusterIPs") or []
        if (
            policy == "SingleStack"
            and old_policy not in (None, "SingleStack")
            and addresses == before.get("clusterIPs")
        ):
            families, addresses = families[:1], addresses[:1]
            spec["clusterIPs"] = addresses
        for index, address in enumerate(addresses):
            if index >= len(families) and ip_version(address):
                family = f"IPv{ip_version(address)}"
                if family not in known:
                    message = f"{family} is not configured on this cluster"
                    raise _invalid(service, f"spec.clusterIPs[{index}]", addresses, message)
                families.append(family)
        if not families:
            families = known[:1]
        if policy == "SingleStack" and len(families) > 1:
            message = "must be RequireDualStack or PreferDualStack when multiple 'ipFamilies' are specified"
            raise _invalid(service, "spec.ipFamilyPolicy", policy, message)
        if policy == "RequireDualStack" and len(known) < 2:
            message = "this cluster is not configured for dual-stack services"
            raise _invalid(service, "spec.ipFamilyPolicy", policy, message)
        for index, family in enumerate(families):
            if family in ("IPv4", "IPv6") and family not in known:
                raise _invalid(service, f"spec.ipFamilies[{index}]", family, "not configured on this cluster")
        if policy in ("PreferDualStack", "RequireDualStack"):
            families += [family for family in known if family not in families]
        spec["ipFamilies"], spec["ipFamilyPolicy"] = families, policy

    def _set_headless_families(self, spec: Object) -> None:
        """Sets the IP families of a headless Service without a selector, whose endpoints may be of any family."""
        default = f"IPv{self._addresses.networks[0].version}"
        families = list(spec.get("ipFamilies") or [default])
        policy = spec.get("ipFamilyPolicy")
        if len(families) == 1 and policy != "SingleStack":
            families.append("IPv6" if families[0] == "IPv4" else "IPv4")
        spec["ipFamilies"], spec["ipFamilyPolicy"] = families, policy or "RequireDualStack"

    async def _allocate_address(self, service: Object, ip: str, reservation: _Reservation) -> None:
        """Allocates a requested address. Leaves an invalid one to validation."""
        if not ip_version(ip):
            return
        try:
            reservation.allocated_addresses.append(await self._addresses.allocate(service, ip, reservation.dry_run))
        except AddressTakenError as error:
            message = f"failed to allocate IP {ip}: {error}"
            raise _invalid(service, "spec.clusterIPs", service["spec"].get("clusterIPs"), message) from None

    # ---- node ports ----

    async def _reserve_ports(self, service: Object, before: Object, reservation: _Reservation) -> None:
        spec, old_values = service["spec"], _port_numbers(before)
        needs_node_ports = has_node_ports(spec) and (
            spec["type"] == NODE_PORT or spec.get("allocateLoadBalancerNodePorts") is not False
        )
        checks_health = needs_health_check_node_port(spec)
        usable = {  # validation rejects the others
            "ports": spec.get("ports") if has_node_ports(spec) else [],
            "healthCheckNodePort": spec.get("healthCheckNodePort") if checks_health else 0,
        }
        named = [number for number in _port_numbers(usable) if number not in old_values]
        needed = _ports_to_allocate(spec) if needs_node_ports else []
        needs_health = checks_health and not spec.get("healthCheckNodePort")
        try:
            numbers = await self._allocate_ports(service, named, len(needed) + needs_health, reservation)
        except PortTakenError as error:
            raise _port_invalid(service, error) from None
        if needs_health:
            spec["healthCheckNodePort"] = numbers.pop()
        for (first_index, same), number in zip(needed, numbers, strict=True):
            for index in (first_index, *same):
                spec["ports"][index]["nodePort"] = number
        now = _port_numbers(spec)
        reservation.unused_ports = [number for number in old_values if number not in now]

    async def _allocate_ports(
        self, service: Object, named: list[int], count: int, reservation: _Reservation
    ) -> list[int]:
        if not named and not count:
            return []
        if reservation.dry_run:
            await self._ports.check_free(named)
            return [DRY_RUN_PORT + step for step in range(count)]
        metadata = service["metadata"]
        free_ports = await self._ports.allocate(named, count, f"{metadata.get('namespace')}/{metadata.get('name')}")
        reservation.allocated_ports += [*named, *free_ports]
        return free_ports

    async def _find_used_ports(self) -> Iterable[int]:
        return [port for service in await self._list_services() for port in _port_numbers(service.get("spec") or {})]


def _is_headless(spec: Object) -> bool:
    return HEADLESS in (spec.get("clusterIP"), *(spec.get("clusterIPs") or [])[:1])


def _addresses(spec: Object) -> list[str]:
    """Returns the cluster IPs of a service."""
    return [address for address in cluster_ips_of(spec) if address and address != HEADLESS]


def _cluster_ips_by_service(services: Iterable[Object]) -> ClusterIpsByService:
    return {
        service_key(service): [
            str(parse_legacy_ip(ip)) for ip in _addresses(service.get("spec") or {}) if ip_version(ip)
        ]
        for service in services
    }


def _port_numbers(spec: Object) -> list[int]:
    """Returns the node ports of a service, each once."""
    numbers = [port["nodePort"] for port in spec.get("ports") or () if port.get("nodePort")]
    if spec.get("healthCheckNodePort"):
        numbers.append(spec["healthCheckNodePort"])
    return list(dict.fromkeys(numbers))


def _ports_to_allocate(spec: Object) -> list[tuple[int, list[int]]]:
    """Returns the index of each port that needs a node port, with the indexes of its duplicates for other protocols.

    Ports with the same number share a node port. If the first such port already has a node port, that is copied to the
    duplicates, in place.
    """
    ports = spec.get("ports") or []
    first: dict[int, int] = {}
    needed: dict[int, list[int]] = {}
    for index, port in enumerate(ports):
        number = port.get("port", 0)
        known = first.setdefault(number, index)
        if port.get("nodePort"):
            continue
        if known == index:
            needed[index] = []
        elif ports[known].get("nodePort"):
            port["nodePort"] = ports[known]["nodePort"]
        else:
            needed[known].append(index)
    return list(needed.items())


def _invalid(service: Object, field: str, value: Any, message: str) -> StatusError:
    return invalid("", "Service", service["metadata"].get("name", ""), [invalid_value(field, value, message)])


def _port_invalid(service: Object, error: PortTakenError) -> StatusError:
    spec = service["spec"]
    for index, port in enumerate(spec.get("ports") or ()):
        if port.get("nodePort") == error.port:
            return _invalid(service, f"spec.ports[{index}].nodePort", error.port, str(error))
    message = f"failed to allocate requested HealthCheck NodePort {error.port}: {error}"
    return _invalid(service, "spec.healthCheckNodePort", error.port, message)
