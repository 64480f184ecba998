"""The devices that allocated claims use."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable

from apiserver.objects.meta import Object
from apiserver.objects.placement import claim_devices
from apiserver.scheduler.devices.capacity import billionths
from apiserver.scheduler.devices.pools import PoolId


class PoolUse:
    """What is used of one pool, by the names of the devices.

    whole: the number of claims with the whole device; more than one is possible only if somebody else allocates, too. shares: the
    number of claims that share the device. amounts: billionths of each of its capacities that these use.
    """

    __slots__ = ("whole", "shares", "amounts")

    def __init__(self) -> None:
        self.whole: Counter[str] = Counter()
        self.shares: Counter[str] = Counter()
        self.amounts: dict[str, Counter[str]] = {}

    def change(self, result: Object, by: int) -> None:
        """by: 1 to add a result of an allocation, -1 to remove it."""
        name = result["device"]
        counts = self.shares if result.get("shareID") else self.whole
        counts[name] += by
        if not counts[name]:
            del counts[name]
        if result.get("shareID"):
            amounts = self.amounts.setdefault(name, Counter())
            for capacity, quantity in (result.get("consumedCapacity") or {}).items():
                amounts[capacity] += by * billionths(quantity)
            if name not in self.shares:
                del self.amounts[name]


NOTHING = PoolUse()


class DevicesInUse:
    """Claims are identified by their uid. Adding and removing a claim costs as much as it has devices, so preemption may remove
    the claims of possible victims, call `allocate`, and add them again.
    """

    def __init__(self) -> None:
        self._claims: dict[str, list[Object]] = {}
        self._pools: dict[PoolId, PoolUse] = {}

    def add(self, claim: Object) -> None:
        """Replaces what was known about the claim. A claim without `status.allocation` uses nothing, nor does admin access."""
        uid = claim["metadata"]["uid"]
        results = claim_devices(claim)
        if self._claims.get(uid, []) == results:
            return
        self.remove(uid)
        self._claims[uid] = results
        self._change(results, 1)

    def remove(self, uid: str) -> None:
        self._change(self._claims.pop(uid, ()), -1)

    def _change(self, results: Iterable[Object], by: int) -> None:
        for result in results:
            if not result.get("adminAccess"):
                id = result["driver"], result["pool"]
                pool = self._pools.setdefault(id, PoolUse())
                pool.change(result, by)
                if not pool.whole and not pool.shares:
                    del self._pools[id]

    def of_pool(self, id: PoolId) -> PoolUse:
        return self._pools.get(id, NOTHING)
