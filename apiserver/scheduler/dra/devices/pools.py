"""Assembles ResourceSlices into resource pools, and validates them.

A driver publishes a pool in one or more slices of the same generation. While the driver replaces them, slices of an older
generation are ignored. Devices are allocated only from pools that are complete and valid.

Upstream: k8s.io/dynamic-resource-allocation/structured/internal/stable/pools_stable.go.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any, Protocol

from apiserver.features import is_enabled
from apiserver.objects import api
from apiserver.objects.semantics.devices import device_taints
from apiserver.objects.semantics.nodes import HARD_EFFECTS, selector_matches
from apiserver.scheduler.dra.devices.capacity import nano_value

PoolId = tuple[str, str]
"""The names of the driver and the pool."""
DeviceId = tuple[str, str, str]
"""The names of the driver, the pool and the device."""
CounterName = tuple[str, str]
"""The names of a counter set and of a counter in it."""


class NodeLike(Protocol):
    """The subset of the scheduler's NodeInfo that the allocator needs."""

    @property
    def name(self) -> str: ...

    @property
    def labels(self) -> dict[str, str]: ...


class PoolDevice:
    """A device of a ResourceSlice.

    Attributes:
        body: Its entry in `spec.devices`.
        is_shared: Whether several claims may use it at once.
        consumes: How much of each shared counter it uses, in billionths.
        taints: The taints that prevent its allocation.
        matches: Cached match results, by criteria (criteria.py).
    """

    __slots__ = ("id", "body", "slice", "is_shared", "consumes", "taints", "matches")

    def __init__(self, id: DeviceId, body: api.Device, slice: api.ResourceSlice) -> None:
        self.id = id
        self.body = body
        self.slice = slice
        self.is_shared = bool(body.get("allowMultipleAllocations"))
        self.consumes: list[tuple[CounterName, int]] = [
            ((used["counterSet"], name), nano_value(counter["value"]))
            for used in body.get("consumesCounters") or ()
            for name, counter in (used.get("counters") or {}).items()
        ]
        self.taints: list[api.DeviceTaint] = []
        self.matches: dict[Any, Any] = {}

    def attribute(self, name: str) -> api.DeviceAttribute | None:
        """Returns the attribute with a qualified name, such as {"string": "a100"}, or None.

        A slice may omit the driver's own domain from the name.
        """
        attributes = self.body.get("attributes") or {}
        domain, _, short_name = name.partition("/")
        value = attributes.get(name)
        return attributes.get(short_name) if value is None and domain == self.id[0] else value


class Slice:
    __slots__ = ("name", "body", "spec", "pool", "generation", "node_name", "devices", "has_conditions")

    def __init__(self, body: api.ResourceSlice, rules: Iterable[api.DeviceTaintRule]) -> None:
        spec = body["spec"]
        self.name: str = body["metadata"]["name"]
        self.body, self.spec = body, spec
        self.pool: PoolId = (spec["driver"], spec["pool"]["name"])
        self.generation: int = spec["pool"].get("generation", 0)
        self.node_name: str = spec.get("nodeName") or ""
        self.devices = [PoolDevice((*self.pool, device["name"]), device, body) for device in spec.get("devices") or ()]
        self.has_conditions = any(device.body.get("bindingConditions") for device in self.devices)
        self.set_rules(rules)

    def set_rules(self, rules: Iterable[api.DeviceTaintRule]) -> bool:
        """Applies DeviceTaintRules. Returns whether taints have changed."""
        has_changed = False
        for device in self.devices:
            taints = [
                taint for taint in device_taints(self.body, device.body, rules) if taint.get("effect") in HARD_EFFECTS
            ]
            has_changed |= taints != device.taints
            device.taints = taints
        return has_changed

    def devices_for(self, node: NodeLike) -> list[PoolDevice]:
        """Returns the devices accessible from the node."""
        if self.spec.get("perDeviceNodeSelection"):
            return [device for device in self.devices if _selects(device.body, node)]
        return self.devices if _selects(self.spec, node) else []

    def is_for(self, node: NodeLike) -> bool:
        """Returns whether the slice applies to the node. A slice without devices may contain counters."""
        if self.spec.get("perDeviceNodeSelection"):
            return bool(self.devices_for(node))
        return _selects(self.spec, node)


