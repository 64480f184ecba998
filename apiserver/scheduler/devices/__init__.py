"""Allocates devices to claims (resource.k8s.io), with the decisions of kube-scheduler. Pure: it does no I/O and reads no clock.

    inventory.set_slice(slice)                    what exists: ResourceSlices, DeviceClasses, DeviceTaintRules (DeviceInventory)
    in_use.add(claim)                             what is taken: the devices of all claims with an allocation (DevicesInUse)
    needs = DeviceNeeds(claims, inventory)        once for each pod: the claims without an allocation, in the pod's order
    found = allocate(needs, node, inventory, in_use)      for each node: a DeviceChoice, or a Rejection
    found.allocations(new_uid)                    for the chosen node: the `status.allocation` of each claim
    explain(needs, node, inventory, in_use)       for people: what each request finds on a node

All claims of a pod are allocated together, or none. Objects are plain dicts and never modified.
"""

from __future__ import annotations

from apiserver.scheduler.devices.explain import explain
from apiserver.scheduler.devices.in_use import DevicesInUse
from apiserver.scheduler.devices.inventory import DeviceInventory
from apiserver.scheduler.devices.needs import AllocationError, DeviceNeeds, MissingClassError
from apiserver.scheduler.devices.results import DeviceChoice, Rejection
from apiserver.scheduler.devices.search import allocate
