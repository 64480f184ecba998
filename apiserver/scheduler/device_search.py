"""Looks for the devices of one pod, or of pods that equal it, on one node after the other."""

from __future__ import annotations

from collections.abc import Callable, Hashable

from apiserver.client import Object
from apiserver.scheduler.device_claims import DeviceClaims, allocation_of
from apiserver.scheduler.devices import DeviceChoice, DeviceNeeds, Rejection, allocate, explain
from apiserver.scheduler.extended_resources import ExtendedRequests, extended_claim, extended_requests
from apiserver.scheduler.node_info import NodeInfo
from apiserver.scheduler.pod_info import PodInfo

NOTHING: tuple[str, ...] = ()
IN_MEMORY = "<extended-resources>"


class DeviceSearch:
    """claims: of the pod, in its order. left_over: the claim for extended resources of an earlier attempt that has failed.

    scores: by node, how good the alternatives are that the requests get there.

    For the chosen node, only for this pod:

    decided   the claims that get devices now, with `status.allocation`; the last one may be a new one for extended resources
    mappings  for `status.extendedResourceClaimStatus` of the pod; []: there is no new claim
    extended  the new claim once it is created, and before that None
    written   the claims as the API server has returned them, by uid
    """

    def __init__(self, pod: PodInfo, claims: list[Object], devices: DeviceClaims) -> None:
        self.pod = pod
        self.claims = tuple(claims)
        self.scores: dict[str, int] = {}
        self.decided: list[Object] = []
        self.mappings: list[Object] = []
        self.extended: Object | None = None
        self.written: dict[str, Object] = {}
        self._devices = devices
        self._classes = {name: devices.resources[name] for name in pod.requests.keys() & devices.resources.keys()}
        self.left_over = devices.find_extended(pod) if self._classes else None
        self._open = [claim for claim in claims if allocation_of(claim) is None]
        self._needs: dict[tuple[str, ...], tuple[DeviceNeeds, ExtendedRequests]] = {}

    def check_claims(self) -> None:
        """Raises AllocationError if no node can have the devices, for example because a DeviceClass does not exist."""
        self._needs_for(NOTHING)

    def sign(self) -> tuple[Hashable, ...]:
        """Equal for pods that get devices on the same nodes."""
        selectors = [repr(found.get("nodeSelector")) for found in map(allocation_of, self.claims) if found is not None]
        needs, _ = self._needs_for(tuple(self._classes))
        return needs.key, self.left_over is None, *selectors

    def look(self, node: NodeInfo) -> DeviceChoice | Rejection | None:
        """None: the pod needs no further devices on this node. Raises AllocationError."""
        needs, extended = self._needs_for(self._missing(node))
        if not self._open and not extended.requests:
            return None
        found = allocate(needs, node, self._devices.inventory, self._devices.in_use)
        if isinstance(found, DeviceChoice):
            self.scores[node.name] = found.score
        return found

    def explain(self, node: NodeInfo) -> list[str]:
        """Lines for people: what the requests find on the node."""
        needs, _ = self._needs_for(self._missing(node))
        return explain(needs, node, self._devices.inventory, self._devices.in_use)

    def decide(self, node: NodeInfo, found: DeviceChoice, new_uid: Callable[[], str]) -> None:
        """Gives the pod the devices that `look` has found on this node."""
        _, extended = self._needs_for(self._missing(node))
        claims = list(self._open)
        self.mappings = extended.mappings
        if extended.requests:
            claims.append(self._new_claim(extended, new_uid()))
        self.decided = [
            {**claim, "status": {**(claim.get("status") or {}), "allocation": allocation}}
            for claim, allocation in zip(claims, found.allocations(new_uid), strict=True)
        ]

    def latest(self) -> list[Object]:
        """The claims of the pod, as far as they are written with what was decided."""
        return [self.written.get(claim["metadata"]["uid"], claim) for claim in self.claims]

    def _missing(self, node: NodeInfo) -> tuple[str, ...]:
        """The extended resources that the node does not have from a device plugin."""
        return tuple(name for name in self._classes if not node.allocatable.get(name)) if self._classes else NOTHING

    def _needs_for(self, missing: tuple[str, ...]) -> tuple[DeviceNeeds, ExtendedRequests]:
        if missing not in self._needs:
            extended = ExtendedRequests([], [])
            if missing:
                extended = extended_requests(self.pod, {name: self._classes[name] for name in missing})
            claims = [*self._open, *([self._new_claim(extended, "")] if missing else ())]
            self._needs[missing] = DeviceNeeds(claims, self._devices.inventory), extended
        return self._needs[missing]

    def _new_claim(self, extended: ExtendedRequests, uid: str) -> Object:
        """The claim for extended resources with a name and uid until the server gives it others."""
        claim = extended_claim(self.pod, extended.requests)
        return {**claim, "metadata": {**claim["metadata"], "name": IN_MEMORY, "uid": uid}}
