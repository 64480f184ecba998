"""Measures how many pods the scheduler binds per second, with the workloads of Kubernetes' scheduler_perf.

    python -m benchmarks.scheduler [WORKLOAD [NODES [PODS]]]  # all workloads, or one
    python -m benchmarks.scheduler basic 5000 --profile    # where the CPU time goes
    python -m benchmarks.scheduler growth                  # CPU time with 100 to 5,000 nodes: docs/growth-scheduler.png
    python -m benchmarks.scheduler requests [PODS]         # how much 20,000 unschedulable pods slow down other requests

Prints a line of JSON for each workload. pods_per_s counts from the first creation of a pod to the last binding, so it
includes the work of the API server. pods_per_cpu_s is the number of pods per second of CPU time, which is more reliable
on a busy host; store, API server and scheduler run in this process. p99_ms is the time from a pod's creation to its
binding.

As in scheduler_perf, nodes have 4 CPUs, 32 GiB and capacity for 110 pods, and pods request 100m and 500 MiB. There are
three zones. CREATORS tasks create the pods as fast as possible.

Upstream: test/integration/scheduler_perf.
"""

from __future__ import annotations

import asyncio
import cProfile
import json
import platform
import pstats
import sys
import time
from collections.abc import Callable
from itertools import count
from pathlib import Path
from typing import Any, NamedTuple

import uvloop

from apiserver.client import Client
from apiserver.testing.aio import LocalBackend
from benchmarks.pairs import write

CREATORS = 32
NAMESPACE = "default"
TIMEOUT_S = 110.0
REQUESTS = 1000
GROWTH = (100, 1000, 5000)
PLOT = Path(__file__).parent.parent / "docs" / "growth-scheduler.png"

Object = dict[str, Any]
DRIVER = "gpu.example.com"
HOSTNAME, ZONE = "kubernetes.io/hostname", "topology.kubernetes.io/zone"
REQUIRED, PREFERRED = (
    "requiredDuringSchedulingIgnoredDuringExecution",
    "preferredDuringSchedulingIgnoredDuringExecution",
)


def node(number: int) -> Object:
    labels = {HOSTNAME: f"node-{number}", ZONE: f"zone-{number % 3}"}
    capacity = {"cpu": "4", "memory": "32Gi", "pods": "110"}
    return {
        "metadata": {"name": f"node-{number}", "labels": labels},
        "status": {"capacity": capacity, "allocatable": capacity, "conditions": [{"type": "Ready", "status": "True"}]},
    }


def pod(name: str, color: str = "none", **spec: Any) -> Object:
    requests = {"cpu": spec.pop("cpu", "100m"), "memory": "500Mi"}
    container = {"name": "pause", "image": "registry.k8s.io/pause:3.10", "resources": {"requests": requests}}
    metadata = {"name": name, "namespace": NAMESPACE, "labels": {"color": color}}
    return {"metadata": metadata, "spec": {"containers": [container], **spec}}


def _term(color: str, key: str) -> Object:
    return {"labelSelector": {"matchLabels": {"color": color}}, "topologyKey": key}


def _affinity(kind: str, color: str, key: str, *, preferred: bool = False) -> Callable[[str], Object]:
    term = _term(color, key)
    rules = {PREFERRED: [{"weight": 1, "podAffinityTerm": term}]} if preferred else {REQUIRED: [term]}
    return lambda name: pod(name, color, affinity={kind: rules})


def _spread(when: str) -> Callable[[str], Object]:
    constraint = {"maxSkew": 5, "topologyKey": ZONE, "whenUnsatisfiable": when}
    constraint["labelSelector"] = {"matchLabels": {"color": "blue"}}
    return lambda name: pod(name, "blue", topologySpreadConstraints=[constraint])


def _with_claim(name: str) -> Object:
    """Returns a pod that uses the ResourceClaim of the same name, which requests a device."""
    return pod(name, resourceClaims=[{"name": "gpu", "resourceClaimName": name}])


