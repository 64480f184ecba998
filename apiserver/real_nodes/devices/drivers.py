"""The DRA drivers that are registered on a node (plugin type DRAPlugin).

A driver may have several sockets, for example during a rolling update. The newest one that responds is used. If none
responds for WIPE_S, the driver's ResourceSlices for this node are deleted, so that no pod is scheduled for its devices.

Upstream: pkg/kubelet/cm/dra/plugin.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from pathlib import Path

from apiserver.client import Client, ServerUnreachableError, TimerClock, resource_name
from apiserver.errors import StatusError
from apiserver.real_nodes.devices.health import DeviceHealth
from apiserver.real_nodes.devices.sockets import DriverError, DriverSocket
from kvcluster import pb
from kvcluster.support.concurrency.tasks import Tasks
from kvcluster.support.timing.clock import backoff_s

log = logging.getLogger(__name__)

SLICES = resource_name("resource.k8s.io/v1/resourceslices")
WIPE_S = 30.0
"""The kubelet's defaultWipingDelay, within which a driver can restart and keep its ResourceSlices."""
CALL_S = 45.0
"""The timeout for preparing the ResourceClaims of a pod.

It is the kubelet's defaultClientCallTimeout; then the attempt fails, and is retried.
"""
INITIAL_BACKOFF_S = 1.0
MAX_BACKOFF_S = 300.0
"""The backoff for deleting the ResourceSlices of a driver that is gone, as in the kubelet."""
_SERVICES = {
    "v1.DRAPlugin": "/k8s.io.kubelet.pkg.apis.dra.v1.DRAPlugin/",
    "v1beta1.DRAPlugin": "/k8s.io.kubelet.pkg.apis.dra.v1beta1.DRAPlugin/",
}
"""The gRPC services that prepare claims, by the names that drivers register. They use the same messages."""


class DraDriver:
    """One endpoint (socket) of a registered DRA driver."""

    def __init__(self, name: str, service: str, socket: DriverSocket) -> None:
        self.name = name
        self.socket = socket
        self._service = service

    async def call[Response: (pb.PreparedClaims, pb.UnpreparedClaims)](
        self, method: str, claims: Iterable[pb.ClaimReference], response_type: type[Response]
    ) -> Response:
        """Calls NodePrepareResources or NodeUnprepareResources. Raises DriverError."""
        return await self.socket.call(self._service + method, pb.ClaimsRequest(claims=claims), response_type, CALL_S)


class Drivers:
    """The registered DRA drivers of the node named `node`. `health` receives their health reports."""

    def __init__(
        self,
        client: Client,
        clock: TimerClock,
        node: str,
        health: DeviceHealth,
        on_failure: Callable[[Exception], object],
    ) -> None:
        self._client = client
        self._clock = clock
        self._node = node
        self._health = health
        self._by_name: dict[str, list[DraDriver]] = {}
        self._wipes: dict[str, asyncio.Task[None]] = {}
        self._tasks = Tasks(on_failure)

    def get(self, name: str) -> DraDriver:
        """Returns a driver. Raises DriverError if it is not registered."""
        known = self._by_name.get(name)
        if not known:
            raise DriverError(f"DRA driver {name} is not registered")
        return next((driver for driver in reversed(known) if driver.socket.is_connected), known[-1])

    async def register(self, name: str, endpoint: Path, versions: Sequence[str]) -> Callable[[], object]:
        """Registers a DRA driver. Implements `registry.PluginHandler`."""
        if not name:
            raise DriverError("DRA driver name is empty")
        chosen = next((version for version in versions if version in _SERVICES), None)
        if chosen is None:
            known = (
                f"none of services supported by the plugin ({versions}) are supported by the kubelet ({[*_SERVICES]})"
            )
            raise DriverError(
                f"invalid supported gRPC versions of DRA driver plugin {name} at endpoint {endpoint}: {known}"
            )
        drivers = self._by_name.setdefault(name, [])
        if any(driver.socket.path == endpoint for driver in drivers):
            raise DriverError(f"endpoint {endpoint} already registered for DRA driver plugin {name}")
        driver = DraDriver(name, _SERVICES[chosen], DriverSocket(endpoint, self._clock, partial(self._sync_wipe, name)))
        drivers.append(driver)
        tasks = [
            self._tasks.keep_trying(driver.socket.keep_connected, f"connection to driver {name}"),
            self._tasks.keep_trying(
                partial(self._health.watch_driver, name, driver.socket, versions), f"device health of driver {name}"
            ),
        ]
        self._sync_wipe(name)

        def remove() -> None:
            drivers.remove(driver)
            if not drivers:
                del self._by_name[name]
            for task in tasks:
                task.cancel()
            driver.socket.close()
            self._sync_wipe(name)

        return remove

    async def wipe(self, name: str = "") -> None:
        """Deletes the ResourceSlices of this node, or only those of one driver. Retries until it succeeds."""
        selector = f"spec.nodeName={self._node}" + (f",spec.driver={name}" if name else "")
        failures = 0
        while True:
            try:
                await self._client.delete_collection(SLICES, field_selector=selector)
                return
            except (StatusError, ServerUnreachableError) as error:
                log.info("failed to delete the ResourceSlices of %s: %s", name or self._node, error)
                if isinstance(error, StatusError) and error.code in (403, 404):  # Retrying would not help.
                    return
            failures += 1
            await self._clock.routine.sleep(backoff_s(failures, INITIAL_BACKOFF_S, MAX_BACKOFF_S))

    async def close(self) -> None:
        await self._tasks.stop()

    def _sync_wipe(self, name: str) -> None:
        """Schedules the deletion of a disconnected driver's ResourceSlices after WIPE_S, or cancels it on reconnect."""
        if any(driver.socket.is_connected for driver in self._by_name.get(name, ())):
            if name in self._wipes:
                self._wipes.pop(name).cancel()
        elif name not in self._wipes:
            self._wipes[name] = self._tasks.keep_trying(partial(self._wipe_later, name), f"cleanup after driver {name}")

    async def _wipe_later(self, name: str) -> None:
        await self._clock.routine.sleep(WIPE_S)
        await self.wipe(name)
        del self._wipes[name]
