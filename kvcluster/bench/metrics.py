"""The named metrics of a result, as used in reports, in comparisons and in --fail-if.

throughput  mb_per_s  errors  incidents  elections  mean_ms … max_ms  cpu_us_per_op  rss_mb  generator_share
watch only  lost  duplicates  out_of_order  fan_out  events_per_response  skew_p99_ms  puts_per_s
            wrong  undelivered  wrong_lists  foreign_events  compacted  compacted_events  terminated  relists
            opening_ms  sync_p50_ms  sync_ms  write_p50_ms  write_p99_ms, and the same for read, watch_open, healthy and slow
leases      expiry_p50_ms  expiry_p99_ms  expiry_max_ms
scenarios   backlog  catch_up_p50_ms  catch_up_ms  not_caught_up  unaffected_p99_ms  compaction_ms  leader_change_ms
            failover_ms
clients     those of CLIENT_METRICS
"""

from __future__ import annotations

import operator
import re
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

from kvcluster.bench.claims import BenchStatement
from kvcluster.bench.doubts import BUSY_HOST, SLOW_HOST
from kvcluster.bench.measurements import HEALTHY_EVENTS, READS, SLOW_EVENTS, WATCH_OPENS, WRITES, WatchResult
from kvcluster.bench.offered_load import has_kept_rate
from kvcluster.bench.plan import CLIENT_WORKLOAD
from kvcluster.bench.result import Result
from kvcluster.errors import ConfigError
from kvcluster.harness.claims import Claim

_OPERATORS: dict[str, Callable[[float, float], bool]] = {
    ">": operator.gt,
    ">=": operator.ge,
    "<": operator.lt,
    "<=": operator.le,
    "==": operator.eq,
    "!=": operator.ne,
}
_CONDITION_SUFFIX = BenchStatement.CONDITION_IS_FALSE.sentence.format(subject="")
_PATTERN = re.compile(r"\s*([A-Za-z][\w.]*)\s*(>=|<=|==|!=|>|<)\s*([-+]?\d+(?:\.\d*)?(?:[eE][-+]?\d+)?)\s*")

LATENCIES = ("mean", "p50", "p90", "p99", "p99.9", "p99.99", "max")
_CLIENT_FAULT_COUNTS = {"unanswered", "orphans", "lossy_incidents", "open_watches_max", "open_watches_growth"}
FAULT_COUNTS = frozenset(
    {"errors", "incidents", "lost", "duplicates", "out_of_order", "wrong", "undelivered", "wrong_lists"}
    | _CLIENT_FAULT_COUNTS
)
"""The counts that a slow host does not raise for a correct server or client. Doubts about a run apply to all others."""
MEMORY_METRICS = frozenset({"rss_mb", "peak_rss_mb", "kb_per_object"})
_OTHER_LATENCIES = frozenset(
    {"reaction_p50_ms", "reaction_p99_ms", "reaction_max_ms", "expiry_p50_ms", "expiry_p99_ms", "expiry_max_ms"}
    | {"unaffected_p99_ms"}
)
"""The latencies that `is_latency` leaves out, because they are not those of a series of operations."""
SERIES_METRICS = {
    WRITES: "write",
    READS: "read",
    WATCH_OPENS: "watch_open",
    HEALTHY_EVENTS: "healthy",
    SLOW_EVENTS: "slow",
}
"""The name of a series → the beginning of the names of its metrics, as in "write_p99_ms"."""


class Metric(NamedTuple):
    """A metric's description. `better` is "more", "less", or empty if neither is better."""

    title: str
    unit: str
    better: str


