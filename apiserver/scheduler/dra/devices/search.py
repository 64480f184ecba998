"""The backtracking search that allocates devices to all of a pod's ResourceClaims on one node.

Requests are processed in order, alternatives in the order of preference, and devices in the order of the inventory. The first
solution is taken. If a later request finds nothing, the search backtracks. The devices of one request are
always taken in the inventory's order, since another order would give the same allocation.

Upstream: k8s.io/dynamic-resource-allocation/structured/allocator.go.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterator
from typing import NamedTuple

from apiserver.scheduler.dra.device_errors import DeviceAllocationError, DeviceRejection
from apiserver.scheduler.dra.devices.in_use import DevicesInUse
from apiserver.scheduler.dra.devices.inventory import DeviceInventory
from apiserver.scheduler.dra.devices.options import MAX_DEVICES, Option, Options
from apiserver.scheduler.dra.devices.pools import NodeLike
from apiserver.scheduler.dra.devices.requests import PodDeviceRequests
from apiserver.scheduler.dra.devices.results import DeviceChoice
from apiserver.scheduler.dra.devices.usage import PartialAllocation

NO_DEVICES = DeviceRejection("cannot allocate all claims")
INVALID_POOLS = DeviceRejection("invalid resource pools were encountered")

MAX_STEPS = 20_000
"""The maximum number of device picks per node. kube-scheduler times out after 10 seconds instead.

A count gives the same result on every host. A pod that needs more is not placed on that node, even if it would fit.
"""


class TooManyStepsError(Exception):
    """The search exceeded MAX_STEPS."""


class SearchStep(NamedTuple):
    """The remaining work after a choice: `missing` devices for the request at `position`, from `devices[start:]`."""

    position: int
    option: Option
    missing: int
    start: int


class Search:
    """Fills `usage` with devices from `options`."""

    def __init__(self, options: Options, usage: PartialAllocation) -> None:
        self._options = options
        self._usage = usage
        self._steps = 0

    def run(self) -> bool:
        """Returns whether there are devices for all requests. Raises DeviceAllocationError or TooManyStepsError."""
        requests = self._options.of_requests
        # These partial allocations are known dead ends, in any order of the same devices.
        dead_ends: set[Hashable] = set()
        levels = [(0, self._choose_option(0))] if requests else []
        while levels:
            position, choices = levels[-1]
            step = next(choices, None)
            if step is None:
                levels.pop()
                if levels and levels[-1][0] != position:
                    dead_ends.add((position, self._usage.state()))
            elif step.missing:
                levels.append((position, self._choose_device(step)))
            elif position + 1 == len(requests):
                return True
            elif not dead_ends or (position + 1, self._usage.state()) not in dead_ends:
                levels.append((position + 1, self._choose_option(position + 1)))
        return not requests

    # Each level is a generator. It yields the remaining work after a choice, and undoes the choice when it is resumed.

    def _choose_option(self, position: int) -> Iterator[SearchStep]:
        options, min_sizes = self._options.of_requests, self._options.min_sizes
        claim = options[position][0].request.claim
        reserved = sum(1 for pick in self._usage.picks if pick.request.claim == claim)
        reserved += sum(
            min_sizes[later]
            for later in range(position + 1, len(min_sizes))
            if options[later][0].request.claim == claim
        )
        for option in options[position]:
            if 0 < option.size <= MAX_DEVICES - reserved:
                yield SearchStep(position, option, option.size, 0)

    def _choose_device(self, step: SearchStep) -> Iterator[SearchStep]:
        position, option, missing, start = step
        request, devices, _ = option
        end = len(devices) if self._options.has_errors else len(devices) - missing + 1
        for index in range(start, start + 1 if request.number is None else end):
            self._steps += 1
            if self._steps > MAX_STEPS:
                raise TooManyStepsError
            if not self._usage.take(request, devices[index]):
                yield SearchStep(position, option, missing - 1, index + 1)
                self._usage.undo_pick()


def allocate(
    needs: PodDeviceRequests, node: NodeLike, inventory: DeviceInventory, in_use: DevicesInUse
) -> DeviceChoice | DeviceRejection:
    """Allocates the devices on one node. Raises DeviceAllocationError if a claim, DeviceClass or pool is invalid.

    The result depends only on the arguments: the node's name and labels, and the pools that it reaches (see
    `DeviceInventory.nodes_of`).
    """
    pools = inventory.pools_for(node)
    options = Options(needs, pools, in_use)
    if options.has_enough_devices:
        usage = PartialAllocation(needs, pools, in_use)
        try:
            if Search(options, usage).run():
                return DeviceChoice(needs, usage.picks, node.name)
        except TooManyStepsError:
            problem = f"timed out trying to allocate devices: no result after {MAX_STEPS} steps"
            raise DeviceAllocationError(f"node {node.name}: {problem}") from None
    return INVALID_POOLS if any(pool.problem and not pool.is_incomplete for pool in pools) else NO_DEVICES
