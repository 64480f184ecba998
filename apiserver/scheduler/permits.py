"""Tracks waiting pods, which Permit plugins hold on their nodes until all have allowed them, or one rejects them.

Upstream: pkg/scheduler/framework/runtime/waiting_pods_map.go.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping

from apiserver.client import TimerClock
from apiserver.scheduler.cache.pod_info import PodInfo, PodKey
from apiserver.scheduler.framework import SUCCESS, Code, Status


class WaitingPod:
    """A pod in `permit`.

    Attributes:
        pod: The pod on its chosen node.
        timeouts_s: The plugins that still hold it, each with its timeout. 0 means no limit.
        result: None while it waits.
    """

    def __init__(self, pod: PodInfo, timeouts_s: Mapping[str, float]) -> None:
        self.pod = pod
        self.timeouts_s = dict(timeouts_s)
        self.result: Status | None = None
        self.has_result = asyncio.Event()


class Permits:
    """The waiting pods. `key in permits` tests whether a pod is still waiting.

    The thread of the plugins may call `allow` and `resolve` too, because the event loop is blocked meanwhile.
    """

    def __init__(self, clock: TimerClock) -> None:
        self._clock = clock
        self._waiting: dict[PodKey, WaitingPod] = {}

    def __contains__(self, key: PodKey) -> bool:
        return key in self._waiting

    def find(self, key: PodKey) -> WaitingPod | None:
        return self._waiting.get(key)

    def list_waiting(self) -> list[PodInfo]:
        return [waiting.pod for waiting in list(self._waiting.values())]

    def hold(self, pod: PodInfo, timeouts_s: Mapping[str, float]) -> WaitingPod:
        """Makes a pod wait for these plugins. The caller must pass the result to `wait`."""
        waiting = self._waiting[pod.key] = WaitingPod(pod, timeouts_s)
        return waiting

    async def wait(self, waiting: WaitingPod) -> Status:
        """Returns the pod's result. It is a rejection if a plugin still holds the pod at that plugin's timeout."""
        timers = [
            self._clock.call_later(timeout_s, self._on_timeout, waiting, plugin)
            for plugin, timeout_s in waiting.timeouts_s.items()
            if timeout_s
        ]
        try:
            await waiting.has_result.wait()
        finally:
            for timer in timers:
                timer.cancel()
        assert waiting.result is not None
        return waiting.result

    def _on_timeout(self, waiting: WaitingPod, plugin: str) -> None:
        if waiting.result is None and plugin in waiting.timeouts_s:
            self.resolve(waiting.pod.key, Status(Code.UNSCHEDULABLE, "timed out waiting for a permit", plugin))

    def allow(self, key: PodKey, plugin: str) -> None:
        """Ends the wait of one plugin. Does nothing if the pod is not waiting."""
        if (waiting := self._waiting.get(key)) is not None:
            waiting.timeouts_s.pop(plugin, None)
            if not waiting.timeouts_s:
                self.resolve(key, SUCCESS)

    def resolve(self, key: PodKey, status: Status) -> None:
        """Ends the waits of all plugins with this result. Does nothing if the pod is not waiting."""
        if (waiting := self._waiting.pop(key, None)) is not None:
            waiting.result = status
            asyncio.get_running_loop().call_soon_threadsafe(waiting.has_result.set)
