"""What a client's load test claims, with its evidence. The outcome follows from the claims (kvcluster/support/claims.py)."""

from __future__ import annotations

from apiserver.load.client.results import REACTION_METRICS, explain_unmeasured_work, has_queue, is_sync_ours
from kvcluster.bench import FailCondition, Result, is_latency
from kvcluster.support.claims import Claim, Outcome


def list_claims(result: Result, incidents: int) -> list[Claim]:
    """Returns the claims for `Result.stated_claims`. Every Result also claims that its run was not interrupted.

    That the client handles its changes in time is a claim only as a condition of --fail-if.

    Args:
        incidents: The number of incidents that the user has asked for.
    """
    metrics = result.metrics
    changes = int(metrics.get("changes", 0))
    unselected = int(metrics.get("unselected", 0))

    checked = result.operations + result.errors
    gap = ""
    if changes and unselected == changes:
        gap = "the selectors of its watches match none of the changed objects, so the server has sent it no change"
    elif checked + unselected != changes:
        gap = f"{changes:,} changes were written"
    reading = Claim(
        "the client reads each change that is sent to it", "changes", result.operations, result.errors
    ).with_doubt(gap)

    gap = "; ".join(result.stated_doubts)
    if not gap and "idle_ms" not in metrics:
        gap = "the client's first pass was not measured"
    claims = [reading, Claim("the numbers describe the client at this rate", "changes", changes).with_doubt(gap)]

    if incidents:
        recovered = int(metrics.get("recoveries", 0))
        gap = ""
        if recovered < incidents:
            gap = f"it has read no later change after {incidents - recovered} of {incidents} incidents"
        claims.append(Claim("the client catches up after each incident", "incidents", recovered).with_doubt(gap))
    return claims


def judge_condition(condition: FailCondition, result: Result) -> Claim:
    """Returns the claim of a --fail-if condition. It adds the doubts that concern only some metrics of a client."""
    claim = condition.claim(result)
    metric = condition.metric
    has_passed = claim.outcome is Outcome.PASSED
    reason = ""
    if claim.outcome is Outcome.FAILED and metric in ("sync_ms", "idle_ms") and is_sync_ours(result):
        reason = "most of that time is the fake cluster's"
    elif has_passed and metric in REACTION_METRICS and result.metrics.get("unanswered") != 0:
        reason = "some changes have no reaction"
    elif has_passed and metric == "busy_after_ms":
        reason = explain_unmeasured_work(result, condition)
    elif has_passed and (is_latency(metric) or metric in REACTION_METRICS):
        if "busy_after_ms" not in result.metrics:
            reason = "the client's work after its last event was not measured"
        elif has_queue(result):
            reason = "the client keeps events in a queue of its own"
    if reason:
        return claim._replace(
            right=0, wrong=0, undecided=claim.total, detail="", gap=f"{claim.detail or claim.statement}, but {reason}"
        )
    return claim
