"""The DRA devices of simulated nodes: loaded from presets or manifests, with the faults that tests inject.

The user selects a preset (device_presets.py), or supplies the objects in a file:

    DeviceClass    created unchanged
    ResourceSlice  every node gets one, or only the node that spec.nodeName names. The driver sets its name, owner and pool.
                   A slice with `allNodes`, `nodeSelector` or `perDeviceNodeSelection` belongs to the first node
    Node           labels and status.capacity of every node, or only of the node that metadata.name names

The file can also come from a real cluster: `kubectl get nodes,deviceclasses,resourceslices -o yaml`. Then node-0 is a copy
of its first node, and so on.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple, cast

from apiserver.client import AnyObject, ManifestError, Model, Objects, is_model, load_manifests
from apiserver.nodes.simulated.devices.device_presets import PRESETS, RESOURCE_V1
from apiserver.objects import api

KINDS = {"DeviceClass": RESOURCE_V1, "ResourceSlice": RESOURCE_V1, "Node": "v1"}
"""The supported kinds, with their apiVersion."""
SHARED: Final = ("allNodes", "nodeSelector", "perDeviceNodeSelection")
"""The fields that mark a ResourceSlice as not local to one node."""
Devices = str | Path | Mapping[str, Any] | Model | Sequence[Any]
"""A preset name, a file, a YAML string, an object, or a sequence of these."""
HOSTNAME = "kubernetes.io/hostname"
"""The hostname label, which is never copied: each node keeps its own."""
MAX_NAMED = 20
"""The maximum number of devices that an error message lists.

