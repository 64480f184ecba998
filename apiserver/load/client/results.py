"""Turns a measurement into a Result of kvcluster.bench, and judges it. Gates, sweeps, plots and comparisons take that Result."""

from __future__ import annotations

from apiserver.load.client.measurement import REACTIONS, Measurement
from apiserver.load.client.process import TICK_S, ClientProcess, Startup
from kvcluster.bench import Plan, Result
from kvcluster.bench.backlog import MAX_GROWTH
from kvcluster.bench.measurements import GeneratorUsage
from kvcluster.bench.recorder import merge, merge_series
from kvcluster.bench.report.metrics import FailCondition, is_latency
from kvcluster.bench.result import SATURATED
from kvcluster.bench.sweep.settings import parse_slo
from kvcluster.bench.sweep.steps import MIN_SENT_SHARE, evaluate_step
from kvcluster.support.claims import Claim, Outcome

REACTION_METRICS = ("reaction_p50_ms", "reaction_p99_ms", "reaction_max_ms")

WHAT_WAS_MEASURED = (
    f"The lag ends when the client has read an event from its socket, and has a resolution of {TICK_S * 1e3:.0f} ms. It does "
    "not show when the client has handled the event. A queue inside the client shows only as work after the last event, "
    "as memory, or as reaction time."
)
OUR_SIDE = "the fake cluster is the bottleneck"
NOT_PROBED = "this system does not tell what the client has read, so the lag ends when an event is sent"
NOT_IDLE = "the client was still busy with the initial objects when the changes began"
UNREAD = "the client did not read the change"
SKIPPED = "the client skipped the change: it watched from a later revision, without a list"

MIN_QUEUE_S, MIN_QUEUE_SHARE = 0.25, 0.05
"""A client has a queue if it works this long after its last event, in seconds and as a share of the run.

Less work may be the handling of the last events, or a run of the garbage collector.
"""
MAX_OUR_SHARE = 0.5
"""If the client and the fake cluster take turns, the one that computes for more than this share is the bottleneck."""


def build_client_result(plan: Plan, startup: Startup, measurement: Measurement, client: ClientProcess) -> Result:
    """Returns the result of a measurement. An operation is a change, and its latency is the time until it was read."""
    recorder, watches, requests = measurement.recorder, client.watches, client.requests
    for message, count in ((UNREAD, watches.unread), (SKIPPED, watches.counts.skipped)):
        for _ in range(count):
            recorder.fail(message)
    recording = recorder.recording()
    lag, series = merge([recording]), merge_series([recording])
    changes = max(measurement.changes, 1)

    # The start.
    metrics: dict[str, float] = {}
    if startup.sync_s is not None:
        metrics["sync_ms"] = startup.sync_s * 1e3
        metrics["our_sync_cpu_ms"] = startup.our_cpu_s * 1e3
    if startup.idle_s is not None:
        metrics["idle_ms"] = startup.idle_s * 1e3

    # The changes.
    metrics |= {
        "changes": measurement.changes,
        "relists": watches.counts.lists,
        "resumes": watches.counts.resumes,
        "terminated": watches.counts.terminated,
        "requests_per_change": requests.counts.total() / changes,
        "conflicts": requests.conflicts,
        "rejected_writes": requests.rejected,
        "our_cpu_us_per_change": measurement.our_side.cpu_s / changes * 1e6,
    }
    if not watches.unread and not measurement.interrupted:
        metrics["busy_after_ms"] = measurement.busy_after_s * 1e3
    if measurement.catch_up_s is not None:
        metrics["catch_up_ms"] = measurement.catch_up_s * 1e3
    if REACTIONS in series:
        reactions = series[REACTIONS].latency_ms
        metrics |= dict(zip(REACTION_METRICS, (reactions.p50, reactions.p99, reactions.max), strict=True))
        metrics["unanswered"] = requests.unanswered
        metrics["merged"] = requests.merged

    # The client's usage, which is known only on Linux.
    if client.usage.peak_rss_bytes:
        metrics["cpu_us_per_change"] = measurement.client_cpu_s / changes * 1e6
        metrics["peak_rss_mb"] = client.usage.peak_rss_bytes / 1e6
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
    is_late = measurement.changes < int(MIN_SENT_SHARE * plan.rate * plan.duration_s) and not measurement.interrupted
    # A client that waits for each response takes turns with the fake cluster, so neither of them is ever saturated.
    is_waiting_for_us = growth > MAX_GROWTH and requests.writes > 0 and ours.cpu_s > MAX_OUR_SHARE * ours.span_s
    if is_saturated or is_late or is_waiting_for_us:
        doubts.append(OUR_SIDE)
    if not watches.is_probed:
        doubts.append(NOT_PROBED)
    if startup.idle_s is None:
        doubts.append(NOT_IDLE)

    notes = [WHAT_WAS_MEASURED]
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
        notes=notes,
        stated_doubts=doubts,
        interrupted=measurement.interrupted,
        histogram=recording.histogram,
        server_version="kvcluster",
    )


def _is_queue(busy_after_s: float, plan: Plan) -> bool:
    return busy_after_s > max(MIN_QUEUE_S, MIN_QUEUE_SHARE * plan.duration_s)


def has_queue(result: Result) -> bool:
    """Returns whether the client has read events well before it handled them, so that its lag says little."""
    return _is_queue(result.metrics.get("busy_after_ms", 0.0) / 1e3, result.plan)


def is_sync_ours(result: Result) -> bool:
    """Returns whether the time to sync is mostly that of the fake cluster."""
    return result.metrics.get("our_sync_cpu_ms", 0.0) > MAX_OUR_SHARE * result.metrics.get("sync_ms", 0.0)


def judge_condition(condition: FailCondition, result: Result) -> Claim:
    """Returns the claim of a --fail-if condition. It adds the doubts that concern only some metrics of a client."""
    claim = condition.claim(result)
    metric = condition.metric
    reason = ""
    if claim.outcome is Outcome.FAILED and metric in ("sync_ms", "idle_ms") and is_sync_ours(result):
        reason = "most of that time is the fake cluster's"
    elif claim.outcome is Outcome.PASSED and metric in REACTION_METRICS and result.metrics["unanswered"]:
        reason = "some changes have no reaction"
    elif claim.outcome is Outcome.PASSED and (is_latency(metric) or metric in REACTION_METRICS) and has_queue(result):
        reason = "the client keeps events in a queue of its own"
    if reason:
        return claim._replace(violations=0, detail="", gap=f"{claim.detail or claim.statement}, but {reason}")
    return claim


def assert_sustained(result: Result, *slo: str) -> None:
    """Asserts that a client has kept up with its load, by the rules for a step of a sweep.

    The client must have read every change, built no backlog, and met the SLO. An inconclusive result fails too, because
    it shows nothing.

    Args:
        result: The result of `run_client_load`.
        *slo: Upper limits of metrics, such as "p99_ms < 500" or "kb_per_object < 50".

    Raises:
        AssertionError: The load was not sustained, or the result is inconclusive. The message says why.
        PlanError: A limit is invalid, or the result does not have its metric.
    """
    __tracebackhide__ = True
    limits = [parse_slo(expression) for expression in slo]
    if any(limit.metric in REACTION_METRICS for limit in limits):
        limits.append(parse_slo("unanswered == 0"))
    step = evaluate_step(round(result.plan.rate), result, limits)
    if step.verdict != "sustained":
        raise AssertionError(f"{result.plan.rate:g} changes per second: {step.verdict}: {'; '.join(step.reasons)}")
