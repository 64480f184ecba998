"""The assume cache for DRA: the cluster's devices and ResourceClaims, shared by the plugins of all profiles.

An allocation counts as soon as it is decided, as a pod does in cache.py:

             assume                 confirm                watch event
    free ─────────────▶ in flight ───────────▶ written ───────────────────────▶ observed
     ▲                      │ forget
     └──────────────────────┘

Upstream: pkg/scheduler/framework/plugins/dynamicresources/dra_manager.go.
"""

from __future__ import annotations

from functools import cached_property
from typing import TYPE_CHECKING

from apiserver.client import Informer, InformerFactory, key_of
from apiserver.features import is_enabled
from apiserver.objects import api
from apiserver.objects.semantics.devices import taint_rule_resource
from apiserver.objects.semantics.resource_claims import EXTENDED_RESOURCE_CLAIM
from apiserver.objects.semantics.resources import CLASS_RESOURCES
from apiserver.scheduler.cache.node_info import NodeInfo
from apiserver.scheduler.cache.pod_info import PodInfo

if TYPE_CHECKING:
    from apiserver.scheduler.dra.devices import DeviceInventory, DevicesInUse


def allocation_of(claim: api.ResourceClaim) -> api.AllocationResult | None:
    return (claim.get("status") or {}).get("allocation")


def _version(claim: api.ResourceClaim) -> int:
    return int(claim["metadata"].get("resourceVersion") or 0)


def _without_devices(uid: str) -> api.ResourceClaim:
    """Returns a placeholder claim without an allocation."""
    return {"metadata": {"uid": uid}}


def _rank(device_class: api.DeviceClass) -> tuple[str, list[int]]:
    """Ranks DeviceClasses that name the same extended resource. The newest wins, then the first by name."""
    metadata = device_class["metadata"]
    return metadata.get("creationTimestamp") or "", [-ord(letter) for letter in metadata["name"]]


