"""Counts requests and measures their durations, by verb and resource, for /metrics (metrics.py).

Upstream: apiserver/pkg/endpoints/metrics.
"""

from __future__ import annotations

from bisect import bisect_left
from typing import NamedTuple

from apiserver.objects.kinds.resource import Resource
from apiserver.server.http.filters.access import selected_field_value
from apiserver.server.http.query import parse_dry_run
from apiserver.server.http.requests import LONG_RUNNING_SUBRESOURCES, Request, RequestInfo

BUCKETS_S = (
    0.005, 0.025, 0.05, 0.1, 0.2, 0.4, 0.6, 0.8, 1.0, 1.25, 1.5, 2.0, 3.0, 4.0, 5.0, 6.0, 8.0, 10.0, 15.0, 20.0, 30.0, 45.0, 60.0,
)  # fmt: skip
"""The buckets of upstream's apiserver_request_duration_seconds."""
METHODS = {"create": "POST", "update": "PUT", "deletecollection": "DELETE"}
"""Verbs that kube-apiserver counts under the name of the HTTP method."""
_APPLY_PATCH = "application/apply-patch+yaml"
MAX_SERIES = 20_000
"""The cardinality limit, above which no series is added.

Clients can define any number of custom resources. It allows 20 combinations of verb, scope and subresource for each of
1,000 resources.
"""


class Labels(NamedTuple):
    """The labels of the request metrics, without the status code."""

    verb: str
    group: str = ""
    version: str = ""
    resource: str = ""
    subresource: str = ""
    scope: str = ""
    dry_run: str = ""
    component: str = ""


Variant = tuple[str, bool, bool]
"""The query-dependent inputs to the labels of a request.

They are the dry_run label, whether the request is a server-side apply, and whether it selects one custom resource by
name.
"""
PLAIN: Variant = ("", False, False)
"""The variant of requests without a query. A valid server-side apply always has a query, for its field manager."""


def request_variant(request: Request, resource: Resource) -> Variant:
    verb, dry_run = request.info.verb, request.query.get("dryRun")
    return (
        "" if dry_run is None else "All" if {*parse_dry_run(request.query)} == {"All"} else "invalid",
        verb == "patch" and request.headers.get("content-type") == _APPLY_PATCH,
        resource.is_custom and verb in ("list", "watch") and bool(selected_field_value(request.query, "metadata.name")),
    )


def resource_labels(info: RequestInfo, variant: Variant) -> Labels:
    """Returns the labels of a request to a resource, as upstream's CleanVerb and CleanScope do."""
    dry_run, is_apply, selects_name = variant
    if info.subresource in LONG_RUNNING_SUBRESOURCES:
        verb = "CONNECT"
    elif is_apply:
        verb = "APPLY"
    elif selects_name and info.verb == "list":
        verb = "GET"
    else:
        verb = METHODS.get(info.verb) or info.verb.upper()
    is_for_one = info.name or selects_name or info.verb == "create"
    scope = "resource" if is_for_one else "namespace" if info.namespace else "cluster"
    return Labels(verb, info.group, info.version, info.resource, info.subresource, scope, dry_run, "apiserver")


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

    def find(self, labels: Labels) -> Series:
        """Returns the counters with these labels."""
        series = self.series.get(labels)
        if series is None:
            series = Series()
            if len(self.series) < MAX_SERIES:
                self.series[labels] = series
        return series
