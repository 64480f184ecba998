"""Scalability benchmark with thousands of simulated nodes, on `apiserver up` or an upstream control plane.

    python -m benchmarks.scale                          # 500 to 5,000 nodes, and 50,000 pods on them; takes minutes
    python -m benchmarks.scale --nodes 1000 --pods 10000 --flags=--processes
    python -m benchmarks.scale --python OTHER/.venv/bin/python      # another version of this project
    python -m benchmarks.scale --kubernetes             # Kubernetes' own control plane, with our nodes

For each cluster size it prints the CPU time until all nodes are ready, and the share of a core that the idle cluster
needs. At the first size, a Deployment of 5,000 pods is created, scaled to 0 and back. At the last size, it creates
Deployments of 2,000 pods, and prints the CPU time per pod and the memory.

CPU time and memory are summed over all processes of the cluster. Idle CPU usage is subtracted from the CPU time of
pods, because it depends on how long other load delays them.
"""

from __future__ import annotations

import asyncio
import subprocess
import sys
import time
from argparse import ArgumentParser
from collections.abc import AsyncIterator, Awaitable, Iterable, Iterator
from contextlib import asynccontextmanager, contextmanager
from typing import Any

from apiserver.client import Client, is_ready
from apiserver.client.watching import wait_for, watch_objects
from benchmarks.control_planes import ControlPlane, kubernetes, up
from benchmarks.memory_up import NAMESPACE, build_deployment
from benchmarks.servers import stop
from kvcluster.support.process.tasks import cancel_tasks

PODS_PER_DEPLOYMENT = 2_000
SCALED = 5_000
STEP = 10_000
SETTLE_S = 15.0
"""The time to wait until the nodes' registration events are written, and all nodes have renewed their leases once."""
IDLE_S = 30.0
QUIET_S, QUIET_SHARE = 1.0, 0.1
"""The test for a quiet cluster: for QUIET_S, it uses at most QUIET_SHARE of a core more than an idle one."""
DEPLOYMENTS = "apps/v1/deployments"


@contextmanager
def kubernetes_with(nodes: int) -> Iterator[ControlPlane]:
    """Runs the upstream control plane with nodes from `apiserver nodes`. Excludes the control plane's startup CPU time."""
    with kubernetes() as plane:
        command = [sys.executable, "-P", "-m", "apiserver", "nodes", f"--kubeconfig={plane.kubeconfig}"]
        process = subprocess.Popen([*command, f"--count={nodes}", "--first=0"], stdout=subprocess.DEVNULL)
        try:
            yield ControlPlane(plane.kubeconfig, lambda: [process.pid, *plane.pids()], plane.cpu_s())
        finally:
            stop([process])


def is_usable(node: dict[str, Any]) -> bool:
    return is_ready(node) and not node["spec"].get("taints")


class Report(dict[str, float]):
    """The results by name, each printed when it is added. `version` labels the output if several are measured."""

    def __init__(self, version: str = "") -> None:
        super().__init__()
        self._version = version

    def add(self, work: str, value: float, unit: str) -> None:
        self[work] = round(value, 3)
        print(f"{self._version:10}{work:50} {value:8,.{0 if value >= 100 else 2}f} {unit}", flush=True)