SCENARIO_METRICS: dict[str, Metric] = {
    "backlog": Metric("backlog before the catch-up", "events", ""),
    "catch_up_p50_ms": Metric("catch-up time, p50", "ms", "less"),
    "catch_up_ms": Metric("catch-up time, slowest watcher", "ms", "less"),
    "not_caught_up": Metric("watchers that did not catch up", "", "less"),
    "unaffected_p99_ms": Metric("latency of unaffected watchers, p99", "ms", "less"),
    "compaction_ms": Metric("duration of the compaction", "ms", "less"),
    "leader_change_ms": Metric("duration of the leader change", "ms", "less"),
    "failover_ms": Metric("time until a put succeeded again", "ms", "less"),
}
CLIENT_METRICS: dict[str, Metric] = {
    "idle_ms": Metric("time until it was idle", "ms", "less"),
    "cpu_us_per_object": Metric("CPU time per object", "µs", "less"),
    "kb_per_object": Metric("memory per object", "KB", "less"),
    "changes": Metric("changes", "", ""),
    "creates": Metric("changes that created an object", "", ""),
    "deletes": Metric("changes that deleted an object", "", ""),
    "unselected": Metric("changes outside the client's selectors", "", ""),
    "recoveries": Metric("incidents after which it caught up", "", ""),
    "lossy_incidents": Metric("incidents in which it lost changes", "", "less"),
    "open_watches_max": Metric("most open watches", "", "less"),
    "open_watches_growth": Metric("growth of the open watches", "", "less"),
    "orphans": Metric("objects that outlive a deleted object", "", "less"),
    "queue_depth_max": Metric("most items that waited", "", "less"),
    "handled": Metric("items handled", "", ""),
    "busy_after_ms": Metric("work after the last event was read", "ms", "less"),
    "resumes": Metric("resumed watches", "", "less"),
    "cpu_us_per_change": Metric("CPU time per change", "µs", "less"),
    "peak_rss_mb": Metric("highest resident memory", "MB", "less"),
    "requests_per_change": Metric("requests per change", "", "less"),
    "reaction_p50_ms": Metric("time from a change to a write, p50", "ms", "less"),
    "reaction_p99_ms": Metric("time from a change to a write, p99", "ms", "less"),
    "reaction_max_ms": Metric("time from a change to a write, highest", "ms", "less"),
    "unanswered": Metric("changed objects without a reaction", "", "less"),
    "merged": Metric("changes before the write for the last one", "", "less"),
    "conflicts": Metric("writes with a conflict", "", "less"),
    "rejected_writes": Metric("other writes that failed", "", "less"),
    "untied_writes": Metric("writes that show no change", "", ""),
    "our_sync_cpu_ms": Metric("the fake cluster's CPU time until the sync", "ms", ""),
    "our_cpu_us_per_change": Metric("the fake cluster's CPU time per change", "µs", ""),
}
"""The metrics that only `apiserver load` has. They describe the client under test."""
METRICS: dict[str, Metric] = {
    "throughput": Metric("throughput", "/s", "more"),
    "mb_per_s": Metric("bytes moved", "MB/s", "more"),
    "errors": Metric("errors", "", "less"),
    "incidents": Metric("failures of members", "", "less"),
    "elections": Metric("elections of a leader", "", "less"),
    **{f"{name}_ms": Metric(f"latency {name}", "ms", "less") for name in LATENCIES},
    "write_p50_ms": Metric("latency of writes, p50", "ms", "less"),
    "write_p99_ms": Metric("latency of writes, p99", "ms", "less"),
    "read_p50_ms": Metric("latency of reads, p50", "ms", "less"),
    "read_p99_ms": Metric("latency of reads, p99", "ms", "less"),
    "watch_open_p50_ms": Metric("time to open a watch, p50", "ms", "less"),
    "watch_open_p99_ms": Metric("time to open a watch, p99", "ms", "less"),
    "healthy_p50_ms": Metric("latency of healthy watchers, p50", "ms", "less"),
    "healthy_p99_ms": Metric("latency of healthy watchers, p99", "ms", "less"),
    "slow_p50_ms": Metric("latency of slow watchers, p50", "ms", "less"),
    "slow_p99_ms": Metric("latency of slow watchers, p99", "ms", "less"),
    "cpu_us_per_op": Metric("server CPU per operation", "µs", "less"),
    "rss_mb": Metric("server memory, resident", "MB", "less"),
    "generator_share": Metric("generator CPU, of a core per worker", "", ""),
    "puts_per_s": Metric("puts", "/s", "more"),
    "fan_out": Metric("events delivered per put", "", ""),
    "events_per_response": Metric("events per response", "", ""),
    "skew_p99_ms": Metric("skew between watchers, p99", "ms", "less"),
    "lost": Metric("events lost", "", "less"),
    "duplicates": Metric("events delivered twice", "", "less"),
    "out_of_order": Metric("events out of order", "", "less"),
    "wrong": Metric("wrong events", "", "less"),
    "undelivered": Metric("events undelivered at the timeout", "", "less"),
    "wrong_lists": Metric("wrong lists", "", "less"),
    "foreign_events": Metric("events of other clients", "", ""),
    "terminated": Metric("watches terminated by the server", "", "less"),
    "relists": Metric("relists", "", "less"),
    "opening_ms": Metric("time to open all watchers", "ms", "less"),
    "sync_p50_ms": Metric("time to sync, p50", "ms", "less"),
    "sync_ms": Metric("time to sync, slowest watcher", "ms", "less"),
    "expiry_p50_ms": Metric("time from an expiry to its event, p50", "ms", "less"),
    "expiry_p99_ms": Metric("time from an expiry to its event, p99", "ms", "less"),
    "expiry_max_ms": Metric("time from an expiry to its event, max", "ms", "less"),
    "compacted": Metric("watchers hit by compaction or 410", "", "less"),
    "compacted_events": Metric("events skipped by compaction or 410", "", "less"),
    **SCENARIO_METRICS,
    **CLIENT_METRICS,
}


