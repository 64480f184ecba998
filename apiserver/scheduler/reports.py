"""Reports scheduling failures, with the condition PodScheduled=False and a FailedScheduling Event.

A pod's report is rewritten only if its message has changed or the write failed. At most WRITERS writes run at once,
so that many pending pods do not slow down other clients. Queued reports about one pod are coalesced into the last one.

Upstream: handleSchedulingFailure in pkg/scheduler/schedule_one.go.
"""

from __future__ import annotations

import asyncio
import logging
import socket
from typing import NamedTuple

from apiserver.client import Client, EventRecorder, Object, TimerClock, WorkQueue
from apiserver.errors import ignoring
from apiserver.objects.meta import format_time
from apiserver.scheduler.pod_info import PodInfo, PodKey

log = logging.getLogger(__name__)

WRITERS = 4
"""It is a small share of the 64 concurrent bindings, which matter more. Further reports wait in the queue."""


def scheduler_recorder(client: Client, clock: TimerClock) -> EventRecorder:
    """Returns an EventRecorder with kube-scheduler's component and instance names."""
    name = "default-scheduler"
    return EventRecorder(client, component=name, clock=clock, instance=f"{name}-{socket.gethostname()}"[:128])


class FailureReport(NamedTuple):
    """The reason and message of the condition, and the pod's nominated node, if any."""

    reason: str
    message: str
    nominated: str | None = None


class Reporter:
    """Writes failure reports in the background, until `close` is called."""

    def __init__(self, client: Client, recorder: EventRecorder, clock: TimerClock) -> None:
        self._client = client
        self._recorder = recorder
        self._clock = clock
        self._last: dict[PodKey, tuple[PodInfo, FailureReport]] = {}
        self._queue: WorkQueue[PodKey] = WorkQueue(clock)
        self._writing: asyncio.Task[None] | None = None

    def report(self, pod: PodInfo, report: FailureReport) -> None:
        """Queues a report. It never blocks or fails."""
        if pod.key in self._last and self._last[pod.key][1] == report:
            return
        self._last[pod.key] = pod, report
        self._queue.forget(pod.key)
        self._queue.add(pod.key)
        if self._writing is None:
            self._writing = asyncio.get_running_loop().create_task(self._queue.run(WRITERS, self._write, _log_failure))

    def forget(self, key: PodKey) -> None:
        """Drops the reports about a pod that has a node or was deleted."""
        self._last.pop(key, None)

    async def close(self) -> None:
        self._queue.close()
        if self._writing is not None:
            self._writing.cancel()
            await asyncio.wait([self._writing])

    async def _write(self, key: PodKey) -> None:
        if key not in self._last:
            return
        pod, report = self._last[key]
        if not self._queue.failures(key):
            self._recorder.event(pod.pod, "Warning", "FailedScheduling", report.message, action="Scheduling")
        with ignoring("NotFound"):
            condition = build_condition(
                pod, "PodScheduled", "False", report.reason, report.message, self._clock.now_s()
            )
            patch = {"status": {"conditions": [condition], "nominatedNodeName": report.nominated}}
            await self._client.patch_status("pods", key.name, patch, namespace=key.namespace)


def build_condition(pod: PodInfo, type: str, status: str, reason: str, message: str, now_s: float) -> Object:
    """Builds a pod condition, with observedGeneration if the pod has a generation (since Kubernetes 1.33)."""
    generation = pod.pod["metadata"].get("generation")
    return {
        "type": type,
        "status": status,
        "reason": reason,
        "message": message,
        "lastProbeTime": None,
        "lastTransitionTime": format_time(now_s),
        **({"observedGeneration": generation} if generation else {}),
    }


def _log_failure(key: PodKey, error: Exception) -> None:
    log.warning("pod %s/%s: status: %s", key.namespace, key.name, error)
