"""Aggregates the workers' partial results ("shares") into the "watch" metrics of a benchmark result.

A share is plain JSON: `share_of` builds that of a reader; the writer's has "puts", "first_put_ns" and "last_put_ns". All
processes use the same clock. The skew of a revision is the time between its first and last delivery to any watcher; revisions
that only one watcher receives have none.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any

from kvcluster.bench.recorder import percentiles_of
from kvcluster.bench.watching.deliveries import Deliveries

Share = Mapping[str, Any]
COUNTERS = ("watchers", "streams", "delivered", "responses", "expected", "lost", "duplicates", "out_of_order", "puts")


def share_of(deliveries: Deliveries) -> dict[str, Any]:
    """Returns the counts of a reader. The caller adds watchers, streams, expected and lost."""
    return {
        "delivered": deliveries.events,
        "responses": deliveries.responses,
        "duplicates": deliveries.duplicates,
        "out_of_order": deliveries.out_of_order,
        "first_seen_ns": deliveries.first_seen_ns,
        "last_seen_ns": deliveries.last_seen_ns,
        "sampling": deliveries.sampling,
        "spreads": [[revision, *spread] for revision, spread in deliveries.spreads.items()],
        "lags": sorted(deliveries.lags.items()),
    }


def merge(shares: Sequence[Share]) -> dict[str, Any]:
    """Builds the "watch" block."""
    sums = {name: sum(share.get(name, 0) for share in shares) for name in COUNTERS}
    writing_s = _span_s(shares, "first_put_ns", "last_put_ns")
    responses = sums.pop("responses")
    return {
        **sums,
        "puts_per_s": sums["puts"] / writing_s if writing_s else 0.0,
        "fan_out": sums["delivered"] / sums["puts"] if sums["puts"] else 0.0,
        "events_per_response": sums["delivered"] / responses if responses else 0.0,
        "delivering_s": _span_s(shares, "first_put_ns", "last_seen_ns"),
        "skew_ms": percentiles_of(_skews_ms(shares)),
        "lag_revisions": percentiles_of(_lags(shares)),
    }


def _span_s(shares: Sequence[Share], first: str, last: str) -> float:
    """Returns the seconds from the earliest `first` to the latest `last` of all shares, or 0 if either is missing."""
    firsts = [share[first] for share in shares if share.get(first)]
    lasts = [share[last] for share in shares if share.get(last)]
    return max(max(lasts) - min(firsts), 0) / 1e9 if firsts and lasts else 0.0


def _skews_ms(shares: Sequence[Share]) -> Counter[float]:
    sampling = max((share.get("sampling", 1) for share in shares), default=1)
    merged: dict[int, tuple[int, int, int]] = {}
    for share in shares:
        for revision, first, last, count in share.get("spreads", ()):
            if not revision % sampling:
                previous = merged.get(revision, (first, last, 0))
                merged[revision] = (min(previous[0], first), max(previous[1], last), previous[2] + count)
    return Counter((last - first) / 1e6 for first, last, count in merged.values() if count > 1)


def _lags(shares: Sequence[Share]) -> Counter[float]:
    merged: Counter[float] = Counter()
    for share in shares:
        merged.update(dict(share.get("lags", ())))
    return merged
