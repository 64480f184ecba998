"""The kubelet's metrics, health and configuration endpoints, with upstream's paths and metric names.

    /metrics             the kubelet and its process
    /metrics/cadvisor    the host and its containers, for dashboards
    /metrics/resource    the same values, for metrics-server
    /pods /configz /healthz

All nodes share the host, so each reports the usage of the whole host as its own.
Upstream: pkg/kubelet/server, pkg/kubelet/metrics and cAdvisor.
"""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from typing import NamedTuple

from aiohttp import web
from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from apiserver.client import Object
from apiserver.nodes.reports.node_conditions import kubelet_version
from apiserver.nodes.runtime import ResourceUsage, Runtime
from apiserver.objects import api
from apiserver.real_nodes.kubelet.host_facts import read_host_usage, total_memory_bytes
from apiserver.real_nodes.kubelet.pod_worker import PodWorker
from kvcluster.support.process.process_metrics import PROCESS_METRICS

CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"
EndpointHandler = Callable[[], Awaitable[web.Response]]


class MeasuredContainer(NamedTuple):
    """A running container and its usage."""

    pod: api.Pod
    name: str
    id: str
    image: str
    started_s: float
    usage: ResourceUsage


def measured_containers(
    workers: Iterable[PodWorker], usage: Mapping[str, ResourceUsage]
) -> Iterator[MeasuredContainer]:
    """Yields the containers that are in `usage`, which is keyed by container ID."""
    for worker in workers:
        for name, tracker in worker.state_machine.trackers.items():
            run = tracker.current
            if run is not None and run.id in usage:
                image = tracker.spec.get("image", "")
                yield MeasuredContainer(worker.state_machine.pod, name, run.id, image, run.started_s, usage[run.id])


class Monitoring:
    """The monitoring endpoints of a node. `workers` are the pod workers by UID; `settings` is served at /configz."""

    def __init__(self, node: str, runtime: Runtime, workers: Mapping[str, PodWorker], settings: Object) -> None:
        self._node = node
        self._runtime = runtime
        self._workers = workers
        self._settings = settings

    def handlers(self) -> dict[str, EndpointHandler]:
        """Returns the request handlers by path."""
        return {
            "/metrics": self._describe_kubelet,
            "/metrics/cadvisor": self._describe_containers,
            "/metrics/resource": self._describe_resources,
            "/pods": self._list_pods,
            "/configz": self._configz,
            "/healthz": self._healthz,
        }

    async def _healthz(self) -> web.Response:
        return web.Response(text="ok")

    async def _configz(self) -> web.Response:
        return web.json_response({"kubeletconfig": self._settings})

    async def _list_pods(self) -> web.Response:
        pods = [worker.state_machine.pod for worker in self._workers.values()]
        return web.json_response({"kind": "PodList", "apiVersion": "v1", "metadata": {}, "items": pods})

    async def _describe_kubelet(self) -> web.Response:
        trackers = [tracker for worker in self._workers.values() for tracker in worker.state_machine.trackers.values()]
        states = Counter(tracker.current.state for tracker in trackers if tracker.current is not None)
        running = sum(1 for worker in self._workers.values() if worker.state_machine.sandbox is not None)
        return _respond(
            _gauge("kubelet_node_name", "The node's name. The count is always 1.", ("node",), {(self._node,): 1}),
            _gauge("kubelet_running_pods", "Number of pods that have a running pod sandbox.", (), {(): running}),
            _gauge(
                "kubelet_running_containers",
                "Number of containers, by state.",
                ("container_state",),
                {(state,): count for state, count in states.items()},
            ),
            _gauge("kubernetes_build_info", "The version.", ("git_version",), {(kubelet_version(),): 1}),
            *PROCESS_METRICS.collect(),
        )

    async def _describe_containers(self) -> web.Response:
        labels = ("container", "id", "image", "name", "namespace", "pod")
        containers = {
            (container.name, f"/{container.id}", container.image, container.id, *_pod_key(container.pod)): container
            for container in await self._measure()
        }
        return _respond(
            *_usage("container", labels, {key: container.usage for key, container in containers.items()}),
            _start_time_metric(labels, {key: container.started_s for key, container in containers.items()}),
            _gauge("machine_cpu_cores", "Number of logical CPU cores.", (), {(): os.cpu_count() or 1}),
            _gauge(
                "machine_memory_bytes", "Amount of memory installed on the machine.", (), {(): total_memory_bytes()}
            ),
        )

    async def _describe_resources(self) -> web.Response:
        containers = {(container.name, *_pod_key(container.pod)): container for container in await self._measure()}
        pods: dict[tuple[str, ...], ResourceUsage] = {}
        for (_, *pod_key), container in containers.items():
            before = pods.get(tuple(pod_key), ResourceUsage(0, 0))
            pods[tuple(pod_key)] = ResourceUsage(*map(sum, zip(before, container.usage, strict=True)))
        labels = ("container", "namespace", "pod")
        return _respond(
            *_usage("container", labels, {key: container.usage for key, container in containers.items()}),
            _start_time_metric(labels, {key: container.started_s for key, container in containers.items()}),
            *_usage("pod", labels[1:], pods),
            *_usage("node", (), {(): read_host_usage()}),
            _gauge("resource_scrape_error", "1 if there was an error while getting container metrics.", (), {(): 0}),
        )

    async def _measure(self) -> list[MeasuredContainer]:
        return list(measured_containers(self._workers.values(), await self._runtime.stats()))


def _pod_key(pod: api.Pod) -> tuple[str, str]:
    return pod["metadata"]["namespace"], pod["metadata"]["name"]


def _usage(level: str, labels: tuple[str, ...], values: Mapping[tuple[str, ...], ResourceUsage]) -> Iterator[Metric]:
    time = CounterMetricFamily(f"{level}_cpu_usage_seconds", f"CPU time of the {level} in core-seconds.", labels=labels)
    for key, used in values.items():
        time.add_metric(key, used.cpu_ns / 1e9)
    yield time
    memory = {key: used.memory_bytes for key, used in values.items()}
    yield _gauge(f"{level}_memory_working_set_bytes", f"Working set of the {level} in bytes.", labels, memory)


def _start_time_metric(labels: tuple[str, ...], values: Mapping[tuple[str, ...], float]) -> Metric:
    return _gauge("container_start_time_seconds", "Start time of the container since unix epoch.", labels, values)


def _gauge(name: str, help_text: str, labels: tuple[str, ...], values: Mapping[tuple[str, ...], float]) -> Metric:
    gauge = GaugeMetricFamily(name, help_text, labels=labels)
    for key, value in values.items():
        gauge.add_metric(key, value)
    return gauge


class _Collected(Collector):
    def __init__(self, metrics: Iterable[Metric]) -> None:
        self._metrics = list(metrics)

    def collect(self) -> Iterable[Metric]:
        return self._metrics


def _respond(*metrics: Metric) -> web.Response:
    registry = CollectorRegistry()
    registry.register(_Collected(metrics))
    return web.Response(body=generate_latest(registry), headers={"Content-Type": CONTENT_TYPE})
