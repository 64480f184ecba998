"""Writes the status of one pod, and deletes the pod after it has terminated. Retries with backoff.

A status that another client has overwritten is written again: controllers mark pods as not ready while their node is
unreachable. Upstream: pkg/kubelet/status/status_manager.go (needsReconcile).
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager, nullcontext

from apiserver.client import AnyObject, Client, ServerUnreachableError, TimerClock, key_of
from apiserver.errors import StatusError
from apiserver.nodes.reports.pod_conditions import build_status_patch, is_overwritten, is_reported, order_conditions
from apiserver.objects import api
from kvcluster.support.concurrency.tasks import Tasks, cancel_tasks
from kvcluster.support.timing.clock import backoff_s
from kvcluster.support.timing.timers import for_step

log = logging.getLogger(__name__)

INITIAL_BACKOFF_S = 0.2
MAX_BACKOFF_S = 30.0
"""The backoff after a failed write.

The first retry hides a short failure; the cap is how stale a status can be after an outage.
"""
WATCH_LAG_S = 1.0
"""The initial backoff after a 404 or 409. If the pod is gone, the watch reports the deletion before the retry."""


class StatusWriter:
    """The status writer of one pod. `limiter` bounds the concurrent status writes of a node.

    Attributes:
        status: The latest status.
        version: The pod's resourceVersion after the last write.
    """

    def __init__(
        self,
        client: Client,
        clock: TimerClock,
        pod: api.Pod,
        limiter: AbstractAsyncContextManager[None] = nullcontext(),
    ) -> None:
        self.version = _version(pod)
        self._client = client
        self._clock = clock
        self._pod = pod  # The last observed version.
        self._limiter = limiter
        self.status: api.PodStatus = pod.get("status") or {}
        self._written = self.status
        self._stored: api.PodStatus | None = self.status  # None means unknown, after a failed write.
        self.accepted = self.status  # The response to the last write, with the server's defaults.
        self._writing: asyncio.Task[None] | None = None
        self._backoff: asyncio.Event | None = None  # Setting it interrupts the current backoff.
        self._is_deleted = False

    @property
    def is_writing(self) -> bool:
        return self._writing is not None and not self._writing.done()

    @property
    def is_overwritten(self) -> bool:
        """Whether another client has changed the status since it was written."""
        return _version(self._pod) > self.version and is_overwritten(self._pod, self.accepted)

    def observe(self, pod: api.Pod) -> None:
        """Records an update of the pod in the API. Call `update` afterward."""
        self._pod = pod

    def on_pod_delete(self) -> None:
        """Stops all further requests, after the watch has reported that the pod was deleted or replaced."""
        self._is_deleted = True
        if self._backoff is not None:
            self._backoff.set()

    def update(self, status: api.PodStatus) -> asyncio.Task[None] | None:
        """Starts writing the status if it has changed. Returns the task, or None if no new write was started."""
        if status == self.status and not self.is_overwritten:
            return None
        is_first = self.status is self._pod.get("status")
        self.status = status
        if is_first and is_reported(status, self._pod["status"]):
            self._written = self._stored = status
        elif not self.is_writing:
            self._writing = Tasks(self._give_up).keep_running(self._write, "status of a pod", clock=self._clock)
            return self._writing
        return None

    async def finish(self) -> None:
        """Waits until the status is written."""
        while self._writing is not None and not self._writing.done():
            await asyncio.wait([self._writing])

    async def remove(self) -> None:
        """Removes the pod from the API after its last status was written."""
        await self.finish()
        metadata = self._pod["metadata"]
        name = metadata["name"]
        namespace = metadata["namespace"]
        uid = metadata["uid"]
        await self._send(lambda: self._client.delete(api.PODS, name, namespace, grace_period_s=0, uid=uid))

    async def close(self) -> None:
        """Stops writing."""
        if self._writing is not None:
            await cancel_tasks([self._writing])
            self._writing = None

    def _give_up(self, error: Exception) -> None:
        log.warning("%s: the status stays out of date until its next change", key_of(self._pod))
        self._writing = None

    async def _write(self) -> None:
        """Writes until the status is up to date."""
        while self._written is not self.status or self.is_overwritten:
            response = await self._send(self._patch)
            if response is None:
                break
            self.version, self.accepted = _version(response), response["status"]
        self._writing = None

    async def _patch(self) -> api.Pod:
        metadata, status = self._pod["metadata"], self.status
        before = None if self.is_overwritten else self._stored
        if before is not None:
            before = self.accepted | before  # The server keeps the fields that the last patch omitted.
        changes = build_status_patch(status, before) | order_conditions(status, self._pod)
        patch = {"metadata": {"uid": metadata["uid"]}, "status": changes}
        self._stored = None
        response = await self._client.patch_status(api.PODS, metadata["name"], patch, metadata["namespace"])
        self._written = self._stored = status
        return response

    async def _send[ObjectT: AnyObject](self, send: Callable[[], Awaitable[ObjectT]]) -> ObjectT | None:
        """Sends a request with retries. Returns the response, or None once the watch has reported the pod's deletion.

        A 404 does not prove that the pod is gone, because a proxy can also send one.
        """
        failures, rejection = 0, ""
        while not self._is_deleted:
            first_s = INITIAL_BACKOFF_S
            try:
                async with self._limiter:
                    return await send()
            except StatusError as error:
                if error.code in (404, 409):
                    log.debug("%s: %s", key_of(self._pod), error)
                    first_s = WATCH_LAG_S
                elif error.code != 429 and error.code < 500 and str(error) != rejection:
                    rejection = str(error)
                    log.error("%s: %s", key_of(self._pod), error)
            except ServerUnreachableError:
                pass
            failures += 1
            await self._back_off(backoff_s(failures, first_s, MAX_BACKOFF_S))
        return None

    async def _back_off(self, delay_s: float) -> None:
        """Waits for `delay_s`, or until the pod is gone."""
        if self._is_deleted:
            return
        self._backoff = self._backoff or asyncio.Event()
        timer = for_step(self._clock, delay_s).call_later(delay_s, self._backoff.set)
        try:
            await self._backoff.wait()
        finally:
            timer.cancel()
            self._backoff.clear()


def _version(pod: api.Pod) -> int:
    return int(pod["metadata"]["resourceVersion"])
