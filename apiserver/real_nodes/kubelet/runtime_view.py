"""Relists the runtime's sandboxes and containers after each change, like the kubelet's PLEG.

Relist requests are coalesced, so many pods that start together need few calls to the runtime.

Upstream: pkg/kubelet/pleg.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from typing import NamedTuple

from apiserver.client import TimerClock
from apiserver.nodes.runtime import Container, Runtime, RuntimeFailure, Sandbox

log = logging.getLogger(__name__)

RETRY_S = 1.0
"""The backoff after a failed relist: the relist period of the kubelet's PLEG."""
RELIST_S = 10.0
"""The maximum interval between relists.

Polling is needed because a crashed runtime reports no changes. Its failure is noticed this much later; a shorter
interval costs an idle node more CPU time.
"""


class PodContents(NamedTuple):
    """The sandboxes and containers of one pod in the runtime."""

    sandboxes: list[Sandbox]
    containers: list[Container]


class RuntimeView:
    """Relists the runtime, and calls `deliver` with the contents of all pods by UID."""

    def __init__(
        self, runtime: Runtime, clock: TimerClock, deliver: Callable[[dict[str, PodContents]], object]
    ) -> None:
        self._runtime = runtime
        self._clock = clock
        self._deliver = deliver
        self._requested = asyncio.Event()
        self._next: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        runtime.on_change = lambda sandbox_id: self._requested.set()

    async def refresh(self) -> None:
        """Requests a relist, and waits until its result has been delivered."""
        self._requested.set()
        await asyncio.shield(self._next)

    async def run(self) -> None:
        """Relists on each request, and at least every RELIST_S, until cancelled."""
        while True:
            timer = self._clock.routine.call_later(RELIST_S, self._requested.set)
            try:
                await self._requested.wait()
            finally:
                timer.cancel()
            self._requested.clear()
            delivered, self._next = self._next, asyncio.get_running_loop().create_future()
            while True:
                try:
                    contents = await self._read()
                    break
                except RuntimeFailure as error:
                    log.warning("the container runtime is not responding: %s", error)
                    await self._clock.sleep(RETRY_S)
            self._deliver(contents)
            delivered.set_result(None)

    async def _read(self) -> dict[str, PodContents]:
        containers = await self._runtime.list_containers()
        sandboxes = await self._runtime.list_sandboxes()
        by_sandbox = {sandbox.id: sandbox.uid for sandbox in sandboxes}
        contents = {sandbox.uid: PodContents([], []) for sandbox in sandboxes}
        for sandbox in sandboxes:
            contents[sandbox.uid].sandboxes.append(sandbox)
        for container in containers:
            uid = by_sandbox.get(container.sandbox_id)
            if uid is not None:
                contents[uid].containers.append(container)
        return contents
