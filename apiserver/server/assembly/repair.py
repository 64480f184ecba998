"""The repair loop: recreates deleted initial objects, such as the Service default/kubernetes, and repairs IPAddresses.

It reads the watch caches, and sends no request to the store while nothing is wrong.

Upstream: pkg/controlplane/controller (kubernetesservice, defaultservicecidr, systemnamespaces) and
pkg/registry/core/service/ipallocator/controller.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress

from apiserver.errors import StatusError
from apiserver.objects.meta import Object
from apiserver.server.allocation import ServiceAllocator
from apiserver.server.assembly.bootstrap import bootstrap
from apiserver.server.assembly.initial_objects import InitialObject
from apiserver.server.registry import Registry, Reservation
from kvcluster.client import Client
from kvcluster.errors import KvClusterError

log = logging.getLogger(__name__)

REPAIR_S = 10.0
RECREATED = ("namespaces", "servicecidrs", "endpoints", "endpointslices", "configmaps", "services")
"""The resources whose initial objects are recreated while the server runs. Others are recreated at the next start."""


class RepairLoop:
    """Repairs every REPAIR_S seconds, and after a client has created or updated an IPAddress.

    To be notified of those writes, the loop acts as the registry's Allocator for `storage_prefix`. It allocates
    nothing.
    """

    storage_prefix = "/registry/ipaddresses"

    def __init__(self, registry: Registry, kv: Client, services: ServiceAllocator) -> None:
        self._registry = registry
        self._kv = kv
        self._services = services
        self._is_due = asyncio.Event()

    @asynccontextmanager
    async def reserve(self, obj: Object, old: Object | None, dry_run: bool) -> AsyncIterator[Reservation]:
        yield Reservation()
        self._is_due.set()

    async def release(self, obj: Object, revision: int) -> None:
        """Leaves a deleted IPAddress to the periodic repair. As in Kubernetes, its address is free until then."""

    async def run(self, objects: Sequence[InitialObject]) -> None:
        """Repairs until cancelled. Existing objects are not updated, because another server may have written them."""
        recreated = [initial._replace(update=None) for initial in objects if initial.plural in RECREATED]
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout(REPAIR_S):
                    await self._is_due.wait()
            is_changed = self._is_due.is_set()
            self._is_due.clear()
            try:
                if is_changed or await self._services.needs_repair():  # the caches may not have the change yet
                    await self._services.repair_addresses()
                await bootstrap(self._registry, self._kv, [each for each in recreated if await self._is_missing(each)])
            except (StatusError, KvClusterError, OSError, TimeoutError) as error:
                log.warning("repairing the initial objects and IPAddresses: %s", error)

    async def _is_missing(self, initial: InitialObject) -> bool:
        cache = await self._registry.cache(self._registry.catalog.builtin(initial.group, "v1", initial.plural))
        metadata = initial.obj["metadata"]
        return cache.find(metadata.get("namespace", ""), metadata["name"]) is None
