"""Prepares and unprepares the ResourceClaims of a node's pods through DRA drivers.

A ResourceClaim is prepared once, for its first pod, and unprepared after its last one. The checkpoint file STATE
survives a kubelet restart: running pods keep their devices, and the claims of pods that terminated meanwhile are
unprepared.

Upstream: pkg/kubelet/cm/dra.
"""

from __future__ import annotations

import asyncio
import json
import logging
from collections.abc import AsyncIterator, Iterable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from apiserver.client import Client
from apiserver.nodes.reports.device_claims import ClaimRejectedError, read_claims
from apiserver.objects import api
from apiserver.objects.semantics.resource_claims import claim_devices, extended_resource_claim, pod_claims
from apiserver.real_nodes.devices.drivers import DraDriver, Drivers
from apiserver.real_nodes.devices.sockets import DriverError
from apiserver.sandbox.safe_open import read_beneath
from kvcluster import pb
from kvcluster.support.files.private_files import write_private_file

log = logging.getLogger(__name__)

STATE = "dra_manager_state"
MAX_STATE_BYTES = 64 * 1024 * 1024
"""A larger checkpoint counts as corrupt.

It allows 600 KB for each of 110 pods, and only bounds the kubelet's memory.
"""


class PreparedDevice(NamedTuple):
    """A device that a DRA driver has prepared.

    Attributes:
        requests: The requests of the ResourceClaim that the device serves; empty means all of them.
        cdi_ids: Its CDI device IDs (see cdi.py).
    """

    driver: str
    pool: str
    name: str
    requests: tuple[str, ...] = ()
    cdi_ids: tuple[str, ...] = ()
    share_id: str = ""


@dataclass(slots=True)
class Claim:
    """A ResourceClaim that pods on this node use.

    Attributes:
        drivers: The drivers that must prepare it.
        pods: The UIDs of the pods that use it.
        is_ready: Whether it was prepared since the kubelet started, or a pod is running with it.
        lock: Held while drivers prepare or unprepare it.
    """

    namespace: str
    name: str
    uid: str
    drivers: tuple[str, ...]
    devices: list[PreparedDevice] = field(default_factory=list)
    pods: set[str] = field(default_factory=set)
    is_ready: bool = False
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)


