"""Counts and times the calls of a server, by method and by the version of the client's API, for metrics.

Upstream: go-grpc-prometheus (grpc_server_started_total, grpc_server_handled_total).
"""

from __future__ import annotations

from collections import Counter, defaultdict
from functools import partial
from typing import Final

from kvcluster.support.timing.histogram import REQUEST_BUCKETS_S, Histogram

MAX_VERSIONS: Final = 100
"""Number of versions that are counted separately. Limited, because clients may send any string as their version.

Real clients have a handful.
"""


class CallCount:
    """The counters of one method: the calls that have started, and the completed calls by gRPC code."""

    __slots__ = ("started", "durations", "read_only_durations")

    def __init__(self) -> None:
        self.started = 0
        self.durations: defaultdict[int, Histogram] = defaultdict(partial(Histogram, REQUEST_BUCKETS_S))
        """The durations of the completed calls by gRPC code, except for those that were marked as read-only."""
        self.read_only_durations: defaultdict[int, Histogram] = defaultdict(partial(Histogram, REQUEST_BUCKETS_S))

    @property
    def handled(self) -> Counter[int]:
        """The number of completed calls by gRPC code."""
        handled: Counter[int] = Counter()
        for code, histogram in (*self.durations.items(), *self.read_only_durations.items()):
            handled[code] += histogram.count
        return handled

    def add_completed(self, code: int, duration_s: float, is_read_only: bool) -> None:
        durations = self.read_only_durations if is_read_only else self.durations
        durations[code].add(duration_s)


class CallCounts(dict[tuple[bytes, str], CallCount]):
    """The call counters by (path of the method, version of the client's API)."""

    def __init__(self) -> None:
        super().__init__()
        self._versions: dict[str, None] = {}

    def find(self, path: bytes, client_version: str) -> CallCount:
        """Returns the count to use for further calls. Versions beyond the first MAX_VERSIONS are counted as "other"."""
        known = self.get((path, client_version))
        if known is None:
            if client_version not in self._versions and len(self._versions) >= MAX_VERSIONS:
                client_version = "other"
            self._versions[client_version] = None
            known = self.setdefault((path, client_version), CallCount())
        return known
