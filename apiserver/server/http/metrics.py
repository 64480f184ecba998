"""/metrics: the Prometheus metrics of kube-apiserver that monitoring uses, under the same names.

Requests are counted when they are served (request_counts.py); everything else is measured when /metrics is read. Only then is
this module loaded, because it needs prometheus_client.

Upstream: apiserver/pkg/endpoints/metrics.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from prometheus_client import PROCESS_COLLECTOR, CollectorRegistry, generate_latest
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily, Metric
from prometheus_client.registry import Collector

from apiserver.server.http.in_flight import InFlight
from apiserver.server.http.request_counts import BUCKETS_S, RequestCounts
from apiserver.server.registry import Registry

CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"
_REQUEST_LABELS = ("verb", "group", "version", "resource", "subresource", "scope")


class ServerCollector(Collector):
    """The metrics of one server."""

    def __init__(self, requests: RequestCounts, in_flight: InFlight, registry: Registry) -> None:
        self._requests = requests
        self._in_flight = in_flight
        self._registry = registry

    def collect(self) -> Iterable[Metric]:
        yield from self._request_metrics()
        now = GaugeMetricFamily(
            "apiserver_current_inflight_requests", "Requests being served, by kind.", labels=("request_kind",)
        )
        dropped = CounterMetricFamily(
            "apiserver_dropped_requests",
            "Requests rejected because too many were being served.",
            labels=("request_kind",),
        )
        for kind, count in self._in_flight.now.items():
            now.add_metric((kind,), count)
            dropped.add_metric((kind,), self._in_flight.dropped[kind])
        yield now
        yield dropped
        yield from self._cache_metrics()

    def _request_metrics(self) -> Iterator[Metric]:
        totals = CounterMetricFamily(
            "apiserver_request", "Counter of apiserver requests broken out for each verb, resource and HTTP code.",
            labels=(*_REQUEST_LABELS, "dry_run", "component", "code"),
        )  # fmt: skip
        for key, series in self._requests.series.items():
            for code, count in series.codes.items():
                totals.add_metric((*key, "", "apiserver", str(code)), count)
        yield totals
        durations = HistogramMetricFamily(
            "apiserver_request_duration_seconds", "Response latency distribution in seconds for each verb and resource.",
            labels=(*_REQUEST_LABELS, "dry_run", "component"),
        )  # fmt: skip
        for key, series in self._requests.series.items():
            buckets, total = series.durations, 0.0
            rows = []
            for bound, bucket_count in zip((*map(str, BUCKETS_S), "+Inf"), buckets, strict=False):
                total += bucket_count
                rows.append((bound, total))
            if total:  # watches have none
                durations.add_metric((*key, "", "apiserver"), rows, buckets[-1])
        yield durations

    def _cache_metrics(self) -> Iterator[Metric]:
        labels = ("group", "version", "resource")
        objects = GaugeMetricFamily("apiserver_storage_objects", "Stored objects, by kind.", labels=("resource",))
        by_group = GaugeMetricFamily("apiserver_resource_objects", "Stored objects.", labels=("group", "resource"))
        watches = GaugeMetricFamily(
            "apiserver_longrunning_requests", "Active long-running requests.",
            labels=("verb", "group", "version", "resource", "subresource", "scope", "component"),
        )  # fmt: skip
        events = CounterMetricFamily("apiserver_watch_events", "Events sent in watches.", labels=labels)
        for resource, cache in self._registry.caches():
            objects.add_metric((resource.full_name,), len(cache))
            by_group.add_metric((resource.group, resource.plural), len(cache))
            label_values = (resource.group, resource.version, resource.plural)
            count = cache.watches.count()
            if count:
                watches.add_metric(("WATCH", *label_values, "", "cluster", "apiserver"), count)
            if cache.events_sent:
                events.add_metric(label_values, cache.events_sent)
        yield from (objects, by_group, watches, events)


def render_metrics(requests: RequestCounts, in_flight: InFlight, registry: Registry) -> bytes:
    """Returns the metrics of one server, and those of the process (CPU, memory, files)."""
    own = CollectorRegistry()
    own.register(ServerCollector(requests, in_flight, registry))
    own.register(PROCESS_COLLECTOR)
    return generate_latest(own)
