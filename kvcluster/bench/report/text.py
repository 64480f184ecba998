"""The terminal report of a result, laid out like etcd's `benchmark`: summary, histogram, distribution, errors.

Upstream: etcd's pkg/report.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from kvcluster.bench.advice import explain_doubts
from kvcluster.bench.histogram import Histogram
from kvcluster.bench.measurements import WatchResult
from kvcluster.bench.metrics import METRICS, SCENARIO_METRICS, format_number, metrics_of
from kvcluster.bench.report.notes import (
    describe_backlog,
    describe_elections,
    describe_environment,
    describe_server_metrics,
)
from kvcluster.bench.report.scenario import describe_scenario, describe_violations, watch_warnings
from kvcluster.bench.report.tables import Table, explain_untimed_events, group_table, series_table
from kvcluster.bench.result import Result
from kvcluster.support.terminal import align
from kvcluster.support.wording import pluralize

BAR_WIDTH = 40
ROWS = 10
DISTRIBUTION = (10, 25, 50, 75, 90, 95, 99, 99.9, 99.99)
WATCH_METRICS = (
    "opening_ms",
    "puts_per_s",
    "fan_out",
    "events_per_response",
    "skew_p99_ms",
    "lost",
    "duplicates",
    "out_of_order",
    "wrong",
    "undelivered",
    "wrong_lists",
    "compacted",
    "compacted_events",
    "sync_p50_ms",
    "sync_ms",
    "expiry_p50_ms",
    "expiry_p99_ms",
    "expiry_max_ms",
)
RARE_WATCH_METRICS = ("foreign_events", "terminated", "relists")
"""The metrics that are printed only if they are not 0, or if the watchers have listed, as those of Kubernetes do."""


def build_text(result: Result) -> str:
    """Formats the report: a few dozen lines, with a trailing newline."""
    latency = result.latency_ms
    lines = []
    if result.interrupted:
        lines += [f"INTERRUPTED: {result.interrupted}", "The results below are partial.", ""]
    lines += [
        "Summary:",
        *_rows(
            ("Workload", result.workload),
            ("Total", f"{result.duration_s:.4f} s, {format_number(result.operations)} {result.unit}"),
            ("Slowest", _ms(latency.max)),
            ("Fastest", _ms(latency.min)),
            ("Average", _ms(latency.mean)),
            ("Stddev", _ms(latency.stddev)),
            (f"{result.unit.capitalize()}/sec", f"{result.throughput:,.1f}"),
            ("MB/sec", f"{result.mb_per_s:,.2f}"),
        ),
    ]
    if result.histogram:
        lines += _histogram(Histogram.decode(result.histogram))
    lines += _table(series_table(result))
    lines += [f"  {note}" for note in explain_untimed_events(result)]
    if result.watch:
        lines += _watch(result.watch, metrics_of(result))
    if result.metrics:
        lines += ["", *_metric_rows(result.metrics, METRICS)]
    if result.notes:
        lines += ["", *result.notes]
    lines += _resource_usage(result)
    if warnings := [*describe_backlog(result), *explain_doubts(result)]:
        lines += ["", *warnings]
    if result.errors:
        lines += ["", "Error distribution:"]
        errors = sorted(result.error_messages.items(), key=lambda item: -item[1])
        lines += [f"  [{count}]\t{message}" for message, count in errors]
    if violations := describe_violations(result.watch):
        lines += ["", *violations]
    if elections := describe_elections(result):
        lines += ["", *elections]
    lines += ["", f"Outcome: {result.outcome}", *(f"  {claim}" for claim in result.claims)]
    return "\n".join(lines) + "\n"


def _table(table: Table) -> list[str]:
    """Aligns the first column to the left, and the numbers to the right."""
    if not table:
        return []
    return ["", *(f"  {line}" for line in align(table, right=range(1, len(table[0]))))]


def _watch(watch: WatchResult, metrics: Mapping[str, float]) -> list[str]:
    rare = [name for name in RARE_WATCH_METRICS if metrics.get(name) or watch.sync_ms is not None]
    lines = [
        "",
        f"Watch: {pluralize(watch.watchers, 'watcher')} on {pluralize(watch.streams, 'stream')}, "
        f"{pluralize(watch.puts, 'put')}, "
        f"{format_number(watch.delivered)} of {pluralize(watch.expected, 'event')} delivered",
        *_metric_rows(metrics, [*WATCH_METRICS, *rare]),
        *_table(group_table(watch)),
    ]
    if scenario := watch.scenario:
        lines += ["", describe_scenario(scenario), *_metric_rows(metrics, SCENARIO_METRICS)]
    if warnings := watch_warnings(watch):
        lines += ["", *warnings]
    return lines


def _metric_rows(metrics: Mapping[str, float], names: Iterable[str]) -> list[str]:
    return _rows(
        *(
            (METRICS[name].title, f"{format_number(metrics[name])} {METRICS[name].unit}".rstrip())
            for name in names
            if name in metrics
        )
    )


def _rows(*rows: tuple[str, str]) -> list[str]:
    return align([("", f"{name}:", value) for name, value in rows])


def _ms(value: float) -> str:
    return f"{value / 1e3:.6f} s" if value >= 1000 else f"{value:.3f} ms"


def _histogram(histogram: Histogram) -> list[str]:
    if not histogram.count:
        return ["", "No operation completed during the measurement."]
    low, high = histogram.percentile_us(0), histogram.percentile_us(100)
    lines = ["", "Response time histogram:"]
    width_us = max((high - low) / ROWS, 1)
    counts = [0] * (ROWS + 1)
    for value_us, count in histogram.buckets():
        counts[min(-int(-(value_us - low) // width_us), ROWS)] += count
    most = max(counts)
    for number, count in enumerate(counts):
        bar = "∎" * round(BAR_WIDTH * count / most)
        lines.append(f"  {(low + number * width_us) / 1e3:10.3f} ms [{count}]\t|{bar}")
    lines += ["", "Latency distribution:"]
    lines += [f"  {percent:g}% in {_ms(histogram.percentile_us(percent) / 1e3)}." for percent in DISTRIBUTION]
    return lines


def _resource_usage(result: Result) -> list[str]:
    lines = ["", *describe_environment(result)]
    generator = result.generator
    worker = "its only worker" if generator.workers == 1 else f"the busiest of {generator.workers} workers"
    usage = f"{generator.cpu_share:.0%} of a core in {worker}"
    waited = f"{generator.waited_share:.0%} of the time without a free CPU"
    lines += [
        f"Generator: {generator.cpu_s:.2f} s of CPU, {usage}",
        f"  Its own longest delay was {_ms(generator.longest_delay_ms)}, {waited}. The latencies include it.",
    ]
    lines += [
        f"Server {server.pid}: {server.cpu_s:.2f} s of CPU, {server.cpu_us_per_op:.1f} µs per operation, "
        f"{server.rss_mb:,.0f} MB resident"
        for server in result.servers
    ]
    for reported in result.server_metrics:
        lines += describe_server_metrics(reported)
    return lines
