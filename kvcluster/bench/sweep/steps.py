"""Decides whether a step of a sweep was sustained. It is pure: it only reads the step's result."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Any, NamedTuple

from kvcluster.bench.backlog import MAX_GROWTH
from kvcluster.bench.claims import explain_claim
from kvcluster.bench.doubts import BUSY_HOST, SATURATED_GENERATOR, THROTTLED
from kvcluster.bench.durability import LOST_WRITES
from kvcluster.bench.engine.phases import NOT_SENT
from kvcluster.bench.measurements import GroupResult
from kvcluster.bench.metrics import (
    LATENCIES,
    FailCondition,
    find_doubts_about_limit,
    format_number,
    is_about_condition,
    metrics_of,
)
from kvcluster.bench.offered_load import MIN_SENT_SHARE
from kvcluster.bench.plan import PlanError
from kvcluster.bench.result import Result
from kvcluster.bench.sweep.search import Verdict
from kvcluster.bench.sweep.settings import offered_rate
from kvcluster.harness.claims import Claim, Outcome
from kvcluster.support.terminal import sanitize_line
from kvcluster.support.wording import pluralize

WATCH_ERRORS = {
    "lost": "lost events",
    "duplicates": "duplicate events",
    "out_of_order": "events out of order",
    "wrong": "wrong events",
    "undelivered": "undelivered events",
    "wrong_lists": "wrong lists",
    "compacted_events": "events missed due to compaction",
    "not_caught_up": "watchers that did not catch up",
}


@dataclass(frozen=True, kw_only=True)
class Step:
    """One load test of a sweep.

    Attributes:
        load: The rate, the number of watchers, the size of values in bytes, or the factor of the model's load.
        verdict: "sustained" if no backlog grew, nothing failed or was lost, and the SLO was met. "inconclusive" if the
            step did not measure the server: the generator was saturated, or a busy host may have changed the verdict.
            Otherwise "failed".
        reasons: Why the step was not sustained.
        achieved_rate: The operations (for watches: writes) per second that the server kept up with.
        result: All metrics of the step.
    """

    load: float
    verdict: Verdict
    reasons: list[str]
    achieved_rate: float
    result: Result

    def to_json(self) -> dict[str, Any]:
        """Returns the step as plain JSON values."""
        return {**vars(self), "result": self.result.to_json()}


class _Miss(NamedTuple):
    """A limit of the SLO that a step has missed. `group` is "" unless the value is that of one group of watchers."""

    limit: FailCondition
    value: float
    group: str = ""

    def __str__(self) -> str:
        owner = f" of the group {sanitize_line(self.group)}" if self.group else ""
        return f"{self.limit.metric}{owner} is {format_number(self.value)}"


def evaluate_step(load: float, result: Result, slo: Sequence[FailCondition], *, judges_groups: bool = False) -> Step:
    """Returns the step with its verdict. Raises PlanError if the workload does not have a metric of the SLO.

    With `judges_groups`, each group of watchers must meet the limits on the latency of events. Otherwise a small group may
    disappear in the percentiles of a large one.
    """
    failures = _find_errors(result) + [explain_claim(claim) for claim in find_lost_work(result)]
    misses = []
    if not result.interrupted:
        misses = _find_misses(result, slo, judges_groups=judges_groups)
        failures += [*_find_backlog(result), *map(str, misses), *_find_elections(result)]
    inconclusive_reason = _find_inconclusive_reason(result, slo, misses, has_failed=bool(failures))
    return Step(
        load=load,
        verdict="inconclusive" if inconclusive_reason else "failed" if failures else "sustained",
        reasons=[inconclusive_reason, *failures] if inconclusive_reason else failures,
        achieved_rate=round(_achieved_rate(result), 1),
        result=result,
    )


def find_failing_group(result: Result, slo: Sequence[FailCondition]) -> str | None:
    """Returns the group with a violation; or else the slowest that has missed a limit; or else that with the worst backlog."""
    groups = result.watch.groups if result.watch else []
    if wrong := [group for group in groups if group.wrong_watchers]:
        return max(wrong, key=lambda group: group.wrong_watchers / group.watchers).name
    for limit in slo:
        if miss := _find_slowest_group(groups, limit):
            return miss.group
    if behind := [group for group in groups if not group.is_slow and group.latency_growth > MAX_GROWTH]:
        return max(behind, key=lambda group: group.latency_growth).name
    return None


def _find_slowest_group(groups: Sequence[GroupResult], limit: FailCondition) -> _Miss | None:
    """Returns the worst miss of a limit on the latency of events. A group that is slow on purpose misses nothing."""
    statistic = limit.metric.removeprefix("healthy_").removesuffix("_ms")
    if statistic not in LATENCIES:
        return None
    misses = [
        _Miss(limit, group.latency_ms[statistic], group.name)
        for group in groups
        if group.latency_ms is not None and not group.is_slow and not limit.is_true(group.latency_ms[statistic])
    ]
    return max(misses, key=lambda miss: miss.value, default=None)


def find_lost_work(result: Result) -> list[Claim]:
    """Returns the claims that have failed because of lost writes, or although all operations completed. No load excuses that."""
    if result.interrupted and result.interrupted.startswith(LOST_WRITES):
        return [claim for claim in result.claims if claim.wrong and not is_about_condition(claim)]
    if result.errors:
        return []
    return [claim for claim in result.stated_claims if claim.wrong and not is_about_condition(claim)]


def _count_completed(result: Result) -> int:
    return result.watch.puts if result.watch and result.plan.build_model().writers else result.operations


def _achieved_rate(result: Result) -> float:
    completed_rate = min(_count_completed(result) / result.plan.duration_s, offered_rate(result.plan))
    return completed_rate / (1 + result.latency_growth)


def _find_errors(result: Result) -> list[str]:
    errors = [result.interrupted] if result.interrupted else []
    if result.errors:
        messages = result.error_messages
        errors.append(f"{pluralize(result.errors, 'error')}: {max(messages, key=messages.__getitem__)}")
    metrics = metrics_of(result)
    if result.incidents or "failover_ms" in metrics:
        errors.append("a member failed")
    if result.watch and any(group.is_slow for group in result.watch.groups):
        metrics.pop("compacted_events", None)  # watchers that are slow on purpose may fall behind a compaction
    return errors + [f"{metrics[name]:,} {title}" for name, title in WATCH_ERRORS.items() if metrics.get(name)]


def _find_backlog(result: Result) -> list[str]:
    if result.latency_growth <= MAX_GROWTH:
        return []
    return [f"backlog: latency grew by {result.latency_growth * 1e3:,.0f} ms per second"]


def _find_elections(result: Result) -> list[str]:
    """A load that delays the leader's heartbeats causes an election. A transfer that the model asks for is no fault."""
    elections = result.raft_terms.elections if result.raft_terms else None
    if not elections:
        return []
    incidents = result.plan.build_model().incidents if result.watch else ()
    transfers = sum(1 for incident in incidents if incident.action == "leader-change")
    return ["the leader changed"] if elections > transfers else []


