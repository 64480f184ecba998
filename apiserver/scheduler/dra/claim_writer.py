"""Writes the scheduler's decisions to ResourceClaims: `status.allocation` and `status.reservedFor`.

Upstream: bindClaim in pkg/scheduler/framework/plugins/dynamicresources/dynamicresources.go.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from apiserver.client import Client, key_of
from apiserver.errors import StatusError
from apiserver.objects import api
from apiserver.objects.meta import format_time
from apiserver.objects.semantics.resource_claims import CLAIM_PROTECTION, claim_devices, is_reserved_for, reservation
from apiserver.scheduler.cache.pod_info import PodInfo
from apiserver.scheduler.dra.device_claims import allocation_of
from kvcluster.support.timing.clock import Clock

ATTEMPTS = 5
"""The maximum number of attempts for a write that fails with a Conflict.

It is that of client-go's retry.DefaultRetry. The last Conflict is raised.
"""


class BindingError(Exception):
    """A ResourceClaim has changed, so the scheduler's decision no longer holds."""


class ClaimWriter:
    """Writes ResourceClaims. All methods raise StatusError if the server rejects a request."""

    def __init__(self, client: Client, clock: Clock) -> None:
        self._client = client
        self._clock = clock

    async def bind(
        self, claim: api.ResourceClaim, allocation: api.AllocationResult | None, pod: PodInfo
    ) -> api.ResourceClaim:
        """Writes the allocation, unless the claim has one, and reserves the claim for the pod. Returns the stored claim.

        Raises BindingError.
        """
        cached_allocation = allocation_of(claim)

        async def write(claim: api.ResourceClaim) -> api.ResourceClaim:
            status = claim.get("status") or {}
            if claim["metadata"].get("deletionTimestamp"):
                raise BindingError(f"claim {key_of(claim)} got deleted in the meantime")
            if allocation is not None:
                if status.get("allocation"):
                    raise BindingError(f"claim {key_of(claim)} got allocated elsewhere in the meantime")
                claim = await self._add_finalizer(claim)
                status = {
                    **status,
                    "allocation": {"allocationTimestamp": format_time(self._clock.now_s()), **allocation},
                }
            elif status.get("allocation") != cached_allocation:
                raise BindingError(f"claim {key_of(claim)} got deallocated elsewhere in the meantime")
            if is_reserved_for(claim, pod.pod):
                return claim
            status = {**status, "reservedFor": [*(status.get("reservedFor") or ()), reservation(pod.pod)]}
            return await self._client.update_status(api.RESOURCE_CLAIMS, {**claim, "status": status})

        if is_reserved_for(claim, pod.pod):
            claim = await self._read(claim)  # without a write, no conflict would reveal a change
        return await self._retry(claim, write)

    async def _read(self, claim: api.ResourceClaim) -> api.ResourceClaim:
        return await self._client.get(api.RESOURCE_CLAIMS, claim["metadata"]["name"], claim["metadata"]["namespace"])

    async def _add_finalizer(self, claim: api.ResourceClaim) -> api.ResourceClaim:
        """Adds the finalizer that protects a claim while it has devices."""
        finalizers = claim["metadata"].get("finalizers") or []
        if CLAIM_PROTECTION in finalizers:
            return claim
        return await self._client.update(api.RESOURCE_CLAIMS, _with_finalizers(claim, [*finalizers, CLAIM_PROTECTION]))

    async def release(self, claim: api.ResourceClaim, pod: PodInfo) -> None:
        """Removes the pod from the claim's `reservedFor`."""
        metadata = claim["metadata"]
        removed = {"reservedFor": [{"$patch": "delete", "uid": pod.key.uid}]}
        patch = {"metadata": {"uid": metadata["uid"]}, "status": removed}
        await self._client.patch_status(api.RESOURCE_CLAIMS, metadata["name"], patch, metadata["namespace"])

    async def deallocate(self, claim: api.ResourceClaim) -> None:
        """Frees the devices of a claim that no other pod uses."""
        kept = claim["status"].copy()
        kept.pop("allocation", None)
        kept.pop("reservedFor", None)
        kept.pop("devices", None)
        await self._client.update_status(api.RESOURCE_CLAIMS, {**claim, "status": kept})

    async def record_extended_claim(
        self, claim: api.ResourceClaim, mappings: list[api.ContainerExtendedResourceRequest], pod: PodInfo
    ) -> None:
        """Records in the pod's status which ResourceClaim backs its extended resources."""
        claim_status: api.PodExtendedResourceClaimStatus = {
            "resourceClaimName": claim["metadata"]["name"],
            "requestMappings": mappings,
        }
        patch = {"status": {"extendedResourceClaimStatus": claim_status}}
        await self._client.patch_status(api.PODS, pod.key.name, patch, pod.key.namespace)

    async def create(self, claim: api.ResourceClaim) -> api.ResourceClaim:
        return await self._client.create(api.RESOURCE_CLAIMS, claim)

    async def delete(self, claim: api.ResourceClaim) -> None:
        """Deletes a ResourceClaim that this scheduler created, even if it is still allocated."""

        async def write(claim: api.ResourceClaim) -> api.ResourceClaim:
            kept = [
                finalizer for finalizer in claim["metadata"].get("finalizers") or () if finalizer != CLAIM_PROTECTION
            ]
            return await self._client.update(api.RESOURCE_CLAIMS, _with_finalizers(claim, kept))

        claim = await self._retry(claim, write)
        await self._client.delete(api.RESOURCE_CLAIMS, claim["metadata"]["name"], claim["metadata"]["namespace"])

    async def _retry(
        self, claim: api.ResourceClaim, write: Callable[[api.ResourceClaim], Awaitable[api.ResourceClaim]]
    ) -> api.ResourceClaim:
        for _ in range(ATTEMPTS - 1):
            try:
                return await write(claim)
            except StatusError as rejection:
                if rejection.reason != "Conflict":
                    raise
            claim = await self._read(claim)
        return await write(claim)


def _with_finalizers(claim: api.ResourceClaim, finalizers: list[str]) -> api.ResourceClaim:
    return {**claim, "metadata": {**claim["metadata"], "finalizers": finalizers}}


def check_binding_conditions(claim: api.ResourceClaim) -> str | None:
    """Checks the binding conditions of an allocated claim. Returns the failure, "" if all are met, or None if pending."""
    devices = {_device_id(device): device for device in (claim.get("status") or {}).get("devices") or ()}
    for result in claim_devices(claim):
        wanted = result.get("bindingConditions")
        if not wanted:
            continue
        conditions = {
            condition["type"]: condition
            for condition in (devices.get(_device_id(result)) or {}).get("conditions") or ()
        }
        for name in result.get("bindingFailureConditions") or ():
            if name in conditions and conditions[name]["status"] == "True":
                reason, message = conditions[name].get("reason", ""), conditions[name].get("message", "")
                return f'claim {claim["metadata"]["name"]} binding failed: reason={reason}, message="{message}"'
        if any(name not in conditions or conditions[name]["status"] != "True" for name in wanted):
            return None
    return ""


def _device_id(device: api.AllocatedDeviceStatus | api.DeviceRequestAllocationResult) -> tuple[str, str, str]:
    return device["driver"], device["pool"], device["device"]
