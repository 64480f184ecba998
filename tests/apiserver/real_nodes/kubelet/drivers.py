"""Device drivers for tests of the kubelet. They run in the event loop of the test."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

from apiserver.client import Client, LoopClock, Object, resource_name
from apiserver.errors import ignoring
from apiserver.real_nodes.devices.sockets import DriverSocket, serve
from kvcluster import pb
from kvcluster.wire import SERVER_STREAM, UNARY, RpcMethod, ServiceCall, codes
from tests.helpers.waiting import WAIT_S

DRIVER = "gpu.example.com"
HEALTH = "v1beta1.DRAResourceHealth"
CLAIMS = resource_name("resource.k8s.io/v1/resourceclaims")


def registration_methods(info: pb.DriverInfo, statuses: list[str]) -> dict[bytes, RpcMethod]:
    """Returns the plugin registration service of a driver. The kubelet's responses are appended to `statuses`."""

    def notify(call: ServiceCall, payload: bytes) -> None:
        status = pb.DriverRegistered.FromString(payload)
        statuses.append("registered" if status.plugin_registered else status.error)
        call.respond(b"")

    return {
        b"/pluginregistration.Registration/GetInfo": RpcMethod(
            UNARY, lambda call, payload: call.respond(info.SerializeToString())
        ),
        b"/pluginregistration.Registration/NotifyRegistrationStatus": RpcMethod(UNARY, notify),
    }


class ClaimDriver:
    """A DRA driver that prepares ResourceClaims. `node` is the kubelet's directory.

    Attributes:
        calls: All calls so far, as "METHOD CLAIM …".
        statuses: The registration statuses from the kubelet.
        error: The error to return for each claim, or "".
        fault: "crash", "garbage", "flood" or "silence", which replaces a valid response.
        hooks: The binaries of the devices' CDI hooks.
    """

    def __init__(self, node: Path, name: str = DRIVER, socket: str = "gpu.sock", version: str = "v1.DRAPlugin") -> None:
        self.calls: list[str] = []
        self.statuses: list[str] = []
        self.error = ""
        self.fault = ""
        self.hooks: list[str] = []
        self._node, self._name, self._version = node, name, version
        self._socket = socket
        self._watchers: list[ServiceCall] = []
        self._stack = AsyncExitStack()

    async def start(self) -> None:
        (self._node / "plugins/gpu").mkdir(parents=True, exist_ok=True)
        package = f"k8s.io.kubelet.pkg.apis.dra.{self._version.partition('.')[0]}.DRAPlugin"
        driver = {
            f"/{package}/NodePrepareResources".encode(): RpcMethod(UNARY, self._prepare),
            f"/{package}/NodeUnprepareResources".encode(): RpcMethod(UNARY, self._unprepare),
            f"/{HEALTH}/NodeWatchResources".encode(): RpcMethod(SERVER_STREAM, self._watch_health),
        }
        endpoint = f"/var/lib/kubelet/plugins/{self._socket}"  # as most drivers do, in a pod with this directory
        versions = [self._version, HEALTH]
        info = pb.DriverInfo(type="DRAPlugin", name=self._name, endpoint=endpoint, supported_versions=versions)
        registration = registration_methods(info, self.statuses)
        await self._stack.enter_async_context(serve(self._node / "plugins" / self._socket, driver))
        await self._stack.enter_async_context(serve(self._node / "plugins_registry" / self._socket, registration))

    async def stop(self) -> None:
        """Stops the driver as if it was killed."""
        await self._stack.aclose()

    def report(self, health: int, message: str = "") -> None:
        """Reports the health of gpu-0 to the kubelet: 1 for healthy, or 2 for unhealthy."""
        device = pb.DeviceInPool(pool_name="n1", device_name="gpu-0")
        report = pb.DevicesHealth(devices=[pb.DeviceHealth(device=device, health=health, message=message)])
        for watcher in self._watchers:
            watcher.send(report.SerializeToString())

    def _watch_health(self, call: ServiceCall) -> _Watch:
        self._watchers.append(call)
        return _Watch()

    def _prepare(self, call: ServiceCall, payload: bytes) -> None:
        def devices(claim: pb.ClaimReference) -> pb.PreparedClaim:
            id = self._describe(claim)
            device = pb.PreparedDevice(request_names=["gpu"], pool_name="n1", device_name="gpu-0", cdi_device_ids=[id])
            return pb.PreparedClaim(devices=[device])

        self._respond(call, "prepare", payload, pb.PreparedClaims, pb.PreparedClaim, devices)

    def _unprepare(self, call: ServiceCall, payload: bytes) -> None:
        self._respond(
            call, "unprepare", payload, pb.UnpreparedClaims, pb.UnpreparedClaim, lambda claim: pb.UnpreparedClaim()
        )

    def _respond(
        self, call: ServiceCall, verb: str, payload: bytes, response_type: Any, result: Any, make: Callable[..., Any]
    ) -> None:
        claims = pb.ClaimsRequest.FromString(payload).claims
        self.calls.append(" ".join([verb, *(claim.name for claim in claims)]))
        if self.fault == "crash":
            call.fail(codes.INTERNAL, "the driver has a bug")
        elif self.fault == "garbage":
            call.respond(b"\xff")
        elif self.fault == "flood":
            call.respond(bytes(5_000_000))
        elif self.fault != "silence":
            results = {each.uid: result(error=self.error) if self.error else make(each) for each in claims}
            call.respond(response_type(claims=results).SerializeToString())

    def _describe(self, claim: pb.ClaimReference) -> str:
        """Writes a CDI spec for the claim, and returns the ID of the device in it."""
        edits = {
            "env": [f"GPU_OF_{claim.name.upper()}=gpu-0"],
            "mounts": [{"hostPath": "/var/lib/kubelet/plugins/gpu", "containerPath": "/gpu"}],
            "hooks": [{"hookName": "createContainer", "path": path} for path in self.hooks],
        }
        spec = {
            "cdiVersion": "0.6.0",
            "kind": "example.com/gpu",
            "devices": [{"name": claim.uid, "containerEdits": edits}],
        }
        (self._node / "cdi").mkdir(exist_ok=True)
        (self._node / "cdi" / f"{claim.uid}.json").write_text(json.dumps(spec))
        return f"example.com/gpu={claim.uid}"


