"""Kubelet plugin registration: registers the drivers that have a socket in the directory plugins_registry.

    new socket ─► GetInfo ─► a handler for this type of driver ─► NotifyRegistrationStatus ─► until the socket is gone

Upstream: pkg/kubelet/pluginmanager.
"""

from __future__ import annotations

import asyncio
import logging
import stat
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Protocol

from apiserver.client import TimerClock
from apiserver.real_nodes.devices.sockets import DriverError, DriverSocket
from kvcluster import pb
from kvcluster.support.concurrency.failed_checks import report_bug
from kvcluster.support.concurrency.tasks import Nursery
from kvcluster.support.timing.clock import backoff_s

log = logging.getLogger(__name__)

SCAN_S = 1.0
"""The interval for finding new sockets. A driver waits up to this long; the kubelet's plugin manager loops as often."""
MAX_SOCKETS = 1000
"""The maximum number of sockets.

Further ones are ignored. A driver has one, so this only bounds the tasks that a faulty one can cause.
"""
CALL_S = 5.0
"""The timeout of the calls of a registration, which do no work in the driver. After it, the registration is retried."""
INITIAL_BACKOFF_S = 0.5
MAX_BACKOFF_S = 122.0
"""The backoff of the kubelet's plugin manager: initialDurationBeforeRetry and maxDurationBeforeRetry."""


class PluginHandler(Protocol):
    """Registers drivers of one type."""

    async def __call__(self, name: str, endpoint: Path, versions: Sequence[str]) -> Callable[[], object]:
        """Returns a function that removes the driver. Raises DriverError if it is rejected."""


class DriverRegistry:
    """Watches `directory` for sockets and registers their drivers.

    `handlers` is keyed by plugin type. `locate` maps a driver's path to a host path.
    """

    def __init__(
        self, directory: Path, clock: TimerClock, handlers: Mapping[str, PluginHandler], locate: Callable[[str], Path]
    ) -> None:
        self._directory = directory
        self._clock = clock
        self._handlers = handlers
        self._locate = locate

    async def run(self) -> None:
        """Scans the directory every SCAN_S until cancelled."""
        tasks: dict[tuple[Path, int, int], asyncio.Task[None]] = {}
        async with Nursery() as nursery:
            while True:
                present = self._scan()
                for socket in tasks.keys() - present:
                    tasks.pop(socket).cancel()
                for socket in present - tasks.keys():
                    tasks[socket] = nursery.start(self._serve(socket[0]), f"driver at {socket[0].name}")
                await self._clock.routine.sleep(SCAN_S)

    def _scan(self) -> set[tuple[Path, int, int]]:
        """Lists the sockets with inode and modification time, which distinguish a recreated socket from the old one."""
        sockets = set()
        for path in sorted(self._directory.glob("[!.]*"))[:MAX_SOCKETS]:
            try:
                status = path.stat()
            except OSError:  # it was removed just now
                continue
            if stat.S_ISSOCK(status.st_mode):
                sockets.add((path, status.st_ino, status.st_mtime_ns))  # chmod does not change these
        return sockets

    async def _serve(self, path: Path) -> None:
        """Registers a driver, and deregisters it when this task is cancelled because its socket was removed."""
        failures = 0
        while True:
            socket = DriverSocket(path, self._clock)
            try:
                remove = await self._register(socket)
                break
            except DriverError as error:
                log.warning("failed to register the driver at %s: %s", path.name, error)
            except Exception as error:  # one driver must not stop the others
                report_bug(f"driver at {path.name}", error)
            finally:
                socket.close()
            failures += 1
            await self._clock.routine.sleep(backoff_s(failures, INITIAL_BACKOFF_S, MAX_BACKOFF_S))
        try:
            await asyncio.Event().wait()
        finally:
            remove()

    async def _register(self, socket: DriverSocket) -> Callable[[], object]:
        service = "/pluginregistration.Registration/"
        info = await socket.call(service + "GetInfo", pb.DevicesEmpty(), pb.DriverInfo, CALL_S)
        endpoint = self._locate(info.endpoint) if info.endpoint else socket.path
        try:
            handler = self._handlers.get(info.type)
            if handler is None:
                raise DriverError(f"no handler registered for plugin type: {info.type} at socket {socket.path}")
            remove = await handler(info.name, endpoint, info.supported_versions)
        except DriverError as error:
            message = f"RegisterPlugin error -- {error}"
            rejection = pb.DriverRegistered(plugin_registered=False, error=message)
            await socket.call(service + "NotifyRegistrationStatus", rejection, pb.DevicesEmpty, CALL_S)
            raise
        try:
            accepted = pb.DriverRegistered(plugin_registered=True)
            await socket.call(service + "NotifyRegistrationStatus", accepted, pb.DevicesEmpty, CALL_S)
        except BaseException:
            remove()
            raise
        return remove
