"""The partial allocation of a search: the devices, capacity and counters that are picked so far.

Upstream: the state of the allocator in k8s.io/dynamic-resource-allocation/structured.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable
from typing import NamedTuple

from apiserver.objects import api
from apiserver.scheduler.dra.device_errors import DeviceAllocationError
from apiserver.scheduler.dra.devices.capacity import nano_value
from apiserver.scheduler.dra.devices.in_use import DevicesInUse
from apiserver.scheduler.dra.devices.pools import CounterName, DeviceId, Pool, PoolDevice, PoolId
from apiserver.scheduler.dra.devices.requests import DeviceRequest, PodDeviceRequests

IN_USE, TAINTED, NO_COUNTERS, NO_CAPACITY = "in use", "tainted", "without free counters", "without free capacity"
"""The reasons why a matching device cannot be picked, other than constraints."""


class Pick(NamedTuple):
    """A picked device, the capacity consumed if it is shared, and whether this pick is charged for its counters."""

    request: DeviceRequest
    device: PoolDevice
    consumed: dict[str, str]
    uses_counters: bool


class PartialAllocation:
    """The devices that are picked so far (`picks`), in the order of the requests."""

    def __init__(self, needs: PodDeviceRequests, pools: list[Pool], in_use: DevicesInUse) -> None:
        self.picks: list[Pick] = []
        self._needs = needs
        self._pools = pools
        self._in_use = in_use
        # For each device: the claims that hold it whole, or its number of shares and the capacity that they consume.
        self._holders: dict[DeviceId, list[int]] = {}
        self._shares: Counter[DeviceId] = Counter()
        self._amounts: dict[DeviceId, Counter[str]] = {}
        # The attribute values of the picked devices, for each constraint.
        self._values: list[list[api.DeviceAttribute]] = [[] for _ in needs.constraints]
        # The remaining shared counters of each pool.
        self._counters: dict[PoolId, Counter[CounterName]] = {}

    def take(self, request: DeviceRequest, device: PoolDevice) -> str:
        """Picks a device that matches the request. Returns "", or the reason why the device cannot be picked.

        Raises DeviceAllocationError.
        """
        holders = self._holders.get(device.id)
        if holders and (not request.is_admin or request.claim in holders):
            return IN_USE
        consumed = self._needs.consumption(request, device) or {}
        use, name = self._in_use.pool_use(device.id[:2]), device.id[2]
        if name in use.whole and not request.is_admin:
            return IN_USE
        if device.taints and not request.criteria.tolerates(device):
            return TAINTED
        is_first = not device.is_shared or not (name in use.shares or self._shares[device.id])
        if device.consumes and is_first and not self._has_counters(device):
            return NO_COUNTERS
        for number in request.constraints:
            if not self._accepts(number, device):
                return self._reject(request, device, number)
        if not self._has_capacity(device, consumed, use.amounts.get(name)):
            return NO_CAPACITY
        pick = Pick(request, device, consumed if device.is_shared else {}, bool(device.consumes) and is_first)
        self.picks.append(pick)
        self._count(pick, 1)
        return ""

    def undo_pick(self) -> None:
        """Removes the last pick."""
        self._count(self.picks.pop(), -1)

    def state(self) -> Hashable:
        """Returns a hashable key of everything that later choices depend on."""
        picks = Counter(
            (id(device), request.claim, request.constraints, request.criteria if device.is_shared else None)
            for request, device, _, _ in self.picks
        )
        return frozenset(picks.items())

    def _count(self, pick: Pick, delta: int) -> None:
        """Adds (`delta` is 1) or removes (-1) a pick."""
        device = pick.device
        if device.is_shared:
            self._shares[device.id] += delta
            amounts = self._amounts.setdefault(device.id, Counter())
            for name, amount in pick.consumed.items():
                amounts[name] += delta * nano_value(amount)
        elif delta > 0:
            self._holders.setdefault(device.id, []).append(pick.request.claim)
        else:
            self._holders[device.id].pop()
        for counter, used in device.consumes if pick.uses_counters else ():
            self._counters[device.id[:2]][counter] -= delta * used
        for number in pick.request.constraints:
            if delta > 0:
                self._values[number].append(device.attribute(self._needs.constraints[number].attribute) or {})
            else:
                self._values[number].pop()

    def _accepts(self, number: int, device: PoolDevice) -> bool:
        constraint, values = self._needs.constraints[number], self._values[number]
        value = device.attribute(constraint.attribute)
        if value is None or not values:
            return value is not None
        return value not in values if constraint.is_distinct else value == values[0]

    def _reject(self, request: DeviceRequest, device: PoolDevice, number: int) -> str:
        if request.number is None:
            raise DeviceAllocationError(
                f"claim {self._needs.name_of(request)}, request {request.short_name}: cannot add device "
                f"{'/'.join(device.id)} because a claim constraint would not be satisfied"
            )
        return f"excluded by the constraint for {self._needs.constraints[number].attribute}"

    def _has_capacity(self, device: PoolDevice, consumed: dict[str, str], used: Counter[str] | None) -> bool:
        chosen = self._amounts.get(device.id)
        if not used and not chosen:
            return True
        used, chosen = used or Counter(), chosen or Counter()
        capacity = device.body.get("capacity") or {}
        return all(
            used[name] + chosen[name] + nano_value(amount) <= nano_value(capacity[name]["value"])
            for name, amount in consumed.items()
        )

    def _has_counters(self, device: PoolDevice) -> bool:
        id = device.id[:2]
        if id not in self._counters:
            self._counters[id] = _free_counters(next(pool for pool in self._pools if pool.id == id), self._in_use)
        free = self._counters[id]
        return min(free.values()) >= 0 and all(amount <= free[name] for name, amount in device.consumes)


def _free_counters(pool: Pool, in_use: DevicesInUse) -> Counter[CounterName]:
    """Returns a pool's counters minus their allocated use. They can be negative if the driver changed the slices."""
    free = Counter(pool.counters)
    use = in_use.pool_use(pool.id)
    for name in {**use.whole, **use.shares}:
        for device in pool.users.get(name, ()):
            for counter, amount in device.consumes:
                free[counter] -= amount
    return free
