"""Writes the conditions of allocated devices to the status of ResourceClaims, as DRA drivers do.

A device with `bindingConditions` must be prepared before the scheduler binds its pod. The driver prepares it when it is
allocated. If the device is unhealthy, the driver reports the `bindingFailureConditions`.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Collection, Mapping
from functools import partial
from typing import Literal

from apiserver.client import (
    Client,
    InformerFactory,
    ServerUnreachableError,
    TimerClock,
    TimerHandle,
)
from apiserver.errors import StatusError
from apiserver.nodes.simulated.devices.devices import Key
from apiserver.objects import api
from apiserver.objects.meta import format_time
from apiserver.objects.semantics.resource_claims import claim_devices
from kvcluster.support.concurrency.tasks import Tasks
from kvcluster.support.timing.timers import for_step

log = logging.getLogger(__name__)

KEY: tuple[Literal["driver", "pool", "device", "shareID"], ...] = ("driver", "pool", "device", "shareID")
ATTEMPTS = 5
"""The number of attempts without backoff for a write that gets a conflict.

It equals the steps of client-go's DefaultRetry.
"""
RETRY_S = 1.0
"""The delay before a failed write is tried again.

It prevents a hot loop, and a pod that waits for its device waits this much longer.
"""


class DeviceStatus:
    """Reports device conditions for the drivers of all nodes.

    Args:
        client: Writes the ResourceClaims.
        informers: Watches the ResourceClaims.
        clock: Supplies the timestamps of conditions.
        is_healthy: Returns whether an allocated device can be prepared.
    """

    def __init__(
        self,
        client: Client,
        informers: InformerFactory,
        clock: TimerClock,
        is_healthy: Callable[[api.DeviceRequestAllocationResult], bool],
        on_failure: Callable[[Exception], None],
    ) -> None:
        self._client = client
        self._informers = informers
        self._clock = clock
        self._is_healthy = is_healthy
        self._is_preparing = False
        self._tasks = Tasks(on_failure)
        self._delayed: dict[tuple[str, ...], TimerHandle] = {}  # Pending retries by ResourceClaim and device.

    def prepare_claims(self) -> None:
        """Starts watching ResourceClaims, to prepare the allocated devices that have binding conditions."""
        if not self._is_preparing:
            self._is_preparing = True
            self._informers.informer(api.RESOURCE_CLAIMS).add_handler(on_change=self._prepare)

    async def report(self, keys: Collection[Key], conditions: Mapping[str, str], reason: str, message: str) -> None:
        """Sets device conditions in all ResourceClaims that have the devices.

        `conditions` maps each type to its status.
        """
        for claim in (await self._client.list_all(api.RESOURCE_CLAIMS))[0]:
            for device in claim_devices(claim):
                if (device["driver"], device["pool"], device["device"]) in keys:
                    await self._write(claim, device, conditions, reason, message)

    async def close(self) -> None:
        for timer in self._delayed.values():
            timer.cancel()
        await self._tasks.stop()

    def _prepare(self, claim: api.ResourceClaim) -> None:
        for device in claim_devices(claim):
            is_healthy = self._is_healthy(device)
            wanted = (device.get("bindingConditions") if is_healthy else device.get("bindingFailureConditions")) or ()
            entry = _entry_of(claim, device)
            if device.get("bindingConditions") and {*wanted} - {
                condition["type"] for condition in entry.get("conditions") or ()
            }:
                reason = "Prepared" if is_healthy else "Unhealthy"
                self._tasks.keep_trying(
                    partial(self._write, claim, device, dict.fromkeys(wanted, "True"), reason, ""), "status of a device"
                )

    async def _write(
        self,
        claim: api.ResourceClaim,
        device: api.DeviceRequestAllocationResult,
        conditions: Mapping[str, str],
        reason: str,
        message: str,
        *,
        is_retry: bool = False,
    ) -> None:
        """Writes the conditions of one device from the allocation result. Does nothing if the ResourceClaim is gone.

        If the server is busy, the write is retried later, unless newer conditions are written first.
        """
        key = (claim["metadata"]["uid"], *(device.get(field, "") for field in KEY))
        if key in self._delayed:
            self._delayed.pop(key).cancel()
        common: api.Condition = {
            "reason": reason,
            "message": message,
            "lastTransitionTime": format_time(self._clock.now_s()),
        }
        entries: list[api.Condition] = [{"type": type, "status": value, **common} for type, value in conditions.items()]
        for _ in range(ATTEMPTS):
            try:
                await self._set(claim["metadata"], device, entries)
                return
            except (StatusError, ServerUnreachableError) as error:
                code = error.code if isinstance(error, StatusError) else 503
                if code not in (409, 429) and code < 500:
                    log.debug("the status of ResourceClaim %s cannot be written: %s", claim["metadata"]["name"], error)
                    return
                if code != 409:
                    break

        def retry() -> None:
            self._tasks.keep_trying(
                partial(self._write, claim, device, conditions, reason, message, is_retry=True), "status of a device"
            )

        # Only the first retry is a brief step. Otherwise a lasting failure would run a manual clock away.
        clock = self._clock if is_retry else for_step(self._clock, RETRY_S)
        self._delayed[key] = clock.call_later(RETRY_S, retry)

    async def _set(
        self, metadata: api.ObjectMeta, device: api.DeviceRequestAllocationResult, conditions: list[api.Condition]
    ) -> None:
        """Replaces the conditions of the same types in the ResourceClaim with this `metadata`."""
        claim = await self._client.get(api.RESOURCE_CLAIMS, metadata["name"], metadata["namespace"])
        entry, types = _entry_of(claim, device), {condition["type"] for condition in conditions}
        kept = [condition for condition in entry.get("conditions") or () if condition["type"] not in types]
        status = claim.get("status") or {}
        others = [other for other in status.get("devices") or () if other != entry]
        devices: list[api.AllocatedDeviceStatus] = [*others, {**entry, "conditions": [*kept, *conditions]}]
        await self._client.update_status(api.RESOURCE_CLAIMS, {**claim, "status": {**status, "devices": devices}})


def _entry_of(claim: api.ResourceClaim, device: api.DeviceRequestAllocationResult) -> api.AllocatedDeviceStatus:
    """Returns the device's entry in status.devices, or a new one if there is none."""
    key: api.AllocatedDeviceStatus = {}
    for field in KEY:
        if field in device:
            key[field] = device[field]
    for entry in (claim.get("status") or {}).get("devices") or ():
        if {field: entry[field] for field in KEY if field in entry} == key:
            return entry.copy()
    return key