def resource_claim(name: str) -> Object:
    requests = [{"name": "gpu", "exactly": {"deviceClassName": "gpu"}}]
    return {"metadata": {"name": name, "namespace": NAMESPACE}, "spec": {"devices": {"requests": requests}}}


def resource_slice(number: int, count: int) -> Object:
    """Returns the ResourceSlice of a node: devices of two alternating models, with an attribute and a capacity."""
    devices = [
        {
            "name": f"gpu-{device}",
            "attributes": {"model": {"string": f"model-{device % 2}"}},
            "capacity": {"memory": {"value": "80Gi"}},
        }
        for device in range(count)
    ]
    pool = {"name": f"node-{number}", "generation": 1, "resourceSliceCount": 1}
    spec = {"driver": DRIVER, "nodeName": f"node-{number}", "pool": pool, "devices": devices}
    return {"metadata": {"name": f"node-{number}-gpus"}, "spec": spec}


def _important(name: str) -> Object:
    return pod(name, cpu="1", priorityClassName="important")


class Workload(NamedTuple):
    """A scheduler workload.

    Attributes:
        make: A function that builds a pod with the given name.
        backlog: The number of unschedulable pods that are pending at the same time.
        full: Whether pods of lower priority fill the nodes first.
        churn: Whether nodes, Services and unschedulable pods are created and deleted at the same time.
        devices: The number of devices per node. Each measured pod uses one ResourceClaim, which exists beforehand.
    """

    title: str
    make: Callable[[str], Object] = pod
    nodes: int = 1000
    pods: int = 3000
    backlog: int = 0
    full: bool = False
    churn: bool = False
    devices: int = 0


WORKLOADS = {
    "basic": Workload("basic"),
    "spread": Workload("topology spread over zones", _spread("DoNotSchedule")),
    "preferred_spread": Workload("preferred topology spread over zones", _spread("ScheduleAnyway")),
    "affinity": Workload("affinity within a zone", _affinity("podAffinity", "blue", ZONE)),
    "anti_affinity": Workload("anti-affinity between hosts", _affinity("podAntiAffinity", "green", HOSTNAME), pods=900),
    "preferred_affinity": Workload("preferred affinity", _affinity("podAffinity", "red", HOSTNAME, preferred=True)),
    "preferred_anti_affinity": Workload(
        "preferred anti-affinity", _affinity("podAntiAffinity", "yellow", HOSTNAME, preferred=True)
    ),
    "preemption": Workload("preemption, one victim per pod", _important, nodes=500, pods=500, full=True),
    "backlog": Workload("basic, with 5,000 unschedulable pods", backlog=5000),
    "churn": Workload("basic, with churn", churn=True),
    "devices": Workload("a claim for a device each", _with_claim, devices=8),
}