class Claims:
    """The ResourceClaims in use on one node. `directory` contains the checkpoint file."""

    def __init__(self, client: Client, drivers: Drivers, directory: Path) -> None:
        self._client = client
        self._drivers = drivers
        self._file = directory / STATE
        self._claims = {(claim.namespace, claim.name): claim for claim in _read_state(self._file)}

    # ------------------------------------------------------------------------------------------------ pods

    async def prepare(self, pod: api.Pod, *, is_running: bool = False) -> None:
        """Prepares the pod's claims. Raises DriverError.

        `is_running` means that the pod's containers already have their devices.
        """
        if not pod["spec"].get("resourceClaims") and not extended_resource_claim(pod):
            return
        uid = pod["metadata"]["uid"]
        own = self.of_pod(uid)
        if is_running and own:
            for claim in own:
                claim.is_ready = True
            return
        claims = [self._add_pod(claim, uid) for claim in await self._read(pod)]
        self._write_state()  # Checkpoint first: after a crash, the drivers must unprepare partially prepared claims.
        async with _locked(claims):
            waiting = [claim for claim in claims if not claim.is_ready]
            for name, driver in {name: self._drivers.get(name) for claim in waiting for name in claim.drivers}.items():
                await _prepare(driver, [claim for claim in waiting if name in claim.drivers])
            for claim in waiting:
                claim.is_ready = True
            if waiting:
                self._write_state()

    async def release(self, uid: str) -> None:
        """Unprepares the claims that no other pod uses. Call it after all containers of the pod have exited.

        Raises DriverError; the pod then keeps its claims until the next call.
        """
        claims = self.of_pod(uid)
        if not claims:
            return
        for claim in claims:
            if claim.pods != {uid}:
                claim.pods.remove(uid)
        async with _locked(self.of_pod(uid)):
            last = [claim for claim in self.of_pod(uid) if claim.pods == {uid}]
            for name in {name: None for claim in last for name in claim.drivers}:
                own = [claim for claim in last if name in claim.drivers]
                await _call(self._drivers.get(name), "NodeUnprepareResources", own, pb.UnpreparedClaims)
            for claim in last:
                claim.is_ready = False
                claim.devices.clear()
            for claim in self.of_pod(uid):  # Other pods may have been added meanwhile.
                claim.pods.remove(uid)
                if not claim.pods:
                    del self._claims[claim.namespace, claim.name]
            self._write_state()

    def of_pod(self, uid: str) -> list[Claim]:
        return [claim for claim in self._claims.values() if uid in claim.pods]

    def pods(self) -> set[str]:
        """Returns the UIDs of all pods with claims."""
        return {uid for claim in self._claims.values() for uid in claim.pods}

    def devices(self, pod: api.Pod, container: api.Container) -> dict[str, list[PreparedDevice]]:
        """Returns the devices of a container, by claim name. Raises DriverError."""
        wanted: dict[str, list[str]] = {}
        names = {pod_claim.name: pod_claim.claim_name for pod_claim in pod_claims(pod)}
        for reference in (container.get("resources") or {}).get("claims") or ():
            if reference["name"] in names:
                wanted.setdefault(names[reference["name"]], []).append(reference.get("request") or "")
        extended = (pod.get("status") or {}).get("extendedResourceClaimStatus") or {}
        for mapping in extended.get("requestMappings") or ():
            if mapping["containerName"] == container["name"]:
                wanted.setdefault(extended["resourceClaimName"], []).append(mapping["requestName"])
        return {name: self._select(pod, name, requests) for name, requests in wanted.items()}

    def find(self, pod: api.Pod, name: str, request: str) -> list[PreparedDevice]:
        """Returns the devices of one request of a claim, or of all requests if `request` is "".

        `name` is the claim's name in the pod's spec.
        """
        claims = [pod_claim.claim_name for pod_claim in pod_claims(pod) if pod_claim.name == name]
        known = [claim_name for claim_name in claims if (pod["metadata"]["namespace"], claim_name) in self._claims]
        return [device for claim_name in known for device in self._select(pod, claim_name, [request])]

    def pods_using(self, driver: str) -> set[str]:
        """Returns the UIDs of the pods that use devices of this driver."""
        return {uid for claim in self._claims.values() if driver in claim.drivers for uid in claim.pods}

    def _select(self, pod: api.Pod, name: str, requests: Iterable[str]) -> list[PreparedDevice]:
        claim = self._claims.get((pod["metadata"]["namespace"], name))
        if claim is None:
            raise DriverError(f"unable to get claim info for ResourceClaim {name}")
        main = {request.partition("/")[0] for request in requests}  # Strips subrequest names.
        return [
            device
            for device in claim.devices
            if "" in main
            or not device.requests
            or main & {device_request.partition("/")[0] for device_request in device.requests}
        ]

    # ------------------------------------------------------------------------------------------------ claims

    async def _read(self, pod: api.Pod) -> list[api.ResourceClaim]:
        """Fetches the pod's claims. Raises DriverError if the pod may not use a claim, or if a driver is missing."""
        claims = []
        try:
            async for _, claim in read_claims(pod, partial(self._client.get, api.RESOURCE_CLAIMS)):
                for driver in _drivers_of(claim):
                    self._drivers.get(driver)
                claims.append(claim)
        except ClaimRejectedError as rejection:
            raise DriverError(str(rejection)) from None
        return claims

    def _add_pod(self, claim: api.ResourceClaim, pod: str) -> Claim:
        """Records that the pod with this UID uses the claim. Raises DriverError."""
        metadata = claim["metadata"]
        key, uid = (metadata["namespace"], metadata["name"]), metadata["uid"]
        known = self._claims.get(key)
        if known is None or not known.pods:
            known = self._claims[key] = Claim(*key, uid, _drivers_of(claim))
        elif known.uid != uid:
            detail = "still exists (previous pod force-deleted?!)"
            raise DriverError(f"old ResourceClaim with same name {key[1]} and different UID {known.uid} {detail}")
        known.pods.add(pod)
        return known

    # ------------------------------------------------------------------------------------------------ checkpoint

    def _write_state(self) -> None:
        """Writes the checkpoint. Raises OSError."""
        claims = [
            {
                "namespace": claim.namespace,
                "name": claim.name,
                "uid": claim.uid,
                "drivers": claim.drivers,
                "devices": claim.devices,
                "pods": sorted(claim.pods),
            }
            for claim in self._claims.values()
        ]
        write_private_file(self._file, json.dumps({"version": 1, "claims": claims}))


