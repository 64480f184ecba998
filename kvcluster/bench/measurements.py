"""The components of a Result (result.py). The name of a field is its key in the JSON, which scripts read, so names are stable."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from kvcluster.bench.histogram import Histogram
from kvcluster.bench.records import Record, if_measured, renamed

# The names of the series that a watch test or `mixed` records apart (Recorder.series, Result.series).
WRITES = "writes"
READS = "reads"
WATCH_OPENS = "watch_opens"
"""The watches that readers open and cancel. The latency ends with the server's confirmation."""
HEALTHY_EVENTS = "healthy_events"
"""The events of the watchers that read as fast as they can."""
SLOW_EVENTS = "slow_events"
"""The events of the watchers that are slow on purpose, or that an incident disconnects."""

STOPPED_BY_USER = "stopped by the user"
"""The value of `Result.interrupted` after Ctrl-C or SIGTERM."""

SATURATED = 0.9
"""The share of a core above which a worker is saturated.

Below 1, because a worker's own queueing distorts latencies before it is fully busy.
"""


@dataclass(frozen=True, kw_only=True)
class Latency(Record):
    """The distribution of latencies, in milliseconds. All values are 0 if no operation completed.

    `p99_9` and `p99_99` have the keys "p99.9" and "p99.99" in the JSON.
    """

    mean: float = 0.0
    min: float = 0.0
    stddev: float = 0.0
    p50: float = 0.0
    p90: float = 0.0
    p99: float = 0.0
    p99_9: float = renamed("p99.9")
    p99_99: float = renamed("p99.99")
    max: float = 0.0

    @classmethod
    def of(cls, histogram: Histogram) -> Latency:
        """Summarizes a histogram."""
        if not histogram.count:
            return cls()
        buckets = list(histogram.buckets())
        mean_us = sum(latency_us * count for latency_us, count in buckets) / histogram.count
        variance = sum((latency_us - mean_us) ** 2 * count for latency_us, count in buckets) / histogram.count
        return cls(
            mean=round(mean_us / 1e3, 4),
            min=histogram.percentile_us(0) / 1e3,
            stddev=round(variance**0.5 / 1e3, 4),
            p50=histogram.percentile_us(50) / 1e3,
            p90=histogram.percentile_us(90) / 1e3,
            p99=histogram.percentile_us(99) / 1e3,
            p99_9=histogram.percentile_us(99.9) / 1e3,
            p99_99=histogram.percentile_us(99.99) / 1e3,
            max=histogram.percentile_us(100) / 1e3,
        )


@dataclass(frozen=True, kw_only=True)
class Percentiles(Record):
    """The median, the 99th percentile and the maximum of some values. All are 0 if there are no values."""

    p50: float = 0.0
    p99: float = 0.0
    max: float = 0.0

    @classmethod
    def of(cls, counts: Mapping[int, float] | Mapping[float, float]) -> Percentiles:
        """Finds the percentiles by their nearest rank. `counts` maps each value to its frequency."""
        total = sum(counts.values())
        seen = 0.0
        p50 = None
        for value, count in sorted(counts.items()):
            seen += count
            if p50 is None and seen >= 0.5 * total:
                p50 = value
            if p50 is not None and seen >= 0.99 * total:
                return cls(p50=p50, p99=value, max=max(counts))
        return cls()


@dataclass(frozen=True, kw_only=True)
class TimelineRow(Record):
    """The operations of all workers that completed in one second.

    Attributes:
        s: The start of the row, in seconds since the measurement began.
        span_s: The length of the row. It is above 1 if the generator got no CPU for some seconds.
        p50_ms: The median latency. The percentiles come from the merged histogram of the row, and are up to 0.8 % too high.
    """

    s: float = 0.0
    span_s: float = 1.0
    ops: int = 0
    errors: int = 0
    p50_ms: float = 0.0
    p99_ms: float = 0.0
    max_ms: float = 0.0


@dataclass(frozen=True, kw_only=True)
class Series(Record):
    """One kind of operation in a run, such as its writes, or the events of its slow watchers.

    `final_errors` are those of the `errors` after which no operation has succeeded.
    """

    operations: int = 0
    errors: int = 0
    final_errors: int = 0
    latency_ms: Latency = Latency()
    timeline: list[TimelineRow] = field(default_factory=list)


@dataclass(frozen=True, kw_only=True)
class GeneratorUsage(Record):
    """How far the load generator itself has affected a result.

    Attributes:
        workers: The number of worker processes that returned a result.
        cpu_s: The CPU time of all workers.
        cpu_share: The CPU use of the busiest worker, as a share of one core. The check after a watch test does not count.
        waited_share: The share of the time in which that worker waited for a CPU.
        longest_delay_ms: The longest delay of a worker's event loop. The latencies include it.
        saturated: Whether a worker was running or waiting for a CPU nearly all the time. The server may then be faster.
        busiest_worker: The number of the busiest worker, from 0.
        usable_cpus: The number of CPUs on which that worker may run, or 0 if the system does not tell.
    """

    workers: int = 0
    cpu_s: float = 0.0
    cpu_share: float = 0.0
    waited_share: float = 0.0
    longest_delay_ms: float = 0.0
    saturated: bool = False
    busiest_worker: int = 0
    usable_cpus: int = 0


