"""Measures the resident memory of a whole cluster in one process, like that of `apiserver up`.

    python -m benchmarks.memory_up [pods|events|deleted [COUNT]]

    pods      the process with 8,000 running pods of Deployments, in MB
    events    each of 50,000 events, in kB
    deleted   the memory retained for 10,000 ConfigMaps of 6 kB after their deletion and two compactions, in MB

One run each is enough, because memory hardly varies. Each runs in a new process.
"""

from __future__ import annotations

import asyncio
import os
import platform
import subprocess
import sys
from typing import Any

import uvloop

from apiserver.client import Client
from apiserver.config import ApiServerConfig
from apiserver.testing.aio import LocalBackend
from benchmarks.pairs import write
from benchmarks.scheduler import create_all

PODS_PER_NODE = PODS_PER_DEPLOYMENT = 100
SETTLE_S = 5.0
"""The time to wait until the last events are written and all watchers have received them."""
NAMESPACE = "default"
COMPACTION_S = 15.0
"""The compaction interval. It outlasts all deletions, so that the whole history has to be freed at once."""
COUNTS = {"pods": 8_000, "events": 50_000, "deleted": 10_000}
UNITS = {"pods": "MB", "events": "kB each", "deleted": "MB"}


def resident_kb() -> int:
    with open("/proc/self/status") as status:
        return next(int(line.split()[1]) for line in status if line.startswith("VmRSS"))


def build_deployment(number: int) -> dict[str, Any]:
    labels = {"app": f"app-{number}"}
    container = {"name": "pause", "image": "registry.k8s.io/pause:3.10", "resources": {"requests": {"cpu": "10m"}}}
    spec = {
        "replicas": PODS_PER_DEPLOYMENT,
        "selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": {"containers": [container]}},
    }
    return {"metadata": {"name": f"app-{number}", "namespace": NAMESPACE}, "spec": spec}


def _event(number: int) -> dict[str, Any]:
    name = f"app-{number % 1000}-7df4cb4686-hcpnm"
    return {
        "metadata": {"name": f"{name}.{number:016x}", "namespace": NAMESPACE},
        "involvedObject": {"apiVersion": "v1", "kind": "Pod", "namespace": NAMESPACE, "name": name, "uid": f"{number}"},
        "reason": "Scheduled",
        "message": f"Successfully assigned {NAMESPACE}/{name} to node-{number % 100}",
        "type": "Normal",
        "source": {"component": "default-scheduler"},
    }


async def wait_running(client: Client, count: int) -> None:
    """Waits until `count` pods are running. Uses a watch, because lists would need more CPU time than the pods."""
    names: set[str] = set()
    async for event in await client.watch("pods", NAMESPACE, field_selector="status.phase=Running", bookmarks=False):
        names.add(event.object["metadata"]["name"])
        if len(names) == count:
            return


async def measure_pods(count: int) -> float:
    """Returns the memory of this process in MB when `count` pods are running."""
    async with LocalBackend(nodes=-(-count // PODS_PER_NODE), tune_gc=True) as cluster:
        client = cluster.client()
        for number in range(count // PODS_PER_DEPLOYMENT):
            await client.create("apps/v1/deployments", build_deployment(number))
        await wait_running(client, count)
        await asyncio.sleep(SETTLE_S)
        return resident_kb() / 1024


async def measure_events(count: int) -> float:
    """Returns the memory in kB that each of `count` events needs."""
    async with LocalBackend(nodes=0, tune_gc=True) as cluster:
        client = cluster.client(user_agent="kube-scheduler")  # the events of other clients have managedFields
        await create_all(client, "events", [_event(number) for number in range(1000)])
        before_kb = resident_kb()
        for first in range(1000, count, 1000):
            await create_all(client, "events", [_event(number) for number in range(first, first + 1000)])
        await asyncio.sleep(SETTLE_S)
        return (resident_kb() - before_kb) / (count - 1000)


async def measure_deleted(count: int) -> float:
    """Returns the memory in MB that the process retains after `count` ConfigMaps were created and deleted."""
    async with LocalBackend(
        nodes=0, server=ApiServerConfig(compaction_interval_s=COMPACTION_S), tune_gc=True
    ) as cluster:
        client = cluster.client()
        await asyncio.sleep(SETTLE_S)
        before_kb = resident_kb()
        for first in range(0, count, 1000):
            names = [f"map-{number}" for number in range(first, min(first + 1000, count))]
            maps = [
                {"metadata": {"name": name, "namespace": NAMESPACE}, "data": {"text": os.urandom(3000).hex()}}
                for name in names
            ]
            await create_all(client, "configmaps", maps)
        for number in range(count):
            await client.delete("configmaps", f"map-{number}", NAMESPACE)
        await asyncio.sleep(2 * COMPACTION_S + SETTLE_S)
        return (resident_kb() - before_kb) / 1024


MEASURES = {"pods": measure_pods, "events": measure_events, "deleted": measure_deleted}


def main(name: str = "", count: str = "") -> None:
    if not name:
        for each in COUNTS:
            subprocess.run([sys.executable, "-m", "benchmarks.memory_up", each], check=True)
        return
    size = int(count or COUNTS[name])
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        found = runner.run(MEASURES[name](size))
    unit = UNITS[name]
    print(f"{size:,} {name}: {found:,.1f} {unit}", flush=True)
    if not count:
        summary = {"work": f"memory_{name}", "count": size, "unit": unit, "ours": round(found, 1)}
        write(f"memory_{name}", {**summary, "python": platform.python_version()})


if __name__ == "__main__":
    main(*sys.argv[1:])
