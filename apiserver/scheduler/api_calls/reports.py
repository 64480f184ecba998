"""Reports scheduling failures, with the condition PodScheduled=False and a FailedScheduling Event.

A pod's report is rewritten only if its message has changed or the write failed. At most WRITERS writes run at once,
so that many pending pods do not slow down other clients. Queued reports about one pod are coalesced into the last one.

Upstream: handleSchedulingFailure in pkg/scheduler/schedule_one.go.
"""

from __future__ import annotations

import asyncio
import logging
import socket
from collections.abc import Callable
from typing import NamedTuple

from apiserver.client import Client, EventRecorder, Object, TimerClock, WorkQueue
from apiserver.errors import ORDINARY_ERRORS, ServerUnreachableError, StatusError, ignoring
from apiserver.objects import api
from apiserver.objects.meta import format_time
from apiserver.scheduler.cache.pod_info import PodInfo, PodKey
from kvcluster.support.concurrency.failed_checks import report_bug
from kvcluster.support.concurrency.tasks import Tasks

log = logging.getLogger(__name__)

WRITERS = 4
"""It is a small share of the 64 concurrent bindings, which matter more. Further reports wait in the queue."""


def scheduler_recorder(client: Client, clock: TimerClock) -> EventRecorder:
    """Returns an EventRecorder with kube-scheduler's component and instance names."""
    name = "default-scheduler"
    return EventRecorder(client, component=name, clock=clock, instance=f"{name}-{socket.gethostname()}"[:128])


class FailureReport(NamedTuple):
    """The reason and message of the condition."""

    reason: str
    message: str


class Reporter:
    """Writes failure reports and nominations in the background, until `close` is called."""

    def __init__(
        self, client: Client, recorder: EventRecorder, clock: TimerClock, on_failure: Callable[[Exception], None]
    ) -> None:
        self._client = client
        self._recorder = recorder
        self._clock = clock
        self._last: dict[PodKey, FailureReport] = {}
        # The fields of each pod's status that are still to be written, and the FailedScheduling Events that go with them.
        self._patches: dict[PodKey, Object] = {}
        self._events: dict[PodKey, tuple[PodInfo, str]] = {}
        self._in_progress: dict[PodKey, asyncio.Event] = {}
        self._queue: WorkQueue[PodKey] = WorkQueue(clock)
        self._tasks = Tasks(on_failure)

    def report(self, pod: PodInfo, report: FailureReport) -> None:
        """Queues a report. It never blocks or fails."""
        if self._last.get(pod.key) == report:
            return
        self._last[pod.key] = report
        self._events[pod.key] = pod, report.message
        condition = build_condition(pod, "PodScheduled", "False", report.reason, report.message, self._clock.now_s())
        self._add(pod.key, {"conditions": [condition]})

    def nominate(self, key: PodKey, node_name: str) -> None:
        """Queues a write of `status.nominatedNodeName`. An empty name clears the field."""
        self._add(key, {"nominatedNodeName": node_name or None})

    def _add(self, key: PodKey, fields: Object) -> None:
        self._patches[key] = self._patches.get(key, {}) | fields
        self._queue.forget(key)
        self._queue.add(key)
        if not self._tasks:
            self._tasks.start(self._queue.run(WRITERS, self._write, _log_failure), "status of unschedulable pods")

    async def flush(self, key: PodKey) -> None:
        """Finishes the writes for a pod that is about to be bound. A later write would mark a bound pod as unschedulable."""
        while key in self._in_progress:
            await self._in_progress[key].wait()
        try:
            await self._write(key)
        except (StatusError, ServerUnreachableError) as error:
            _log_failure(key, error)
            self.forget(key)

    def forget(self, key: PodKey) -> None:
        """Drops the reports about a pod that has a node or was deleted."""
        self._last.pop(key, None)
        self._patches.pop(key, None)
        self._events.pop(key, None)

    async def close(self) -> None:
        self._queue.close()
        await self._tasks.stop()

    async def _write(self, key: PodKey) -> None:
        fields = self._patches.get(key)
        if fields is None or key in self._in_progress:
            return
        if key in self._events:
            pod, message = self._events.pop(key)
            self._recorder.event(pod.pod, "Warning", "FailedScheduling", message, action="Scheduling")
        self._in_progress[key] = asyncio.Event()
        try:
            with ignoring("NotFound"):
                await self._client.patch_status(api.PODS, key.name, {"status": fields}, namespace=key.namespace)
        finally:
            self._in_progress.pop(key).set()
        if self._patches.get(key) is fields:  # otherwise more fields have been added meanwhile
            del self._patches[key]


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
    if isinstance(error, ORDINARY_ERRORS):
        log.warning("pod %s/%s: status: %s", key.namespace, key.name, error)
    else:
        report_bug(f"status of pod {key.namespace}/{key.name}", error)