@dataclass(frozen=True, kw_only=True)
class Host(Record):
    """The host of the load generator. The fields that are None were not measured.

    Attributes:
        load: The one-minute load average before and after the run.
        usable_cpus: The number of CPUs on which the server or the generator may run.
        idle_cores: The mean number of these CPUs that were idle.
        other_cores: The mean number of these CPUs that processes other than the server and the generator used.
    """

    system: str = ""
    cpus: int = 0
    python: str = ""
    load: list[float | None] = field(default_factory=list)
    usable_cpus: int | None = if_measured()
    idle_cores: float | None = if_measured()
    other_cores: float | None = if_measured()


@dataclass(frozen=True, kw_only=True)
class CpuQuota(Record):
    """The CPU quota of a container, and in how many scheduling periods of the measurement Linux paused the container."""

    cores: float
    throttled_periods: int = 0


def find_tightest_quota(quotas: list[CpuQuota]) -> CpuQuota | None:
    """Returns the quota that throttled most, or else the lowest."""
    return max(quotas, key=lambda quota: (quota.throttled_periods, -quota.cores), default=None)


@dataclass(frozen=True, kw_only=True)
class ServerProcess(Record):
    """The CPU time that a local server used during the measurement, and its resident memory at the end."""

    pid: int
    cpu_s: float
    rss_mb: float
    cpu_us_per_op: float = 0.0


@dataclass(frozen=True, kw_only=True)
class ServerSample(Record):
    """One reading of a server's /metrics. A field is None if the server does not export it.

    Attributes:
        s: The seconds since the measurement began.
        cpu_cores: The CPU use since the previous sample, in cores.
        rss_mb: The resident memory.
        slow_watchers: The watchers that etcd counts as slow (unsynced).
        terminated_watchers: The watches that an API server has closed since the first sample, because they were too slow.
    """

    s: float
    cpu_cores: float | None = if_measured()
    rss_mb: float | None = if_measured()
    slow_watchers: float | None = if_measured()
    terminated_watchers: float | None = if_measured()


@dataclass(frozen=True, kw_only=True)
class ServerMetrics(Record):
    """What one server reported at /metrics during the run. `error` says why a reading failed."""

    endpoint: str
    samples: list[ServerSample] = field(default_factory=list)
    error: str | None = None


@dataclass(frozen=True, kw_only=True)
class Violation(Record):
    """A delivery that breaks a guarantee of watches.

    Attributes:
        kind: Such as "lost", "duplicate" or "wrong".
        watcher: The watcher that noticed it.
        key: The key or the object's name, if it is known.
        revision: The revision or the resourceVersion, if it is known.
        detail: What was expected, and what arrived.
    """

    kind: str
    watcher: str = ""
    key: str = ""
    revision: int = 0
    detail: str = ""


@dataclass(frozen=True, kw_only=True)
class GroupResult(Record):
    """The deliveries to one group of watchers.

    Attributes:
        is_slow: Whether the group is slow on purpose.
        wrong_watchers: The watchers with a violation.
        starved_watchers: The other watchers that were due events, and received none.
        idle_watchers: The other watchers that were due no event, or were never started.
        latency_ms: The time from a write to its delivery. None if no event of the group had a latency.
        latency_growth: The seconds that this latency grew per second. It is 0 for a group that is slow on purpose.
    """

    name: str
    watchers: int = 0
    is_slow: bool = False
    wrong_watchers: int = 0
    starved_watchers: int = 0
    idle_watchers: int = 0
    delivered: int = 0
    expected: int = 0
    undelivered: int = 0
    terminated: int = 0
    relists: int = 0
    latency_ms: Latency | None = if_measured()
    latency_growth: float = 0.0


@dataclass(frozen=True, kw_only=True)
class RaftTerms(Record):
    """The Raft term of the cluster at three moments. Each election raises it. None: the cluster did not tell.

    Attributes:
        before: Before the first connection of the load.
        ready: When the keys were preloaded, and all watchers were open.
        after: After the run.
    """

    before: int | None = None
    ready: int | None = None
    after: int | None = None

    @property
    def elections(self) -> int | None:
        """The number of elections during the run and its preparation, or None if that is unknown."""
        if self.before is None:
            return None
        if self.after is not None and self.after >= self.before:  # a store that has lost its data starts again
            return self.after - self.before
        if self.ready is not None and self.ready > self.before:
            return self.ready - self.before
        return None


