"""The DRA allocator: allocates devices to ResourceClaims as kube-scheduler does. It does no I/O and reads no clock.

    inventory.set_slice(slice)                           the inventory: ResourceSlices, DeviceClasses, DeviceTaintRules
    in_use.add(claim)                                    the usage: the devices of all allocated claims
    requests = PodDeviceRequests(claims, inventory)      once per pod: its unallocated claims, in the pod's order
    choice = allocate(requests, node, inventory, in_use) per node: a DeviceChoice, or a DeviceRejection
    choice.allocations(new_uid)                          for the chosen node: the `status.allocation` of each claim
    explain(requests, node, inventory, in_use)           diagnostics: the devices available to each request

All claims of a pod are allocated together, or none. Objects are plain dicts and never modified.

Upstream: k8s.io/dynamic-resource-allocation/structured.
"""

from apiserver.scheduler.dra.devices.explain import explain
from apiserver.scheduler.dra.devices.in_use import DevicesInUse
from apiserver.scheduler.dra.devices.inventory import DeviceInventory
from apiserver.scheduler.dra.devices.requests import PodDeviceRequests
from apiserver.scheduler.dra.devices.results import DeviceChoice
from apiserver.scheduler.dra.devices.search import allocate
