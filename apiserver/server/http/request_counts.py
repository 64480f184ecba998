"""Counts requests and measures their durations, by verb and resource, for /metrics (metrics.py).

Upstream: apiserver/pkg/endpoints/metrics.
"""

from __future__ import annotations

from bisect import bisect_left

from apiserver.server.http.requests import RequestInfo

BUCKETS_S = (
    0.005, 0.025, 0.05, 0.1, 0.2, 0.4, 0.6, 0.8, 1.0, 1.25, 1.5, 2.0, 3.0, 4.0, 5.0, 6.0, 8.0, 10.0, 15.0, 20.0, 30.0, 45.0, 60.0,
)  # fmt: skip
METHODS = {"create": "POST", "update": "PUT"}
"""Verbs that kube-apiserver counts under the name of the HTTP method."""
MAX_SERIES = 20_000
"""The cardinality limit, above which no series is added. Clients can define any number of custom resources."""

Labels = tuple[str, str, str, str, str, str]
"""The label values: verb, group, version, resource, subresource and scope."""


class Series:
    """The counters for one set of labels.

    `codes` counts the responses by status. `durations` is a histogram: the count in each bucket, the count above the
    last one, and the sum in seconds.
    """

    __slots__ = ("codes", "durations")

    def __init__(self) -> None:
        self.codes: dict[int, int] = {}
        self.durations = [0.0] * (len(BUCKETS_S) + 2)

    def record(self, status: int, seconds: float | None) -> None:
        """Records a response. `seconds` is its latency, or None for a stream."""
        self.codes[status] = self.codes.get(status, 0) + 1
        if seconds is not None:
            self.durations[bisect_left(BUCKETS_S, seconds)] += 1
            self.durations[-1] += seconds


class RequestCounts:
    """The request counters of one server."""

    def __init__(self) -> None:
        self.series: dict[Labels, Series] = {}

    def find(self, info: RequestInfo) -> Series:
        """Returns the counters of requests like this one."""
        scope = "resource" if info.name else "namespace" if info.namespace else "cluster"
        verb = METHODS.get(info.verb) or info.verb.upper()
        labels = (verb, info.group, info.version, info.resource, info.subresource, scope)
        found = self.series.get(labels)
        if found is None:
            found = Series()
            if len(self.series) < MAX_SERIES:
                self.series[labels] = found
        return found
