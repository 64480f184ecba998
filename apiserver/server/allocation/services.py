"""Allocates the cluster IPs and node ports of a Service, in the transaction that stores the Service.

    reserve ─▶ validate, admit ─▶ plan the changes ─▶ store the Service, its IPAddresses and the bitmap of ports
       ▲                             │      ▲                          │
       └── a chosen value is taken ──┘      └── the bitmap has changed ┘

`reserve` only chooses free values; it writes nothing. So a write that is rejected, lost or applied late needs no cleanup.
kube-apiserver allocates first, and releases after an error, even if the Service was stored after all (decision 0058).

Upstream: pkg/registry/core/service/storage/alloc.go.
"""

from __future__ import annotations

import ipaddress
import logging
from collections import deque
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from typing import Any, NamedTuple

from apiserver.errors import StatusError, already_exists, internal_error, invalid
from apiserver.features import is_enabled
from apiserver.objects.kinds.core.service_update import EXTERNAL_NAME, node_ports_of
from apiserver.objects.kinds.resource import Resource
from apiserver.objects.meta import Object, deep_copy, parse_legacy_ip
from apiserver.objects.meta import invalid as invalid_value
from apiserver.objects.semantics.services import HEADLESS, Network, is_headless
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
from apiserver.server.allocation.node_ports import NAME, NodePortAllocator, PortTakenError
from apiserver.server.allocation.port_requests import PortRequest, find_port_requests
from apiserver.server.registry import Registry, Reservation, ReservationLostError
from apiserver.server.storage import Replacement, WatchCache
from kvcluster.client import Client
from kvcluster.support.errors import STORE_ERRORS

log = logging.getLogger(__name__)

