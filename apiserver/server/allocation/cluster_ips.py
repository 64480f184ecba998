"""The cluster IP allocator for Services.

An address is allocated by creating its IPAddress object in the transaction that stores the Service, so several servers on one
store never give it to two Services. Addresses come from the networks in the server's configuration, then from those of
ServiceCIDR objects.

Upstream: pkg/registry/core/service/ipallocator.
"""

from __future__ import annotations

import zlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import chain, islice
from typing import NamedTuple

from apiserver.errors import internal_error
from apiserver.features import is_enabled
from apiserver.objects.kinds.resource import Resource
from apiserver.objects.meta import (
    INVALID_IP,
    Object,
    find_condition,
    format_time,
    ip_error,
    parse_legacy_ip,
    parse_time,
)
from apiserver.objects.semantics.services import (
    IP_ALLOCATOR,
    IP_MANAGED_BY,
    Network,
    assignable_offsets,
    is_assignable,
    networks_of,
)
from apiserver.server.registry import Registry, ReservationLostError
from apiserver.server.storage import ObjectStore, Replacement, Stored, encode_value

GROUP = "networking.k8s.io"
DEFAULT_SERVICE_CIDR = "kubernetes"
EPOCH = "1970-01-01T00:00:00Z"
GRACE_S = 60
"""The grace period before a repair releases an address or a node port that no Service has.

kube-apiserver stores the allocations before their Service, and so may a client that creates an IPAddress. The period
equals the request timeout, by which the client of that write has its response.
"""
MAX_PROBES = 1 << 16
"""The number of allocated addresses to probe before a network counts as full.

It covers a /16 completely, and bounds the time of a request for a larger network.
"""
MIN_STATIC, MAX_STATIC = 16, 256
"""The size limits of the static band: the first sixteenth of a network, preferred for requested IPs (KEP-3070)."""
MIN_IPV6_PREFIX = 64
"""Kubernetes stores a ServiceCIDR with a shorter IPv6 prefix, but allocates nothing from it."""

ClusterIpsByService = Mapping[tuple[str, str], Sequence[str]]
"""The cluster IPs of all Services, by namespace and name."""


class RepairPlan(NamedTuple):
    """A repair plan: `stale` IPAddress objects to remove, and `missing` IPs to allocate, each with its Service's key."""

    stale: list[Stored]
    missing: dict[str, tuple[str, str]]


class AddressTakenError(Exception):
    """A requested address is in use or outside the Service CIDRs; the message says which."""


def ip_version(ip: str) -> int:
    """Returns 4 or 6, or 0 for a string that is not a valid IP address."""
    error = ip_error(ip)
    if error == INVALID_IP or (error and is_enabled("StrictIPCIDRValidation")):
        return 0
    return parse_legacy_ip(ip).version


