"""Tracks the device health that DRA drivers stream, for the status of the pods that use the devices.

Upstream: pkg/kubelet/cm/dra/healthinfo.go.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence
from typing import NamedTuple

from apiserver.client import TimerClock
from apiserver.objects import api
from apiserver.real_nodes.devices.sockets import DriverError, DriverSocket
from kvcluster import pb

log = logging.getLogger(__name__)

SERVICES = ("v1.DRAResourceHealth", "v1beta1.DRAResourceHealth", "v1alpha1.DRAResourceHealth")
"""The gRPC services that report device health, by the names that drivers register. They use the same messages."""
DEFAULT_TIMEOUT_S = 30
"""The time without a report after which a device's health becomes Unknown.

It is the kubelet's default; a driver can choose another.
"""
RETRY_S = 5.0
"""The delay before a driver's health stream is opened again, as in the kubelet."""
MAX_MESSAGE = 1024
"""The API's limit for the message of a ResourceHealth. A longer one is truncated."""
MAX_DEVICES = 100_000
"""The maximum number of devices for each driver.

Beyond it, only the devices of the last report are kept. No node has as many: it only bounds the memory for a driver
that keeps inventing names.
"""
_NAMES = {1: "Healthy", 2: "Unhealthy"}


class _Health(NamedTuple):
    state: str
    message: str
    expires_s: float


class DeviceHealth:
    """The latest health reports. `on_change` is called with the driver's name."""

    def __init__(self, clock: TimerClock, on_change: Callable[[str], object]) -> None:
        self._clock = clock
        self._on_change = on_change
        self._reports: dict[str, dict[tuple[str, str], _Health]] = {}

    def get(self, driver: str, pool: str, device: str) -> api.ResourceHealth:
        """Returns the fields `health` and `message` of a ResourceHealth."""
        health = self._reports.get(driver, {}).get((pool, device))
        if health is None or self._clock.now_s() > health.expires_s:
            return {"health": "Unknown"}
        return {"health": health.state, "message": health.message} if health.message else {"health": health.state}

    async def watch_driver(self, driver: str, socket: DriverSocket, versions: Sequence[str]) -> None:
        """Reads the reports of a driver until cancelled. Returns at once if it has no such service."""
        service = next((service for service in SERVICES if service in versions), None)
        while service is not None:
            try:
                async for report in socket.call_stream(
                    f"/{service}/NodeWatchResources", pb.DevicesEmpty(), pb.DevicesHealth
                ):
                    before = self._reports.get(driver, {})
                    self._reports[driver] = (before if len(before) <= MAX_DEVICES else {}) | self._read(report)
                    self._on_change(driver)
            except DriverError as error:
                log.info("the device health stream of %s failed: %s", driver, error)
            if self._reports.pop(driver, None):
                self._on_change(driver)
            await self._clock.routine.sleep(RETRY_S)

    def _read(self, report: pb.DevicesHealth) -> dict[tuple[str, str], _Health]:
        by_device = {}
        for entry in report.devices:
            timeout_s = entry.health_check_timeout_seconds
            expires_s = self._clock.now_s() + (timeout_s if timeout_s > 0 else DEFAULT_TIMEOUT_S)
            message = entry.message if len(entry.message) <= MAX_MESSAGE else entry.message[: MAX_MESSAGE - 3] + "..."
            state = _NAMES.get(entry.health, "Unknown")
            by_device[entry.device.pool_name, entry.device.device_name] = _Health(state, message, expires_s)
        return by_device