MAX_UNCONFIRMED = 200
"""How many creates with an unknown outcome are remembered: the default limit on writes in flight, which may all fail at once.

The oldest is then forgotten, and repeating it gets 422 instead of 409 if it was stored.
"""
_ADDRESSES, _SERVICES, _ENDPOINTS = (GROUP, "ipaddresses"), ("", "services"), ("", "endpoints")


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
        self._unconfirmed_uids: deque[str] = deque(maxlen=MAX_UNCONFIRMED)

    @asynccontextmanager
    async def reserve(self, service: Object, old: Object | None, dry_run: bool) -> AsyncIterator[Reservation]:
        """Sets the addresses and ports of the Service, in place.

        Raises StatusError: Invalid if a requested address or port is in use, or status 500 if the range is exhausted.
        """
        if old is None and self._unconfirmed_uids:
            await self._reject_repeated_create(service)
        requested, before = deep_copy(service["spec"]), (old or {}).get("spec") or {}
        added_addresses = await self._choose_addresses(service, before, dry_run)
        added_ports = await self._choose_ports(service, before, dry_run)
        addresses, ports = _addresses(service["spec"]), _port_numbers(service["spec"])
        removed_addresses = [address for address in _addresses(before) if address not in addresses]
        removed_ports = [port for port in _port_numbers(before) if port not in ports]

        async def plan_changes() -> list[Replacement]:
            changes = await self._addresses.plan_changes(service_key(service), added_addresses, removed_addresses)
            return changes + await self._ports.plan_changes(added_ports, removed_ports)

        reservation = Reservation()
        if not dry_run and (added_addresses or added_ports or removed_addresses or removed_ports):
            reservation.plan_changes = plan_changes
        try:
            yield reservation
        except ReservationLostError:
            service["spec"] = requested
            raise
        except STORE_ERRORS:
            if old is None:
                self._unconfirmed_uids.append(service["metadata"]["uid"])
            raise

    async def _reject_repeated_create(self, service: Object) -> None:
        """Raises AlreadyExists if an earlier create of this Service has failed, but was stored.

        Otherwise the client would be told that its own port or address is allocated. kube-apiserver has released them
        after the failure, so its clients get AlreadyExists.
        """
        namespace, name = service_key(service)
        stored = await self._registry.store(self._resource(*_SERVICES)).find(namespace, name)
        if stored is not None and stored.obj["metadata"].get("uid") in self._unconfirmed_uids:
            raise already_exists(*_SERVICES, name)

    async def plan_release(self, service: Object) -> list[Replacement]:
        """Returns the changes that release the addresses and ports of a Service, for its removal.

        Before 1.37, they also delete its Endpoints, so that the next Service of this name does not inherit them.
        """
        spec = service.get("spec") or {}
        changes = await self._addresses.plan_changes(service_key(service), added=(), removed=_addresses(spec))
        changes += await self._ports.plan_changes(added=(), removed=_port_numbers(spec))
        if is_enabled("ControllerDeletesEndpoints"):
            return changes
        endpoints = await self._registry.store(self._resource(*_ENDPOINTS)).find(*service_key(service))
        if endpoints is not None and not endpoints.obj["metadata"].get("finalizers"):
            changes.append(Replacement(endpoints.key, None, endpoints.revision))
        return changes

    async def on_removed(self, service: Object, revision: int) -> None:
        """Begins the deletion of Endpoints that have outlasted the removal of their Service, as those with finalizers do."""
        if is_enabled("ControllerDeletesEndpoints"):
            return
        resource, (namespace, name) = self._resource(*_ENDPOINTS), service_key(service)
        try:
            endpoints = await self._registry.store(resource).find(namespace, name)
            if endpoints is not None and endpoints.revision < revision:  # newer ones may belong to the next Service
                options = DeleteOptions(uid=endpoints.obj["metadata"].get("uid"), is_admitted=False)
                await self._registry.delete(resource, namespace, name, options)
        except (StatusError, *STORE_ERRORS) as error:  # as upstream, the deletion of the Service has still succeeded
            log.warning("deleting the Endpoints %s/%s: %s", namespace, name, error)

    def assign_first(self, service: Object) -> tuple[bytes, bytes]:
        """Completes the first Service of a cluster in place, whose requested cluster IP cannot be in use.

        Returns the key and the value of its IPAddress, which the caller stores with it.
        """
        spec = service["spec"]
        spec["clusterIPs"] = [spec["clusterIP"]]
        complete_families(spec, {}, self._families)
        return self._addresses.encode_address(service_key(service), spec["clusterIP"])

    async def needs_repair(self, ranges: WatchCache) -> bool:
        """Returns whether the watch caches show allocations that differ from the Services.

        `ranges` is the watch cache of the bitmap of node ports.
        """
        addresses = await self._registry.cache(self._resource(*_ADDRESSES))
        services = (await self._registry.cache(self._resource(*_SERVICES))).objects()
        if any(self._addresses.plan_repairs(addresses.page().items, _cluster_ips_by_service(services))):
            return True
        bitmap = ranges.find("", NAME)
        return self._ports.needs_repair(None if bitmap is None else bitmap.value, _ports_of_all(services))

    async def repair(self) -> bool:
        """Allocates the addresses and ports of all stored Services, and releases the others after a grace period.

        Returns whether there were any Services or IPAddresses.
        """
        # Both lists have the same revision. Otherwise a Service that is created in between would seem to lack its address.
        addresses = await self._registry.store(self._resource(*_ADDRESSES)).list()
        services = await self._list_services(addresses.revision)
        await self._addresses.repair(self._addresses.plan_repairs(addresses.items, _cluster_ips_by_service(services)))
        if not addresses.items and not services:
            return False
        await self._ports.repair(self._registry.clock.monotonic_s())
        return True

    def _resource(self, group: str, plural: str) -> Resource:
        return self._registry.catalog.builtin(group, "v1", plural)

    async def _list_services(self, revision: int = 0) -> list[Object]:
        page = await self._registry.store(self._resource(*_SERVICES)).list(revision=revision)
        return [stored.obj for stored in page.items]

    # ---- addresses ----

    async def _choose_addresses(self, service: Object, before: Object, dry_run: bool) -> list[str]:
        """Sets the cluster IPs, and returns those that are new. `before` is the spec of the stored Service, or {}."""
        spec = service["spec"]
        if spec.get("type") == EXTERNAL_NAME:
            return []
        if causes := complete_families(spec, before, self._families):
            raise invalid("", "Service", service["metadata"].get("name", ""), causes)
        # A Service that had an address cannot become headless. Validation says so, and shows the new addresses.
        needs_addresses = not is_headless(spec) or (_addresses(before) and len(self._families) > 1)
        if not needs_addresses or is_headless(before):
            return []

        # Each further IP family gets an address. Validation rejects a change of the addresses that the Service has.
        added, start = [], len(_addresses(before))
        for index, family in enumerate(spec["ipFamilies"][start:], start):
            addresses = spec.get("clusterIPs") or []
            if index < len(addresses):
                try:
                    address = await self._addresses.check_requested(addresses[index], dry_run)
                except AddressTakenError as error:
                    message = f"failed to allocate IP {addresses[index]}: {error}"
                    # Kubernetes shows an empty string for each address that it has yet to choose.
                    shown = addresses + [""] * (len(spec["ipFamilies"]) - len(addresses))
                    raise _invalid(service, "spec.clusterIPs", shown, message) from None
            else:
                address = await self._addresses.choose(service, int(family[-1]), dry_run)
                spec["clusterIPs"] = [*addresses, address]
                spec["clusterIP"] = spec["clusterIPs"][0]
            added.append(address)
        return added

    # ---- node ports ----

    async def _choose_ports(self, service: Object, before: Object, dry_run: bool) -> list[int]:
        """Sets the node ports, and returns those that are new. `before` is the spec of the stored Service, or {}."""
        spec = service["spec"]
        requests = find_port_requests(spec, before)
        if not requests:
            return []
        wanted = [request.number for request in requests]
        try:
            if dry_run:
                numbers = await self._ports.simulate(wanted)
            else:
                seed = self._registry.identities.vary("/".join(service_key(service)))
                numbers = await self._ports.choose(wanted, seed)
        except PortTakenError as error:
            raise _port_error(service, requests[error.position], str(error)) from None
        for request, number in zip(requests, numbers, strict=True):
            for index in request.indexes:
                spec["ports"][index]["nodePort"] = number
            if not request.indexes:
                spec["healthCheckNodePort"] = number
        return numbers

    async def _find_used_ports(self) -> list[int]:
        return _ports_of_all(await self._list_services())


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


def _ports_of_all(services: Iterable[Object]) -> list[int]:
    return [port for service in services for port in _port_numbers(service.get("spec") or {})]


def _invalid(service: Object, field: str, value: Any, message: str) -> StatusError:
    return invalid("", "Service", service["metadata"].get("name", ""), [invalid_value(field, value, message)])


def _port_error(service: Object, request: PortRequest, why: str) -> StatusError:
    if request.indexes:
        return _invalid(service, f"spec.ports[{request.indexes[0]}].nodePort", request.number, why)
    return internal_error(f"failed to allocate requested HealthCheck NodePort {request.number}: {why}")