class ClusterIpAllocator:
    def __init__(self, registry: Registry, networks: tuple[Network, ...]) -> None:
        self._registry = registry
        self.networks = networks

    def _resource(self, plural: str) -> Resource:
        return self._registry.catalog.builtin(GROUP, "v1", plural)

    def _store(self) -> ObjectStore:
        return self._registry.store(self._resource("ipaddresses"))

    async def _networks(self, version: int) -> list[Network]:
        """Returns the networks of one IP version: the configured one, then those of ServiceCIDRs that are ready."""
        configured, added = self.networks, []
        for service_cidr in (await self._registry.cache(self._resource("servicecidrs"))).objects():
            if _is_ready(service_cidr):
                added += [
                    network
                    for network in networks_of(service_cidr)
                    if network.version == 4 or network.prefixlen >= MIN_IPV6_PREFIX
                ]
            elif service_cidr["metadata"]["name"] == DEFAULT_SERVICE_CIDR:
                configured = ()
        return [network for network in dict.fromkeys((*configured, *added)) if network.version == version]

    async def check_requested(self, ip: str, dry_run: bool) -> str:
        """Checks that a Service can get a requested address. Returns its canonical form. Raises AddressTakenError.

        As in upstream's allocateService, a dry run does not notice that the address is in use.
        """
        address = parse_legacy_ip(ip)
        networks = await self._networks(address.version)
        if not is_assignable(address, networks):
            if dry_run and networks:
                raise AddressTakenError(
                    f"the provided IP ({ip}) is not in the valid range. The range of valid IPs is {networks[0]}"
                )
            raise AddressTakenError("the provided network does not match the current range")
        if not dry_run and await self._is_allocated(str(address)):
            raise AddressTakenError("provided IP is already allocated")
        return str(address)

    async def choose(self, service: Object, version: int, dry_run: bool) -> str:
        """Returns the first free address after an offset derived from the Service's name.

        Raises StatusError 500 if the range is full. A dry run gets the network address, as in Kubernetes.
        """
        networks = await self._networks(version)
        if dry_run and networks:
            return str(networks[0].network_address)
        cache = await self._registry.cache(self._resource("ipaddresses"))
        seed = zlib.crc32(self._registry.identities.vary("/".join(service_key(service))).encode())
        for network in networks:
            for offset in islice(_probe_order(network, seed), MAX_PROBES):
                ip = str(network[offset])
                if cache.find("", ip) is None and not await self._is_allocated(ip):
                    return ip
        raise internal_error("failed to allocate a serviceIP: range is full")

    async def _is_allocated(self, ip: str) -> bool:
        store = self._store()
        key = store.key("", ip)
        if not await store.find_revision(key):
            return False  # a deferred allocation makes the transaction fail
        await store.settle("", ip)  # its release may be deferred
        return await store.find_revision(key) != 0

    async def _find_allocated(self, ip: str) -> Stored | None:
        """Returns the IPAddress of a stored Service, even if its creation is still deferred."""
        store = self._store()
        stored = await store.find("", ip)
        if stored is not None:
            return stored
        await store.settle("", ip)
        return await store.find("", ip)

    async def plan_changes(
        self, service: tuple[str, str], added: Iterable[str], removed: Iterable[str]
    ) -> list[Replacement]:
        """Returns the changes of IPAddress objects for a write of the Service with this namespace and name.

        An IPAddress is not deleted if it has finalizers, or if it belongs to another Service. Raises
        ReservationLostError if one of the `added` addresses is no longer free.
        """
        changes = []
        for ip in added:
            if await self._is_allocated(ip):
                raise ReservationLostError
            key, value = self.encode_address(service, ip)
            changes.append(Replacement(key, value, 0))
        for ip in removed:
            stored = await self._find_allocated(str(parse_legacy_ip(ip)) if ip_version(ip) else ip)
            if stored is None or stored.obj["metadata"].get("finalizers"):
                continue
            if _parent_service(stored.obj) in (service, None):
                changes.append(Replacement(stored.key, None, stored.revision))
        return changes

    def encode_address(self, service: tuple[str, str], ip: str) -> tuple[bytes, bytes]:
        """Returns the key and the value of a new IPAddress object for the Service with this namespace and name."""
        resource = self._resource("ipaddresses")
        address = {
            "kind": "IPAddress",
            "apiVersion": resource.api_version,
            "metadata": {
                "name": ip,
                "uid": self._registry.new_uid(resource, "", ip),
                "creationTimestamp": format_time(self._registry.clock.now_s()),
                "labels": _labels(ip),
            },
            "spec": _spec(service),
        }
        return self._store().key("", ip), encode_value(address)

    def plan_repairs(self, addresses: Iterable[Stored], ips_by_service: ClusterIpsByService) -> RepairPlan:
        """Compares the IPAddress objects with the cluster IPs of the Services."""
        missing = {ip: service for service, ips in ips_by_service.items() for ip in ips}
        stale = []
        for stored in addresses:
            metadata, service = stored.obj["metadata"], _parent_service(stored.obj)
            ip, labels = metadata["name"], metadata.get("labels") or {}
            if ip in missing:
                is_stale = (
                    service is None
                    or ip not in ips_by_service.get(service, ())
                    or not _labels(ip).items() <= labels.items()
                )
            else:
                age_s = self._registry.clock.now_s() - parse_time(metadata.get("creationTimestamp") or EPOCH)
                may_be_stored = service is not None and service not in ips_by_service and age_s <= GRACE_S
                is_stale = labels.get(IP_MANAGED_BY) == IP_ALLOCATOR and not may_be_stored
            if is_stale and not metadata.get("finalizers"):
                stale.append(stored)
            else:
                missing.pop(ip, None)
        return RepairPlan(stale, missing)

    async def repair(self, repairs: RepairPlan) -> None:
        """Deletes, replaces and creates IPAddress objects. An object that has changed since it was read is left alone."""
        store, missing = self._store(), dict(repairs.missing)
        for stored in repairs.stale:
            ip = stored.obj["metadata"]["name"]
            if ip in missing:  # in one write, because another Service could take the address between two
                metadata = {**stored.obj["metadata"], "labels": _labels(ip)}
                corrected = {**stored.obj, "metadata": metadata, "spec": _spec(missing.pop(ip))}
                await store.replace(stored, encode_value(corrected))
            else:
                await store.remove(stored)
        for ip, service in missing.items():
            _, value = self.encode_address(service, ip)
            await store.create("", ip, value)


def service_key(service: Object) -> tuple[str, str]:
    return service["metadata"].get("namespace", ""), service["metadata"].get("name", "")


def _labels(ip: str) -> dict[str, str]:
    return {"ipaddress.kubernetes.io/ip-family": "IPv6" if ":" in ip else "IPv4", IP_MANAGED_BY: IP_ALLOCATOR}


def _spec(service: tuple[str, str]) -> Object:
    namespace, name = service
    return {"parentRef": {"resource": "services", "namespace": namespace, "name": name}}


def _parent_service(address: Object) -> tuple[str, str] | None:
    """Returns the namespace and name of the parent of an IPAddress, or None if that is not a Service."""
    parent = address["spec"].get("parentRef") or {}
    if parent.get("group") or parent.get("resource") != "services":
        return None
    return parent.get("namespace", ""), parent.get("name", "")


def _is_ready(service_cidr: Object) -> bool:
    """Returns whether a ServiceCIDR may be used.

    A ServiceCIDR without a Ready condition counts as ready, because the controller that sets the condition may not be
    running.
    """
    condition = find_condition(service_cidr, "Ready") or {"status": "True"}
    return condition.get("status") == "True" and not service_cidr["metadata"].get("deletionTimestamp")


def _probe_order(network: Network, seed: int) -> Iterator[int]:
    """Returns the offsets of all addresses of a network, starting at one that depends on the seed.

    The static band at the start of the network comes last, so that it stays free for requested addresses (KEP-3070).
    """
    offsets, size = assignable_offsets(network), network.num_addresses
    dynamic = offsets.start + (min(max(size // 16, MIN_STATIC), MAX_STATIC) if size > MIN_STATIC else 0)
    start = max(dynamic, offsets.start + seed % max(offsets.stop - offsets.start, 1))
    return chain(range(start, offsets.stop), range(dynamic, start), range(offsets.start, dynamic))