def metrics_of(result: Result) -> dict[str, float]:
    """Returns the metrics of a result, in the order of METRICS."""
    metrics: dict[str, Any] = {"throughput": result.throughput, "mb_per_s": result.mb_per_s, "errors": result.errors}
    if result.workload != CLIENT_WORKLOAD:  # its server is a fake cluster, whose only incidents are planned
        metrics["incidents"] = len(result.incidents)
    if result.raft_terms is not None:
        metrics["elections"] = result.raft_terms.elections
    for name in LATENCIES:
        metrics[f"{name}_ms"] = result.latency_ms[name]
    for name, series in result.series.items():
        if name in SERIES_METRICS and series.operations:
            metrics[f"{SERIES_METRICS[name]}_p50_ms"] = series.latency_ms.p50
            metrics[f"{SERIES_METRICS[name]}_p99_ms"] = series.latency_ms.p99
    if result.servers:
        metrics["cpu_us_per_op"] = sum(server.cpu_us_per_op for server in result.servers)
        metrics["rss_mb"] = sum(server.rss_mb for server in result.servers)
    metrics["generator_share"] = result.generator.cpu_share
    if watch := result.watch:
        metrics.update(_metrics_of_watch(watch))
    metrics.update(result.metrics)
    return {name: metrics[name] for name in METRICS if metrics.get(name) is not None}


def _metrics_of_watch(watch: WatchResult) -> dict[str, Any]:
    """Leaves out what the test could not measure. Such a field is 0, so a gate such as `lost > 0` would pass."""
    metrics: dict[str, Any] = {"puts_per_s": watch.puts_per_s}
    # The fields of these records have the names of their metrics.
    if watch.watchers:
        metrics.update(vars(watch))
    metrics["wrong_lists"] = watch.wrong_lists if watch.lists else None
    if watch.scenario is not None:
        metrics.update(vars(watch.scenario))
        if not watch.scenario.watchers:  # no catch-up has begun
            del metrics["backlog"], metrics["not_caught_up"]
    if watch.watchers > 1:  # the skew compares the watchers with each other
        metrics["skew_p99_ms"] = watch.skew_ms.p99
    if watch.sync_ms is not None:
        metrics["sync_p50_ms"] = watch.sync_ms.p50
        metrics["sync_ms"] = watch.sync_ms.max
    if watch.expiry_ms is not None:
        metrics["expiry_p50_ms"] = watch.expiry_ms.p50
        metrics["expiry_p99_ms"] = watch.expiry_ms.p99
        metrics["expiry_max_ms"] = watch.expiry_ms.max
    return metrics


def is_latency(metric: str) -> bool:
    """Whether a metric describes the latencies of the operations that completed, as "p99_ms" and "write_p99_ms" do."""
    series, _, statistic = metric.removesuffix("_ms").rpartition("_")
    return statistic in LATENCIES and (not series or series in SERIES_METRICS.values())


def format_number(value: float) -> str:
    """Formats a number with thousands separators, and with fewer decimals the larger it is."""
    if value == int(value) and abs(value) < 1e15:
        return f"{int(value):,}"
    if abs(value) >= 1000:
        return f"{value:,.0f}"
    return f"{value:,.1f}" if abs(value) >= 100 else f"{value:,.2f}" if abs(value) >= 1 else f"{value:.3f}"


class FailConditionError(ConfigError):
    """An invalid --fail-if condition."""


def find_doubts_about_limit(metric: str, run: Result, *, is_met_upper_limit: bool) -> list[str]:
    """Returns the doubts about a run that leave a condition on this metric undecided.

    This is the one rule for `--fail-if`, `compare`, sweeps and `apiserver load`: a slow host counts only if it could have
    changed the result. For example, a p99 of 26 ms at a fixed rate would not have been above 5,000 ms on an idle host.

    Args:
        metric: A name in METRICS.
        run: The result from which the condition reads the metric.
        is_met_upper_limit: Whether the condition is an absolute upper limit, and the run has stayed within it.
    """
    if metric in FAULT_COUNTS:
        return []
    is_met_latency_limit = is_met_upper_limit and (is_latency(metric) or metric in _OTHER_LATENCIES)
    is_met_at_fixed_rate = is_met_latency_limit and has_kept_rate(run)
    # A quota or a stall only adds to a latency that counts from the due time. A client's lag counts from the actual write.
    counts_from_due_time = is_latency(metric) and run.workload != CLIENT_WORKLOAD
    if is_met_at_fixed_rate and counts_from_due_time:
        return [doubt for doubt in run.doubts if doubt not in SLOW_HOST]
    # A quota or a stall can lower these metrics. For example, a throttled closed loop stores much less data.
    if metric in MEMORY_METRICS or is_met_at_fixed_rate:
        return [doubt for doubt in run.doubts if doubt != BUSY_HOST]
    return run.doubts


