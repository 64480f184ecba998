"""The repair loop: recreates deleted initial objects, such as the Service default/kubernetes, and repairs allocations.

Allocations are the IPAddress objects and the bitmap of node ports. Both are rebuilt from the Services.
The loop also applies the deferred changes that a failed write has left behind (storage/related.py).

It reads the watch caches, and sends no request to the store while nothing is wrong. While nothing changes, it has no
timer either, so that advancing a virtual clock costs nothing.

Upstream: pkg/controlplane/controller (kubernetesservice, defaultservicecidr, systemnamespaces) and
pkg/registry/core/service (ipallocator/controller, portallocator/controller).
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Sequence
from contextlib import ExitStack, asynccontextmanager

from apiserver.errors import StatusError
from apiserver.objects.meta import Object
from apiserver.server.allocation import ServiceAllocator, node_ports
from apiserver.server.allocation.cluster_ips import GRACE_S
from apiserver.server.assembly.bootstrap import bootstrap
from apiserver.server.assembly.initial_objects import InitialObject
from apiserver.server.registry import Registry, Reservation
from apiserver.server.storage import DEFERRED_PREFIX, Replacement, WatchCache, apply_deferred
from kvcluster.client import Client
from kvcluster.support.errors import STORE_ERRORS
from kvcluster.support.timing.timers import TimerClock

log = logging.getLogger(__name__)

REPAIR_S = 10.0
"""The delay between a change and the repair, and the backoff after a failed repair.

All changes within it share one repair, which lists every Service; a deleted initial object is missing for this long.
"""
RECREATED = ("namespaces", "servicecidrs", "endpoints", "endpointslices", "configmaps", "services")
"""The resources whose initial objects are recreated while the server runs. Others are recreated at the next start."""


class RepairLoop:
    """Repairs REPAIR_S seconds after a change, and at once after a client has created or updated an IPAddress.

    To be notified of those writes, the loop acts as the registry's Allocator for `storage_prefix`. It allocates
    nothing.
    """

    storage_prefix = "/registry/ipaddresses"

    def __init__(self, registry: Registry, kv: Client, services: ServiceAllocator, clock: TimerClock) -> None:
        self._registry = registry
        self._kv = kv
        self._services = services
        self._clock = clock
        self._ranges = registry.create_cache_of_keys(node_ports.PREFIX)
        self._deferred = registry.create_cache_of_keys(DEFERRED_PREFIX.decode())
        self._wakeup = asyncio.Event()
        self._is_address_written = False

    @asynccontextmanager
    async def reserve(self, obj: Object, old: Object | None, dry_run: bool) -> AsyncIterator[Reservation]:
        yield Reservation()
        self._is_address_written = True
        self._wakeup.set()

    async def plan_release(self, obj: Object) -> list[Replacement]:
        return []

    async def on_removed(self, obj: Object, revision: int) -> None:
        """Leaves a deleted IPAddress to the next repair. As in Kubernetes, its address is free until then."""

    async def run(self, objects: Sequence[InitialObject]) -> None:
        """Repairs until cancelled. Existing objects are not updated, because another server may have written them."""
        recreated = [initial._replace(update=None) for initial in objects if initial.plural in RECREATED]
        watched = {("networking.k8s.io", "ipaddresses"), *((initial.group, initial.plural) for initial in recreated)}
        try:
            while True:
                self._wakeup.clear()
                if not self._is_address_written:
                    await self._wait(REPAIR_S)
                try:
                    caches = [await self._cache(*name) for name in sorted(watched)]
                    await self._ranges.start()
                    await self._deferred.start()
                    await self._repair_until_changed(recreated, [*caches, self._ranges, self._deferred])
                except (StatusError, *STORE_ERRORS) as error:
                    self._is_address_written = False
                    log.warning("repairing the initial objects and the allocations of Services: %s", error)
        finally:
            await self._ranges.stop()
            await self._deferred.stop()

    async def _repair_until_changed(self, objects: Sequence[InitialObject], caches: list[WatchCache]) -> None:
        """Repairs, and returns when one of the caches has changed or a client has written an IPAddress."""
        is_changed = False
        self._wakeup.clear()

        def on_change(_: object) -> bool:
            nonlocal is_changed
            is_changed = True
            self._wakeup.set()
            return True

        with ExitStack() as subscriptions:
            for cache in caches:
                subscriber = cache.subscribe_to_changes()
                subscriptions.callback(cache.unsubscribe, subscriber)
                subscriber.attach(on_change, on_change)
            await self._repair(objects)
            await self._wait(GRACE_S + 1)  # an allocation without a Service becomes stale over time, with no event
            if not is_changed and not self._is_address_written:
                await self._repair(objects)
                await self._wakeup.wait()

    async def _wait(self, timeout_s: float) -> None:
        """Waits for a wakeup, at most `timeout_s` seconds."""
        timer = self._clock.routine.call_later(timeout_s, self._wakeup.set)
        try:
            await self._wakeup.wait()
        finally:
            timer.cancel()
        self._wakeup.clear()

    async def _repair(self, objects: Sequence[InitialObject]) -> None:
        is_written, self._is_address_written = self._is_address_written, False
        for deferred in self._deferred.page().items:
            await apply_deferred(self._kv, deferred.key, deferred.value, deferred.revision)
        if is_written or await self._services.needs_repair(self._ranges):  # the caches may not have the write yet
            await self._services.repair()
        await bootstrap(self._registry, self._kv, [initial for initial in objects if await self._is_missing(initial)])

    async def _is_missing(self, initial: InitialObject) -> bool:
        cache, metadata = await self._cache(initial.group, initial.plural), initial.obj["metadata"]
        return cache.find(metadata.get("namespace", ""), metadata["name"]) is None

    async def _cache(self, group: str, plural: str) -> WatchCache:
        return await self._registry.cache(self._registry.catalog.builtin(group, "v1", plural))
