"""Diagnostics for DRA: explains which devices each request of a pod finds on one node."""

from __future__ import annotations

from collections import Counter

from apiserver.scheduler.dra.device_errors import DeviceAllocationError
from apiserver.scheduler.dra.devices.in_use import DevicesInUse
from apiserver.scheduler.dra.devices.inventory import DeviceInventory
from apiserver.scheduler.dra.devices.pools import NodeLike, PoolDevice
from apiserver.scheduler.dra.devices.requests import DeviceRequest, PodDeviceRequests
from apiserver.scheduler.dra.devices.usage import PartialAllocation


def explain(needs: PodDeviceRequests, node: NodeLike, inventory: DeviceInventory, in_use: DevicesInUse) -> list[str]:
    """Describes invalid pools, how many devices each request could get on its own, and why the rest are excluded.

    For example "claim default/c, request gpu: 4 devices needed, 2 of 8 fit; 5 in use, 1 tainted".
    """
    pools = inventory.pools_for(node)
    lines = [f"pool {'/'.join(pool.id)}: {pool.problem}" for pool in pools if pool.problem]
    for request in [request for requests in needs.requests for request in requests]:
        usage = PartialAllocation(needs, pools, in_use)
        fitting: list[PoolDevice] = []
        obstacles: Counter[str] = Counter()
        for device in [device for pool in pools for device in pool.devices]:
            obstacle = _find_rejection_reason(usage, request, device)
            if obstacle:
                obstacles[obstacle] += 1
            else:
                fitting.append(device)
        needed = "all" if request.number is None else str(request.number)
        summary = f"{needed} devices needed, {len(fitting)} of {len(fitting) + sum(obstacles.values())} fit"
        reasons = ", ".join(f"{count} {obstacle}" for obstacle, count in obstacles.most_common())
        phrases = [summary, *([reasons] if reasons else ()), *_groups(needs, request, fitting)]
        lines.append(f"claim {needs.name_of(request)}, request {request.name}: {'; '.join(phrases)}")
    return lines


def _find_rejection_reason(usage: PartialAllocation, request: DeviceRequest, device: PoolDevice) -> str:
    """Returns the reason why the request cannot get the device, or ""."""
    _, reason, error = request.criteria.match(device)
    if reason or error:
        return reason or "for which a selector cannot be evaluated"
    try:
        obstacle = usage.take(request, device)
    except DeviceAllocationError:
        return "excluded by a constraint"
    if not obstacle:
        usage.undo_pick()
    return obstacle


def _groups(needs: PodDeviceRequests, request: DeviceRequest, devices: list[PoolDevice]) -> list[str]:
    """Describes, for each constraint, how many of the devices can be allocated together."""
    descriptions = []
    for constraint in [needs.constraints[number] for number in request.constraints] if devices else ():
        sizes = Counter(str(device.attribute(constraint.attribute)) for device in devices)
        if constraint.is_distinct:
            descriptions.append(f"{len(sizes)} different values of {constraint.attribute}")
        else:
            descriptions.append(f"at most {max(sizes.values())} with the same {constraint.attribute}")
    return descriptions