class DeviceClaims:
    """Tracks devices and ResourceClaims, including allocations that are not written yet.

    Attributes:
        resources: The DeviceClass that provides each extended resource.
        revision: Increments on changes that may affect every node. Changes that affect individual nodes are reported
            by `stale_nodes`.
    """

    # `add_event_handlers` sets the informers.
    _claims: Informer[api.ResourceClaim]
    _classes: Informer[api.DeviceClass]
    _nodes: Informer[api.Node]

    def __init__(self) -> None:
        self.resources: dict[str, str] = {}
        self.revision = 0
        self._has_handlers = False
        self._in_flight: dict[str, api.ResourceClaim] = {}  # by UID
        self._written: dict[str, api.ResourceClaim] = {}  # by UID
        self._used: dict[str, api.DeviceAllocationResult] = {}  # the devices of each allocation, by claim UID
        self._stale: dict[str, None] = {}

    @cached_property
    def inventory(self) -> DeviceInventory:
        """The existing devices, for the allocator in devices/."""
        from apiserver.scheduler.dra.devices import DeviceInventory  # noqa: PLC0415 - DRA is an extra

        return DeviceInventory()

    @cached_property
    def in_use(self) -> DevicesInUse:
        """The allocated devices, for the allocator."""
        from apiserver.scheduler.dra.devices import DevicesInUse  # noqa: PLC0415 - DRA is an extra

        return DevicesInUse()

    def add_event_handlers(self, informers: InformerFactory) -> None:
        """Registers handlers with these informers. It is idempotent."""
        if self._has_handlers:
            return
        self._has_handlers = True
        self._claims = informers.informer(api.RESOURCE_CLAIMS)
        slices = informers.informer(api.RESOURCE_SLICES)
        self._classes = informers.informer(api.DEVICE_CLASSES)
        self._nodes = informers.informer(api.NODES)
        slices.add_handler(on_change=self._set_slice, on_delete=self._remove_slice)
        self._classes.add_handler(on_change=self._set_class, on_delete=self._remove_class)
        if is_enabled("DRADeviceTaintRules"):
            rules: Informer[api.DeviceTaintRule] = informers.informer(taint_rule_resource())
            rules.add_handler(on_change=self._set_rule, on_delete=self._remove_rule)
        self._claims.add_handler(on_change=self._set_claim, on_delete=self._remove_claim)

    # ---- queries ----

    def find(self, key: str) -> api.ResourceClaim | None:
        """Returns the latest known version of the claim "namespace/name", without in-flight allocations."""
        claim = self._claims.store.find(key)
        return claim if claim is None else self._written.get(claim["metadata"]["uid"], claim)

    def find_node(self, name: str) -> NodeInfo | None:
        """Returns the node without its pods, or None if it does not exist."""
        node = self._nodes.get(name)
        return None if node is None else NodeInfo(node)

    def find_extended_claim(self, pod: PodInfo) -> api.ResourceClaim | None:
        """Returns the extended resource claim that was created for this pod, or None."""
        for claim in self._claims.owned_by(pod.key.uid):
            if (claim["metadata"].get("annotations") or {}).get(EXTENDED_RESOURCE_CLAIM) == "true":
                return claim
        return None

    def is_in_flight(self, claim: api.ResourceClaim) -> bool:
        """Returns whether an allocation of the claim is decided but not written yet."""
        return claim["metadata"]["uid"] in self._in_flight

    def stale_nodes(self) -> list[str]:
        """Returns the nodes whose free devices have changed since the last call."""
        names, self._stale = list(self._stale), {}
        return names

    # ---- allocations of this scheduler ----

    def assume(self, claim: api.ResourceClaim) -> None:
        """Marks the devices in a claim's allocation as in use, before the allocation is written."""
        self._in_flight[claim["metadata"]["uid"]] = claim
        self._use(claim)

    def confirm(self, uid: str, written: api.ResourceClaim) -> None:
        """Confirms the claim that was assumed under `uid`.

        `written` is the server's response, in which a newly created claim has another UID.
        """
        self._in_flight.pop(uid, None)
        is_new, current = uid != written["metadata"]["uid"], self.find(key_of(written))
        if is_new:
            self._use(_without_devices(uid))
        if is_new if current is None else _version(current) < _version(written):
            self._written[written["metadata"]["uid"]] = current = written
        self._use(current or _without_devices(uid))

    def forget(self, uid: str) -> None:
        """Releases the devices of a claim that was assumed, if its allocation is not written."""
        claim = self._in_flight.pop(uid, None)
        if claim is not None:
            current = self.find(key_of(claim))
            self._use(current if current is not None and current["metadata"]["uid"] == uid else _without_devices(uid))

    # ---- informer events ----

    def _set_claim(self, claim: api.ResourceClaim) -> None:
        uid = claim["metadata"]["uid"]
        written = self._written.get(uid)
        if written is not None and _version(claim) < _version(written):
            return
        self._written.pop(uid, None)
        if allocation_of(claim):
            self._in_flight.pop(uid, None)  # written, by this scheduler or by another one
        if uid not in self._in_flight:
            self._use(claim)

    def _remove_claim(self, claim: api.ResourceClaim) -> None:
        uid = claim["metadata"]["uid"]
        self._written.pop(uid, None)
        if uid not in self._in_flight:
            self._use(_without_devices(uid))

    def _use(self, claim: api.ResourceClaim) -> None:
        uid, devices = claim["metadata"]["uid"], (allocation_of(claim) or {}).get("devices")
        before = self._used.pop(uid, None)
        if devices:
            self._used[uid] = devices
            self.in_use.add(claim)
        else:
            self.in_use.remove(uid)
        if devices != before:
            self._invalidate(before or {})
            self._invalidate(devices or {})

    def _invalidate(self, devices: api.DeviceAllocationResult) -> None:
        """Invalidates the nodes that may reach the pools of these devices."""
        for driver, pool in {(result["driver"], result["pool"]): None for result in devices.get("results") or ()}:
            self._invalidate_pool(driver, pool)

    def _invalidate_pool(self, driver: str, pool: str) -> None:
        names = self.inventory.nodes_of((driver, pool))
        if names is None:
            self.revision += 1
        self._stale.update(dict.fromkeys(names or ()))

    def _set_slice(self, slice: api.ResourceSlice) -> None:
        self.inventory.set_slice(slice)
        self._invalidate_pool(slice["spec"]["driver"], slice["spec"]["pool"]["name"])

    def _remove_slice(self, slice: api.ResourceSlice) -> None:
        self._invalidate_pool(slice["spec"]["driver"], slice["spec"]["pool"]["name"])
        self.inventory.remove_slice(slice["metadata"]["name"])

    def _set_class(self, device_class: api.DeviceClass) -> None:
        self.inventory.set_class(device_class)
        self._map_resources()

    def _remove_class(self, device_class: api.DeviceClass) -> None:
        self.inventory.remove_class(device_class["metadata"]["name"])
        self._map_resources()

    def _map_resources(self) -> None:
        self.revision += 1
        self.resources = {}
        if not is_enabled("DRAExtendedResource"):
            return
        for device_class in sorted(self._classes.list(), key=_rank):
            name = device_class["metadata"]["name"]
            self.resources[CLASS_RESOURCES + name] = name
            provided = (device_class.get("spec") or {}).get("extendedResourceName")
            if provided:
                self.resources[provided] = name

    def _set_rule(self, rule: api.DeviceTaintRule) -> None:
        self.inventory.set_rule(rule)
        self.revision += 1

    def _remove_rule(self, rule: api.DeviceTaintRule) -> None:
        self.inventory.remove_rule(rule["metadata"]["name"])
        self.revision += 1
