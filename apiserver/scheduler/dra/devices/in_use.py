"""Tracks the devices and capacity that allocated ResourceClaims use.

Upstream: pkg/scheduler/framework/plugins/dynamicresources/allocateddevices.go.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable

from apiserver.objects import api
from apiserver.objects.semantics.resource_claims import claim_devices
from apiserver.scheduler.dra.devices.capacity import nano_value
from apiserver.scheduler.dra.devices.pools import PoolId


class PoolUse:
    """The allocations in one pool, by device name.

    Attributes:
        whole: The number of claims that hold the whole device. It exceeds 1 only if another client allocates too.
        shares: The number of claims that share the device.
        amounts: How much of each capacity the shares consume, in billionths.
    """

    __slots__ = ("whole", "shares", "amounts")

    def __init__(self) -> None:
        self.whole: Counter[str] = Counter()
        self.shares: Counter[str] = Counter()
        self.amounts: dict[str, Counter[str]] = {}

    def change(self, result: api.DeviceRequestAllocationResult, delta: int) -> None:
        """Adds (`delta` is 1) or removes (-1) an allocation result."""
        name = result["device"]
        counts = self.shares if result.get("shareID") else self.whole
        counts[name] += delta
        if not counts[name]:
            del counts[name]
        if result.get("shareID"):
            amounts = self.amounts.setdefault(name, Counter())
            for capacity, quantity in (result.get("consumedCapacity") or {}).items():
                amounts[capacity] += delta * nano_value(quantity)
            if name not in self.shares:
                del self.amounts[name]


NOTHING = PoolUse()


class DevicesInUse:
    """The devices of all allocated claims, by claim UID.

    Adding or removing a claim is linear in its devices, so preemption can remove the claims of possible victims, call
    `allocate`, and add them again.
    """

    def __init__(self) -> None:
        self._claims: dict[str, list[api.DeviceRequestAllocationResult]] = {}
        self._pools: dict[PoolId, PoolUse] = {}

    def add(self, claim: api.ResourceClaim) -> None:
        """Adds or replaces a claim. A claim without `status.allocation` uses no devices, nor does admin access."""
        uid = claim["metadata"]["uid"]
        results = claim_devices(claim)
        if self._claims.get(uid, []) == results:
            return
        self.remove(uid)
        self._claims[uid] = results
        self._change(results, 1)

    def remove(self, uid: str) -> None:
        self._change(self._claims.pop(uid, ()), -1)

    def _change(self, results: Iterable[api.DeviceRequestAllocationResult], delta: int) -> None:
        for result in results:
            if not result.get("adminAccess"):
                id = result["driver"], result["pool"]
                pool = self._pools.setdefault(id, PoolUse())
                pool.change(result, delta)
                if not pool.whole and not pool.shares:
                    del self._pools[id]

    def pool_use(self, id: PoolId) -> PoolUse:
        return self._pools.get(id, NOTHING)
