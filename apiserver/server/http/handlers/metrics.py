"""/metrics and /metrics/slis: the Prometheus metrics of kube-apiserver that monitoring uses, under the same names.

Requests are counted when they are served (request_counts.py); everything else is measured when /metrics is read. Only then is
this module loaded, because it needs prometheus_client.

Upstream: apiserver/pkg/endpoints/metrics.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily, Metric
from prometheus_client.registry import Collector

from apiserver.server.http.filters.in_flight import InFlightLimiter
from apiserver.server.http.filters.request_counts import BUCKETS_S, Labels, RequestCounts
from apiserver.server.http.handlers.health import HealthChecks
from apiserver.server.registry import Registry
from kvcluster.support.process.process_metrics import PROCESS_METRICS

CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"


class ServerCollector(Collector):
    """The metrics of one server."""

    def __init__(self, requests: RequestCounts, in_flight: InFlightLimiter, registry: Registry) -> None:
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
        yield self._feature_metric()

    def _feature_metric(self) -> Metric:
        gates = GaugeMetricFamily(
            "kubernetes_feature_enabled", "Whether each feature gate is enabled.", labels=("name", "stage")
        )
        features = self._registry.features
        for name, state in features.states.items():
            assert state.stage is not None
            gates.add_metric((name, state.stage.value), features.enabled[name])
        return gates

    def _request_metrics(self) -> Iterator[Metric]:
        totals = CounterMetricFamily(
            "apiserver_request",
            "Counter of apiserver requests broken out for each verb, resource and HTTP code.",
            labels=(*Labels._fields, "code"),
        )
        for key, series in self._requests.series.items():
            for code, count in series.codes.items():
                totals.add_metric((*key, str(code)), count)
        yield totals
        durations = HistogramMetricFamily(
            "apiserver_request_duration_seconds",
            "Response latency distribution in seconds for each verb and resource.",
            labels=Labels._fields,
        )
        for key, series in self._requests.series.items():
            buckets, total = series.durations, 0.0
            rows = []
            for bound, bucket_count in zip((*map(str, BUCKETS_S), "+Inf"), buckets, strict=False):
                total += bucket_count
                rows.append((bound, total))
            if total:  # no durations are recorded for watches
                durations.add_metric(key, rows, buckets[-1])
        yield durations

    def _cache_metrics(self) -> Iterator[Metric]:
        labels = ("group", "version", "resource")
        objects = GaugeMetricFamily("apiserver_storage_objects", "Stored objects, by kind.", labels=("resource",))
        by_group = GaugeMetricFamily("apiserver_resource_objects", "Stored objects.", labels=("group", "resource"))
        watches = GaugeMetricFamily(
            "apiserver_longrunning_requests",
            "Active long-running requests.",
            labels=("verb", "group", "version", "resource", "subresource", "scope", "component"),
        )
        events = CounterMetricFamily("apiserver_watch_events", "Events sent in watches.", labels=labels)
        terminated = CounterMetricFamily(
            "apiserver_terminated_watchers", "Watches closed because of a slow client.", labels=("group", "resource")
        )
        for resource, cache in self._registry.caches():
            objects.add_metric((resource.full_name,), len(cache))
            by_group.add_metric((resource.group, resource.plural), len(cache))
            label_values = (resource.group, resource.version, resource.plural)
            count = cache.watches.count()
            if count:
                watches.add_metric(("WATCH", *label_values, "", "cluster", "apiserver"), count)
            if cache.events_sent:
                events.add_metric(label_values, cache.events_sent)
            if cache.watches.dropped:
                terminated.add_metric((resource.group, resource.plural), cache.watches.dropped)
        if not self._registry.features.enabled["StorageObjectsMetricHidden"]:
            yield objects
        yield from (by_group, watches, events, terminated)


class HealthCollector(Collector):
    """The results of the health checks of one server."""

    def __init__(self, health: HealthChecks) -> None:
        self._health = health

    def collect(self) -> Iterable[Metric]:
        latest = GaugeMetricFamily("kubernetes_healthcheck", "The latest result of a check.", labels=("name", "type"))
        for key, has_passed in self._health.latest.items():
            latest.add_metric(key, has_passed)
        totals = CounterMetricFamily(
            "kubernetes_healthchecks", "The results of health checks.", labels=("name", "type", "status")
        )
        for (check, endpoint, has_passed), count in self._health.counts.items():
            totals.add_metric((check, endpoint, "success" if has_passed else "error"), count)
        return latest, totals


def render_metrics(*collectors: Collector) -> bytes:
    """Returns the metrics of the collectors, and those of the process (CPU, memory, files)."""
    own = CollectorRegistry()
    for collector in (*collectors, PROCESS_METRICS):
        own.register(collector)
    return generate_latest(own)
