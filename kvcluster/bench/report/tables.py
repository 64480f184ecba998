"""The tables that the text report and the HTML report share. The first row of a table is its header."""

from __future__ import annotations

from kvcluster.bench.measurements import HEALTHY_EVENTS, READS, SLOW_EVENTS, WATCH_OPENS, WRITES, Series, WatchResult
from kvcluster.bench.metrics import format_number
from kvcluster.bench.recorder import EVENT_SERIES
from kvcluster.bench.result import Result
from kvcluster.support.terminal import sanitize_line

Table = list[tuple[str, ...]]

SERIES_TITLES = {
    HEALTHY_EVENTS: "events, healthy watchers",
    SLOW_EVENTS: "events, slow watchers",
    WRITES: "writes",
    READS: "reads",
    WATCH_OPENS: "opening a watch",
}


def titled_series(result: Result) -> dict[str, Series]:
    """Returns the series of a result by their titles, the events first."""
    titles = SERIES_TITLES | {name: name for name in result.series if name not in SERIES_TITLES}
    if SLOW_EVENTS not in result.series:
        titles[HEALTHY_EVENTS] = "events"
    return {title: result.series[name] for name, title in titles.items() if name in result.series}


def series_table(result: Result) -> Table:
    """Returns the latencies of events, writes and reads side by side, or no rows if the result has no series."""
    if not result.series:
        return []
    table: Table = [("latency", "count", "errors", "p50 ms", "p99 ms", "max ms")]
    for title, series in titled_series(result).items():
        latency = series.latency_ms
        latencies = [format_number(ms) if series.operations else "–" for ms in (latency.p50, latency.p99, latency.max)]
        table.append((title, f"{series.operations:,}", f"{series.errors:,}", *latencies))
    return table


def explain_untimed_events(result: Result) -> list[str]:
    """Returns a sentence if `series_table` counts fewer events than were delivered."""
    if result.watch is None or not result.series:
        return []
    timed = sum(series.operations for name, series in result.series.items() if name in EVENT_SERIES)
    untimed = result.watch.delivered - timed
    if untimed <= 0:
        return []
    events = "1 more event has" if untimed == 1 else f"{untimed:,} more events have"
    return [f"{events} no latency: deletions, and writes from before the test, are not timed."]


def group_table(watch: WatchResult) -> Table:
    """Returns the events and the latency of each group of watchers, or no rows if there is only one group."""
    if len(watch.groups) < 2:
        return []
    counted = ("watchers", "expected", "delivered", "undelivered", "terminated", "relists")
    table: Table = [("group", *counted, "p50 ms", "p99 ms", "max ms")]
    for group in watch.groups:
        name = f"{group.name} (slow or disconnected)" if group.is_slow else group.name
        latency = group.latency_ms
        latencies = [format_number(latency[rank]) if latency else "–" for rank in ("p50", "p99", "max")]
        table.append((sanitize_line(name), *(f"{group[column]:,}" for column in counted), *latencies))
    return table