async def place(client: Client, pod: Object, *claims: str, driver: str = DRIVER) -> Object:
    """Creates a pod on node n1 that uses these claims. Claims that do not exist are created, with a device."""
    pod["spec"].pop("nodeName")
    pod["spec"]["resourceClaims"] = [{"name": name, "resourceClaimName": name} for name in claims]
    created = await client.create("pods", pod)
    user = {"resource": "pods", "name": created["metadata"]["name"], "uid": created["metadata"]["uid"]}
    for name in claims:
        claim = None
        with ignoring("NotFound"):
            claim = await client.get(CLAIMS, name, "default")
        claim = claim or await client.create(CLAIMS, _claim(name))
        status = claim.get("status") or {"allocation": _allocation(driver)}
        status = {**status, "reservedFor": [*(status.get("reservedFor") or ()), user]}
        await client.update_status(CLAIMS, {**claim, "status": status})
    await client.bind(created["metadata"]["name"], "default", "n1")
    return created


def _claim(name: str) -> Object:
    request = {"name": "gpu", "exactly": {"deviceClassName": "gpus"}}
    return {
        "apiVersion": "resource.k8s.io/v1",
        "kind": "ResourceClaim",
        "metadata": {"name": name, "namespace": "default"},
        "spec": {"devices": {"requests": [request]}},
    }


def _allocation(driver: str) -> Object:
    return {"devices": {"results": [{"request": "gpu", "driver": driver, "pool": "n1", "device": "gpu-0"}]}}


