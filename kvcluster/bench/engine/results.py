"""The report of each worker of a watch test, and how they are merged into a WatchResult. All workers use the same clock."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field, replace

from kvcluster.bench import recorder
from kvcluster.bench.engine.catch_up import CatchUpReport
from kvcluster.bench.engine.checker import Tally
from kvcluster.bench.engine.lists import ListTally
from kvcluster.bench.measurements import (
    SATURATED,
    GroupResult,
    Latency,
    PartialOutage,
    Percentiles,
    ScenarioResult,
    ScenarioStep,
    Violation,
    WatchResult,
)

NOT_CHECKED = "the deliveries were not checked, because the run ended before all writers had reported their writes"


@dataclass(frozen=True, kw_only=True)
class GroupReport:
    """What the watchers of one worker have received. `Deliveries` describes the measurements.

    Attributes:
        endpoints: The number of watchers by the server of their last watch.
        unchecked: Why a check that has run is incomplete, or "".
        is_complete: Whether the watchers had the time to receive all events. If not, an undelivered one is no violation.
        opening_ns: When the watchers began to connect before the test, and when the last one was confirmed.
        final_expiries: As in `WatchResult`. `last_seen_ns` leaves them out.
        events: The latencies of the events.
        unaffected: The latencies, if the watchers are neither slow nor part of an incident.
    """

    name: str
    watchers: int
    streams: int
    endpoints: Counter[str] = field(default_factory=Counter)
    is_slow: bool = False
    is_checked: bool = True
    unchecked: str = ""
    is_complete: bool = True
    tally: Tally = field(default_factory=Tally)
    first_violation: Violation | None = None
    delivered: int = 0
    final_expiries: int = 0
    responses: int = 0
    last_seen_ns: int = 0
    sampling: int = 1
    spreads: dict[int, list[int]] = field(default_factory=dict)
    syncs_us: list[int] = field(default_factory=list)
    expiries_ms: Counter[float] = field(default_factory=Counter)
    catch_up: CatchUpReport | None = None
    opening_ns: tuple[int, int] | None = None
    events: recorder.Recording | None = None
    latency_growth: float = 0.0
    unaffected: recorder.Recording | None = None

    @property
    def expected(self) -> int:
        """The events that the watchers should have received. After a stop, only those up to their last one."""
        if not self.is_checked:
            return self.delivered
        tally = self.tally
        undelivered = tally.undelivered if self.is_complete or self.is_slow else 0
        return tally.received + tally.lost + tally.compacted + undelivered


@dataclass(frozen=True, kw_only=True)
class WorkerReport:
    """What one worker has measured.

    Attributes:
        begun_ns: When its measurement began.
        entry: The index of its writer in the model.
        sent: The writes that were due; `puts` of them have succeeded, in `writing_s` seconds.
        partial_outage: Only the first writer looks for it, in the logs of all writers.
        counters: What the driver has counted.
    """

    begun_ns: int = 0
    entry: int = 0
    sent: int = 0
    puts: int = 0
    writing_s: float = 0.0
    partial_outage: PartialOutage | None = None
    group: GroupReport | None = None
    lists: ListTally = field(default_factory=ListTally)
    steps: list[ScenarioStep] = field(default_factory=list)
    durations_ms: dict[str, float] = field(default_factory=dict)
    counters: Counter[str] = field(default_factory=Counter)
    transport: str = ""
    flow_control: str = ""


def merge(workers: Sequence[WorkerReport]) -> WatchResult:
    """Merges the reports of all workers that have finished."""
    groups = [worker.group for worker in workers if worker.group is not None]
    tally = Tally()
    syncs_ms: Counter[float] = Counter()
    expiries_ms: Counter[float] = Counter()
    endpoints: Counter[str] = Counter()
    for group in groups:
        endpoints.update(group.endpoints)
        tally.add(group.tally)
        expiries_ms.update(group.expiries_ms)
        syncs_ms.update(sync_us / 1e3 for sync_us in group.syncs_us)
    violations = [group.first_violation for group in groups if group.first_violation is not None]
    violations += [worker.lists.first_violation for worker in workers if worker.lists.first_violation is not None]
    delivered = sum(group.delivered for group in groups)
    final_expiries = sum(group.final_expiries for group in groups)
    responses = sum(group.responses for group in groups)
    puts = sum(worker.puts for worker in workers)
    first_ns = min((worker.begun_ns for worker in workers if worker.sent), default=workers[0].begun_ns)
    last_ns = max((group.last_seen_ns for group in groups), default=0)
    opening_ns = [time_ns for group in groups for time_ns in group.opening_ns or ()]
    return WatchResult(
        watchers=sum(group.watchers for group in groups),
        streams=sum(group.streams for group in groups),
        opening_ms=round((max(opening_ns) - min(opening_ns)) / 1e6, 3) if opening_ns else None,
        watchers_by_endpoint=dict(sorted(endpoints.items())),
        sent=sum(worker.sent for worker in workers),
        puts=puts,
        partial_outage=next((worker.partial_outage for worker in workers if worker.partial_outage), None),
        puts_per_s=_find_puts_per_s(workers),
        expected=sum(group.expected for group in groups),
        delivered=delivered,
        lost=tally.lost,
        duplicates=tally.duplicates,
        out_of_order=tally.out_of_order,
        wrong=tally.wrong,
        undelivered=sum(group.tally.undelivered for group in groups if group.is_complete),
        first_violation=min(violations, key=lambda violation: violation.revision, default=None),
        lists=sum(worker.lists.checked for worker in workers),
        wrong_lists=sum(worker.lists.wrong for worker in workers),
        unconfirmed_lists=sum(worker.lists.unconfirmed for worker in workers),
        foreign_events=tally.foreign,
        compacted=tally.gaps,
        compacted_events=tally.compacted,
        terminated=sum(worker.counters["terminated"] for worker in workers),
        relists=sum(worker.counters["relists"] for worker in workers),
        sync_ms=Percentiles.of(syncs_ms) if syncs_ms else None,
        expiries=expiries_ms.total(),
        expiry_ms=Percentiles.of(expiries_ms) if expiries_ms else None,
        final_expiries=final_expiries,
        fan_out=(delivered - final_expiries) / puts if puts else 0.0,
        events_per_response=(delivered + tally.foreign) / responses if responses else 0.0,
        delivering_s=max(last_ns - first_ns, 0) / 1e9,
        skew_ms=Percentiles.of(_find_skews_ms(groups)),
        groups=_merge_groups(workers),
        scenario=_merge_scenario(workers, groups),
        flow_control=max(worker.flow_control for worker in workers),  # only one worker has asked
        transport=workers[0].transport,
        unchecked=max((group.unchecked if group.is_checked else NOT_CHECKED for group in groups), default=""),
    )


def _find_puts_per_s(workers: Sequence[WorkerReport]) -> float:
    """Adds up the entries of `writers`. Their times differ: two writes at 0.5 per second take 4 s, even in a run of 3 s."""
    puts: Counter[int] = Counter()
    writing_s: dict[int, float] = {}
    for worker in workers:
        puts[worker.entry] += worker.puts
        writing_s[worker.entry] = max(writing_s.get(worker.entry, 0.0), worker.writing_s)
    return sum((puts[entry] / seconds for entry, seconds in writing_s.items() if seconds), 0.0)


def _merge_groups(workers: Sequence[WorkerReport]) -> list[GroupResult]:
    merged: dict[str, GroupResult] = {}
    recordings: dict[str, list[recorder.Recording]] = {}
    for worker in workers:
        if (group := worker.group) is not None:
            total = merged.get(group.name, GroupResult(name=group.name))
            merged[group.name] = GroupResult(
                name=group.name,
                is_slow=group.is_slow,
                watchers=total.watchers + group.watchers,
                wrong_watchers=total.wrong_watchers + group.tally.wrong_watchers,
                starved_watchers=total.starved_watchers + group.tally.starved_watchers,
                idle_watchers=total.idle_watchers + group.tally.idle_watchers,
                delivered=total.delivered + group.delivered,
                expected=total.expected + group.expected,
                undelivered=total.undelivered + group.tally.undelivered,
                terminated=total.terminated + worker.counters["terminated"],
                relists=total.relists + worker.counters["relists"],
                latency_growth=round(max(total.latency_growth, group.latency_growth), 4),
            )
            if group.events is not None and group.events.operations:
                recordings.setdefault(group.name, []).append(group.events)
    for name, events in recordings.items():
        merged[name] = replace(merged[name], latency_ms=Latency.of(recorder.merge_histograms(events)))
    return list(merged.values())


def _merge_scenario(workers: Sequence[WorkerReport], groups: Sequence[GroupReport]) -> ScenarioResult | None:
    steps = [step for worker in workers for step in worker.steps]
    catch_ups = [group.catch_up for group in groups if group.catch_up is not None]
    if not steps and not catch_ups:
        return None
    durations_ms = {name: value for worker in workers for name, value in worker.durations_ms.items()}
    behind = sum(catch_up.behind for catch_up in catch_ups)
    times_ms: Counter[float] = sum((catch_up.times_ms for catch_up in catch_ups), Counter())
    if times_ms and not behind:
        percentiles = Percentiles.of(times_ms)
        durations_ms.update(catch_up_p50_ms=percentiles.p50, catch_up_ms=percentiles.max)
    unaffected = recorder.merge([group.unaffected for group in groups if group.unaffected is not None])
    if unaffected.operations:
        durations_ms["unaffected_p99_ms"] = unaffected.latency_ms.p99
    return ScenarioResult(
        steps=steps,
        watchers=sum(group.watchers for group in groups if group.catch_up is not None),
        backlog=sum(catch_up.backlog for catch_up in catch_ups),
        not_caught_up=behind,
        generator_saturated=any(catch_up.cpu_share > SATURATED for catch_up in catch_ups),
        **durations_ms,
    )


def _find_skews_ms(groups: Sequence[GroupReport]) -> Counter[float]:
    """The skew of a revision is the time between its first and its last delivery. A single delivery has no skew."""
    sampling = max((group.sampling for group in groups), default=1)
    merged: dict[int, tuple[int, int, int]] = {}
    for group in groups:
        for revision, (first, last, count) in group.spreads.items():
            if not revision % sampling:
                previous = merged.get(revision, (first, last, 0))
                merged[revision] = (min(previous[0], first), max(previous[1], last), previous[2] + count)
    return Counter((last - first) / 1e6 for first, last, count in merged.values() if count > 1)
