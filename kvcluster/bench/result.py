"""The result of a load test, merged from its workers. The JSON field names are stable, because scripts read them.

throughput   operations per second over `duration_s` (for watches: delivered events per second). In an open loop,
             `duration_s` leaves out the delay that all requests have in common
generator    CPU use of the workers, their wait for a CPU, and their longest delay, included in latencies.
             `saturated`: a worker was running or waiting for a CPU for more than SATURATED of the time. The server may then
             be faster.
host         the generator's host, with its load average before and after the run, and the cores that were idle or that other
             processes used (usage.py). server_version: as the server reports it
doubts       why the timings may not be those of the server (doubts.py)
servers      CPU seconds and resident memory of the processes in plan.server_pids, while the run was measured
interrupted  why the run stopped early; the other fields contain what was measured until then
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from kvcluster.bench.backlog import open_loop_duration_s
from kvcluster.bench.doubts import find_doubts
from kvcluster.bench.plan import Plan
from kvcluster.bench.recorder import merge
from kvcluster.bench.workloads import import_workload

VERSION = 2
"""The version of the JSON. Version 1 differs only in the encoding of `histogram` (histogram.py)."""
SATURATED = 0.9
"""Below 1, because a worker's own queueing distorts latencies before it is fully busy."""
_IDLE = {"cpu_share": 0.0, "waited_share": 0.0}


@dataclass(frozen=True, kw_only=True)
class Result:
    """The metrics of a load test, as `run_plan` returns them.

    Attributes:
        throughput: Operations per second; for watches, delivered events per second.
        latency_ms: Latency statistics in milliseconds: mean, min, max, stddev and percentiles such as "p99".
        latency_growth: The seconds that latency grew per second of an open loop. It is 0 if the server kept up.
        errors: The number of failed operations.
        watch: Delivery statistics of the watch workloads, otherwise None.
        interrupted: Why the run stopped early, or None.
    """

    plan: Plan
    unit: str
    throughput: float
    operations: int
    duration_s: float
    mb_per_s: float
    errors: int
    error_messages: dict[str, int]
    latency_ms: dict[str, float]
    latency_growth: float
    timeline: list[dict[str, Any]]
    generator: dict[str, Any]
    servers: list[dict[str, Any]]
    watch: dict[str, Any] | None
    interrupted: str | None
    histogram: str
    started_at: str
    host: dict[str, Any] = field(default_factory=dict)
    server_version: str = ""
    tool: str = field(default="kvcluster")

    @property
    def doubts(self) -> list[str]:
        """Why the throughput and the latencies may not be those of the server, such as "the host is busy"."""
        return find_doubts({**vars(self), "doubts": None})

    def to_json(self) -> dict[str, Any]:
        """Returns the result as plain JSON values, as `--json` writes it."""
        header = {"version": VERSION, "workload": self.plan.workload, "doubts": self.doubts}
        return {**header, **vars(self), "plan": self.plan.to_json()}


def build_result(
    plan: Plan,
    partial_results: Sequence[Mapping[str, Any]],
    *,
    servers: Sequence[Mapping[str, float]] = (),
    interrupted: str | None = None,
    started_at: str = "",
    tool: str = "kvcluster",
    host: Mapping[str, Any] | None = None,
    server_version: str = "",
) -> Result:
    """Merges the partial results of the workers that finished. If none finished, all metrics are zero.

    `servers` holds {"pid", "cpu_s", "rss_mb"} for each server process.
    """
    merged = merge(partial_results)
    operations = merged["operations"]
    start_s = min((partial_result["begun_s"] for partial_result in partial_results), default=0.0)
    end_s = max((partial_result["finished_s"] for partial_result in partial_results), default=0.0)
    duration_s = max(end_s - start_s, 0.0)
    watch = None
    merge_extras = getattr(import_workload(plan.workload), "merge", None)
    if merge_extras is not None and partial_results:
        watch = merge_extras([partial_result["extra"] for partial_result in partial_results])
        duration_s = watch.get("delivering_s") or duration_s
        operations = watch.get("delivered", operations)
    if plan.rate:
        sending_s = (watch["sent"] if watch else operations + merged["errors"]) / plan.rate
        duration_s = open_loop_duration_s(duration_s, fastest_s=merged["latency_ms"]["min"] / 1e3, sending_s=sending_s)
    # The highest, because a backlog may affect only some workers, or only the events and not the puts.
    growth = max((partial_result["latency_growth"] for partial_result in partial_results), default=0.0)
    cpu_s = sum(partial_result["cpu_s"] for partial_result in partial_results)
    busiest = max(
        partial_results,
        key=lambda partial_result: partial_result["cpu_share"] + partial_result["waited_share"],
        default=_IDLE,
    )
    per_operation = operations or 1
    return Result(
        plan=plan,
        unit=next((partial_result["unit"] for partial_result in partial_results), "operations"),
        throughput=round(operations / duration_s, 3) if duration_s else 0.0,
        operations=operations,
        duration_s=round(duration_s, 6),
        mb_per_s=round(merged["moved_bytes"] / duration_s / 1e6, 3) if duration_s else 0.0,
        errors=merged["errors"],
        error_messages=merged["error_messages"],
        latency_ms=merged["latency_ms"],
        latency_growth=round(growth, 4),
        timeline=merged["timeline"],
        generator={
            "workers": len(partial_results),
            "cpu_s": round(cpu_s, 3),
            "cpu_share": round(busiest["cpu_share"], 3),
            "waited_share": round(busiest["waited_share"], 3),
            "longest_delay_ms": round(
                max((partial_result["longest_delay_s"] for partial_result in partial_results), default=0.0) * 1e3, 1
            ),
            "saturated": busiest["cpu_share"] + busiest["waited_share"] > SATURATED,
        },
        servers=[{**server, "cpu_us_per_op": round(server["cpu_s"] / per_operation * 1e6, 3)} for server in servers],
        watch=watch,
        interrupted=interrupted
        or next(
            (partial_result["interrupted"] for partial_result in partial_results if partial_result["interrupted"]), None
        ),
        histogram=merged["histogram"],
        started_at=started_at,
        host=dict(host or {}),
        server_version=server_version,
        tool=tool,
    )