class DevicePlugin:
    """A device plugin for "example.com/disk".

    `healths` maps device IDs to their health. `calls` records all calls as "METHOD ID …".
    """

    def __init__(self, node: Path, **healths: str) -> None:
        self.calls: list[str] = []
        self.error = ""
        self.hangs = False
        self._directory = node / "device-plugins"
        (node / "plugins/disk").mkdir(parents=True, exist_ok=True)
        self._healths = healths
        self._watchers: list[ServiceCall] = []
        self._stack = AsyncExitStack()

    async def start(self, socket: str = "disk.sock") -> None:
        """Listens, and registers once the kubelet's socket exists. Raises DriverError."""
        while not (self._directory / "kubelet.sock").exists():  # noqa: ASYNC110 - a file has no event
            await asyncio.sleep(0)
        await self._stack.enter_async_context(serve(self._directory / socket, self._methods()))
        await self.register(socket)

    async def start_in_registry(self) -> None:
        """Listens in the kubelet's plugins_registry directory."""
        info = pb.DriverInfo(type="DevicePlugin", name="example.com/disk", supported_versions=["v1beta1"])
        methods = {**self._methods(), **registration_methods(info, self.calls)}
        path = self._directory.parent / "plugins_registry" / "disk.sock"
        await self._stack.enter_async_context(serve(path, methods))

    def _methods(self) -> dict[bytes, RpcMethod]:
        methods = {
            "GetDevicePluginOptions": RpcMethod(UNARY, self._get_options),
            "ListAndWatch": RpcMethod(SERVER_STREAM, self._watch),
            "Allocate": RpcMethod(UNARY, self._allocate),
            "PreStartContainer": RpcMethod(UNARY, self._pre_start),
            "GetPreferredAllocation": RpcMethod(UNARY, self._prefer),
        }
        return {f"/v1beta1.DevicePlugin/{name}".encode(): method for name, method in methods.items()}

    async def register(
        self, socket: str = "disk.sock", name: str = "example.com/disk", version: str = "v1beta1"
    ) -> None:
        kubelet = DriverSocket(self._directory / "kubelet.sock", LoopClock())
        request = pb.RegisterPlugin(version=version, endpoint=socket, resource_name=name)
        try:
            await kubelet.call("/v1beta1.Registration/Register", request, pb.DevicesEmpty, WAIT_S)
        finally:
            kubelet.close()

    async def stop(self) -> None:
        await self._stack.aclose()

    def change(self, **healths: str) -> None:
        """Reports a new device list."""
        self._healths = healths
        for watcher in self._watchers:
            watcher.send(self._devices())

    def _devices(self) -> bytes:
        devices = [pb.PluginDevice(ID=id, health=health) for id, health in self._healths.items()]
        return pb.PluginDevices(devices=devices).SerializeToString()

    def _get_options(self, call: ServiceCall, payload: bytes) -> None:
        options = pb.PluginOptions(pre_start_required=True, get_preferred_allocation_available=True)
        call.respond(options.SerializeToString())

    def _watch(self, call: ServiceCall) -> _Watch:
        self._watchers.append(call)
        call.send(self._devices())
        return _Watch()

    def _allocate(self, call: ServiceCall, payload: bytes) -> None:
        (wanted,) = pb.AllocateRequest.FromString(payload).container_requests
        self.calls.append(" ".join(["allocate", *wanted.ids]))
        if self.hangs:
            return
        if self.error:
            call.fail(codes.UNKNOWN, self.error)
            return
        given = pb.AllocatedDevices(
            envs={"DISKS": ",".join(wanted.ids), "OWN": "driver"},
            mounts=[pb.DeviceMount(container_path="/disk", host_path="/var/lib/kubelet/plugins/disk", read_only=True)],
            devices=[pb.DeviceNode(container_path="/dev/disk", host_path="/dev/null", permissions="rw")],
            annotations={"disk": "yes"},
        )
        call.respond(pb.AllocateResponse(container_responses=[given]).SerializeToString())

    def _pre_start(self, call: ServiceCall, payload: bytes) -> None:
        self.calls.append(" ".join(["start", *pb.DeviceIds.FromString(payload).ids]))
        call.respond(b"")

    def _prefer(self, call: ServiceCall, payload: bytes) -> None:
        """Prefers the last devices."""
        (wanted,) = pb.PreferredAllocationRequest.FromString(payload).container_requests
        ids = pb.DeviceIds(ids=wanted.available_ids[-wanted.allocation_size :])
        call.respond(pb.PreferredAllocationResponse(container_responses=[ids]).SerializeToString())


class _Watch:
    """The service's side of a stream whose only request is empty."""

    def on_message(self, payload: bytes) -> None: ...

    def on_half_close(self) -> None: ...

    def on_cancel(self) -> None: ...

    def on_drain(self) -> None: ...
