"""The kubelet's device manager, which combines DRA drivers and device plugins.

Upstream: pkg/kubelet/cm/dra and pkg/kubelet/cm/devicemanager.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path
from typing import NamedTuple

from apiserver.client import Client, ServerUnreachableError, TimerClock
from apiserver.errors import StatusError
from apiserver.features import is_enabled
from apiserver.nodes.node_files import CDI, NodeFiles
from apiserver.nodes.reports.device_claims import claim_statuses
from apiserver.nodes.reports.pod_conditions import format_os_error
from apiserver.nodes.runtime import DeviceNode, Mount, RuntimeFailure
from apiserver.objects import api
from apiserver.real_nodes.devices.cdi import CdiError, find_edits
from apiserver.real_nodes.devices.claims import Claims
from apiserver.real_nodes.devices.drivers import Drivers
from apiserver.real_nodes.devices.health import DeviceHealth
from apiserver.real_nodes.devices.plugins import SOCKET, DevicePlugins
from apiserver.real_nodes.devices.pod_resources import PodResources
from apiserver.real_nodes.devices.registry import DriverRegistry
from apiserver.real_nodes.devices.sockets import DriverError, serve
from kvcluster import pb
from kvcluster.support.concurrency.tasks import FirstFailure, race, run_all

log = logging.getLogger(__name__)

REGISTRY = "plugins_registry"
CLEAN_S = 60.0
"""The interval for releasing the devices of pods that terminated without the kubelet noticing.

