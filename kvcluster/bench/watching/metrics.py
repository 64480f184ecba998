"""Aggregates the workers' partial results into the "watch" metrics of a benchmark result.

Partial results are plain JSON. `reader_partial_result` builds a reader's result; the writer's result has "puts",
"sent", "first_put_ns" and "writing_s". All processes use the same clock. The skew of a revision is the time between its first
and last delivery to any watcher; revisions that only one watcher receives have no skew.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any

from kvcluster.bench import recorder
from kvcluster.bench.measurements import Percentiles, ScenarioResult, WatchResult
from kvcluster.bench.result import SATURATED
from kvcluster.bench.watching.deliveries import Deliveries

PartialResult = Mapping[str, Any]
MIN_SATURATED_S = 0.05
"""The minimum duration of a catch-up for which the generator's CPU use is meaningful."""
COUNTERS = ("watchers", "streams", "delivered", "responses", "expected", "lost", "duplicates", "out_of_order", "compacted",
            "compacted_events", "puts", "sent")  # fmt: skip


def reader_partial_result(deliveries: Deliveries) -> dict[str, Any]:
    """Returns the counts of a reader. The caller adds watchers, streams, and what it derives from the writer's report."""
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


def merge(partial_results: Sequence[PartialResult]) -> WatchResult:
    """Builds the "watch" block."""
    sums: dict[str, Any] = {
        name: sum(partial_result.get(name, 0) for partial_result in partial_results) for name in COUNTERS
    }
    writing_s = sum(partial_result.get("writing_s", 0.0) for partial_result in partial_results)
    responses = sums.pop("responses")
    return WatchResult(
        **sums,
        puts_per_s=sums["puts"] / writing_s if writing_s else 0.0,
        fan_out=sums["delivered"] / sums["puts"] if sums["puts"] else 0.0,
        events_per_response=sums["delivered"] / responses if responses else 0.0,
        delivering_s=_span_s(partial_results, "first_put_ns", "last_seen_ns"),
        skew_ms=Percentiles.of(_skews_ms(partial_results)),
        lag_revisions=Percentiles.of(_lags(partial_results)),
        scenario=_merge_scenario(partial_results),
    )


def _merge_scenario(partial_results: Sequence[PartialResult]) -> ScenarioResult | None:
    """Builds the "scenario" block, or returns None if the run has no scenario.

    The catch-up times are missing unless every watcher that was not cancelled has caught up, and at least one has. So a
    condition on them cannot pass by mistake.
    """
    affected = [partial_result for partial_result in partial_results if "catch_up" in partial_result]
    if not affected:
        return None
    catch_ups = [partial_result["catch_up"] for partial_result in affected]
    writer = next((partial_result for partial_result in partial_results if "steps" in partial_result), {})
    block = {
        "steps": writer.get("steps", []),
        **writer.get("durations_ms", {}),
        "watchers": sum(partial_result["watchers"] for partial_result in affected),
        "backlog": sum(catch_up["backlog"] for catch_up in catch_ups),
        "not_caught_up": sum(catch_up["behind"] for catch_up in catch_ups),
        "generator_saturated": any(
            catch_up["span_s"] > MIN_SATURATED_S and catch_up["cpu_s"] > SATURATED * catch_up["span_s"]
            for catch_up in catch_ups
        ),
    }
    times_ms: Counter[float] = Counter()
    for catch_up in catch_ups:
        times_ms.update(dict(catch_up["times_ms"]))
    if times_ms and not block["not_caught_up"]:
        percentiles = Percentiles.of(times_ms)
        block.update(catch_up_p50_ms=percentiles.p50, catch_up_ms=percentiles.max)
    unaffected = [partial_result["unaffected"] for partial_result in partial_results if "unaffected" in partial_result]
    if any(recorded.operations for recorded in unaffected):
        block["unaffected_p99_ms"] = recorder.merge(unaffected).latency_ms.p99
    return ScenarioResult.from_json(block)


def _span_s(partial_results: Sequence[PartialResult], first: str, last: str) -> float:
    """Returns the seconds from the earliest `first` to the latest `last` of all workers, or 0 if either is missing."""
    firsts = [partial_result[first] for partial_result in partial_results if partial_result.get(first)]
    lasts = [partial_result[last] for partial_result in partial_results if partial_result.get(last)]
    return max(max(lasts) - min(firsts), 0) / 1e9 if firsts and lasts else 0.0


def _skews_ms(partial_results: Sequence[PartialResult]) -> Counter[float]:
    sampling = max((partial_result.get("sampling", 1) for partial_result in partial_results), default=1)
    merged: dict[int, tuple[int, int, int]] = {}
    for partial_result in partial_results:
        for revision, first, last, count in partial_result.get("spreads", ()):
            if not revision % sampling:
                previous = merged.get(revision, (first, last, 0))
                merged[revision] = (min(previous[0], first), max(previous[1], last), previous[2] + count)
    return Counter((last - first) / 1e6 for first, last, count in merged.values() if count > 1)


def _lags(partial_results: Sequence[PartialResult]) -> Counter[float]:
    merged: Counter[float] = Counter()
    for partial_result in partial_results:
        merged.update(dict(partial_result.get("lags", ())))
    return merged