def _has_lost_the_term(result: Result) -> bool:
    """Returns whether the Raft term was known before the step, but not after it. An overloaded store may not report it."""
    terms = result.raft_terms
    return terms is not None and terms.before is not None and terms.elections is None


def _find_misses(result: Result, slo: Sequence[FailCondition], *, judges_groups: bool) -> list[_Miss]:
    metrics = metrics_of(result)
    groups = result.watch.groups if result.watch and judges_groups else []
    misses = []
    for limit in slo:
        if limit.metric == "elections" and _has_lost_the_term(result):
            continue
        if limit.metric not in metrics:
            raise PlanError(f"--slo '{limit}': this run has no {limit.metric}")
        if miss := _find_slowest_group(groups, limit):
            misses.append(miss)
        elif not limit.is_true(metrics[limit.metric]):
            misses.append(_Miss(limit, metrics[limit.metric]))
    return misses


def _find_inconclusive_reason(
    result: Result, slo: Sequence[FailCondition], misses: Sequence[_Miss], *, has_failed: bool
) -> str | None:
    """Returns why the step is inconclusive, or None."""
    planned = offered_rate(result.plan) * result.plan.duration_s
    if planned < 1:
        return "too short for one operation: raise --duration"
    if (result.watch and result.watch.violations) or find_lost_work(result):
        return None  # a retry must not hide a lost event
    if result.has_lost_worker:
        return "the generator lost a worker"
    if result.has_reached_write_limit:
        return "the generator reached its limit of writes"
    is_only_unsent = set(result.error_messages) == {NOT_SENT} and not result.interrupted
    if is_only_unsent and not _find_backlog(result) and not misses:
        return "the generator cannot keep this many requests in flight"
    if SATURATED_GENERATOR in result.doubts:
        return "generator saturated on a busy host" if BUSY_HOST in result.doubts else "generator saturated"
    if result.stated_doubts:
        return result.stated_doubts[0]
    if not has_failed:
        if (sent := _count_completed(result)) < math.floor(MIN_SENT_SHARE * planned):
            return f"the generator sent only {sent / planned:.0%} of the requests"
        if not result.operations:
            advice = "let the watchers watch keys that a writer writes" if result.plan.model else "lower --watched-keys"
            return f"no watched key was written: {advice}"
        unproven = [claim for claim in result.claims if claim.outcome is not Outcome.PASSED]
        if unproven:
            return explain_claim(unproven[0])
        if _has_lost_the_term(result):
            return "it is unknown whether the leader changed"
        for limit in slo:
            if doubts := find_doubts_about_limit(limit.metric, result, is_met_upper_limit=True):
                return f"{limit} is true, but {' and '.join(doubts)}"
        return None
    # A request that was not sent is a consequence of latency, which the generator may have caused.
    if _find_errors(replace(result, errors=result.errors - result.error_messages.get(NOT_SENT, 0))):
        return None
    # One missed limit that no doubt affects, such as a limit on memory, decides the step.
    doubts_by_limit = [find_doubts_about_limit(miss.limit.metric, result, is_met_upper_limit=False) for miss in misses]
    if result.doubts and not all(doubts_by_limit):
        return None
    if BUSY_HOST in result.doubts:
        return BUSY_HOST
    if THROTTLED in result.doubts:
        return THROTTLED
    # The length of a stall is known, so a stall excuses only a limit that was missed by about that length.
    delay_ms, fastest_ms = result.generator.longest_delay_ms, result.latency_ms.min
    limits = [condition for condition in slo if condition.metric.endswith("_ms")]
    is_delay_above_slo = any(limit.is_true(fastest_ms) and not limit.is_true(fastest_ms + delay_ms) for limit in limits)
    # A stall adds a latency of about its own length, but no backlog of many times that length.
    if is_delay_above_slo and result.latency_ms.max - fastest_ms < 2 * delay_ms:
        return f"generator stalled for {format_number(delay_ms)} ms"
    return None