It is the kubelet's defaultReconcilePeriod.
"""


class ContainerDevices(NamedTuple):
    """The environment variables, mounts and device nodes that a container needs for its devices.

    Attributes:
        env: Environment variables that the container's own variables override.
        cdi_env: Environment variables that override the container's own.
        groups: Supplemental groups of its processes.
        hooks: CDI hooks that should have run before its start, but were skipped.
    """

    env: Mapping[str, str] = frozendict()
    mounts: Sequence[Mount] = ()
    devices: Sequence[DeviceNode] = ()
    annotations: Mapping[str, str] = frozendict()
    cdi_env: Mapping[str, str] = frozendict()
    groups: Sequence[int] = ()
    hooks: Sequence[str] = ()


NO_DEVICES = ContainerDevices()


class DeviceManager:
    """Registers drivers and allocates devices to pods.

    The kubelet sets `on_change`. It is called when `capacity` changes, or with the UIDs of pods whose device health has
    changed.

    Args:
        client: A client of the API server.
        clock: The clock for delays and timeouts.
        node: The name of the node.
        files: The node's file system, which has the directory for drivers.
        pods: Returns the pods whose containers need their devices.
    """

    def __init__(
        self, client: Client, clock: TimerClock, node: str, files: NodeFiles, pods: Callable[[], Iterable[api.Pod]]
    ) -> None:
        self.on_change: Callable[[set[str]], object] = lambda uids: None
        self._clock = clock
        self._files = files
        self._root = root = files.drivers
        self._pods = pods
        self._health = DeviceHealth(clock, lambda driver: self.on_change(self.claims.pods_using(driver)))
        self._failure = FirstFailure()
        self.drivers = Drivers(client, clock, node, self._health, self._failure.set)
        self.plugins = DevicePlugins(
            clock,
            root / "device-plugins",
            lambda resource: self.on_change(self.plugins.pods_using(resource)),
        )
        self.claims = Claims(client, self.drivers, root)
        handlers = {"DRAPlugin": self.drivers.register, "DevicePlugin": self.plugins.register}
        self._registry = DriverRegistry(root / REGISTRY, clock, handlers, self._locate_endpoint)

    async def run(self) -> None:
        """Registers drivers until cancelled. Raises the error of a task that failed."""
        for directory in (CDI, "plugins", REGISTRY):  # Drivers expect these to exist.
            try:
                (self._root / directory).mkdir(parents=True, exist_ok=True)
            except OSError as error:
                log.warning("failed to create a driver directory: %s", error)
        async with AsyncExitStack() as stack:
            agents = PodResources(self.claims, self.plugins, self._pods).methods()
            for service in (self.plugins.serving(), serve(self._root / "pod-resources" / SOCKET, agents)):
                try:
                    await stack.enter_async_context(service)
                except OSError as error:
                    log.warning("failed to start a device gRPC service: %s", error)
            stack.push_async_callback(self.drivers.close)
            await self.drivers.wipe()  # No pod may be scheduled for a driver until it registers again.
            await race(self._registry.run(), self._failure.wait())

    async def cleanup_loop(self) -> None:
        """Releases the devices of terminated pods until cancelled. Start it only once all pods of the node are known."""
        while True:
            running = {pod["metadata"]["uid"] for pod in self._pods()}
            terminated = sorted((self.claims.pods() | self.plugins.pods()) - running)
            await run_all(*map(self._try_release, terminated))
            await self._clock.routine.sleep(CLEAN_S)

    async def _try_release(self, uid: str) -> None:
        try:
            await self.release(uid)
        except RuntimeFailure as error:
            log.info("failed to release the devices of pod %s: %s", uid, error)

    def capacity(self) -> tuple[dict[str, str], dict[str, str]]:
        """Returns the capacity and the allocatable quantities of extended resources."""
        counts = self.plugins.capacity()
        return {name: str(total) for name, (total, _) in counts.items()}, {
            name: str(healthy) for name, (_, healthy) in counts.items()
        }

    # ------------------------------------------------------------------------------------------------ pods

    async def prepare(self, pod: api.Pod, *, is_running: bool = False) -> None:
        """Allocates and prepares the pod's devices. Idempotent. `is_running` means that its containers have started.

        Raises PluginAllocationError if the pod must be rejected, and RuntimeFailure if the call can be retried.
        """
        await self.plugins.allocate(pod, is_running=is_running)
        try:
            await self.claims.prepare(pod, is_running=is_running)
        except (DriverError, StatusError, ServerUnreachableError, OSError) as error:
            message = f"Failed to prepare dynamic resources: prepare dynamic resources: {error}"
            raise RuntimeFailure("FailedPrepareDynamicResources", message) from error

    async def start(self, pod: api.Pod, container: api.Container) -> ContainerDevices:
        """Returns the container's device configuration. Call it before each start. Raises RuntimeFailure."""
        try:
            allocated = await self.plugins.start(pod, container)
            claimed = self.claims.devices(pod, container)
            if not allocated and not claimed:
                return NO_DEVICES
            ids = [device.name for allocation in allocated for device in allocation.cdi_devices]
            ids += [id for devices in claimed.values() for device in devices for id in device.cdi_ids]
            cdi = await asyncio.to_thread(find_edits, self._root / CDI, ids)
        except (DriverError, CdiError) as error:
            raise RuntimeFailure("CreateContainerConfigError", str(error)) from error
        mounts = [*(_mount(mount) for allocation in allocated for mount in allocation.mounts), *cdi.mounts]
        nodes = [*(_node(node) for allocation in allocated for node in allocation.devices), *cdi.devices]
        try:
            for mount in mounts:
                await self._files.prepare(mount.host_path)
            mounts, nodes = self._files.locate_driver_mounts(mounts, nodes)
        except OSError as error:
            message = f"failed to mount what a device driver requested: {format_os_error(error)}"
            raise RuntimeFailure("CreateContainerConfigError", message) from error
        return ContainerDevices(
            {name: value for allocation in allocated for name, value in allocation.envs.items()},
            mounts,
            nodes,
            {name: value for allocation in allocated for name, value in allocation.annotations.items()},
            dict(cdi.env),
            cdi.groups,
            cdi.hooks,
        )

    def _locate_endpoint(self, endpoint: str) -> Path:
        """Returns the host path of a socket that a driver has named by its path on the node. Raises DriverError."""
        try:
            location = self._files.locate(self._files.resolve(endpoint))
        except OSError as error:
            raise DriverError(format_os_error(error)) from error
        return Path(location.base, location.relative)

    def with_health(self, pod: api.Pod, containers: list[api.ContainerStatus]) -> list[api.ContainerStatus]:
        """Returns the pod's containerStatuses with the current health of their devices."""
        uid = pod["metadata"]["uid"]
        has_devices = pod["spec"].get("resourceClaims") or self.plugins.has_devices(uid)
        if not has_devices or not is_enabled("ResourceHealthStatus"):
            return containers
        specs = {container["name"]: container for container in pod["spec"]["containers"]}
        statuses: list[api.ContainerStatus] = []
        for container_status in containers:
            devices = [
                *claim_statuses(specs[container_status["name"]], partial(self._claim_device_health, pod)),
                *self.plugins.statuses(uid, container_status["name"]),
            ]
            statuses.append({**container_status, "allocatedResourcesStatus": devices} if devices else container_status)
        return statuses

    def _claim_device_health(self, pod: api.Pod, claim: str, request: str) -> list[api.ResourceHealth]:
        return [
            {
                "resourceID": device.cdi_ids[0] if device.cdi_ids else f"{device.driver}/{device.pool}/{device.name}",
                **self._health.get(device.driver, device.pool, device.name),
            }
            for device in self.claims.find(pod, claim, request)
        ]

    async def release(self, uid: str) -> None:
        """Releases a pod's devices after all its containers have exited. Raises RuntimeFailure, which is retryable."""
        self.plugins.release(uid)
        try:
            await self.claims.release(uid)
        except (DriverError, OSError) as error:
            raise RuntimeFailure("", f"unprepare dynamic resources: {error}") from error


def _mount(mount: pb.DeviceMount) -> Mount:
    return Mount(mount.host_path, mount.container_path, mount.read_only)


def _node(node: pb.DeviceNode) -> DeviceNode:
    return DeviceNode(node.host_path, node.container_path, node.permissions)