def _read_state(file: Path) -> list[Claim]:
    """Reads the checkpoint. If it is missing or corrupt, no claim is known, and the drivers prepare all claims again."""
    try:
        entries = json.loads(read_beneath(str(file.parent), file.name, MAX_STATE_BYTES))["claims"]
        return [_read_claim(entry) for entry in entries]
    except FileNotFoundError:
        return []
    except (OSError, ValueError, KeyError, TypeError) as error:
        log.warning("failed to read the checkpoint %s: %r", file, error)
        return []


def _read_claim(entry: dict[str, Any]) -> Claim:
    devices = [
        PreparedDevice(driver, pool, name, tuple(requests), tuple(ids), share)
        for driver, pool, name, requests, ids, share in entry["devices"]
    ]
    identity = entry["namespace"], entry["name"], entry["uid"]
    return Claim(*identity, tuple(entry["drivers"]), devices, set(entry["pods"]))


def _drivers_of(claim: api.ResourceClaim) -> tuple[str, ...]:
    return tuple(dict.fromkeys(device["driver"] for device in claim_devices(claim)))


@asynccontextmanager
async def _locked(claims: Iterable[Claim]) -> AsyncIterator[None]:
    """Locks the claims in a fixed order, which prevents deadlocks."""
    async with AsyncExitStack() as stack:
        for claim in sorted(claims, key=lambda claim: (claim.namespace, claim.name)):
            await stack.enter_async_context(claim.lock)
        yield


async def _prepare(driver: DraDriver, claims: Sequence[Claim]) -> None:
    response = await _call(driver, "NodePrepareResources", claims, pb.PreparedClaims)
    for claim in claims:
        kept = [device for device in claim.devices if device.driver != driver.name]
        claim.devices = kept + [
            PreparedDevice(
                driver.name,
                device.pool_name,
                device.device_name,
                tuple(device.request_names),
                tuple(device.cdi_device_ids),
                device.share_id,
            )
            for device in response.claims[claim.uid].devices
        ]


async def _call[Response: (pb.PreparedClaims, pb.UnpreparedClaims)](
    driver: DraDriver, method: str, claims: Sequence[Claim], response: type[Response]
) -> Response:
    """Calls a driver. Raises DriverError unless the call succeeds for every claim."""
    references = [pb.ClaimReference(namespace=claim.namespace, uid=claim.uid, name=claim.name) for claim in claims]
    try:
        reply = await driver.call(method, references, response)
    except DriverError as error:
        raise DriverError(f"{method}: {error}") from error
    names = {claim.uid: claim.name for claim in claims}
    for uid, result in reply.claims.items():
        if uid not in names:
            raise DriverError(f"{method} returned result for unknown claim UID {uid}")
        if result.error:
            raise DriverError(f"{method} failed for ResourceClaim {names[uid]}: {result.error}")
    if len(reply.claims) < len(names):
        raise DriverError(f"{method} skipped {len(names) - len(reply.claims)} ResourceClaims")
    return reply
