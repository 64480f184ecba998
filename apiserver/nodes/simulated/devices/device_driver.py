"""Simulated DRA drivers, which publish the devices of simulated nodes in ResourceSlices.

The slices of one driver on one node form a pool. When devices are added or removed, all slices of the pool get a new
generation. When only a taint changes, only the slice of that device is updated. One shared informer detects deleted
slices.

Upstream: k8s.io/dynamic-resource-allocation/resourceslice.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

from apiserver.client import AnyObject, Client, InformerFactory
from apiserver.errors import StatusError, ignoring
from apiserver.nodes.simulated.devices.device_presets import RESOURCE_V1
from apiserver.nodes.simulated.devices.devices import NodeDevices
from apiserver.objects import api

MAX_DEVICES = 64
"""The maximum number of devices in a ResourceSlice if one of them has a taint."""
COPIED_METADATA: Final = ("name", "labels", "annotations")
"""The metadata fields that are copied from a DeviceClass, which may come from another cluster."""
Pool = tuple[str, str]
"""The names of a driver and a pool."""


class DeviceDriver:
    """The DRA drivers of all simulated nodes.

    Args:
        client: Writes the objects.
        informers: Watches the slices. With None, all writes are dry runs.
        on_slice_deleted: Called with a pool's name when another client has deleted one of its slices. `publish` recreates it.
    """

    def __init__(
        self,
        client: Client,
        informers: InformerFactory | None = None,
        on_slice_deleted: Callable[[str], None] = lambda pool: None,
    ) -> None:
        self._client = client
        self._informers = informers
        self._dry_run = informers is None
        self._on_slice_deleted = on_slice_deleted
        self._published: dict[str, tuple[str, Pool]] = {}  # The UID and pool of each slice, by slice name.
        # The stored slices by name. Only differences from them are written.
        self._stored: dict[Pool, dict[str, api.ResourceSlice]] = {}
        self._earlier: dict[str, set[Pool]] = {}  # pools from an earlier run, by node
        self._is_read = False
        self._classes: set[str] = set()  # names of the published DeviceClasses
        self._init_lock = asyncio.Lock()

    async def publish(self, devices: NodeDevices, node: str, uid: str, *, preserve_existing: bool = False) -> None:
        """Creates and updates the objects for the Node with this `uid`. Raises StatusError if the server rejects one.

        With `preserve_existing`, an earlier driver has published these devices. This one then writes only what that driver
        would still write: the slices that are missing.
        """
        if preserve_existing:
            self._classes.update(device_class["metadata"]["name"] for device_class in devices.classes)
        pools: dict[Pool, list[api.ResourceSliceSpec]] = {}
        for spec in devices.slices():
            pools.setdefault((spec["driver"], spec["pool"]["name"]), []).extend(_split(spec))
        if pools or devices.classes:
            async with self._init_lock:
                await self._initialize(devices.classes)
        for key in self._earlier.get(node, set()) - pools.keys():
            await self._delete_pool(key)
        self._earlier.pop(node, None)
        owner: api.OwnerReference = {"apiVersion": "v1", "kind": "Node", "name": node, "uid": uid, "controller": True}
        for key, specs in pools.items():
            metadata: api.ObjectMeta = {"ownerReferences": [owner]} if "nodeName" in specs[0] else {}
            await self._publish_pool(key, specs, metadata, preserve_existing=preserve_existing)

    async def _initialize(self, classes: list[api.DeviceClass]) -> None:
        """Lists the slices of an earlier run and publishes the DeviceClasses, once for all nodes."""
        if not self._is_read:
            for resource_slice in (await self._client.list_all(api.RESOURCE_SLICES))[0]:
                name, spec = resource_slice["metadata"]["name"], resource_slice["spec"]
                key = spec["driver"], spec["pool"]["name"]
                self._stored.setdefault(key, {})[name] = resource_slice
                if name.startswith(f"{key[1]}-{key[0]}-"):
                    self._published[name] = resource_slice["metadata"]["uid"], key
                if key[1] == spec.get("nodeName") and name == f"{key[1]}-{key[0]}-0":
                    self._earlier.setdefault(key[1], set()).add(key)
            self._is_read = True
            if self._informers is not None:
                self._informers.informer(api.RESOURCE_SLICES, metadata_only=True).add_handler(
                    on_delete=self._slice_deleted
                )
        for device_class in classes:
            name = device_class["metadata"]["name"]
            if name not in self._classes:
                metadata = {
                    field: device_class["metadata"][field]
                    for field in COPIED_METADATA
                    if field in device_class["metadata"]
                }
                await self._write(api.DEVICE_CLASSES, {**device_class, "metadata": metadata})
                self._classes.add(name)

    def _slice_deleted(self, resource_slice: api.ResourceSlice) -> None:
        name = resource_slice["metadata"]["name"]
        uid, key = self._published.get(name, ("", ("", "")))
        if uid == resource_slice["metadata"]["uid"]:
            del self._published[name]
            self._stored.get(key, {}).pop(name, None)
            if not self._stored.get(key):
                self._stored.pop(key, None)
            self._on_slice_deleted(key[1])

    async def remove(self, devices: NodeDevices) -> None:
        """Deletes the ResourceSlices of these devices, as when their drivers stop."""
        for pool in {(spec["driver"], spec["pool"]["name"]) for spec in devices.slices()}:
            await self._delete_pool(pool)

    async def _delete_pool(self, key: Pool) -> None:
        for name in list(self._stored.get(key, {})):
            await self._delete(name)
        self._stored.pop(key, None)  # only now, so that a retry finds the slices that remain after a failure

    async def _publish_pool(
        self, key: Pool, specs: list[api.ResourceSliceSpec], metadata: api.ObjectMeta, *, preserve_existing: bool
    ) -> None:
        driver, pool = key
        before = self._stored.get(key, {})
        names = [f"{pool}-{driver}-{number}" for number in range(len(specs))]
        generation = max(
            (resource_slice["spec"]["pool"]["generation"] for resource_slice in before.values()), default=1
        )
        if before and [*map(_devices_of, specs)] != [
            _devices_of((before.get(name) or {}).get("spec")) for name in names
        ]:
            generation += 1
        counted: api.ResourcePool = {"name": pool, "generation": generation, "resourceSliceCount": len(specs)}
        wanted: dict[str, api.ResourceSlice] = {
            name: {"metadata": metadata, "spec": {**spec, "pool": counted}}
            for name, spec in zip(names, specs, strict=True)
        }
        for name, resource_slice in wanted.items():
            if name not in before or not (preserve_existing or _contains(before[name], resource_slice)):
                metadata = {"name": name, **resource_slice["metadata"]}
                written = await self._write(
                    api.RESOURCE_SLICES,
                    {"apiVersion": RESOURCE_V1, "kind": "ResourceSlice", **resource_slice, "metadata": metadata},
                )
                self._published[name] = written["metadata"]["uid"], key
        for name in before.keys() - wanted.keys():
            await self._delete(name)
        self._stored[key] = {name: resource_slice for name, resource_slice in wanted.items() if name in self._published}

    async def _delete(self, name: str) -> None:
        self._published.pop(name, None)
        if not self._dry_run:
            with ignoring("NotFound"):
                await self._client.delete(api.RESOURCE_SLICES, name)

    async def _write[ObjectT: AnyObject](self, resource: api.Resource[ObjectT], wanted: AnyObject) -> ObjectT:
        try:
            return await self._client.create(resource, wanted, dry_run=self._dry_run)
        except StatusError as error:
            if error.reason != "AlreadyExists":
                raise
            # Update instead of patching, because a patch would keep fields that the new object does not have.
            metadata = (await self._client.get(resource, wanted["metadata"]["name"]))["metadata"] | wanted["metadata"]
            del metadata["resourceVersion"]
            return await self._client.update(resource, {**wanted, "metadata": metadata}, dry_run=self._dry_run)


async def dry_run_devices(client: Client, devices: NodeDevices) -> None:
    """Publishes the devices as a dry run. Raises StatusError if the server rejects an object."""
    await DeviceDriver(client).publish(devices, "node-0", "00000000-0000-0000-0000-000000000000")


def _split(spec: api.ResourceSliceSpec) -> list[api.ResourceSliceSpec]:
    """Splits a ResourceSlice spec into specs with at most MAX_DEVICES devices each."""
    devices = spec.get("devices") or []
    starts = range(0, max(len(devices), 1), MAX_DEVICES)
    return (
        [{**spec, "devices": devices[start : start + MAX_DEVICES]} for start in starts] if len(starts) > 1 else [spec]
    )


def _devices_of(spec: api.ResourceSliceSpec | None) -> list[str] | None:
    return None if spec is None else [device["name"] for device in spec.get("devices") or ()]


def _contains(stored: AnyObject, wanted: AnyObject) -> bool:
    """Returns whether the stored object has all fields of `wanted`. Lists must be equal."""
    return all(
        _contains(stored.get(field) or {}, value) if isinstance(value, dict) else stored.get(field) == value
        for field, value in wanted.items()
    )