def judge(
    condition: str, metric: str, failure: str | None, runs: Sequence[Result], *, is_upper_limit: bool = False
) -> Claim:
    """Returns the claim that a condition is false in these runs. `failure` says how it is true, or is None.

    `is_upper_limit` says that the condition is absolute, and fails on high values, as "p99_ms > 20" does.

    The claim has no evidence if a run lacks the metric. It neither passes nor fails if `find_doubts_about_limit` has a doubt.
    It never passes on a run that was interrupted or completed nothing: the missing requests might have violated it.
    For the same reason, a condition on the latency never passes on a run with errors. A request that has timed out
    has no latency, although it was the slowest.
    """
    statement = f"{condition}{_CONDITION_SUFFIX}"
    is_measured = all(is_measured_in(run, metric) for run in runs)
    has_completed_nothing = any(not run.throughput for run in runs)
    doubts: list[str] = []
    for run in runs:
        found = find_doubts_about_limit(metric, run, is_met_upper_limit=is_upper_limit and not failure)
        doubts += [doubt for doubt in found if doubt not in doubts]

    if failure and (not doubts or has_completed_nothing):
        return BenchStatement.CONDITION_IS_FALSE.claim(condition, wrong=len(runs), detail=failure)
    if not is_measured:
        return BenchStatement.CONDITION_IS_FALSE.claim(
            condition, undecided=len(runs), gap=f"{condition}: a run has no {metric}"
        )
    gap = ""
    if not failure and (has_completed_nothing or any(run.interrupted for run in runs)):
        gap = f"{statement}, but a run was interrupted or completed no operation"
    elif not failure and is_latency(metric) and any(run.errors for run in runs):
        gap = f"{statement}, but some operations failed and have no latency"
    elif doubts:
        gap = f"{condition} is {'true' if failure else 'false'}, but {' and '.join(doubts)}"
    return BenchStatement.CONDITION_IS_FALSE.claim(condition, right=len(runs)).with_doubt(gap)


def is_about_condition(claim: Claim) -> bool:
    """Returns whether a claim comes from `judge`. It may have been read from a file."""
    return claim.statement.endswith(_CONDITION_SUFFIX)


def is_measured_in(result: Result, metric: str) -> bool:
    """Whether a result has a value for a metric. If no operation has a latency, the latencies of 0 are no values."""
    if metric.removesuffix("_ms") in LATENCIES and not (result.operations and result.latency_ms.max):
        return False
    return metric in metrics_of(result)


class FailCondition(NamedTuple):
    """A --fail-if condition. Create it with `parse_condition`."""

    metric: str
    comparison: str
    number: float

    def is_true(self, value: float) -> bool:
        return _OPERATORS[self.comparison](value, self.number)

    def failure(self, result: Result) -> str | None:
        """Returns a description with the value if the condition is true in this run. Otherwise None."""
        if not is_measured_in(result, self.metric):
            return None
        value = metrics_of(result)[self.metric]
        return f"{self}: it is {format_number(value)}" if self.is_true(value) else None

    def claim(self, result: Result) -> Claim:
        """Returns the claim that the condition is false in this run."""
        is_upper_limit = self.comparison in (">", ">=")
        return judge(str(self), self.metric, self.failure(result), [result], is_upper_limit=is_upper_limit)

    def __str__(self) -> str:
        return f"{self.metric} {self.comparison} {self.number:g}"


def parse_condition(expression: str, *, is_relative: bool = False) -> FailCondition:
    """Parses a condition such as "p99_ms > 20" or, if `is_relative`, "throughput < -10%". Raises FailConditionError."""
    match = _PATTERN.fullmatch(expression.strip().removesuffix("%") if is_relative else expression)
    if match is None:
        raise FailConditionError(
            f"--fail-if {expression!r}: expected a metric, a comparison and a number, as in 'p99_ms > 20'"
        )
    metric, comparison, number = match.groups()
    if metric not in METRICS:
        raise FailConditionError(
            f"--fail-if {expression!r}: unknown metric {metric!r}; expected one of {', '.join(METRICS)}"
        )
    # Conditions that are never true would always pass.
    if is_relative and float(number) < -100:
        raise FailConditionError(f"--fail-if {expression!r}: no metric can fall by more than 100%")
    if not is_relative and float(number) < 0:
        raise FailConditionError(
            f"--fail-if {expression!r}: no metric is negative; for a change, write '{expression.strip()}%' in `compare`"
        )
    return FailCondition(metric, comparison, float(number))