class Bindings:
    """Watches the measured pods, and records when each was created and when it was bound to a node."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self.created_s: dict[str, float] = {}
        self.bound_s: dict[str, float] = {}
        self._wanted = 0
        self._all = asyncio.Event()

    async def run(self) -> None:
        async for event in await self._client.watch("pods", NAMESPACE, bookmarks=False):
            name, now_s = event.object["metadata"]["name"], time.perf_counter()
            if name.startswith("pod-"):
                self.created_s.setdefault(name, now_s)
                if event.object["spec"].get("nodeName"):
                    self.bound_s.setdefault(name, now_s)
                    if len(self.bound_s) == self._wanted:
                        self._all.set()

    async def wait(self, count: int) -> bool:
        """Returns True when `count` pods are bound, or False after TIMEOUT_S."""
        self._wanted = count
        if len(self.bound_s) >= count:
            return True
        try:
            async with asyncio.timeout(TIMEOUT_S):
                await self._all.wait()
        except TimeoutError:
            return False
        return True


async def create_all(client: Client, resource: str, objects: list[Object]) -> None:
    """Creates the objects with CREATORS tasks."""
    rest = iter(objects)

    async def work() -> None:
        for obj in rest:
            await client.create(resource, obj)

    await asyncio.gather(*(work() for _ in range(CREATORS)))


async def create_nodes(client: Client, count: int) -> None:
    nodes = [node(number) for number in range(count)]
    await create_all(client, "nodes", nodes)
    for made in nodes:  # the API server adds the taint not-ready to new nodes
        await client.patch("nodes", made["metadata"]["name"], {"spec": {"taints": None}})


async def idle() -> None:
    """Waits until this process is idle, for example until all events about the backlog are written.

    It must be idle for three seconds, because on a busy host it may get no CPU time for one second.
    """
    quiet_s = 0
    while quiet_s < 3:
        used_s = time.process_time()
        await asyncio.sleep(1.0)
        quiet_s = quiet_s + 1 if time.process_time() - used_s < 0.05 else 0


async def prepare(client: Client, work: Workload) -> None:
    """Creates the objects that must exist before the measured pods. Returns when the scheduler is idle."""
    await client.create("scheduling.k8s.io/v1/priorityclasses", {"metadata": {"name": "important"}, "value": 1000})
    await create_nodes(client, work.nodes)
    if work.devices:
        group = "resource.k8s.io/v1"
        selector = {
            "cel": {"expression": f'device.driver == "{DRIVER}" && device.attributes["{DRIVER}"].model == "model-1"'}
        }
        await client.create(f"{group}/deviceclasses", {"metadata": {"name": "gpu"}, "spec": {"selectors": [selector]}})
        slices = [resource_slice(number, work.devices) for number in range(work.nodes)]
        await create_all(client, f"{group}/resourceslices", slices)
        await create_all(
            client, f"{group}/resourceclaims", [resource_claim(f"pod-{number}") for number in range(work.pods)]
        )
    await create_all(client, "pods", [pod(f"large-{number}", cpu="5") for number in range(work.backlog)])
    if work.full:
        first = [pod(f"first-{n}", cpu="1", terminationGracePeriodSeconds=0) for n in range(work.nodes * 4)]
        await create_all(client, "pods", first)
    await idle()


async def churn(client: Client) -> None:
    """Creates and deletes a node, a service and an unschedulable pod, five times per second."""
    for number in count(100_000):
        await client.create("nodes", node(number))
        await client.create("pods", pod(f"churn-{number}", cpu="9"))
        port = {"port": 80}
        await client.create(
            "services", {"metadata": {"name": f"s{number}", "namespace": NAMESPACE}, "spec": {"ports": [port]}}
        )
        await asyncio.sleep(0.2)
        await client.delete("nodes", f"node-{number}")
        await client.delete("pods", f"churn-{number}", NAMESPACE, grace_period_s=0)
        await client.delete("services", f"s{number}", NAMESPACE)


async def measure(work: Workload, profiler: cProfile.Profile | None = None) -> Object:
    async with LocalBackend(nodes=0, controllers=None, tune_gc=True) as cluster, asyncio.TaskGroup() as group:
        client = cluster.client()
        bindings = Bindings(cluster.client())
        tasks = [group.create_task(bindings.run())]
        await prepare(client, work)
        if work.churn:
            tasks.append(group.create_task(churn(client)))
        if profiler is not None:
            profiler.enable()
        began_s, cpu_s = time.perf_counter(), time.process_time()
        await create_all(client, "pods", [work.make(f"pod-{number}") for number in range(work.pods)])
        is_complete = await bindings.wait(work.pods)
        took_s, cpu_s = time.perf_counter() - began_s, time.process_time() - cpu_s
        if profiler is not None:
            profiler.disable()
        for task in tasks:
            task.cancel()
    waits = sorted(bound_s - bindings.created_s[name] for name, bound_s in bindings.bound_s.items())
    return {
        "title": work.title, "nodes": work.nodes, "pods": work.pods, "bound": len(waits), "complete": is_complete,
        "pods_per_s": round(len(waits) / took_s, 1), "pods_per_cpu_s": round(len(waits) / cpu_s, 1),
        "p99_ms": round(waits[len(waits) * 99 // 100] * 1e3, 1) if waits else None,
    }  # fmt: skip


async def measure_requests(backlog: int) -> Object:
    """Measures the CPU time per request, without and with a backlog of unschedulable pods.

    Meanwhile nodes are created and deleted, and the scheduler has to check for each event whether these pods fit now.
    """
    async with LocalBackend(nodes=0, controllers=None, tune_gc=True) as cluster:
        client = cluster.client()
        await create_nodes(client, 10)
        found: Object = {"work": "scheduler_requests", "pods": backlog}
        for title, waiting in (("alone_us", 0), ("beside_pods_us", backlog)):
            await create_all(client, "pods", [pod(f"large-{number}", cpu="5") for number in range(waiting)])
            await idle()
            began_s = time.process_time()
            for number in range(REQUESTS):
                await client.create(
                    "configmaps", {"metadata": {"name": f"{title[:5]}-{number}", "namespace": NAMESPACE}}
                )
                if number % 10 == 0:
                    await client.create("nodes", node(1000 + number))
                    await client.delete("nodes", f"node-{1000 + number}")
            found[title] = round((time.process_time() - began_s) / REQUESTS * 1e6)
    print(json.dumps(found), flush=True)
    return found


def run(work: Workload, *, profile: bool = False) -> Object:
    """Measures one workload and prints the results. With `profile`, also prints a CPU profile."""
    profiler = cProfile.Profile() if profile else None
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        found = runner.run(measure(work, profiler))
    print(json.dumps(found), flush=True)
    if profiler is not None:
        pstats.Stats(profiler).sort_stats("tottime").print_stats(45)
    return found


def _best_pods_per_cpu_s(name: str, nodes: int) -> float:
    """Returns the better of two runs, because other load only slows a run down. Anti-affinity needs a node per pod."""
    work = WORKLOADS[name]._replace(nodes=nodes, pods=min(nodes * 9 // 10, 900) if name == "anti_affinity" else 900)
    return max(float(run(work)["pods_per_cpu_s"]) for _ in range(2))


def growth() -> None:
    """Measures and plots how the CPU time per pod grows with the number of nodes."""
    import matplotlib

    matplotlib.use("Agg")
    from matplotlib import pyplot

    figure, axes = pyplot.subplots(figsize=(6, 3.6), constrained_layout=True)
    curves = {}
    for name in ("basic", "spread", "anti_affinity"):
        curves[name] = [(nodes, round(1e6 / _best_pods_per_cpu_s(name, nodes))) for nodes in GROWTH]
        axes.plot(*zip(*curves[name], strict=True), marker="o", label=WORKLOADS[name].title)
    axes.set(xscale="log", ylim=(0, None), xlabel="nodes", ylabel="CPU per pod, µs, with the API server")
    axes.grid(alpha=0.3)
    axes.legend(fontsize=8)
    figure.savefig(PLOT, dpi=110)
    write("scheduler_growth", {"work": "scheduler_growth", "python": platform.python_version(), "cpu_us": curves})


def main(name: str = "", nodes: str = "", pods: str = "", *, profile: bool = False) -> None:
    if name == "growth":
        growth()
        return
    if name == "requests":
        with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
            write("scheduler_requests", runner.run(measure_requests(int(nodes or 20_000))))
        return
    if name not in ("", *WORKLOADS):
        sys.exit(f"unknown workload {name!r}; choose from growth, requests, {', '.join(WORKLOADS)}")
    found = {
        key: run(work._replace(nodes=int(nodes or work.nodes), pods=int(pods or work.pods)), profile=profile)
        for key, work in WORKLOADS.items()
        if name in ("", key)
    }
    if not name:
        write("scheduler", {"work": "scheduler", "python": platform.python_version(), "works": found})


if __name__ == "__main__":
    given = [argument for argument in sys.argv[1:] if argument != "--profile"]
    main(*given, profile="--profile" in sys.argv)
