"""Turns a measurement into a Result of kvcluster.bench. Gates, sweeps, plots and comparisons take that Result."""

from __future__ import annotations

from apiserver.load.client.end_state import Verdict
from apiserver.load.client.machine import REACTIONS, LoadMachine, Measurement
from kvcluster.bench import (
    MAX_GROWTH,
    MIN_SENT_SHARE,
    SATURATED,
    STOPPED_BY_USER,
    FailCondition,
    GeneratorUsage,
    Plan,
    Result,
    merge,
    merge_series,
)

TICK_S = 0.02
"""The interval at which changes are written, and at which we look how far the client has read.

It is the resolution of the lag. Each tick costs a turn of the store and a write to each watch, whatever the rate is.
"""
REACTION_METRICS = ("reaction_p50_ms", "reaction_p99_ms", "reaction_max_ms")

WHAT_WAS_MEASURED = (
    f"The lag ends when the client has read an event from its socket, and has a resolution of {TICK_S * 1e3:.0f} ms. It does "
    "not show when the client has handled the event."
)
OUR_SIDE = "the fake cluster is the bottleneck"
NOT_PROBED = "this system does not tell what the client has read, so the lag ends when an event is sent"
NOT_IDLE = "the client was still busy with the initial objects when the changes began"
UNCAUSED_WRITES = (
    "the client wrote objects without a change that explains it, so its first pass may have lasted into the changes"
)
UNREAD = "the client did not read the change"
SKIPPED = "the client skipped the change: it watched from a later revision, without a list"

MIN_QUEUE_S, MIN_QUEUE_SHARE = 0.25, 0.05
"""A client has a queue if it works this long after its last event, in seconds and as a share of the run.

Less work may be the handling of the last events, or a run of the garbage collector.
"""
MAX_OUR_SHARE = 0.5
"""If the client and the fake cluster take turns, the one that computes for more than this share is the bottleneck."""


def build_client_result(machine: LoadMachine) -> Result:
    """Returns the result of the last measurement. An operation is a change, and its latency is the time until it was read."""
    measurement, startup, requests = machine.measurement, machine.startup, machine.requests
    assert measurement is not None
    plan, recorder = measurement.plan, measurement.recorder
    watches, interrupted = machine.latest.watches, machine.latest.interrupted
    # After a stop by the user, the client has had no time to read the last changes.
    unread = 0 if interrupted == STOPPED_BY_USER else watches.unread
    for message, count in ((UNREAD, unread), (SKIPPED, watches.skipped)):
        for _ in range(count):
            recorder.fail(message)
    recording = recorder.recording()
    lag, series = merge([recording]), merge_series([recording])
    written = measurement.changes.total()
    changes = max(written, 1)

    # The start.
    metrics: dict[str, float] = {}
    if startup.sync_s is not None:
        metrics["sync_ms"] = startup.sync_s * 1e3
        metrics["our_sync_cpu_ms"] = startup.our_cpu_s * 1e3
    if startup.idle_s is not None:
        metrics["idle_ms"] = startup.idle_s * 1e3

    # The changes.
    metrics |= {
        "changes": written,
        "creates": measurement.changes["create"],
        "deletes": measurement.changes["delete"],
        "unselected": measurement.unselected,
        "untied_writes": requests.untied,
        "relists": watches.lists,
        "resumes": watches.resumes,
        "terminated": watches.terminated,
        "requests_per_change": requests.counts.total() / changes,
        "conflicts": requests.conflicts,
        "rejected_writes": requests.rejected,
        "our_cpu_us_per_change": measurement.our_side.cpu_s / changes * 1e6,
    }
    if not watches.unread and not interrupted:
        metrics["busy_after_ms"] = measurement.busy_after_s * 1e3
    if measurement.outages:
        metrics["recoveries"] = len(measurement.outages)
    if measurement.outages and measurement.has_recovered:
        metrics["catch_up_ms"] = max(end_s - start_s for start_s, end_s in measurement.outages) * 1e3
    metrics |= _measure_end_state(machine, measurement)

    # The handling. A queue that has had no item says nothing about the changes: a predicate may have filtered them out.
    queue = measurement.queue
    is_queue_unused = queue.handled == 0 and not queue.max_depth
    if queue.is_seen_after_reading and not is_queue_unused:
        metrics["queue_depth_max"] = queue.max_depth
        if queue.handled is not None:
            metrics["handled"] = queue.handled
    if REACTIONS in series:
        reactions = series[REACTIONS].latency_ms
        metrics |= dict(zip(REACTION_METRICS, (reactions.p50, reactions.p99, reactions.max), strict=True))
        metrics["unanswered"] = requests.unanswered
        metrics["merged"] = requests.merged

    # The client's usage, which is known only on Linux.
    if machine.peak_rss_bytes:
        metrics["cpu_us_per_change"] = measurement.client_cpu_s / changes * 1e6
        metrics["peak_rss_mb"] = machine.peak_rss_bytes / 1e6
        if startup.sync_s is not None:  # a client that has not read the objects would seem to need nothing for them
            metrics["cpu_us_per_object"] = startup.cpu_s / plan.objects * 1e6
            metrics["kb_per_object"] = max(startup.added_rss_bytes, 0) / plan.objects / 1e3

    # A backlog can grow in three places: before the client's socket, in a queue behind it, and before its writes.
    growth = max(recording.latency_growth, measurement.reaction_trend.growth())
    if _is_queue(measurement.busy_after_s, plan):
        growth = max(growth, measurement.busy_after_s / plan.duration_s)

    ours = measurement.our_side
    doubts = []
    is_saturated = ours.cpu_s + ours.waited_s > SATURATED * ours.span_s
    is_late = count_unwritten(plan, written) > 0 and not interrupted
    # A client that waits for each response takes turns with the fake cluster, so neither of them is ever saturated.
    is_waiting_for_us = growth > MAX_GROWTH and requests.writes > 0 and ours.cpu_s > MAX_OUR_SHARE * ours.span_s
    if is_saturated or is_late or is_waiting_for_us:
        doubts.append(OUR_SIDE)
    if not watches.is_probed:
        doubts.append(NOT_PROBED)
    if startup.idle_s is None:
        doubts.append(NOT_IDLE)
    elif requests.has_uncaused_writes:
        doubts.append(UNCAUSED_WRITES)

    notes = [WHAT_WAS_MEASURED]
    reading = machine.latest.queue
    if reading is not None and reading.error:
        notes.append(f"The client's metrics could not be read: {reading.error}.")
    elif is_queue_unused:
        notes.append("The client's work queues had no item. If it filters out our changes, use --change.")
    if requests.counts:
        most_frequent = ", ".join(f"{count:,} {kind}" for kind, count in requests.counts.most_common(5))
        notes.append(f"The client's most frequent requests during the changes: {most_frequent}.")
    notes += [f"A request of the client was denied: {rule}" for rule in requests.missing_rules]
    return Result(
        plan=plan,
        unit="changes",
        throughput=round(lag.operations / measurement.read_s, 3),
        operations=lag.operations,
        duration_s=round(measurement.read_s, 6),
        mb_per_s=round(lag.operations * plan.val_size / measurement.read_s / 1e6, 3),
        errors=lag.errors,
        error_messages=recording.error_messages,
        latency_ms=lag.latency_ms,
        latency_growth=round(growth, 4),
        timeline=lag.timeline,
        series=series,
        generator=GeneratorUsage(
            workers=1,
            cpu_s=round(ours.cpu_s, 3),
            cpu_share=round(ours.cpu_s / ours.span_s, 3),
            waited_share=round(ours.waited_s / ours.span_s, 3),
            longest_delay_ms=round(ours.longest_delay_s * 1e3, 1),
        ),
        metrics={name: round(value, 3) for name, value in metrics.items()},
        open_watches=[[round(time_s, 3), count] for time_s, count in measurement.open_watches],
        notes=notes,
        stated_doubts=doubts,
        interrupted=interrupted or None,
        histogram=recording.histogram,
        server_version="kvcluster",
    )


