"""The plugin DefaultBinder.

Upstream: pkg/scheduler/framework/plugins/defaultbinder.
"""

from __future__ import annotations

from errno import ECONNREFUSED

from apiserver.client import Client, LoopClock, TimerClock
from apiserver.errors import ServerUnreachableError, StatusError
from apiserver.features import is_enabled
from apiserver.scheduler.cache.pod_info import PodInfo
from apiserver.scheduler.framework import (
    SUCCESS,
    CycleState,
    Status,
    error,
)
from kvcluster.support.timing.timers import for_step

BIND_BACKOFFS_S = (0.01, 0.05, 0.25)
"""The delays before the retries of a binding: client-go's retry.DefaultBackoff."""


def _is_transient(failure: StatusError | ServerUnreachableError) -> bool:
    if isinstance(failure, StatusError):
        return failure.code in (500, 503)
    return isinstance(failure.__cause__, OSError) and failure.__cause__.errno == ECONNREFUSED


class DefaultBinder:
    """Binds the pod to its node through the API server (POST pods/binding)."""

    name = "DefaultBinder"
    events = ()

    def __init__(self, client: Client | None, clock: TimerClock | None = None) -> None:
        self._client = client
        self._clock: TimerClock = clock or LoopClock()

    async def bind(self, state: CycleState, pod: PodInfo, node_name: str) -> Status:
        if self._client is None:
            return error("no API server to bind the pod with")
        backoffs_s = list(BIND_BACKOFFS_S) if is_enabled("BindingRetried") else []
        while True:
            try:
                await self._client.bind(pod.key.name, pod.key.namespace, node_name, uid=pod.key.uid)
                return SUCCESS
            except (StatusError, ServerUnreachableError) as failure:
                if not backoffs_s or not _is_transient(failure):
                    return error(failure.message if isinstance(failure, StatusError) else str(failure))
            delay_s = backoffs_s.pop(0)
            await for_step(self._clock, delay_s).sleep(delay_s)
