"""The named metrics of a result, as used in reports, in comparisons and in --fail-if.

throughput  mb_per_s  errors  mean_ms … max_ms  cpu_us_per_op  rss_mb  generator_share
watch only  lost  duplicates  out_of_order  fan_out  events_per_response  skew_p99_ms  lag_p99  puts_per_s
            compacted  compacted_events
scenarios   backlog  catch_up_p50_ms  catch_up_ms  not_caught_up  unaffected_p99_ms  compaction_ms  leader_change_ms
            failover_ms
"""

from __future__ import annotations

import csv
import io
import json
import operator
import re
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, Literal, NamedTuple

from kvcluster.bench.backlog import MAX_GROWTH
from kvcluster.bench.doubts import collect_doubts, find_doubts
from kvcluster.errors import ConfigError
from kvcluster.support.process.user_files import read_file

COLUMNS = ("s", "span_s", "ops", "errors", "p50_ms", "p99_ms", "max_ms")

_OPERATORS: dict[str, Callable[[float, float], bool]] = {
    ">": operator.gt,
    ">=": operator.ge,
    "<": operator.lt,
    "<=": operator.le,
    "==": operator.eq,
    "!=": operator.ne,
}
_PATTERN = re.compile(r"\s*([A-Za-z][\w.]*)\s*(>=|<=|==|!=|>|<)\s*([-+]?\d+(?:\.\d*)?(?:[eE][-+]?\d+)?)\s*")

LATENCIES = ("mean", "p50", "p90", "p99", "p99.9", "p99.99", "max")
FAULT_COUNTS = frozenset({"errors", "lost", "duplicates", "out_of_order"})
"""The metrics that a correct server keeps at 0 on any host. Doubts about a run apply to all others."""
REQUIRED_FIELDS = ("workload", "throughput", "unit", "latency_ms", "errors", "duration_s")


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
METRICS: dict[str, Metric] = {
    "throughput": Metric("throughput", "/s", "more"),
    "mb_per_s": Metric("bytes moved", "MB/s", "more"),
    "errors": Metric("errors", "", "less"),
    **{f"{name}_ms": Metric(f"latency {name}", "ms", "less") for name in LATENCIES},
    "cpu_us_per_op": Metric("server CPU per operation", "µs", "less"),
    "rss_mb": Metric("server memory, resident", "MB", "less"),
    "generator_share": Metric("generator CPU, of a core per worker", "", ""),
    "puts_per_s": Metric("puts", "/s", "more"),
    "fan_out": Metric("events delivered per put", "", ""),
    "events_per_response": Metric("events per response", "", ""),
    "skew_p99_ms": Metric("skew between watchers, p99", "ms", "less"),
    "lag_p99": Metric("lag behind the newest revision, p99", "revisions", "less"),
    "lost": Metric("events lost", "", "less"),
    "duplicates": Metric("events delivered twice", "", "less"),
    "out_of_order": Metric("events out of order", "", "less"),
    "compacted": Metric("watchers cancelled by compaction", "", "less"),
    "compacted_events": Metric("events missed due to compaction", "", "less"),
    **SCENARIO_METRICS,
}


def metrics_of(result: Mapping[str, Any]) -> dict[str, float]:
    """Returns the metrics of a result, in the order of METRICS."""
    metrics: dict[str, float] = {
        "throughput": result["throughput"],
        "mb_per_s": result.get("mb_per_s", 0.0),
        "errors": result["errors"],
        **{f"{name}_ms": value for name, value in result["latency_ms"].items()},
    }
    if servers := result.get("servers"):
        metrics["cpu_us_per_op"] = sum(server["cpu_us_per_op"] for server in servers)
        metrics["rss_mb"] = sum(server["rss_mb"] for server in servers)
    if generator := result.get("generator"):
        metrics["generator_share"] = generator["cpu_share"]
    if watch := result.get("watch"):
        for block in (watch, watch.get("scenario") or {}):
            metrics.update((name, value) for name, value in block.items() if name in METRICS)
        metrics["skew_p99_ms"] = watch.get("skew_ms", {}).get("p99", 0.0)
        metrics["lag_p99"] = watch.get("lag_revisions", {}).get("p99", 0.0)
    return {name: metrics[name] for name in METRICS if name in metrics}


def describe_environment(result: Mapping[str, Any]) -> list[str]:
    """Returns report lines for the server's version, the host and its load. Old result files may lack some."""
    lines = [f"Server version: {result['server_version']}"] if result.get("server_version") else []
    if host := result.get("host"):
        loads = [f"{load:g}" for load in host["load"] if load is not None]
        load = f", load average {' before and '.join(loads)} after the run" if len(loads) == 2 else ""
        lines.append(f"Machine: {host['cpus']} CPUs{load}, {host['system']}, Python {host['python']}")
        if "doubts" in result and "other_cores" not in host:
            lines.append("It was not checked whether other processes used the CPUs.")
    return lines


def describe_backlog(result: Mapping[str, Any]) -> list[str]:
    """Returns a report line if the server did not keep up with an open loop."""
    growth = result.get("latency_growth", 0.0)
    if growth <= MAX_GROWTH:
        return []
    return [f"Latency grew by {growth * 1e3:,.0f} ms per second: this rate builds a backlog."]