def _measure_end_state(machine: LoadMachine, measurement: Measurement) -> dict[str, float]:
    """Returns the metrics of what the client has left open or undone. Most are known only if it has finished its work."""
    counts = [count for _, count in measurement.open_watches]
    metrics: dict[str, float] = {"open_watches_max": max(counts)}
    if not measurement.is_idle:
        return metrics
    metrics["open_watches_growth"] = counts[-1] - counts[0]

    backlog, dependents = machine.requests.backlog, machine.requests.dependents
    if deleted := dependents.judge(backlog):
        metrics["orphans"] = sum(len(dependents.list_orphans(copy)) for copy in deleted)
    verdicts = backlog.judge()
    if verdicts and measurement.outages:
        lost_s = [backlog.pending[copy][-1].written_s for copy in verdicts if verdicts[copy] is Verdict.WRONG]
        metrics["lossy_incidents"] = 0
        for start_s, end_s in measurement.outages:
            if any(start_s <= written_s <= end_s for written_s in lost_s):
                metrics["lossy_incidents"] += 1
    return metrics


def count_unwritten(plan: Plan, written: int) -> int:
    """Returns how many of the planned changes are missing; 0 if the fake cluster has kept the rate."""
    planned = plan.rate * plan.duration_s
    if written + 1 > MIN_SENT_SHARE * planned:
        return 0
    return round(planned) - written


def _is_queue(busy_after_s: float, plan: Plan) -> bool:
    return busy_after_s > max(MIN_QUEUE_S, MIN_QUEUE_SHARE * plan.duration_s)


def has_queue(result: Result) -> bool:
    """Returns whether the client has read events well before it handled them, so that its lag says little."""
    return _is_queue(result.metrics.get("busy_after_ms", 0.0) / 1e3, result.plan)


def is_sync_ours(result: Result) -> bool:
    """Returns whether the time to sync is mostly that of the fake cluster."""
    return result.metrics.get("our_sync_cpu_ms", 0.0) > MAX_OUR_SHARE * result.metrics.get("sync_ms", 0.0)


def is_handling_measured(result: Result) -> bool:
    """Returns whether the client's work queue, or a reaction to each change, shows when it had handled the changes."""
    return "queue_depth_max" in result.metrics or result.metrics.get("unanswered") == 0


def explain_unmeasured_work(result: Result, condition: FailCondition) -> str:
    """Returns why a condition on `busy_after_ms`, of a gate or of an SLO, cannot pass; otherwise "".

    Without the metrics of a work queue, that metric is only CPU time, to which a handler that sleeps adds nothing. The
    true value then lies between the metric and the longest reaction time.
    """
    if not is_handling_measured(result):
        return "handling was not measured"
    if "queue_depth_max" in result.metrics:
        return ""
    busy_ms, slowest_ms = result.metrics.get("busy_after_ms", 0.0), result.metrics.get("reaction_max_ms", 0.0)
    if condition.is_true(busy_ms) != condition.is_true(max(busy_ms, slowest_ms)):
        return f"that is only CPU time, and a reaction took {slowest_ms:,.0f} ms"
    return ""
