"""Tracks waiting pods, which a Permit plugin holds on their node until they are allowed or rejected.

Upstream: pkg/scheduler/framework/runtime/waiting_pods_map.go.
"""

from __future__ import annotations

import asyncio

from apiserver.client import TimerClock
from apiserver.scheduler.cache.pod_info import PodKey
from apiserver.scheduler.framework import Code, Status


class Permits:
    """The waiting pods and their pending results. `key in permits` tests whether a pod is waiting."""

    def __init__(self, clock: TimerClock) -> None:
        self._clock = clock
        self._results: dict[PodKey, asyncio.Future[Status]] = {}

    def __contains__(self, key: PodKey) -> bool:
        return key in self._results

    def hold(self, key: PodKey) -> None:
        """Marks a pod as waiting, from now until `wait` returns."""
        self._results[key] = asyncio.get_running_loop().create_future()

    async def wait(self, key: PodKey, held: Status) -> Status:
        """Waits for the pod's result, or rejects it after `held.timeout_s` seconds (0 means no limit)."""
        result = self._results[key]
        timer = (
            self._clock.call_later(held.timeout_s, self._on_timeout, result, held.plugin) if held.timeout_s else None
        )
        try:
            return await result
        finally:
            if timer is not None:
                timer.cancel()
            del self._results[key]

    def _on_timeout(self, result: asyncio.Future[Status], plugin: str) -> None:
        if not result.done():
            result.set_result(Status(Code.UNSCHEDULABLE, "timed out waiting for a permit", plugin))

    def resolve(self, key: PodKey, status: Status) -> None:
        """Allows or rejects a waiting pod. Does nothing if the pod is not waiting or already has a result."""
        result = self._results.get(key)
        if result is not None and not result.done():
            result.set_result(status)
