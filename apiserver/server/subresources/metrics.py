"""The resource metrics API (metrics.k8s.io): CPU and memory usage of pods and nodes, from their kubelets.

Kubelets that do not respond in time are left out. The usage of a node is the sum of its pods' usage.

Upstream: metrics-server, and the types in metrics/pkg/apis/metrics.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from functools import partial

from apiserver.errors import StatusError, not_found
from apiserver.objects.meta import Object, format_time
from apiserver.protocols.pod_usage import ContainerUsage, PodUsage, decode_summary
from apiserver.server.http import (
    Handlers,
    Request,
    RequestTarget,
    Responder,
    Response,
    parse_selection,
)
from apiserver.server.registry import Registry
from apiserver.server.storage import Stored, encode_value
from apiserver.server.subresources.kubelets import Kubelets
from apiserver.server.upstreams import Upstream
from kvcluster.support.process.tasks import run_all

TIMEOUT_S = 5.0
"""A slower kubelet is left out of the metrics. Every `kubectl top` waits this long while one hangs."""
WINDOW = "1s"


async def get_metrics(kubelets: Kubelets, registry: Registry, request: Request, target: RequestTarget) -> Response:
    for stored in await _collect_metrics(kubelets, registry, target):
        metadata = stored.obj["metadata"]
        if metadata["name"] == target.name and metadata.get("namespace", "") == target.namespace:
            return Responder(registry, request, target.resource).object(stored)
    raise not_found(target.resource.group, target.resource.plural, target.name)


async def list_metrics(kubelets: Kubelets, registry: Registry, request: Request, target: RequestTarget) -> Response:
    accepts = parse_selection(target.resource, target.namespace, "", request.query).accepts
    metrics = [
        stored for stored in await _collect_metrics(kubelets, registry, target) if accepts is None or accepts(stored)
    ]
    return Responder(registry, request, target.resource).list(metrics, {})


async def _collect_metrics(kubelets: Kubelets, registry: Registry, target: RequestTarget) -> list[Stored]:
    """Returns the metrics of all nodes, or of all running pods."""
    usage = await _read_kubelets(kubelets, registry)
    pods = [pod for pod in await registry.list_cached("pods") if _key(pod) in usage]
    sample = {"timestamp": format_time(registry.clock.now_s()), "window": WINDOW}
    built: list[tuple[Object, Object]]
    if target.resource.kind == "PodMetrics":
        built = [
            (
                pod,
                {
                    "containers": [
                        {"name": name, "usage": _total_usage([used])} for name, used in usage[_key(pod)].items()
                    ]
                },
            )
            for pod in pods
        ]
    else:
        used_on: dict[str, list[ContainerUsage]] = {}
        for pod in pods:
            used_on.setdefault(pod["spec"]["nodeName"], []).extend(usage[_key(pod)].values())
        nodes = await registry.list_cached("nodes")
        built = [(node, {"usage": _total_usage(used_on.get(node["metadata"]["name"], ()))}) for node in nodes]
    return [_to_stored(target, subject, {**sample, **measurements}) for subject, measurements in built]


def _to_stored(target: RequestTarget, subject: Object, measurements: Object) -> Stored:
    resource, metadata = target.resource, subject["metadata"]
    kept = {field: metadata[field] for field in ("name", "namespace", "labels") if field in metadata}
    named = {"kind": resource.kind, "apiVersion": resource.api_version, "metadata": kept}
    kept["creationTimestamp"] = measurements["timestamp"]
    key = "/".join(filter(None, (resource.storage_prefix, metadata.get("namespace"), metadata["name"])))
    return Stored(key.encode(), encode_value({**named, **measurements}), 0)


def _key(pod: Object) -> tuple[str, str]:
    return pod["metadata"]["namespace"], pod["metadata"]["name"]


def _total_usage(used: Iterable[ContainerUsage]) -> Object:
    used = list(used)
    return {
        "cpu": f"{sum(usage.cpu_nanos for usage in used)}n",
        "memory": f"{sum(usage.memory_bytes for usage in used) // 1024}Ki",
    }


async def _read_kubelets(kubelets: Kubelets, registry: Registry) -> PodUsage:
    """Collects pod usage from the kubelets. Simulated nodes share one kubelet."""
    located = {kubelets.locate(node) for node in await registry.list_cached("nodes")}
    responses = await run_all(*(_read_kubelet(kubelets, kubelet) for kubelet in located if kubelet is not None))
    return {key: containers for response in responses for key, containers in response.items()}


async def _read_kubelet(kubelets: Kubelets, kubelet: Upstream) -> PodUsage:
    import aiohttp  # noqa: PLC0415 - aiohttp is slow to load

    try:
        async with (
            asyncio.timeout(TIMEOUT_S),
            kubelets.open_session(kubelet) as session,
            session.get(f"{kubelet.url}/stats/summary") as response,
        ):
            return decode_summary(await response.json())
    except (aiohttp.ClientError, OSError, TimeoutError, ValueError, LookupError, StatusError):
        return {}


def build_handlers(kubelets: Kubelets) -> Handlers:
    verbs = {"get": partial(get_metrics, kubelets), "list": partial(list_metrics, kubelets)}
    return dict.fromkeys(("nodes.metrics.k8s.io", "pods.metrics.k8s.io"), verbs)
