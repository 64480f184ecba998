"""Decides whether a step of a sweep was sustained. It is pure: it only reads the step's result."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from kvcluster.bench.plan import PlanError
from kvcluster.bench.report.metrics import BUSY_HOST_WAIT_SHARE, FailCondition, format_number, metrics_of
from kvcluster.bench.result import Result
from kvcluster.bench.sweep.search import Verdict
from kvcluster.bench.sweep.settings import offered_rate

MIN_ACHIEVED_SHARE = 0.95
"""The fraction of the offered rate that a step must achieve. The rest allows for requests in flight at its end."""
WATCH_ERRORS = {
    "lost": "lost events",
    "duplicates": "duplicate events",
    "out_of_order": "events out of order",
    "compacted_events": "events missed due to compaction",
    "not_caught_up": "watchers that did not catch up",
}


@dataclass(frozen=True, kw_only=True)
class Step:
    """One load test of a sweep.

    Attributes:
        load: The rate, the number of watchers, or the size of values in bytes.
        verdict: "sustained" if the offered rate was achieved, nothing failed or was lost, and the SLO was met.
            "inconclusive" if the step did not measure the server, usually because the generator was saturated.
            Otherwise "failed".
        reasons: Why the step was not sustained.
        achieved_rate: Completed operations per second; for watches, writes per second whose events were delivered.
        result: All metrics of the step.
    """

    load: int
    verdict: Verdict
    reasons: list[str]
    achieved_rate: float
    result: Result

    def to_json(self) -> dict[str, Any]:
        """Returns the step as plain JSON values."""
        return {**vars(self), "result": self.result.to_json()}


def evaluate_step(load: int, result: Result, slo: Sequence[FailCondition]) -> Step:
    """Returns the step with its verdict. Raises PlanError if the workload does not have a metric of the SLO."""
    failures = _find_errors(result)
    if not result.interrupted:
        failures += _find_rate_shortfall(result) + _find_slo_violations(result, slo)
    inconclusive_reason = _find_inconclusive_reason(result, slo, has_failed=bool(failures))
    return Step(
        load=load,
        verdict="inconclusive" if inconclusive_reason else "failed" if failures else "sustained",
        reasons=[inconclusive_reason, *failures] if inconclusive_reason else failures,
        achieved_rate=round(_achieved_rate(result), 1),
        result=result,
    )


def _achieved_rate(result: Result) -> float:
    """Divides by the time until the last response or event, so that a growing backlog lowers the rate."""
    duration_s = max(result.duration_s, result.plan.duration_s)
    if result.watch is None:
        return result.operations / duration_s
    return float(min(result.watch["puts"] / duration_s, result.watch["puts_per_s"]))


def _find_errors(result: Result) -> list[str]:
    errors = [result.interrupted] if result.interrupted else []
    if result.errors:
        messages = result.error_messages
        errors.append(f"{result.errors:,} errors: {max(messages, key=messages.__getitem__)}")
    metrics = metrics_of(result.to_json())
    if "failover_ms" in metrics:
        errors.append("a member failed")
    return errors + [f"{metrics[name]:,} {title}" for name, title in WATCH_ERRORS.items() if metrics.get(name)]


def _find_rate_shortfall(result: Result) -> list[str]:
    offered, achieved = offered_rate(result.plan), _achieved_rate(result)
    rounding = 1 / result.plan.duration_s  # at a low rate, one operation is more than the tolerance
    if achieved and achieved >= min(MIN_ACHIEVED_SHARE * offered, offered - rounding):
        return []
    return [f"achieved {achieved / offered:.0%} of the rate"]


def _find_slo_violations(result: Result, slo: Sequence[FailCondition]) -> list[str]:
    metrics = metrics_of(result.to_json())
    for condition in slo:
        if condition.metric not in metrics:
            raise PlanError(f"--slo '{condition}': this run has no {condition.metric}")
    return [
        f"{condition.metric} is {format_number(metrics[condition.metric])}"
        for condition in slo
        if not condition.is_true(metrics[condition.metric])
    ]


def _find_inconclusive_reason(result: Result, slo: Sequence[FailCondition], *, has_failed: bool) -> str | None:
    """Returns why the step is inconclusive, or None."""
    if result.generator["saturated"]:
        waited_share = result.generator["waited_share"]
        waiting = f" (waited for a CPU {waited_share:.0%} of the time)" if waited_share > BUSY_HOST_WAIT_SHARE else ""
        return f"generator saturated{waiting}"
    if offered_rate(result.plan) * result.plan.duration_s < 1:
        return "too short for one operation: raise --duration"
    if not has_failed:
        return None if result.operations else "no watched key was written: lower --watched-keys"
    delay_ms = result.generator["longest_delay_ms"]
    is_delay_above_slo = any(condition.metric.endswith("_ms") and not condition.is_true(delay_ms) for condition in slo)
    # A stall explains a latency of about its own length, but no errors, and no backlog of many times that length.
    if is_delay_above_slo and not _find_errors(result) and result.latency_ms["max"] < 2 * delay_ms:
        return f"generator stalled for {format_number(delay_ms)} ms"
    return None
