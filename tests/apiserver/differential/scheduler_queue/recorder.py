"""Plays a scenario on kube-apiserver and on kube-scheduler with its default feature gates. player.py has the format."""

from __future__ import annotations

import asyncio
import math
import time
from collections import Counter
from pathlib import Path
from typing import Any

from apiserver.client import Client
from tests.apiserver.differential.scheduler.kube_scheduler import LINE_TIMEOUT_S, Log, kube_scheduler
from tests.apiserver.differential.scheduler_queue.player import NAMESPACE, read_pods, read_preemptions, send
from tests.apiserver.differential.scheduler_queue.scenarios import (
    BACKOFF_S,
    BATCH_SCENARIOS,
    CONFIGURATION,
    STEPS,
    BatchGenerator,
    Generator,
    Pods,
    Step,
)
from tests.helpers import builders

_FLAGS = ["--vmodule=schedule_one=3,default_binder=3,preemption=2,executor=2,eventhandlers=4"]
_ATTEMPT = "Attempting to schedule pod"
_FAILED = "Updating pod condition and nominated node name"
_STARTS_AND_ENDS = {
    "Attempting to bind pod to node": "Successfully bound pod to node",
    "Start the preemption asynchronously": "Async Preemption finished completely",
}
"""The log messages of the work that kube-scheduler does beside its main loop."""
_PREEMPTED = "Preemptor Pod preempted victim Pod"
_POLL_S = 0.05

_OWN_NAMESPACE = "kube-public"
"""The namespace of the two pods with which the recorder finds out that kube-scheduler is idle. They affect no decision."""
_BOUND_MARKER = builders.pod("bound", namespace=_OWN_NAMESPACE, nodeName="no-such-node")
_PENDING_MARKER = builders.pod("pending", namespace=_OWN_NAMESPACE, priority=-1, nodeSelector={"no": "such-node"})


async def record(client: Client, kubeconfig: Path, name: str) -> list[Any]:
    """Plays one scenario, deletes its objects, and returns the recording."""
    generator = BatchGenerator(name) if name in BATCH_SCENARIOS else Generator(name)
    await client.create("pods", _BOUND_MARKER, _OWN_NAMESPACE)
    async with kube_scheduler(kubeconfig, CONFIGURATION, _FLAGS) as log:
        await log.read_until("Add event for scheduled pod")
        recorder = Recorder(client, log)
        for step in generator.first_steps():
            await recorder.play(step)
        for _ in range(STEPS):
            await recorder.play(generator.next_step(recorder.pods))

        async with asyncio.timeout(LINE_TIMEOUT_S):  # Events are written in the background
            while True:
                preemptions = await read_preemptions(client)
                if len(preemptions) >= len(recorder.preemptions):
                    break
                await asyncio.sleep(_POLL_S)

    for resource, namespace in [("pods", NAMESPACE), ("pods", _OWN_NAMESPACE), ("events", NAMESPACE), ("nodes", None)]:
        await client.delete_collection(resource, namespace, grace_period_s=0)
    return [name, recorder.steps, preemptions]


class Recorder:
    """Sends steps, and reads the pods when kube-scheduler is idle.

    Attributes:
        steps: The recorded steps.
        pods: The pods after the last step.
        preemptions: The victims that kube-scheduler has logged, each with its preemptor.
    """

    def __init__(self, client: Client, log: Log) -> None:
        self.steps: list[Any] = []
        self.pods: Pods = {}
        self.preemptions: set[tuple[str, str]] = set()
        self._client = client
        self._log = log
        self._messages: Counter[str] = Counter()
        self._attempts = 0
        self._backoffs_end_s = 0.0
        self._rounds = 0

    async def play(self, step: Step) -> None:
        # The order of pods that are backing off depends on the second in which each of them has failed, which a replay cannot
        # reproduce. So a step comes during a backoff only if a single pod is waiting.
        waiting = [pod for pod in self.pods.values() if not pod.node and not pod.is_gated]
        has_waited = len(waiting) > 1
        if has_waited:
            await asyncio.sleep(self._backoffs_end_s - time.time())

        has_changed = await self._send(step)
        if step.resource == "nodes" and has_changed:
            await self._read_until("Add event for node", "Update event for node", "Delete event for node")
        await self._wait_until_idle()
        self.steps.append([has_waited, step, self.pods])

    async def _send(self, step: Step) -> bool:
        """Sends the request. Returns False for a patch of a node that has changed nothing, and so causes no watch event."""
        before = await self._client.list("nodes")
        await send(self._client, step)
        return (await self._client.list("nodes"))["items"] != before["items"]

    async def _wait_until_idle(self) -> None:
        """Sends markers through kube-scheduler's event handlers and queue, until nothing else has happened for two rounds."""
        quiet_rounds = 0
        while quiet_rounds < 2:
            attempts, pods = self._attempts, self.pods
            self._rounds += 1
            patch = {"metadata": {"annotations": {"round": str(self._rounds)}}}
            await self._client.patch("pods", "bound", patch, _OWN_NAMESPACE)
            await self._read_until("Update event for scheduled pod", pod=f"{_OWN_NAMESPACE}/bound")
            marker = _PENDING_MARKER | {"metadata": {"name": f"pending-{self._rounds}"}}
            await self._client.create("pods", marker, _OWN_NAMESPACE)
            await self._read_until(_FAILED, pod=f"{_OWN_NAMESPACE}/pending-{self._rounds}")
            await self._client.delete("pods", f"pending-{self._rounds}", _OWN_NAMESPACE)

            self.pods = await read_pods(self._client)
            is_working = any(self._messages[start] > self._messages[end] for start, end in _STARTS_AND_ENDS.items())
            if is_working or self._attempts != attempts or self.pods != pods:
                quiet_rounds = 0
            else:
                quiet_rounds += 1

    async def _read_until(self, *messages: str, **values: str) -> None:
        for message, logged in await self._log.read_until(*messages, **values):
            if logged.get("pod", "").startswith(_OWN_NAMESPACE):
                continue
            self._messages[message] += 1
            if message == _ATTEMPT:
                self._attempts += 1
            elif message == _FAILED:  # kube-scheduler rounds the end of a backoff up to a whole second
                self._backoffs_end_s = math.floor(time.time() + BACKOFF_S) + 1
            elif message == _PREEMPTED:
                self.preemptions.add((logged["victim"], logged["preemptor"]))