@dataclass(frozen=True, kw_only=True)
class ScenarioStep(Record):
    """A step of an incident, `s` seconds after the measurement began."""

    name: str
    s: float


@dataclass(frozen=True, kw_only=True)
class ScenarioResult(Record):
    """The incidents of a watch test, and how the affected watchers recovered.

    docs/reference/load-test-incidents.md explains each metric.

    The catch-up times are None unless every watcher that was not cancelled has caught up, and at least one has. So a
    condition on them cannot pass by mistake.
    """

    steps: list[ScenarioStep] = field(default_factory=list)
    watchers: int = 0
    backlog: int = 0
    not_caught_up: int = 0
    generator_saturated: bool = False
    catch_up_p50_ms: float | None = if_measured()
    catch_up_ms: float | None = if_measured()
    unaffected_p99_ms: float | None = if_measured()
    compaction_ms: float | None = if_measured()
    leader_change_ms: float | None = if_measured()
    failover_ms: float | None = if_measured()


@dataclass(frozen=True, kw_only=True)
class PartialOutage(Record):
    """A part of the writes, such as those "of secrets", that has ended with `errors` failures while other writes succeeded."""

    part: str
    errors: int


@dataclass(frozen=True, kw_only=True)
class WatchResult(Record):
    """The deliveries of a watch test.

    Attributes:
        opening_ms: The time until the server had confirmed all watchers that connect before the test. None without any.
        watchers_by_endpoint: How many watchers had their last watch on each server. They do not return after a failover.
        sent: The writes that were due.
        puts: The writes that the server acknowledged.
        partial_outage: A kind, a namespace or an entry of `writers` whose writes have all failed from some point on.
        lost: Events that a later event or progress notification has proved missing.
        wrong: Events with a wrong key, value, type or previous value, and progress notifications that overtook an event.
        undelivered: Events that had not reached a healthy watcher when the timeout expired.
        first_violation: The first event that was lost, duplicated, out of order, wrong or undelivered, or the first wrong list.
        lists: The lists of watchers and readers that were compared with the writes, including those of the warm-up.
        wrong_lists: The lists that differ from the state at their revision, or whose revision is stale or invented.
        unconfirmed_lists: The lists with a revision above all writes, if the server's revision could not be read afterward.
        unchecked: Why the check of the events is incomplete, or "".
        foreign_events: Events for the changes of other clients.
        compacted: Watchers that the server cancelled because of a compaction.
        compacted_events: The events that these watchers missed. They are not lost, because the server announced the gap.
        terminated: Watches that the server ended.
        relists: Lists that watchers had to repeat.
        sync_ms: The time that the watchers needed for their initial lists.
        expiries: The events of expired keys that healthy watchers have received.
        expiry_ms: The time from the expiry of a lease to these events.
        final_expiries: The delivered events of the keys that expired after the last write. They are checked, but they count
            neither in the throughput nor in `fan_out`.
        delivering_s: The time from the first write to the last delivery, without `final_expiries`.
        skew_ms: The time between the first and the last delivery of a revision.
        transport: The protocol of the connections, such as "HTTP/1.1".
        flow_control: How API Priority and Fairness treats the user of the test. Empty for etcd.
        notes: Sentences that every report prints.
    """

    watchers: int = 0
    streams: int = 0
    opening_ms: float | None = if_measured()
    watchers_by_endpoint: dict[str, int] = field(default_factory=dict)
    sent: int = 0
    puts: int = 0
    puts_per_s: float = 0.0
    partial_outage: PartialOutage | None = if_measured()
    expected: int = 0
    delivered: int = 0
    lost: int = 0
    duplicates: int = 0
    out_of_order: int = 0
    wrong: int = 0
    undelivered: int = 0
    first_violation: Violation | None = None
    lists: int = 0
    wrong_lists: int = 0
    unconfirmed_lists: int = 0
    unchecked: str = ""
    foreign_events: int = 0
    compacted: int = 0
    compacted_events: int = 0
    terminated: int = 0
    relists: int = 0
    sync_ms: Percentiles | None = None
    expiries: int = 0
    expiry_ms: Percentiles | None = None
    final_expiries: int = 0
    fan_out: float = 0.0
    events_per_response: float = 0.0
    delivering_s: float = 0.0
    skew_ms: Percentiles = Percentiles()
    groups: list[GroupResult] = field(default_factory=list)
    scenario: ScenarioResult | None = None
    transport: str = ""
    flow_control: str = ""
    notes: list[str] = field(default_factory=list)

    @property
    def violations(self) -> int:
        """The number of deliveries and lists that break a guarantee. A run with a violation has failed."""
        return self.lost + self.duplicates + self.out_of_order + self.wrong + self.undelivered + self.wrong_lists
