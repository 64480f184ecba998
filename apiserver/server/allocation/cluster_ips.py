"""The cluster IP allocator for Services.

An address is allocated by creating its IPAddress object, so several servers on one store never give it to two services. Addresses
come from the networks in the server's configuration, then from those of ServiceCIDR objects.

Upstream: pkg/registry/core/service/ipallocator.
"""

from __future__ import annotations

import ipaddress
import zlib

from apiserver.errors import internal_error
from apiserver.objects.kinds import Resource
from apiserver.objects.meta import Object, format_time, ip_problem, parse_ip, parse_time
from apiserver.server.registry import Registry
from apiserver.server.storage import ObjectStore, encode_value

Network = ipaddress.IPv4Network | ipaddress.IPv6Network

GROUP = "networking.k8s.io"
MANAGED_BY, MANAGER = "ipaddress.kubernetes.io/managed-by", "ipallocator.k8s.io"
EPOCH = "1970-01-01T00:00:00Z"
GRACE_S = 60
"""The grace period before `repair` deletes an unused address: another server may be about to store its Service."""
MAX_PROBES = 1 << 16
"""The number of allocated addresses to probe before a network counts as full."""


class AddressTakenError(Exception):
    """A requested address is in use or outside of the networks; the message says which."""


def ip_version(ip: str) -> int:
    """Returns 4 or 6, or 0 for a string that is not a valid IP address."""
    return 0 if ip_problem(ip) else parse_ip(ip).version


class ClusterIpAllocator:
    def __init__(self, registry: Registry, networks: tuple[Network, ...]) -> None:
        self._registry = registry
        self.networks = networks

    def _resource(self, plural: str) -> Resource:
        return self._registry.catalog.builtin(GROUP, "v1", plural)

    def _store(self) -> ObjectStore:
        return self._registry.store(self._resource("ipaddresses"))

    async def _networks(self, version: int) -> list[Network]:
        """Returns the networks of one IP version: the configured one, then those of ServiceCIDR objects."""
        found = [network for network in self.networks if network.version == version]
        for cidrs in (await self._registry.cache(self._resource("servicecidrs"))).objects():
            if cidrs["metadata"].get("deletionTimestamp"):
                continue
            for cidr in (cidrs.get("spec") or {}).get("cidrs") or ():
                network = ipaddress.ip_network(cidr, strict=False)
                if network.version == version and network not in found:
                    found.append(network)
        return found

    async def allocate(self, service: Object, ip: str, dry_run: bool) -> str:
        """Allocates the address that a service requests. Returns its canonical form. Raises AddressTakenError."""
        address = ipaddress.ip_address(ip)
        networks = await self._networks(address.version)
        if not any(address in network for network in networks):
            ranges = ", ".join(str(network) for network in networks) or "none"
            raise AddressTakenError(
                f"the provided IP ({ip}) is not in the valid range. The range of valid IPs is {ranges}"
            )
        if not await self._create(service, str(address), dry_run):
            raise AddressTakenError("provided IP is already allocated")
        return str(address)

    async def allocate_next(self, service: Object, version: int, dry_run: bool) -> str:
        """Allocates the first free address after a position that depends on the service's name. Raises 500 if there is none.

        A dry run allocates nothing and returns the address of the network, as Kubernetes does.
        """
        networks = await self._networks(version)
        if dry_run and networks:
            return str(networks[0].network_address)
        cache = await self._registry.cache(self._resource("ipaddresses"))
        seed = f"{service['metadata'].get('namespace')}/{service['metadata'].get('name')}"
        for network in networks:
            size = network.num_addresses - (2 if version == 4 else 1)
            start = zlib.crc32(seed.encode()) % max(size, 1)
            for step in range(min(size, MAX_PROBES)):
                ip = str(network[1 + (start + step) % size])
                if cache.find("", ip) is None and await self._create(service, ip, False):
                    return ip
        raise internal_error("failed to allocate a serviceIP: range is full")

    async def _create(self, service: Object, ip: str, dry_run: bool) -> bool:
        """Creates the IPAddress object. Returns False if it exists."""
        resource, store = self._resource("ipaddresses"), self._store()
        if dry_run:
            return await store.find("", ip) is None
        metadata = service["metadata"]
        address = {
            "kind": "IPAddress",
            "apiVersion": resource.api_version,
            "metadata": {
                "name": ip,
                "uid": self._registry.new_uid(resource, "", ip),
                "creationTimestamp": format_time(self._registry.clock.now_s()),
                "labels": {"ipaddress.kubernetes.io/ip-family": f"IPv{ip_version(ip)}", MANAGED_BY: MANAGER},
            },
            "spec": {
                "parentRef": {
                    "resource": "services",
                    "namespace": metadata.get("namespace", ""),
                    "name": metadata.get("name", ""),
                }
            },
        }
        return await store.create("", ip, encode_value(address)) is not None

    async def release(self, ip: str, revision: int = 0) -> None:
        """Deletes the IPAddress object, unless it has finalizers or was written after a nonzero `revision`."""
        store = self._store()
        stored = await store.find("", ip)
        if stored is None or (revision and stored.revision > revision):
            return
        if not stored.obj["metadata"].get("finalizers"):
            await store.remove(stored)

    async def repair(self, holders: dict[str, Object]) -> None:
        """Creates missing IPAddress objects, and deletes those that no service uses.

        `holders` maps each address in use to its Service.
        """
        known = {each.obj["metadata"]["name"]: each.obj for each in (await self._store().list()).items}
        for ip, service in holders.items():
            if ip not in known:
                await self._create(service, ip, False)
        for ip, address in known.items():
            metadata = address["metadata"]
            is_managed = (metadata.get("labels") or {}).get(MANAGED_BY) == MANAGER
            age_s = self._registry.clock.now_s() - parse_time(metadata.get("creationTimestamp") or EPOCH)
            if is_managed and age_s > GRACE_S and ip not in holders:
                await self.release(ip)