class Pods:
    """Changes Deployments, and reports the CPU time per pod until the desired number is running.

    The barrier `together` synchronizes each change with other clusters that are measured at the same time.
    """

    def __init__(self, client: Client, plane: ControlPlane, report: Report, together: asyncio.Barrier) -> None:
        self._together = together
        self._client = client
        self._plane = plane
        self._report = report
        self.idle_share = 0.0
        """The share of a core that the cluster needs without changes."""
        self._running = 0
        self._changed = asyncio.Event()

    async def watch(self) -> None:
        """Watches pods and counts the running ones."""
        async for running in watch_objects(self._client, "pods", NAMESPACE, field_selector="status.phase=Running"):
            self._running = len(running)
            self._changed.set()

    async def measure_idle(self, nodes: int) -> None:
        await asyncio.sleep(SETTLE_S)
        busy_s = self._plane.cpu_s()
        await asyncio.sleep(IDLE_S)
        self.idle_share = (self._plane.cpu_s() - busy_s) / IDLE_S
        self._report.add(f"{nodes:,} idle nodes", self.idle_share * 100, "% of a core")

    async def _until(self, count: int) -> None:
        while self._running != count:
            self._changed.clear()
            await self._changed.wait()

    async def _until_quiet(self) -> None:
        """Waits until the cluster is quiet, so that late events count for these pods and not for the next ones."""
        while True:
            busy_s = self._plane.cpu_s()
            await asyncio.sleep(QUIET_S)
            if (self._plane.cpu_s() - busy_s) / QUIET_S < self.idle_share + QUIET_SHARE:
                return

    async def _measure(self, work: str, change: Awaitable[object], count: int) -> None:
        await self._together.wait()
        changed, busy_s, began_s = abs(count - self._running), self._plane.cpu_s(), time.monotonic()
        await change
        await self._until(count)
        took_s = time.monotonic() - began_s
        await self._until_quiet()
        spent_s = self._plane.cpu_s() - busy_s - self.idle_share * (time.monotonic() - began_s)
        self._report.add(f"{work}, CPU/pod", spent_s / changed * 1e3, "ms of CPU")
        print(f"    {changed / took_s:,.0f}/s, {self._plane.memory_mb():,.0f} MB", flush=True)

    async def _create(self, first: int, replicas: Iterable[int]) -> None:
        for number, size in enumerate(replicas, first):
            built = build_deployment(number)
            await self._client.create(DEPLOYMENTS, {**built, "spec": {**built["spec"], "replicas": size}})

    async def scale(self, replicas: int) -> None:
        """Creates a Deployment, scales it to 0 and back, and deletes it."""
        await self._measure(f"a Deployment of {replicas:,} pods", self._create(0, [replicas]), replicas)
        for work, count in (("scale-down to 0", 0), ("scale-up", replicas)):
            patch = self._client.patch(DEPLOYMENTS, "app-0", {"spec": {"replicas": count}}, NAMESPACE)
            await self._measure(work, patch, count)
        await self._client.delete(DEPLOYMENTS, "app-0", NAMESPACE)
        await self._until(0)
        await self._until_quiet()

    async def fill(self, pods: int) -> None:
        """Creates Deployments, a few at a time, so that the report shows whether later pods cost more."""
        for first in range(0, pods, STEP):
            last = min(first + STEP, pods)
            sizes = [min(PODS_PER_DEPLOYMENT, last - begin) for begin in range(first, last, PODS_PER_DEPLOYMENT)]
            await self._measure(f"pods {first + 1:,} to {last:,}", self._create(1 + first, sizes), last)
        await asyncio.sleep(SETTLE_S)
        self._report.add(f"memory with {pods:,} pods", self._plane.memory_mb(), "MB")


@asynccontextmanager
async def following(
    plane: ControlPlane, report: Report, together: asyncio.Barrier | None = None
) -> AsyncIterator[Pods]:
    async with plane.connect() as client:
        pods = Pods(client, plane, report, together or asyncio.Barrier(1))
        task = asyncio.create_task(pods.watch())
        try:
            yield pods
        finally:
            await cancel_tasks([task])


async def measure(plane: ControlPlane, nodes: int, options: Any, report: Report) -> None:
    if options.kubernetes:
        async with plane.connect() as client:
            await wait_for(client, "nodes", lambda found: len(found) >= nodes and all(map(is_usable, found)))
    report.add(f"{nodes:,} nodes ready", plane.cpu_s(), "s of CPU")
    if not options.pods:
        return
    async with following(plane, report) as pods:
        await pods.measure_idle(nodes)
        if nodes == options.nodes[0]:
            await pods.scale(min(SCALED, options.pods))
        if nodes == options.nodes[-1]:
            await pods.fill(options.pods)


def main() -> None:
    parser = ArgumentParser(description="Measures clusters with thousands of simulated nodes.")
    parser.add_argument("--nodes", type=int, nargs="+", default=[500, 1000, 2000, 5000])
    parser.add_argument("--pods", type=int, default=50_000, help="number of pods to create; 0 for none")
    parser.add_argument("--python", default=sys.executable, help="an interpreter with the version to measure")
    parser.add_argument("--flags", nargs="*", default=[], help="flags of `apiserver up`, such as --flags=--processes")
    parser.add_argument("--kubernetes", action="store_true", help="measure Kubernetes' own control plane")
    options = parser.parse_args()
    for nodes in options.nodes:
        opened = kubernetes_with(nodes) if options.kubernetes else up(nodes, *options.flags, python=options.python)
        with opened as plane:
            asyncio.run(measure(plane, nodes, options, Report()))


if __name__ == "__main__":
    main()