It is enough to show how they are named; a node may have hundreds.
"""
_SIMULATED = re.compile(r"node-\d+")


class DeviceSource:
    """The devices that a user has configured. Raises ManifestError for an unknown preset or an unsupported kind."""

    def __init__(self, devices: Devices = ()) -> None:
        self._presets = []
        self._objects: Objects = []
        self._first = ""
        is_one = isinstance(devices, str | Path | Mapping) or is_model(devices)
        for source in devices if isinstance(devices, Iterable) and not is_one else [devices]:
            if isinstance(source, str) and source in PRESETS:
                self._presets.append(PRESETS[source])
            else:
                self._objects += _load(source)
        node_names = dict.fromkeys(map(_node_of, self._objects))
        self._real_nodes = [name for name in node_names if name and not _SIMULATED.fullmatch(name)]

    def __bool__(self) -> bool:
        return bool(self._presets or self._objects)

    def for_node(self, name: str, index: int) -> NodeDevices:
        """Returns the devices of the node with this name and index. The first node also gets the shared devices."""
        self._first = self._first or name
        names = [None, name, *self._real_nodes[index : index + 1]]

        def has(manifest: AnyObject) -> bool:
            return _node_of(manifest) in names and (name == self._first or not _is_shared(manifest.get("spec") or {}))

        objects: list[AnyObject] = [
            *(manifest for preset in self._presets for manifest in preset(name, index)),
            *self._objects,
        ]
        return NodeDevices(name, filter(has, objects))


def _load(source: Any) -> Objects:
    try:
        objects = load_manifests(source)
    except ManifestError as error:
        if isinstance(source, str) and "\n" not in source and not Path(source).exists():
            known = ", ".join(PRESETS)
            raise ManifestError(
                f"devices {source!r}: neither a file nor a preset; available presets: {known}"
            ) from error
        raise
    for manifest in objects:
        _check(manifest)
    return objects


def _check(manifest: AnyObject) -> None:
    """Raises ManifestError for an object that the driver cannot read. The server validates everything else."""
    kind, version = manifest["kind"], manifest["apiVersion"]
    if kind not in KINDS:
        raise ManifestError(f"devices: {kind}: only {', '.join(KINDS)} are possible")
    if version != KINDS[kind]:
        raise ManifestError(f"devices: {kind}: apiVersion is {version}; only {KINDS[kind]} is possible")
    if kind == "DeviceClass" and not (manifest.get("metadata") or {}).get("name"):
        raise ManifestError("devices: a DeviceClass needs metadata.name")
    if kind == "ResourceSlice":
        spec = manifest.get("spec")
        if not isinstance(spec, Mapping) or not spec.get("driver"):
            raise ManifestError("devices: a ResourceSlice needs spec.driver")
        for field in ("devices", "sharedCounters"):
            entries = spec.get(field) or []
            if not isinstance(entries, list) or not all(
                isinstance(entry, Mapping) and "name" in entry for entry in entries
            ):
                raise ManifestError(f"devices: spec.{field} of a ResourceSlice must be a list of objects with a name")


def _node_of(manifest: AnyObject) -> str | None:
    """Returns the name of the only node that the object applies to, or None if it applies to all."""
    if manifest["kind"] == "Node":
        return (manifest.get("metadata") or {}).get("name")
    return manifest["spec"].get("nodeName") if manifest["kind"] == "ResourceSlice" else None


def _is_shared(spec: api.ResourceSliceSpec) -> bool:
    """Returns whether the ResourceSlice with this spec is not local to one node."""
    return any(spec.get(field) for field in SHARED)


class Key(NamedTuple):
    """Identifies a device."""

    driver: str
    pool: str
    name: str

    def __str__(self) -> str:
        return "/".join(self)


class NodeDevices:
    """The devices of one node. Updates replace fields and never mutate them, so `copy.copy` takes a snapshot.

    Attributes:
        labels: Additional labels of the Node.
        capacity: Additional resources of the Node.
        classes: The DeviceClasses.
    """

    def __init__(self, node: str, objects: Iterable[AnyObject] = ()) -> None:
        by_kind: dict[str, list[AnyObject]] = {kind: [] for kind in KINDS}
        for manifest in objects:
            by_kind[manifest["kind"]].append(manifest)
        # These may be a user's manifests, so only their `kind` tells their types.
        templates = cast("list[api.Node]", by_kind["Node"])
        slices = cast("list[api.ResourceSlice]", by_kind["ResourceSlice"])
        classes = cast("list[api.DeviceClass]", by_kind["DeviceClass"])
        self.labels: dict[str, str] = {}
        self.capacity: dict[str, str] = {}
        for template in templates:
            labels = (template.get("metadata") or {}).get("labels") or {}
            self.labels |= {key: value for key, value in labels.items() if key != HOSTNAME}
            self.capacity |= (template.get("status") or {}).get("capacity") or {}
        self.classes = classes
        self._node = node
        self._specs = [_with_node_and_pool(resource_slice["spec"], node) for resource_slice in slices]
        self._taints: dict[Key, api.DeviceTaint] = {}
        self._removed: set[Key] = set()
        self._health: dict[str, api.ResourceHealth] = {}

    @property
    def drivers(self) -> set[str]:
        """The names of the node's DRA drivers."""
        return {spec["driver"] for spec in self._specs}

    @property
    def needs_preparation(self) -> bool:
        """Whether pods wait until a driver has prepared their devices."""
        return any(device.get("bindingConditions") for spec in self._specs for device in spec.get("devices") or ())

    def slices(self) -> list[api.ResourceSliceSpec]:
        """Returns the current specs of the ResourceSlices. Their `pool` has only a name."""
        return [self._current_spec(spec) for spec in self._specs]

    def find(self, name: str, driver: str = "") -> Key:
        """Returns the key of the named device. Raises ValueError if it is unknown or ambiguous."""
        keys = [_key(spec, device) for spec in self._specs for device in spec.get("devices") or ()]
        matching = [key for key in keys if key.name == name and driver in ("", key.driver)]
        if not matching:
            names = ", ".join([key.name for key in keys][:MAX_NAMED]) or "none"
            raise ValueError(f"{self._node} has no device {name!r}; there are: {names}")
        if len(matching) > 1:
            drivers = ", ".join(key.driver for key in matching)
            raise ValueError(f"{self._node} has several devices named {name!r}; specify the driver: {drivers}")
        return matching[0]

    def with_partitions(self, key: Key) -> frozenset[Key]:
        """Returns the device and its partitions.

        A partitionable device consumes a whole counter set. Its partitions are the devices that consume shares of that
        set.
        """
        counters = {
            counter_set["name"]: counter_set["counters"]
            for spec in self._specs
            for counter_set in spec.get("sharedCounters") or ()
        }
        consumed = {
            _key(spec, device): {used["counterSet"]: used["counters"] for used in device.get("consumesCounters") or ()}
            for spec in self._specs
            if spec["driver"] == key.driver
            for device in spec.get("devices") or ()
        }
        whole = {name for name, quantities in consumed[key].items() if quantities == counters.get(name)}
        return frozenset([key, *(other for other, sets in consumed.items() if whole & sets.keys())])

    def taint(self, keys: Iterable[Key], taint: api.DeviceTaint) -> None:
        """Adds a taint to devices. It replaces one that was added before."""
        self._taints = self._taints | dict.fromkeys(keys, taint)

    def remove(self, keys: Iterable[Key]) -> None:
        self._removed = self._removed | {*keys}

    def restore(self, keys: Collection[Key]) -> None:
        """Undoes all taints, removals and health changes of the devices."""
        restored, names = {*keys}, {*map(str, keys)}
        self._taints = {key: taint for key, taint in self._taints.items() if key not in restored}
        self._removed = self._removed - restored
        self._health = {name: health for name, health in self._health.items() if name not in names}

    def set_health(self, keys: Iterable[Key], health: str, message: str) -> None:
        """Sets the health of devices to Healthy, Unhealthy or Unknown."""
        self._health = self._health | {str(key): {"health": health, "message": message} for key in keys}

    def is_published(self, key: Key) -> bool:
        """Returns whether the node has the device, and it was not removed."""
        keys = (_key(spec, device) for spec in self._specs for device in spec.get("devices") or ())
        return key not in self._removed and key in keys

    def is_healthy(self, key: Key) -> bool:
        return str(key) not in self._health

    def with_health(self, containers: list[api.ContainerStatus]) -> list[api.ContainerStatus]:
        """Returns a pod's containerStatuses with the current health of their devices."""
        if not any("allocatedResourcesStatus" in container for container in containers):
            return containers
        return [
            {
                **container,
                "allocatedResourcesStatus": [
                    self._add_health(status) for status in container["allocatedResourcesStatus"]
                ],
            }
            if "allocatedResourcesStatus" in container
            else container
            for container in containers
        ]

    def _add_health(self, status: api.ResourceStatus) -> api.ResourceStatus:
        """Adds the current health to the status of one ResourceClaim's devices."""
        names = [device["resourceID"] for device in status["resources"]]
        devices: list[api.ResourceHealth] = [
            {"resourceID": name, **self._health.get(name, {"health": "Healthy"})} for name in names
        ]
        return {**status, "resources": devices}

    def _current_spec(self, spec: api.ResourceSliceSpec) -> api.ResourceSliceSpec:
        if not (self._taints or self._removed) or "devices" not in spec:
            return spec
        devices = []
        for device in spec["devices"]:
            key = _key(spec, device)
            if key in self._taints:
                device = {**device, "taints": [*(device.get("taints") or ()), self._taints[key]]}
            if key not in self._removed:
                devices.append(device)
        return {**spec, "devices": devices}


def _key(spec: api.ResourceSliceSpec, device: api.Device) -> Key:
    return Key(spec["driver"], spec["pool"]["name"], device["name"])


def _with_node_and_pool(spec: api.ResourceSliceSpec, node: str) -> api.ResourceSliceSpec:
    """Returns the spec with its node name and pool name filled in."""
    if _is_shared(spec):
        return {**spec, "pool": {"name": (spec.get("pool") or {}).get("name") or "shared"}}
    return {**spec, "nodeName": node, "pool": {"name": node}}
