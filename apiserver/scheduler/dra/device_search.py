"""The DRA state of one scheduling cycle: searches each node for the devices of a pod or its equivalents.

Upstream: stateData in pkg/scheduler/framework/plugins/dynamicresources/dynamicresources.go.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable

from apiserver.objects import api
from apiserver.scheduler.cache.node_info import NodeInfo
from apiserver.scheduler.cache.pod_info import PodInfo
from apiserver.scheduler.dra.device_claims import DeviceClaims, allocation_of
from apiserver.scheduler.dra.device_errors import DeviceRejection
from apiserver.scheduler.dra.devices import DeviceChoice, PodDeviceRequests, allocate, explain
from apiserver.scheduler.dra.extended_resources import ExtendedRequests, extended_claim, extended_requests

NOTHING: tuple[str, ...] = ()
IN_MEMORY = "<extended-resources>"


class DeviceSearch:
    """The device search of one pod.

    Attributes:
        claims: The pod's ResourceClaims, in spec order.
        stale_claim: The extended resource claim of an earlier, failed attempt.
        scores: The preference score of the subrequests that can be allocated, by node.
        decided: The claims being allocated on the chosen node, with `status.allocation`. The last may be a new extended
            resource claim.
        mappings: The `requestMappings` of the pod's `status.extendedResourceClaimStatus`. Empty without a new claim.
        extended: The new extended resource claim, once it is created.
        written: The claims as the API server returned them, by UID.
    """

    def __init__(self, pod: PodInfo, claims: list[api.ResourceClaim], devices: DeviceClaims) -> None:
        self.pod = pod
        self.claims = tuple(claims)
        self.scores: dict[str, int] = {}
        self.decided: list[api.ResourceClaim] = []
        self.mappings: list[api.ContainerExtendedResourceRequest] = []
        self.extended: api.ResourceClaim | None = None
        self.written: dict[str, api.ResourceClaim] = {}
        self._devices = devices
        self._classes = {name: devices.resources[name] for name in pod.requests.keys() & devices.resources.keys()}
        self.stale_claim = devices.find_extended_claim(pod) if self._classes else None
        self._unallocated = [claim for claim in claims if allocation_of(claim) is None]
        self._needs: dict[tuple[str, ...], tuple[PodDeviceRequests, ExtendedRequests]] = {}

    def check_claims(self) -> None:
        """Validates the claims. Raises DeviceAllocationError if no node can serve them, as with a missing DeviceClass."""
        self._device_requests_for(NOTHING)

    def sign(self) -> tuple[Hashable, ...]:
        """Returns a signature that is equal for pods that can get their devices on the same nodes."""
        selectors = [
            repr(allocation.get("nodeSelector"))
            for allocation in map(allocation_of, self.claims)
            if allocation is not None
        ]
        needs, _ = self._device_requests_for(tuple(self._classes))
        return self.pod.key.namespace, needs.key, tuple(sorted(self._classes)), self.stale_claim is None, *selectors

    def try_allocate(self, node: NodeInfo) -> DeviceChoice | DeviceRejection | None:
        """Tries to allocate on a node. Returns None if the pod needs no further devices there.

        Raises DeviceAllocationError.
        """
        needs, extended = self._device_requests_for(self._missing_resources(node))
        if not self._unallocated and not extended.requests:
            return None
        choice = allocate(needs, node, self._devices.inventory, self._devices.in_use)
        if isinstance(choice, DeviceChoice):
            self.scores[node.name] = choice.score
        return choice

    def explain(self, node: NodeInfo) -> list[str]:
        """Returns human-readable lines about the devices available to each request on the node."""
        needs, _ = self._device_requests_for(self._missing_resources(node))
        return explain(needs, node, self._devices.inventory, self._devices.in_use)

    def assign_devices(self, node: NodeInfo, choice: DeviceChoice, new_uid: Callable[[], str]) -> None:
        """Assigns the devices that `try_allocate` found on this node to the pod's claims."""
        _, extended = self._device_requests_for(self._missing_resources(node))
        claims = list(self._unallocated)
        self.mappings = extended.mappings
        if extended.requests:
            claims.append(self._new_claim(extended, new_uid()))
        self.decided = [
            {**claim, "status": {**(claim.get("status") or {}), "allocation": allocation}}
            for claim, allocation in zip(claims, choice.allocations(new_uid), strict=True)
        ]

    def latest_claims(self) -> list[api.ResourceClaim]:
        """Returns the pod's claims, preferring the versions that the API server returned."""
        return [self.written.get(claim["metadata"]["uid"], claim) for claim in self.claims]

    def _missing_resources(self, node: NodeInfo) -> tuple[str, ...]:
        """Returns the pod's extended resources that no device plugin provides on the node."""
        return tuple(name for name in self._classes if not node.allocatable.get(name)) if self._classes else NOTHING

    def _device_requests_for(self, missing: tuple[str, ...]) -> tuple[PodDeviceRequests, ExtendedRequests]:
        if missing not in self._needs:
            extended = ExtendedRequests([], [])
            if missing:
                extended = extended_requests(self.pod, {name: self._classes[name] for name in missing})
            claims = [*self._unallocated, *([self._new_claim(extended, "")] if missing else ())]
            self._needs[missing] = PodDeviceRequests(claims, self._devices.inventory), extended
        return self._needs[missing]

    def _new_claim(self, extended: ExtendedRequests, uid: str) -> api.ResourceClaim:
        """Builds the extended resource claim, with a placeholder name and UID."""
        claim = extended_claim(self.pod, extended.requests)
        return {**claim, "metadata": {**claim["metadata"], "name": IN_MEMORY, "uid": uid}}