def _read_results(path: Path) -> list[dict[str, Any]]:
    """Reads a file written by --json: one result or, after --runs, a list of them."""
    try:
        content = json.loads(read_file(path))
    except OSError as error:
        raise ConfigError(f"{path}: {error.strerror or error}") from error
    except ValueError as error:
        raise ConfigError(f"{path}: not JSON: {error}") from error
    results = content if isinstance(content, list) and content else [content]
    for result in results:
        if missing := [name for name in REQUIRED_FIELDS if not isinstance(result, dict) or name not in result]:
            raise ConfigError(f"{path}: not a result of `kvcluster bench`: {', '.join(missing)} missing")
        if put_rate := result.get("plan", {}).pop("put_rate", 0):  # the rate of watch tests in old files
            result["plan"]["rate"] = put_rate
        if result["workload"] == "watch-latency" and "doubts" not in result and "plan" in result:
            result["plan"]["watch_per_stream"] = 1  # old versions recorded the setting, but ignored it
    return results


def read_runs(path: Path) -> list[dict[str, Any]]:
    """Reads the results in a file, or in a directory (*.json). Raises ConfigError, which names the file and the problem."""
    if not path.is_dir():
        return _read_results(path)
    runs = [run for file in sorted(path.glob("*.json")) for run in _read_results(file)]
    if not runs:
        raise ConfigError(f"{path}: no results (*.json) in this directory")
    return runs


def encode_json(result: Mapping[str, Any] | Sequence[Mapping[str, Any]]) -> str:
    """Encodes a result, or those of several runs, for `read_runs`."""
    return json.dumps(result, indent=1) + "\n"


def format_number(value: float) -> str:
    """Formats a number with thousands separators, and with fewer decimals the larger it is."""
    if value == int(value) and abs(value) < 1e15:
        return f"{int(value):,}"
    if abs(value) >= 1000:
        return f"{value:,.0f}"
    return f"{value:,.1f}" if abs(value) >= 100 else f"{value:,.2f}" if abs(value) >= 1 else f"{value:.3f}"


class FailConditionError(ConfigError):
    """An invalid --fail-if condition."""


class Verdict(NamedTuple):
    """The outcome of a --fail-if condition, and a sentence without a full stop that explains it."""

    outcome: Literal["Passed", "Failed", "Inconclusive"]
    message: str


def judge(condition: str, metric: str, failure: str | None, runs: Sequence[Mapping[str, Any]]) -> Verdict:
    """Returns the verdict on a condition. On doubtful runs it neither passes nor fails, unless it counts faults.

    It never passes on a run that was interrupted or completed nothing: the missing requests might have violated it.
    For the same reason, a condition on the latency never passes on a run with errors. A request that has timed out
    has no latency, although it was the slowest.
    """
    if not failure and any(run.get("interrupted") or not run["throughput"] for run in runs):
        return Verdict("Inconclusive", f"{condition} is false, but a run was interrupted or completed no operation")
    is_latency = metric.removesuffix("_ms") in LATENCIES
    if not failure and is_latency and any(run["errors"] for run in runs):
        return Verdict("Inconclusive", f"{condition} is false, but some operations failed and have no latency")
    is_measured = all(metric in metrics_of(run) and run["throughput"] for run in runs)
    if is_measured and metric not in FAULT_COUNTS and (doubts := collect_doubts(runs)):
        return Verdict("Inconclusive", f"{condition} is {'true' if failure else 'false'}, but {' and '.join(doubts)}")
    return Verdict("Failed", failure) if failure else Verdict("Passed", f"{condition} is false")


class FailCondition(NamedTuple):
    """A --fail-if condition. Create it with `parse_condition`."""

    metric: str
    comparison: str
    number: float

    def is_true(self, value: float) -> bool:
        return _OPERATORS[self.comparison](value, self.number)

    def failure(self, result: Mapping[str, Any]) -> str | None:
        """Returns why the run fails: the condition is true, or the result does not have the metric. Otherwise None."""
        metrics = metrics_of(result)
        if self.metric not in metrics:
            return f"{self}: this run has no {self.metric}"
        if result.get("operations") == 0 and self.metric.removesuffix("_ms") in LATENCIES:
            return f"{self}: this run completed no operation, so it has no latency"
        value = metrics[self.metric]
        return f"{self}: it is {format_number(value)}" if self.is_true(value) else None

    def verdict(self, runs: Sequence[Mapping[str, Any]]) -> Verdict:
        """Applies the condition to every run. A failure in a run without doubts decides."""
        verdicts = [judge(str(self), self.metric, self.failure(run), [run]) for run in runs]
        return min(verdicts, key=lambda verdict: ("Failed", "Inconclusive", "Passed").index(verdict.outcome))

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


def build_csv(result: Mapping[str, Any]) -> str:
    out = io.StringIO()
    writer = csv.writer(out, lineterminator="\n")
    writer.writerow(("workload", *COLUMNS, "doubts"))
    interrupted = [f"interrupted: {result['interrupted']}"] if result.get("interrupted") else []
    doubts = "; ".join([*interrupted, *find_doubts(result)])
    for row in result.get("timeline", ()):
        writer.writerow((result["workload"], *(row.get(column, 1) for column in COLUMNS), doubts))
    return out.getvalue()
