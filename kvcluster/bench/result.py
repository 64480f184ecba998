"""The result of a load test, merged from its workers. measurements.py has its components."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Self

from kvcluster.bench.advice import find_advised_workers
from kvcluster.bench.backlog import open_loop_duration_s
from kvcluster.bench.claims import find_claims
from kvcluster.bench.clocks import SAME_CLOCK, ClockOffset, find_uncertainty_ns
from kvcluster.bench.doubts import MOVED_CLOCK, NEGATIVE_LATENCY, find_doubts
from kvcluster.bench.histogram import Histogram
from kvcluster.bench.interruptions import Cause, Interruption, Party, choose_interruption
from kvcluster.bench.measurements import (
    READS,
    SATURATED,
    STOPPED_BY_USER,
    WRITES,
    CpuQuota,
    GeneratorUsage,
    Host,
    Latency,
    RaftTerms,
    ScenarioStep,
    Series,
    ServerMetrics,
    ServerProcess,
    TimelineRow,
    WatchResult,
    find_tightest_quota,
)
from kvcluster.bench.outage_rule import Move
from kvcluster.bench.plan import CLIENT_WORKLOAD, Plan
from kvcluster.bench.recorder import Recording, merge, merge_histograms, merge_series
from kvcluster.bench.records import Record, RecordError, to_json
from kvcluster.bench.workloads import import_workload
from kvcluster.harness.claims import Claim, Outcome, derive_outcome

VERSION = 2
"""The version of the JSON. A file with another version is rejected."""
REQUIRED_KEYS = ("version", "workload", "throughput", "unit", "latency_ms", "errors", "duration_s")
"""The keys without which a file is no result."""
ROUNDING_US = 1
"""Stamps are moved by nanoseconds to make them unique, and latencies are rounded down. So 0 can become -1 µs."""


@dataclass(frozen=True, kw_only=True)
class Result(Record):
    """The metrics of a load test, as `run_plan` returns them.

    Attributes:
        throughput: Operations per second over `duration_s`; for watches, delivered events per second.
        duration_s: The length of the measurement. In an open loop, it leaves out the delay that all requests have in common.
        errors: The number of failed operations.
        final_errors: Those of them after which no operation has succeeded. A run with `series` counts them in each of these.
        latency_ms: The latency of the operations; for watches, from a write to its delivery.
        latency_growth: The seconds that latency grew per second of an open loop. It is 0 if the server kept up.
        series: The kinds of operations that are recorded apart: "writes", "reads", "watch_opens",
            "healthy_events" and "slow_events".
        servers: The processes in `plan.server_pids`.
        server_metrics: What the servers reported at /metrics during the run.
        watch: The deliveries of a watch test, otherwise None.
        incidents: Why and when clients had to reconnect. A time in the warm-up is negative.
        raft_terms: For etcd: whether the leader changed, also while the watchers were opened.
        metrics: Further metrics of a workload, by their names in `--fail-if`.
        open_watches: For `apiserver load`, pairs of a second of the run and the number of the client's watches from then on.
        notes: Sentences that every report prints.
        stated_doubts: Doubts that a workload has found itself. `doubts` includes them.
        stated_claims: Claims that do not follow from the other fields, such as those of `--fail-if`. `claims` includes them.
        durability_gap: Why it is not known whether the acknowledged writes survived a reconnection, or "".
        has_lost_worker: Whether a worker of the load tester, or one of its tasks, has died. That says nothing about the server.
        has_reached_write_limit: Whether the run ended because a worker made as many writes as it can check.
        interrupted: Why the run stopped early, or None. The other fields contain what was measured until then.
        histogram: The latencies as a DDSketch in protobuf, compressed with zlib, in base64.
        host: The host of the generator, or None if the workers ran on Dask.
        cpu_quota: Of the quotas of the workers and of local servers, the one that throttled most, or else the lowest.
        clock_offset_ms: On Dask, the largest difference between the clocks of two workers. The latencies are corrected for it.
        clock_uncertainty_ms: The error that may remain in the latency of an event after that correction.
    """

    plan: Plan
    unit: str = "operations"
    throughput: float = 0.0
    operations: int = 0
    duration_s: float = 0.0
    mb_per_s: float = 0.0
    errors: int = 0
    final_errors: int = 0
    error_messages: dict[str, int] = field(default_factory=dict)
    latency_ms: Latency = Latency()
    latency_growth: float = 0.0
    timeline: list[TimelineRow] = field(default_factory=list)
    series: dict[str, Series] = field(default_factory=dict)
    generator: GeneratorUsage = GeneratorUsage()
    servers: list[ServerProcess] = field(default_factory=list)
    server_metrics: list[ServerMetrics] = field(default_factory=list)
    watch: WatchResult | None = None
    incidents: list[ScenarioStep] = field(default_factory=list)
    raft_terms: RaftTerms | None = None
    metrics: dict[str, float] = field(default_factory=dict)
    open_watches: list[list[float]] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    stated_doubts: list[str] = field(default_factory=list)
    stated_claims: list[Claim] = field(default_factory=list)
    durability_gap: str = ""
    has_lost_worker: bool = False
    has_reached_write_limit: bool = False
    interrupted: str | None = None
    histogram: str = ""
    started_at: str = ""
    host: Host | None = None
    cpu_quota: CpuQuota | None = None
    clock_offset_ms: float = 0.0
    clock_uncertainty_ms: float = 0.0
    server_version: str = ""
    tool: str = "kvcluster"

    @property
    def workload(self) -> str:
        """The name of the workload, such as "watch"."""
        return self.plan.workload

    @property
    def write_latency_ms(self) -> Latency | None:
        """The latency of the writes of a watch test or of `mixed`, or None."""
        return self.series[WRITES].latency_ms if WRITES in self.series else None

    @property
    def read_latency_ms(self) -> Latency | None:
        """The latency of the reads of a watch test or of `mixed`, or None."""
        return self.series[READS].latency_ms if READS in self.series else None

    @property
    def interrupted_by(self) -> Party | None:
        """Whose interruption ended the run: "user", "load tester", "server" or "client". None if there was none."""
        if self.has_lost_worker or self.has_reached_write_limit:
            return "load tester"
        if not self.interrupted:
            return None
        if self.interrupted == STOPPED_BY_USER:
            return "user"
        return "client" if self.workload == CLIENT_WORKLOAD else "server"

    @property
    def doubts(self) -> list[str]:
        """Why the throughput and the latencies may not be those of the server, such as "the host is busy"."""
        return find_doubts(self)

    @property
    def advised_workers(self) -> int | None:
        """The `workers` for the next run if the generator was saturated. None if it was not, or if more cannot help."""
        return find_advised_workers(self)

    @property
    def claims(self) -> list[Claim]:
        """What a pass asserts, and the evidence for each assertion."""
        return [*find_claims(self), *self.stated_claims]

    @property
    def outcome(self) -> Outcome:
        """Whether the run has passed, has failed, could not run, or is inconclusive. It follows from `claims`."""
        return derive_outcome(self.claims, has_error=self.has_lost_worker)

    def to_json(self) -> dict[str, Any]:
        """Returns the result as plain JSON values, as `--json` writes it."""
        return {
            "version": VERSION,
            "workload": self.workload,
            "outcome": self.outcome.value,
            "claims": to_json(self.claims),
            "interrupted_by": self.interrupted_by,
            "doubts": self.doubts,
            "advised_workers": self.advised_workers,
            **super().to_json(),
            "host": to_json(self.host) or {},
            "write_latency_ms": to_json(self.write_latency_ms),
            "read_latency_ms": to_json(self.read_latency_ms),
        }

    @classmethod
    def from_json(cls, content: Mapping[str, Any]) -> Self:
        """Reads what `to_json` has returned.

        Raises:
            ValueError: The content is not a result, or is of an unknown version. The message names the problem.
        """
        missing = [key for key in REQUIRED_KEYS if not isinstance(content, dict) or key not in content]
        if missing:
            raise RecordError(f"{', '.join(missing)} missing")
        if content["version"] != VERSION:
            raise RecordError(
                f"its version is {content['version']!r:.20}, and this kvcluster reads the version {VERSION}"
            )

        plan = content.get("plan", {})
        if isinstance(plan, dict):
            plan = {**plan, "workload": content["workload"]}
        result = super().from_json({**content, "plan": plan, "host": content.get("host") or None})
        if result.histogram:
            Histogram.decode(result.histogram)
        return result


@dataclass(frozen=True, kw_only=True)
class WorkerResult:
    """What one worker returns. The times are in the clock of the plan, and GeneratorUsage explains the others.

    Attributes:
        index: The number of the worker, from 0.
        moves: As in WorkerContext.
        extra: What the workload's `extra` has returned, for the workload's `merge`.
        has_clock_moved: Whether `clock_offset` no longer held after the run.
        process: Identifies the worker's process, which other workers may share on Dask; "" for a process of its own.
    """

    recording: Recording
    unit: str
    begun_s: float
    finished_s: float
    index: int = 0
    usable_cpus: int = 0
    cpu_s: float = 0.0
    cpu_share: float = 0.0
    waited_share: float = 0.0
    longest_delay_s: float = 0.0
    interruption: Interruption | None = None
    durability_gap: str = ""
    moves: Sequence[Move] = ()
    extra: Any = None
    cpu_quotas: Sequence[CpuQuota] = ()
    clock_offset: ClockOffset = SAME_CLOCK
    has_clock_moved: bool = False
    process: str = ""


def build_result(
    plan: Plan,
    workers: Sequence[WorkerResult],
    *,
    servers: Sequence[ServerProcess] = (),
    cpu_quotas: Sequence[CpuQuota] = (),
    server_metrics: Sequence[ServerMetrics] = (),
    interruption: Interruption | None = None,
    started_at: str = "",
    tool: str = "kvcluster",
    host: Host | None = None,
    server_version: str = "",
    raft_terms: RaftTerms | None = None,
) -> Result:
    """Merges the results of the workers that finished. If none finished, all metrics are zero."""
    recordings = [worker.recording for worker in workers]
    merged = merge(recordings)
    error_messages: Counter[str] = Counter()
    durability_gap = ""
    for worker in workers:
        error_messages.update(worker.recording.error_messages)
        interruption = choose_interruption(interruption, worker.interruption)
        durability_gap = durability_gap or worker.durability_gap

    # The operations of a watch test are its deliveries, and it lasts from its first write to its last delivery.
    operations = merged.operations
    start_s = min((worker.begun_s for worker in workers), default=0.0)
    end_s = max((worker.finished_s for worker in workers), default=0.0)
    duration_s = max(end_s - start_s, 0.0)
    watch: WatchResult | None = None
    merge_extras = getattr(import_workload(plan.workload), "merge", None)
    if merge_extras is not None and workers:
        watch = merge_extras([worker.extra for worker in workers])
    served = operations  # what the CPU time of the servers was spent on
    if watch is not None and watch.watchers:
        duration_s = watch.delivering_s or duration_s
        operations = watch.delivered - watch.final_expiries
        served = watch.delivered
    if plan.rate:
        sending_s = (watch.sent if watch and watch.sent else operations + merged.errors) / plan.rate
        duration_s = open_loop_duration_s(duration_s, fastest_s=merged.latency_ms.min / 1e3, sending_s=sending_s)

    # The highest, because a backlog may affect only some workers, or only the events and not the puts.
    growth = max((recording.latency_growth for recording in recordings), default=0.0)
    moved_bytes = sum(recording.moved_bytes for recording in recordings)
    incidents = _list_incidents(workers)
    quotas = [*cpu_quotas, *(quota for worker in workers for quota in worker.cpu_quotas)]
    offsets_ns = [worker.clock_offset.offset_ns for worker in workers] or [0]
    uncertainty_ns = find_uncertainty_ns(worker.clock_offset for worker in workers)
    reason, cause = interruption or (None, None)
    return Result(
        plan=plan,
        unit=workers[0].unit if workers else "operations",
        throughput=round(operations / duration_s, 3) if duration_s else 0.0,
        operations=operations,
        duration_s=round(duration_s, 6),
        mb_per_s=round(moved_bytes / duration_s / 1e6, 3) if duration_s else 0.0,
        errors=merged.errors,
        final_errors=merged.final_errors,
        error_messages=dict(error_messages),
        latency_ms=merged.latency_ms,
        latency_growth=round(growth, 4),
        timeline=merged.timeline,
        series=merge_series(recordings),
        generator=_summarize_generator(workers),
        servers=[replace(server, cpu_us_per_op=round(server.cpu_s / (served or 1) * 1e6, 3)) for server in servers],
        server_metrics=list(server_metrics),
        watch=watch,
        incidents=incidents,
        raft_terms=raft_terms,
        notes=_describe_incidents(incidents, watch),
        interrupted=reason,
        durability_gap=durability_gap,
        has_lost_worker=cause is Cause.LOST_WORKER,
        has_reached_write_limit=cause is Cause.WRITE_LIMIT,
        histogram=merge_histograms(recordings).encode(),
        started_at=started_at,
        host=host,
        cpu_quota=find_tightest_quota(quotas),
        clock_offset_ms=(max(offsets_ns) - min(offsets_ns)) / 1e6,
        clock_uncertainty_ms=uncertainty_ns / 1e6,
        stated_doubts=_find_clock_doubts(workers, uncertainty_ns),
        server_version=server_version,
        tool=tool,
    )


def _list_incidents(workers: Sequence[WorkerResult]) -> list[ScenarioStep]:
    """Returns one incident for all connections that have left an endpoint at about the same time."""
    moves = []
    for worker in workers:
        moves += [move._replace(time_s=move.time_s - worker.begun_s) for move in worker.moves]
    incidents = []
    failed_s: dict[int, float] = {}
    for move in sorted(moves):
        if move.endpoint not in failed_s or not move.belongs_to(failed_s[move.endpoint]):
            failed_s[move.endpoint] = move.time_s
            incidents.append(ScenarioStep(name=move.reason, s=round(move.time_s, 3)))
    return incidents


def _describe_incidents(incidents: Sequence[ScenarioStep], watch: WatchResult | None) -> list[str]:
    notes = [f"Incident at {incident.s:.2f} s: {incident.name}." for incident in incidents]
    if incidents and watch is not None and watch.watchers_by_endpoint:
        shares = [f"{count:,} on {endpoint}" for endpoint, count in watch.watchers_by_endpoint.items()]
        notes.append(f"Watchers at the end: {', '.join(shares)}.")
    return notes


def _find_clock_doubts(workers: Sequence[WorkerResult], uncertainty_ns: int) -> list[str]:
    doubts = []
    lowest_us = 0
    for worker in workers:
        for recording in (worker.recording, *worker.recording.series.values()):
            lowest_us = min(lowest_us, recording.lowest_us)
    if -lowest_us > uncertainty_ns / 1e3 + ROUNDING_US:
        doubts.append(NEGATIVE_LATENCY)
    if any(worker.has_clock_moved for worker in workers):
        doubts.append(MOVED_CLOCK)
    return doubts


def _summarize_generator(workers: Sequence[WorkerResult]) -> GeneratorUsage:
    if not workers:
        return GeneratorUsage()
    busiest = max(workers, key=lambda worker: worker.cpu_share + worker.waited_share)
    cpu_s_by_process: dict[str | int, float] = {}  # each worker has measured all threads of its process
    for position, worker in enumerate(workers):
        process = worker.process or position
        cpu_s_by_process[process] = max(cpu_s_by_process.get(process, 0.0), worker.cpu_s)
    return GeneratorUsage(
        workers=len(workers),
        cpu_s=round(sum(cpu_s_by_process.values()), 3),
        cpu_share=round(busiest.cpu_share, 3),
        waited_share=round(busiest.waited_share, 3),
        longest_delay_ms=round(max(worker.longest_delay_s for worker in workers) * 1e3, 1),
        saturated=busiest.cpu_share + busiest.waited_share > SATURATED,
        busiest_worker=busiest.index,
        usable_cpus=busiest.usable_cpus,
    )
