"""The kubelet's side of the device plugin API, for extended resources such as "example.com/gpu: 8".

    plugin ─ Register ─► kubelet.sock ─► ListAndWatch ─► the node's capacity
    pod ─► allocate: chooses devices for each container, and calls Allocate ─► the container's configuration

The checkpoint file STATE survives a kubelet restart, so running pods keep their devices. Plugins register again when
they see a new kubelet.sock.

Upstream: pkg/kubelet/cm/devicemanager.
"""

from __future__ import annotations

import json
import logging
from base64 import b64decode, b64encode
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path

from apiserver.client import TimerClock
from apiserver.objects import api
from apiserver.objects.meta import check_qualified_name, int_value
from apiserver.objects.semantics.resources import is_native
from apiserver.real_nodes.devices.sockets import DriverError, DriverSocket, PluginRequest, open_socket_dir, serve
from apiserver.sandbox.safe_open import read_beneath
from kvcluster import pb
from kvcluster.support.concurrency.tasks import Tasks
from kvcluster.support.files.private_files import write_private_file
from kvcluster.wire import UNARY, RpcMethod, ServiceCall, codes

log = logging.getLogger(__name__)

VERSION = "v1beta1"
SOCKET = "kubelet.sock"
STATE = "kubelet_internal_checkpoint"
MAX_STATE_BYTES = 64 * 1024 * 1024
"""A larger checkpoint counts as corrupt.

It allows 600 KB for each of 110 pods, and only bounds the kubelet's memory.
"""
STOP_GRACE_S = 300.0
"""The grace period during which the node keeps the resource of a stopped plugin.

It is the kubelet's endpointStopGracePeriod; then the capacity becomes 0.
"""
CONNECT_S = 10.0
"""How long to wait for a registered plugin to start listening.

It is the kubelet's dial timeout; then the registration fails.
"""
CALL_S = 45.0
"""The timeout of a call to a plugin, after which it fails. It equals that for DRA drivers (drivers.py)."""
MAX_RESOURCES = 1000
"""The maximum number of resources.

Further ones are rejected. Each adds to the Node's status, which must fit into one object; a real node has a few.
"""
_SERVICE = f"/{VERSION}.DevicePlugin/"


class PluginAllocationError(Exception):
    """A pod cannot get its devices and is rejected. The message is for its status."""


@dataclass(slots=True)
class ExtendedResource:
    """An extended resource that a device plugin provides.

    Attributes:
        healthy: Whether each device is usable, by device ID.
        nodes: The NUMA nodes of each device.
        plugin: None if no plugin has registered since the kubelet started.
        stopped_s: When the plugin stopped, or None while it runs.
    """

    name: str
    plugin: DriverSocket | None = None
    options: pb.PluginOptions = field(default_factory=pb.PluginOptions)
    healthy: dict[str, bool] = field(default_factory=dict)
    nodes: dict[str, tuple[int, ...]] = field(default_factory=dict)
    stopped_s: float | None = None


Allocated = dict[tuple[str, str], tuple[Sequence[str], pb.AllocatedDevices]]
"""The devices of a pod: their IDs and the Allocate response, by container and resource."""