def _selects(spec: api.ResourceSliceSpec | api.Device, node: NodeLike) -> bool:
    """Returns whether a slice's spec or a device selects the node, by nodeName, allNodes or nodeSelector."""
    if spec.get("nodeName"):
        return spec["nodeName"] == node.name
    if spec.get("allNodes"):
        return True
    return bool(spec.get("nodeSelector")) and selector_matches(spec["nodeSelector"], node.name, node.labels)


class Pool:
    """A resource pool, as one node sees it.

    Attributes:
        problem: Why nothing can be allocated from it, or "".
        counters: The shared counters, in billionths.
        users: The devices that consume counters, by name, including those on other nodes.
        matching: The cached matching devices, by criteria (criteria.py).
    """

    __slots__ = ("id", "devices", "problem", "is_incomplete", "has_conditions", "counters", "users", "matching")

    def __init__(self, id: PoolId, devices: list[PoolDevice] | None = None, problem: str = "") -> None:
        self.id = id
        self.devices = devices or []
        self.problem = problem
        self.is_incomplete = False
        self.has_conditions = False
        self.counters: dict[CounterName, int] = {}
        self.users: dict[str, list[PoolDevice]] = {}
        self.matching: dict[Any, Any] = {}


def build_pool(reachable: Sequence[Slice], all_slices: Sequence[Slice], node: NodeLike) -> Pool | None:
    """Builds a pool as one node sees it, from the slices that the node reaches and from all slices of the pool.

    Returns None if the reachable slices are outdated.
    """
    generation = max(resource_slice.generation for resource_slice in reachable)
    reachable = [resource_slice for resource_slice in reachable if resource_slice.generation == generation]
    size = reachable[0].spec["pool"].get("resourceSliceCount", 1)
    if len(reachable) == size:
        all_slices = reachable
    elif any(resource_slice.generation > generation for resource_slice in all_slices):
        return None
    else:
        all_slices = [resource_slice for resource_slice in all_slices if resource_slice.generation == generation]
    id = reachable[0].pool
    is_incomplete = len(all_slices) != size
    if is_incomplete and is_enabled("IncompletePoolsIgnored"):
        pool = Pool(id, problem="some of its slices are missing")
        pool.is_incomplete = True
        return pool
    problem = _find_duplicate(reachable) or _find_invalid_counter(all_slices)
    if problem:
        return Pool(id, problem=problem)
    pool = Pool(
        id,
        [
            device
            for resource_slice in reachable
            if not _has_counters(resource_slice)
            for device in resource_slice.devices_for(node)
        ],
    )
    pool.is_incomplete = is_incomplete
    pool.has_conditions = any(resource_slice.has_conditions for resource_slice in reachable)
    pool.counters = _counters(all_slices)
    for resource_slice in all_slices:
        for device in resource_slice.devices:
            if device.consumes:
                pool.users.setdefault(device.id[2], []).append(device)
    return pool


def _has_counters(slice: Slice) -> bool:
    return bool(slice.spec.get("sharedCounters"))


def _counters(slices: Iterable[Slice]) -> dict[CounterName, int]:
    return {
        (counter_set["name"], name): nano_value(counter["value"])
        for resource_slice in slices
        for counter_set in resource_slice.spec.get("sharedCounters") or ()
        for name, counter in (counter_set.get("counters") or {}).items()
    }


def _find_duplicate(slices: Iterable[Slice]) -> str:
    names: dict[str, None] = {}
    for resource_slice in slices:
        for device in resource_slice.devices if not _has_counters(resource_slice) else ():
            if device.id[2] in names:
                return f"duplicate device name {device.id[2]}"
            names[device.id[2]] = None
    return ""


def _find_invalid_counter(slices: Sequence[Slice]) -> str:
    sets: dict[str, dict[str, api.Counter]] = {}
    for resource_slice in slices:
        for counter_set in resource_slice.spec.get("sharedCounters") or ():
            if counter_set["name"] in sets:
                return f"duplicate counter set name {counter_set['name']}"
            sets[counter_set["name"]] = counter_set.get("counters") or {}
    for resource_slice in slices:
        for device in resource_slice.devices if not _has_counters(resource_slice) else ():
            for used in device.body.get("consumesCounters") or ():
                if used["counterSet"] not in sets:
                    return f"counter set {used['counterSet']} not found"
                for name in used.get("counters") or ():
                    if name not in sets[used["counterSet"]]:
                        return f"counter {name} not found in counter set {used['counterSet']}"
    return ""
