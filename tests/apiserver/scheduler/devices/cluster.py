"""A cluster with devices, and functions that build its objects. Unless a test says otherwise, everything is on the node "a"."""

from __future__ import annotations

from itertools import count
from typing import Any, NamedTuple

from apiserver.scheduler.dra.device_errors import DeviceRejection
from apiserver.scheduler.dra.devices import DeviceChoice, DeviceInventory, DevicesInUse, PodDeviceRequests, allocate

Object = dict[str, Any]
DRIVER = "gpu.example.com"


class Node(NamedTuple):
    name: str
    labels: dict[str, str]


def device(name: str, attributes: dict[str, Any] | None = None, memory: str = "", **fields: Any) -> Object:
    """Builds a device with `attributes` such as {"model": "a100"}, and `memory` as its only capacity."""
    types = {str: "string", int: "int", bool: "bool"}
    typed = {name: {types[type(value)]: value} for name, value in (attributes or {}).items()}
    capacity = {"capacity": {"memory": {"value": memory}}} if memory else {}
    return {"name": name, "attributes": typed, **capacity, **fields}


def pool(*devices: Object | str, name: str = "a", node: str = "a", **fields: Any) -> Object:
    """Builds a ResourceSlice from devices or their names.

    `fields` belong to its spec or its `pool`. `node` is "" if a field selects the nodes.
    """
    about = {"name": name, "generation": 1, "resourceSliceCount": 1}
    about |= {field: fields.pop(field) for field in tuple(fields) if field in about}
    spec = {"driver": fields.pop("driver", DRIVER), "pool": about, **({"nodeName": node} if node else {}), **fields}
    if devices:
        spec["devices"] = [device(each) if isinstance(each, str) else each for each in devices]
    return {"metadata": {"name": f"{spec['driver']}-{name}"}, "spec": spec}


def selectors(*expressions: str) -> list[Object]:
    return [{"cel": {"expression": expression}} for expression in expressions]


def device_class(name: str, *expressions: str, **spec: Any) -> Object:
    return {"metadata": {"name": name}, "spec": {"selectors": selectors(*expressions), **spec}}


def request(name: str = "r", number: int = 1, *expressions: str, **fields: Any) -> Object:
    """Builds a request for `number` devices of the class "gpu", or for all if it is 0."""
    size = {"allocationMode": "ExactCount", "count": number} if number else {"allocationMode": "All"}
    exactly = {"deviceClassName": "gpu", "selectors": selectors(*expressions), **size, **fields}
    return {"name": name, "exactly": exactly}


def first_of(name: str, *alternatives: Object) -> Object:
    """Builds a firstAvailable request, whose alternatives are given as requests."""
    return {"name": name, "firstAvailable": [{"name": each["name"], **each["exactly"]} for each in alternatives]}


_numbers = count()


def claim(*requests: Object, **devices: Any) -> Object:
    number = next(_numbers)
    metadata = {"name": "c", "namespace": "default", "uid": f"uid-{number}"}
    return {"metadata": metadata, "spec": {"devices": {"requests": list(requests), **devices}}}


class Cluster:
    """A cluster of ResourceSlices and DeviceClasses. There is always a class "gpu" for the devices of DRIVER."""

    def __init__(self, *slices: Object, classes: tuple[Object, ...] = ()) -> None:
        self.inventory = DeviceInventory()
        self.in_use = DevicesInUse()
        for each in (device_class("gpu", f'device.driver == "{DRIVER}"'), *classes):
            self.inventory.set_class(each)
        for each in slices:
            self.inventory.set_slice(each)

    def find(self, *claims: Object, node: str = "a", **labels: str) -> DeviceChoice | DeviceRejection:
        return allocate(PodDeviceRequests(claims, self.inventory), Node(node, labels), self.inventory, self.in_use)

    def allocate(self, *claims: Object, node: str = "a", **labels: str) -> list[Object] | str:
        """Allocates the claims. Returns their allocations, or the reason why they do not fit."""
        found = self.find(*claims, node=node, **labels)
        if isinstance(found, DeviceRejection):
            return found.reason
        allocations = found.allocations(lambda: f"share-{next(_numbers)}")
        for each, allocation in zip(claims, allocations, strict=True):
            each["status"] = {"allocation": allocation}
            self.in_use.add(each)
        return allocations

    def names(self, *claims: Object, node: str = "a", **labels: str) -> list[str] | str:
        """Like `allocate`, but returns only the names of the devices."""
        found = self.allocate(*claims, node=node, **labels)
        if isinstance(found, str):
            return found
        return [result["device"] for allocation in found for result in allocation["devices"]["results"]]
