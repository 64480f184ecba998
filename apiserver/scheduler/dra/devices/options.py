"""The candidate devices of each request on a node, pruned before the backtracking search.

Upstream: the request setup of the allocator in k8s.io/dynamic-resource-allocation/structured.
"""

from __future__ import annotations

from collections import Counter
from typing import NamedTuple

from apiserver.scheduler.dra.device_errors import DeviceAllocationError
from apiserver.scheduler.dra.devices.in_use import DevicesInUse
from apiserver.scheduler.dra.devices.pools import DeviceId, Pool, PoolDevice
from apiserver.scheduler.dra.devices.requests import DeviceRequest, PodDeviceRequests

MAX_DEVICES = 32
"""The maximum number of devices in the allocation of one claim (AllocationResultsMaxSize)."""


class Option(NamedTuple):
    """A request or subrequest, its candidate devices, and how many of them it needs (`size`)."""

    request: DeviceRequest
    devices: list[PoolDevice]
    size: int


class Options:
    """The candidate devices of all requests on one node.

    Attributes:
        of_requests: The options of each request.
        min_sizes: The smallest size among the options of each request.
        has_errors: Whether trying one of the devices raises an error, because a selector fails for it or a constraint excludes it
            from "All". Other devices may be chosen first.
        has_enough_devices: False if the search can find neither a solution nor an error.
    """

    def __init__(self, needs: PodDeviceRequests, pools: list[Pool], in_use: DevicesInUse) -> None:
        self.of_requests: list[list[Option]] = []
        self.min_sizes: list[int] = []
        self.has_errors = False
        self.has_enough_devices = True
        self._needs = needs
        self._pools = pools
        self._in_use = in_use
        wanted: Counter[object] = Counter()
        totals: Counter[int] = Counter()
        for requests in needs.requests:
            options = [self._option(request) for request in requests]
            self.of_requests.append(options)
            self.min_sizes.append(min(option.size for option in options))
            self._check_limit(requests[0], totals)
            self.has_enough_devices &= any(0 < size <= len(devices) for _, devices, size in options)
            request, devices, size = options[0]
            if len(options) == 1 and not request.is_admin:
                wanted[request.criteria] += size
                if wanted[request.criteria] > len(devices) and not any(device.is_shared for device in devices):
                    self.has_enough_devices = False
        if self.has_errors:
            self.has_enough_devices = True
        for number in range(len(needs.constraints)) if self.has_enough_devices and not self.has_errors else ():
            self._apply_constraint(number)

    def _apply_constraint(self, number: int) -> None:
        """Prunes devices whose value of the constraint's attribute is shared by too few other devices."""
        constraint, total = self._needs.constraints[number], 0
        groups: dict[str, dict[DeviceId, None]] = {}
        affected = [
            options for options in self.of_requests if len(options) == 1 and number in options[0].request.constraints
        ]
        for [(_, devices, size)] in affected:
            if total and any(device.is_shared for device in devices):
                return
            total += size
            for device in devices:
                groups.setdefault(str(device.attribute(constraint.attribute)), {})[device.id] = None
        groups.pop("None", None)
        if constraint.is_distinct:
            self.has_enough_devices &= total <= len(groups)
            return
        for options in affected:
            request, devices, size = options[0]
            devices = [
                device
                for device in devices
                if len(groups.get(str(device.attribute(constraint.attribute)), ())) >= total
            ]
            options[0] = Option(request, devices, size)
            self.has_enough_devices &= size <= len(devices)

    def _check_limit(self, request: DeviceRequest, totals: Counter[int]) -> None:
        """Enforces MAX_DEVICES. `totals` has the minimum number of devices of the earlier requests, by claim."""
        min_size, total = self.min_sizes[-1], totals[request.claim]
        if min_size > MAX_DEVICES - total:
            raise DeviceAllocationError(
                f"claim {self._needs.name_of(request)}, request {request.name.partition('/')[0]}: adding {min_size} devices "
                f"exceeds the claim limit of {MAX_DEVICES}, with {total} already accounted for"
            )
        totals[request.claim] += min_size

    def _option(self, request: DeviceRequest) -> Option:
        if request.number is None:
            devices = self._all_devices(request)
            self.has_errors |= bool(request.constraints)
            return Option(request, devices, len(devices))
        return Option(request, self._free_devices(request), request.number)

    def _free_devices(self, request: DeviceRequest) -> list[PoolDevice]:
        free: list[PoolDevice] = []
        for pool in self._pools:
            devices, has_errors = request.criteria.matching_devices(pool)
            self.has_errors |= has_errors
            taken = self._in_use.pool_use(pool.id).whole
            if taken and not request.is_admin:
                devices = [device for device in devices if device.id[2] not in taken]
            free = free + devices if free else devices
        return free

    def _all_devices(self, request: DeviceRequest) -> list[PoolDevice]:
        """Returns the devices for allocation mode All, which fails while a pool is incomplete or invalid."""
        devices = []
        for pool in self._pools:
            if pool.problem or pool.is_incomplete:
                problem = "being updated" if pool.is_incomplete else "invalid"
                raise DeviceAllocationError(
                    f"claim {self._needs.name_of(request)}, request {request.short_name}: asks for all devices, but resource "
                    f"pool {'/'.join(pool.id)} is currently {problem}"
                )
            devices += [device for device in pool.devices if self._needs.consumption(request, device) is not None]
        return devices
