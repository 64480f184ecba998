"""Plays histories on kube-apiserver and kube-controller-manager.

Each history runs in several namespaces. What these copies disagree on is random in the original, and is not recorded. If that
is a decisive part of the state, the history ends.

A recording is a row {seed, kind, setup, steps}. Each of its steps is [step, state], with the state that the cluster has reached.
"""

from __future__ import annotations

import asyncio
import re
import ssl
import sys
import time
import urllib.request
from collections import Counter
from collections.abc import Awaitable, Iterable
from dataclasses import dataclass, field
from typing import Any

from apiserver.client import Client
from benchmarks.control_planes import ControlPlane, kubernetes
from benchmarks.servers import free_port
from tests.apiserver.differential.histories.player import CONTROLLERS, RESOURCES, History, observe_all
from tests.apiserver.differential.histories.scenarios import STEPS, Generator, Step
from tests.apiserver.differential.histories.states import DECISIVE_PARTS

Recording = dict[str, Any]

_CONCURRENT_HISTORIES = 8
_LONGEST_TIMER_S = 1.5
"""The original batches the changes of a Job's pods for a second, and with our flag it retries pending PVCs every second."""
_POLL_S = 0.3
_QUIET_TIMEOUT_S = 300
_QUEUE_COUNTER = re.compile(r'^workqueue_(adds_total|work_duration_seconds_count)\{name="(.*?)"\} (\S+)$', re.MULTILINE)


@dataclass
class _Copies:
    """The copies of one history, and what they have agreed on."""

    seed: int
    generator: Generator
    histories: list[History]
    steps: list[Any] = field(default_factory=list)


def record(seeds: Iterable[int], copies: int) -> list[Recording]:
    """Records histories on a new control plane."""
    port = free_port()
    flags = (
        f"--controllers={','.join(CONTROLLERS)}",
        "--pvclaimbinder-sync-period=1s",
        f"--secure-port={port}",
        "--tls-cert-file=server.crt",
        "--tls-private-key-file=server.key",
        "--authorization-always-allow-paths=/metrics",
    )
    with kubernetes("--enable-priority-and-fairness=false", controller_flags=flags) as plane:
        return asyncio.run(_record(plane, f"https://127.0.0.1:{port}/metrics", seeds, copies))


async def _record(plane: ControlPlane, metrics_url: str, seeds: Iterable[int], copies: int) -> list[Recording]:
    async with plane.connect() as client:
        tls = ssl.create_default_context(cafile=plane.kubeconfig.with_name("ca.crt"))
        quiet = _QuietDetector(client, metrics_url, tls)
        groups = []
        for seed in seeds:
            generator = Generator(seed)
            namespaces = [f"seed-{seed}-copy-{number}" for number in range(copies)]
            histories = [History(client, time.time, name, generator.kind, generator.setup) for name in namespaces]
            groups.append(_Copies(seed, generator, histories))
        await _run_all(history.prepare() for group in groups for history in group.histories)
        await quiet.wait(_LONGEST_TIMER_S)

        running = groups
        for number in range(STEPS):
            steps = {group.seed: group.generator.next_step(number, group.histories[0].seen) for group in running}
            # The copies of a history play at different moments, so that they are less likely to lose the same race.
            turns = [(group.histories[copy], steps[group.seed]) for copy in range(copies) for group in running]
            await _run_all(history.play(step) for history, step in turns)
            await quiet.wait(_POLL_S)
            await _run_all(_wake(history, step) for history, step in turns)
            await quiet.wait(_LONGEST_TIMER_S)
            await observe_all(client, [history for history, _ in turns])
            running = [group for group in running if _add_step(group, steps[group.seed])]
            print(f"recorded step {number}; {len(running)} histories go on", file=sys.stderr)
            if not running:
                break
    return [
        {"seed": group.seed, "kind": group.generator.kind, "setup": group.generator.setup, "steps": group.steps}
        for group in groups
    ]


def _add_step(group: _Copies, step: Step) -> bool:
    """Records the parts of the state on which the copies agree. Returns whether the history goes on."""
    first, *others = [history.seen.state for history in group.histories]
    agreed = {part: value for part, value in first.items() if all(other[part] == value for other in others)}
    if not agreed.keys() >= DECISIVE_PARTS:
        return False
    group.steps.append([step, agreed])
    conditions = first["status"] or {}
    return "Complete" not in conditions and "Failed" not in conditions


async def _wake(history: History, step: Step) -> None:
    """Wakes the controllers that may have overlooked a step until their next event. Ours must react without that."""
    if "ResourceQuota" in history.setup:  # a create that fails after admission stays in the quota's usage
        await history.recount_quota()
    if "PodDisruptionBudget" in history.setup:  # it does not watch the scale of its pods' controller
        await history.wake("PodDisruptionBudget")
    if "Service" in history.setup and step[0] == "kubelet":
        await history.wake("Service")
    if step[0] == "node":  # a DaemonSet's status overlooks a new NoSchedule taint
        await history.wake("DaemonSet")
    if history.kind == "Deployment" and (history.mentions(step, "failed") or history.mentions(step, "succeeded")):
        await history.wake("Deployment")  # a finished pod that remains stalls a Recreate rollout
    await history.end_backoffs(step)


async def _run_all(calls: Iterable[Awaitable[None]]) -> None:
    remaining = iter(calls)

    async def work() -> None:
        for call in remaining:
            await call

    async with asyncio.TaskGroup() as tasks:
        for _ in range(_CONCURRENT_HISTORIES):
            tasks.create_task(work())


class _QuietDetector:
    """Finds out when kube-controller-manager has done its work, however slow the host is."""

    def __init__(self, client: Client, metrics_url: str, tls: ssl.SSLContext) -> None:
        self._client = client
        self._metrics_url = metrics_url
        self._tls = tls

    async def wait(self, duration_s: float) -> None:
        """Waits until all work queues were empty, no object has changed for a while since then, and they are empty again."""
        async with asyncio.timeout(_QUIET_TIMEOUT_S):
            while True:
                await self._wait_for_empty_queues()
                versions = await self._read_versions()
                await asyncio.sleep(duration_s)
                await self._wait_for_empty_queues()
                if await self._read_versions() == versions:
                    return

    async def _wait_for_empty_queues(self) -> None:
        """Waits until each queue has finished as many items as it had got at the start. Resyncs keep adding more."""
        added, finished = await asyncio.to_thread(self._count_items)
        while added - finished:
            await asyncio.sleep(_POLL_S)
            _, finished = await asyncio.to_thread(self._count_items)

    def _count_items(self) -> tuple[Counter[str], Counter[str]]:
        """Returns how many items were added to each work queue, and how many are finished."""
        with urllib.request.urlopen(self._metrics_url, context=self._tls) as response:
            metrics = response.read().decode()
        added: Counter[str] = Counter()
        finished: Counter[str] = Counter()
        for metric, queue, value in _QUEUE_COUNTER.findall(metrics):
            counter = added if metric == "adds_total" else finished
            counter[queue] = int(float(value))
        assert added and finished, "kube-controller-manager has no metrics of work queues"
        return added, finished

    async def _read_versions(self) -> list[str]:
        """Returns the version of the last change to each kind, which an empty list from the watch cache has."""
        versions = []
        for kind, resource in RESOURCES.items():
            if kind != "Event":  # a controller that is denied a pod keeps reporting that
                empty = await self._client.list(resource, field_selector="metadata.name=none", resource_version="0")
                versions.append(empty["metadata"]["resourceVersion"])
        return versions