class DevicePlugins:
    """The device plugins with sockets in `directory`. `on_change` is called with a resource whose devices have changed."""

    def __init__(
        self,
        clock: TimerClock,
        directory: Path,
        on_change: Callable[[str], object],
    ) -> None:
        self._clock = clock
        self._directory = directory
        self._checkpoint = (
            directory.parent / STATE
        )  # A pod could replace `directory` with a symlink, but not its parent.
        self._on_change = on_change
        self._resources: dict[str, ExtendedResource] = {}
        self._pods: dict[str, Allocated] = {}
        # A failure ends only the stream of one plugin. Its devices are unhealthy until it registers again.
        self._tasks = Tasks(on_failure=lambda error: None)
        self._read_state()

    # ------------------------------------------------------------------------------------------------ plugins

    @asynccontextmanager
    async def serving(self) -> AsyncIterator[None]:
        """Accepts plugins at kubelet.sock. Raises OSError."""
        with open_socket_dir(self._directory) as directory:
            for path in directory.iterdir():  # Plugins register again when their socket is removed.
                if path.is_socket():
                    path.unlink(missing_ok=True)
        methods = {f"/{VERSION}.Registration/Register".encode(): RpcMethod(UNARY, self._on_register)}
        try:
            async with serve(self._directory / SOCKET, methods):
                yield
        finally:
            await self._tasks.stop()

    def _on_register(self, call: ServiceCall, payload: bytes) -> None:
        async def respond() -> None:
            try:
                request = pb.RegisterPlugin.FromString(payload)
                await self.register(
                    request.resource_name, self._directory / Path(request.endpoint).name, [request.version]
                )
            except Exception as error:
                log.warning("failed to register a device plugin: %s", error)
                call.fail(codes.UNKNOWN, str(error))
            else:
                call.respond(b"")

        self._tasks.start(respond(), "registration of a device plugin")

    async def register(self, name: str, endpoint: Path, versions: Sequence[str]) -> Callable[[], object]:
        """Registers a device plugin, replacing any other for the resource. Implements `registry.PluginHandler`."""
        if VERSION not in versions:
            wanted = f"Supported version is {[VERSION]}"
            raise DriverError(f'requested API version "{",".join(versions)}" is not supported by kubelet. {wanted}')
        if "/" not in name or is_native(name) or check_qualified_name(name) or name.startswith("requests."):
            raise DriverError(f'the ResourceName "{name}" is invalid')
        if name not in self._resources and len(self._resources) >= MAX_RESOURCES:
            raise DriverError(f"the node has {MAX_RESOURCES} extended resources, which is the limit")
        plugin = DriverSocket(endpoint, self._clock)
        method = _SERVICE + "GetDevicePluginOptions"
        try:
            await plugin.wait(CONNECT_S)
            options = await plugin.call(method, pb.DevicesEmpty(), pb.PluginOptions, CALL_S)
        except BaseException:
            plugin.close()
            raise
        if name not in self._resources:
            self._resources[name] = ExtendedResource(name)
            self._write_state()
        resource = self._resources[name]
        old = resource.plugin
        resource.plugin = plugin
        resource.options = options
        resource.stopped_s = None
        if old is not None:
            old.close()
        following = self._tasks.start(self._list_and_watch(resource, plugin), f"devices of {name}")
        return following.cancel

    async def _list_and_watch(self, resource: ExtendedResource, plugin: DriverSocket) -> None:
        """Keeps the devices of a resource up to date until its plugin stops."""
        try:
            async for response in plugin.call_stream(_SERVICE + "ListAndWatch", pb.DevicesEmpty(), pb.PluginDevices):
                if resource.plugin is not plugin:
                    return
                resource.healthy = {device.ID: device.health == "Healthy" for device in response.devices}
                resource.nodes = {
                    device.ID: tuple(node.ID for node in device.topology.nodes) for device in response.devices
                }
                self._on_change(resource.name)
        except DriverError as error:
            log.info("the device plugin for %s failed: %s", resource.name, error)
        finally:
            plugin.close()
            if resource.plugin is plugin:
                resource.healthy = dict.fromkeys(resource.healthy, False)
                resource.stopped_s = self._clock.monotonic_s()
                self._on_change(resource.name)

    # ------------------------------------------------------------------------------------------------ the node

    def capacity(self) -> dict[str, tuple[int, int]]:
        """Returns the total and healthy device counts by resource. Both are 0 once a plugin has been down for STOP_GRACE_S."""
        counts = {}
        for resource in self._resources.values():
            is_gone = resource.stopped_s is not None and self._clock.monotonic_s() - resource.stopped_s >= STOP_GRACE_S
            counts[resource.name] = (0, 0) if is_gone else (len(resource.healthy), sum(resource.healthy.values()))
        return counts

    def resources(self) -> Iterable[ExtendedResource]:
        return self._resources.values()

    # ------------------------------------------------------------------------------------------------ pods

    async def allocate(self, pod: api.Pod, *, is_running: bool = False) -> None:
        """Allocates devices to the pod's containers, once. With `is_running`, they already have them.

        Raises PluginAllocationError.
        """
        uid = pod["metadata"]["uid"]
        if not self._resources or is_running or uid in self._pods:
            return
        needs = [(container, *need) for container in _containers(pod) for need in self._requested_devices(container)]
        if not needs:
            return
        allocated: Allocated = {}
        self._pods[uid] = allocated
        # The devices of init containers by resource. They are reusable, because an init container exits before the next
        # container starts.
        reusable_by_resource: dict[str, list[str]] = {}
        try:
            for container, name, count in needs:
                reusable, key = reusable_by_resource.setdefault(name, []), (container["name"], name)
                ids = await self._choose(self._resources[name], count, reusable)
                allocated[key] = ids, pb.AllocatedDevices()  # Reserves them during the call.
                allocated[key] = ids, await self._call_allocate(self._resources[name], ids)
                is_init_container = (
                    container in (pod["spec"].get("initContainers") or ()) and "restartPolicy" not in container
                )
                unused = [id for id in reusable if id not in ids]
                reusable_by_resource[name] = [*unused, *ids] if is_init_container else unused
        except BaseException as error:
            self._pods.pop(uid, None)
            if isinstance(error, DriverError):
                raise PluginAllocationError(f"Allocate failed due to {error}, which is unexpected") from error
            raise
        self._write_state()

    def _requested_devices(self, container: api.Container) -> Iterator[tuple[str, int]]:
        limits = (container.get("resources") or {}).get("limits") or {}
        return (
            (name, int_value(limits[name])) for name in limits if name in self._resources and int_value(limits[name])
        )

    async def _choose(self, resource: ExtendedResource, count: int, reusable: Sequence[str]) -> list[str]:
        """Chooses devices that no other pod has, preferring those in `reusable`. Raises DriverError."""
        healthy = [id for id, is_healthy in resource.healthy.items() if is_healthy]
        if not healthy:
            raise DriverError(f"no healthy devices present; cannot allocate unhealthy devices {resource.name}")
        kept, preferred = list(reusable[:count]), []
        if len(kept) < count and resource.options.get_preferred_allocation_available:
            request = pb.PreferredDevices(
                available_ids=[*kept, *self._free_devices(resource, healthy)],
                must_include_ids=kept,
                allocation_size=count,
            )
            response = await _call(
                resource,
                "GetPreferredAllocation",
                pb.PreferredAllocationRequest(container_requests=[request]),
                pb.PreferredAllocationResponse,
            )
            preferred = [id for preference in response.container_responses[:1] for id in preference.ids]
        free = self._free_devices(resource, healthy)  # Recomputed, because other pods may have taken some meanwhile.
        if len(kept) + len(free) < count:
            counts = f"Requested: {count - len(kept)}, Available: {len(free)}"
            raise DriverError(f"requested number of devices unavailable for {resource.name}. {counts}")
        order = [*kept, *(id for id in preferred if id in free), *free]
        return list(dict.fromkeys(order))[:count]

    def _free_devices(self, resource: ExtendedResource, healthy: Iterable[str]) -> list[str]:
        used = {
            id
            for pod in self._pods.values()
            for (_, name), (ids, _) in pod.items()
            if name == resource.name
            for id in ids
        }
        return [id for id in healthy if id not in used]

    async def _call_allocate(self, resource: ExtendedResource, ids: Sequence[str]) -> pb.AllocatedDevices:
        request = pb.AllocateRequest(container_requests=[pb.DeviceIds(ids=ids)])
        response = await _call(resource, "Allocate", request, pb.AllocateResponse)
        if not response.container_responses:
            raise DriverError("no containers return in allocation response")
        return response.container_responses[0]

    async def start(self, pod: api.Pod, container: api.Container) -> list[pb.AllocatedDevices]:
        """Returns the Allocate responses for the container. Call it before each start. Raises DriverError."""
        responses = []
        for name, (ids, needed) in self.devices(pod["metadata"]["uid"], container["name"]).items():
            resource = self._resources.get(name)
            if resource is not None and resource.options.pre_start_required:
                await _call(resource, "PreStartContainer", pb.DeviceIds(ids=ids), pb.DevicesEmpty)
            responses.append(needed)
        return responses

    def devices(self, uid: str, container: str) -> Mapping[str, tuple[Sequence[str], pb.AllocatedDevices]]:
        """Returns the devices of a container, by resource."""
        return {name: devices for (owner, name), devices in self._pods.get(uid, {}).items() if owner == container}

    def statuses(self, uid: str, container: str) -> list[api.ResourceStatus]:
        """Returns the entries of a container's allocatedResourcesStatus."""
        statuses: list[api.ResourceStatus] = []
        for name, (ids, _) in self.devices(uid, container).items():
            healthy = self._resources[name].healthy if name in self._resources else {}
            devices: list[api.ResourceHealth] = [
                {"resourceID": id, "health": "Healthy" if healthy.get(id, True) else "Unhealthy"} for id in ids
            ]
            statuses.append({"name": name, "resources": devices})
        return statuses

    def has_devices(self, uid: str) -> bool:
        """Returns whether the pod has devices."""
        return uid in self._pods

    def pods(self) -> set[str]:
        """Returns the UIDs of all pods with devices."""
        return {*self._pods}

    def pods_using(self, name: str) -> set[str]:
        """Returns the UIDs of the pods that use devices of this resource."""
        return {uid for uid, pod in self._pods.items() if any(resource == name for _, resource in pod)}

    def release(self, uid: str) -> None:
        """Frees the pod's devices. Call it after all its containers have exited."""
        if self._pods.pop(uid, None) is not None:
            self._write_state()

    # ------------------------------------------------------------------------------------------------ checkpoint

    def _write_state(self) -> None:
        pods = {
            uid: [[*key, [*ids], b64encode(needed.SerializeToString()).decode()] for key, (ids, needed) in pod.items()]
            for uid, pod in self._pods.items()
        }
        state = {"version": 1, "resources": [*self._resources], "pods": pods}
        try:
            write_private_file(self._checkpoint, json.dumps(state))
        except OSError as error:
            log.warning("failed to write the device plugin checkpoint: %s", error)

    def _read_state(self) -> None:
        """Restores the checkpoint. Resources have no devices until their plugins register again."""
        file = self._checkpoint
        try:
            checkpoint = json.loads(read_beneath(str(file.parent), STATE, MAX_STATE_BYTES))
            self._resources = {
                name: ExtendedResource(name, stopped_s=self._clock.monotonic_s()) for name in checkpoint["resources"]
            }
            self._pods = {
                uid: {
                    (container, name): (ids, pb.AllocatedDevices.FromString(b64decode(needed)))
                    for container, name, ids, needed in pod
                }
                for uid, pod in checkpoint["pods"].items()
            }
        except FileNotFoundError:
            pass
        except Exception as error:  # protobuf's errors have no common class
            log.warning("failed to read the checkpoint %s: %r", file, error)


async def _call[Response](
    resource: ExtendedResource, method: str, request: PluginRequest, response_type: type[Response]
) -> Response:
    if resource.plugin is None:
        raise DriverError(f"endpoint not found in cache for a registered resource: {resource.name}")
    return await resource.plugin.call(_SERVICE + method, request, response_type, CALL_S)


def _containers(pod: api.Pod) -> list[api.Container]:
    return [*(pod["spec"].get("initContainers") or ()), *pod["spec"]["containers"]]
