"""The HPA's client for the resource, custom and external metrics APIs. All values are in milli-units.

    metrics.k8s.io             CPU and memory that pods use
    custom.metrics.k8s.io      other metrics of pods and other objects, from an aggregated API server
    external.metrics.k8s.io    metrics from outside the cluster, from an aggregated API server

Upstream (the paths and messages are the same): pkg/controller/podautoscaler/metrics, k8s.io/metrics.
"""

from __future__ import annotations

from collections.abc import Awaitable
from urllib.parse import quote

from apiserver.client import Client, Object, ResourceName, ServerUnreachableError
from apiserver.controllers.autoscaling.replicas import MetricError, Sample
from apiserver.errors import StatusError
from apiserver.features import is_enabled
from apiserver.objects import api
from apiserver.objects.meta import milli_value, parse_duration, parse_time

RESOURCES = "/apis/metrics.k8s.io/v1beta1"
CUSTOM = "/apis/custom.metrics.k8s.io"
EXTERNAL = "/apis/external.metrics.k8s.io/v1beta1"
_WINDOW_S = 60.0
"""The default window, for metrics that specify none. Upstream: metricServerDefaultMetricWindow."""
_PLAIN_ERRORS = {
    "404 page not found": "the server could not find the requested resource",
    "service unavailable": "the server is currently unable to handle the request",
}
"""What client-go reports for the API server's responses if an aggregated API is missing or down. They are no Status."""


def build_metric_path(metric_type: str, namespace: str) -> str:
    """Returns the path of the first request for a type of metric, such as "Resource"; for "External", its beginning."""
    if metric_type in ("Resource", "ContainerResource"):
        return f"{RESOURCES}/namespaces/{quote(namespace)}/pods"
    if metric_type == "External":
        return f"{EXTERNAL}/namespaces/{quote(namespace)}"
    return CUSTOM


class MetricsClient:
    """Reads the metrics APIs. Every method raises MetricError if the metric cannot be read."""

    def __init__(self, client: Client) -> None:
        self._client = client

    async def get_resource_metric(
        self, namespace: str, selector: str, resource: str, container: str = ""
    ) -> dict[str, Sample]:
        """Returns the "cpu" or "memory" usage by pod name, optionally of one container.

        Pods without a value are omitted, such as those that lack the container during a rollout that adds it.
        """
        try:
            path = build_metric_path("Resource", namespace)
            request = self._client.raw(path, query={"labelSelector": selector})
            samples = {}
            for pod in await self._items("resource", request, "pods.metrics.k8s.io"):
                name = pod["metadata"]["name"]
                usages = [measured["usage"] for measured in pod["containers"] if container in ("", measured["name"])]
                if usages and all(resource in usage for usage in usages):
                    used = sum(milli_value(usage[resource]) for usage in usages)
                    samples[name] = Sample(used, parse_time(pod["timestamp"]), parse_duration(pod["window"]) or 0.0)
            return samples
        except MetricError as error:
            raise MetricError(f"unable to get metrics for resource {resource}: {error}") from error

    async def get_pods_metric(
        self, namespace: str, selector: str, metric: str, metric_selector: str
    ) -> dict[str, Sample]:
        """Returns a custom metric of the pods, by pod name."""
        try:
            metric_values = await self._custom(
                f"namespaces/{quote(namespace)}/pods/*", metric, selector, metric_selector
            )
        except MetricError as error:
            raise MetricError(f"unable to get metric {metric}: {error}") from error
        return {
            metric_value["describedObject"]["name"]: Sample(
                milli_value(metric_value["value"]),
                parse_time(metric_value["timestamp"]),
                metric_value.get("windowSeconds") or _WINDOW_S,
            )
            for metric_value in metric_values
        }

    async def get_object_metric(
        self,
        namespace: str,
        resource: ResourceName,
        reference: api.CrossVersionObjectReference,
        metric: str,
        metric_selector: str,
    ) -> int:
        """Returns a custom metric of the object with the kind and name in `reference`."""
        name = quote(reference["name"])
        if resource.plural == "namespaces":
            path = f"namespaces/{name}/metrics"
        else:
            plural = f"{resource.plural}.{resource.group}" if resource.group else resource.plural
            path = f"namespaces/{quote(namespace)}/{plural}/{name}"
        try:
            metric_values = await self._custom(path, metric, "", metric_selector)
        except MetricError as error:
            kind, described = reference["kind"], reference["name"]
            if is_enabled("ObjectMetricErrorReordered"):
                raise MetricError(
                    f"unable to get metric {metric} on {kind} {namespace}/{described}: {error}"
                ) from error
            raise MetricError(f"unable to get metric {metric}: {kind} on {namespace} {described}/{error}") from error
        return milli_value(metric_values[0]["value"])

    async def get_external_metric(self, namespace: str, metric: str, selector: str) -> int:
        """Returns the sum of the values of an external metric."""
        path = f"{EXTERNAL}/namespaces/{quote(namespace)}/{quote(metric)}"
        request = self._client.raw(path, query={"labelSelector": selector})
        metric_values = await self._items("external", request, f"{metric}.external.metrics.k8s.io")
        return sum(milli_value(metric_value["value"]) for metric_value in metric_values)

    async def _custom(self, path: str, metric: str, selector: str, metric_selector: str) -> list[Object]:
        try:
            group = await self._client.raw(CUSTOM)
        except StatusError as error:
            detail = "no custom metrics API (custom.metrics.k8s.io) registered" if error.code == 404 else error.message
            raise MetricError(f"unable to fetch metrics from custom metrics API: {detail}") from error
        query = {"labelSelector": selector, "metricLabelSelector": metric_selector}
        version = group["preferredVersion"]["version"]
        return await self._items("custom", self._client.raw(f"{CUSTOM}/{version}/{path}/{quote(metric)}", query=query))

    async def _items(self, api_name: str, request: Awaitable[Object], resource: str = "") -> list[Object]:
        """Returns the items of the response. `api_name` and `resource` are for error messages."""
        try:
            metric_values = (await request).get("items") or []
        except (StatusError, ServerUnreachableError) as error:
            detail = str(error)
            if resource and isinstance(error, StatusError) and error.message in _PLAIN_ERRORS:
                detail = f"{_PLAIN_ERRORS[error.message]} (get {resource})"
            raise MetricError(f"unable to fetch metrics from {api_name} metrics API: {detail}") from error
        if not metric_values:
            raise MetricError(f"no metrics returned from {api_name} metrics API")
        return metric_values
