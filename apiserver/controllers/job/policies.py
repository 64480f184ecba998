"""Evaluates a Job's podFailurePolicy and successPolicy. Pure functions.

Upstream: pkg/controller/job/pod_failure_policy.go and success_policy.go.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable
from typing import NamedTuple

from apiserver.client import key_of
from apiserver.controllers.job.indexes import parse_intervals
from apiserver.controllers.workload.pods import container_statuses
from apiserver.objects import api

FAIL_JOB = "FailJob"
FAIL_INDEX = "FailIndex"
IGNORE = "Ignore"
COUNT = "Count"


class FailurePolicyMatch(NamedTuple):
    """The effect of a failed pod on its Job. `action` is FAIL_JOB, FAIL_INDEX, IGNORE or COUNT."""

    action: str
    message: str = ""


def match_failure_policy(job: api.Job, pod: api.Pod) -> FailurePolicyMatch:
    """Returns the action of the first matching rule, or COUNT if no rule matches."""
    policy = job["spec"].get("podFailurePolicy")
    if not policy or (pod.get("status") or {}).get("phase") != "Failed":
        return FailurePolicyMatch(COUNT)
    for index, rule in enumerate(policy.get("rules") or ()):
        match = _match(rule, pod)
        if match:
            return FailurePolicyMatch(rule["action"], f"{match} matching {rule['action']} rule at index {index}")
    return FailurePolicyMatch(COUNT)


def _match(rule: api.PodFailurePolicyRule, pod: api.Pod) -> str:
    """Returns upstream's description of the rule's match, or "" if the rule does not match."""
    codes = rule.get("onExitCodes")
    if codes:
        for status in container_statuses(pod):
            code = ((status.get("state") or {}).get("terminated") or {}).get("exitCode")
            if not code or (codes.get("containerName") or status["name"]) != status["name"]:
                continue
            if (code in (codes.get("values") or ())) == (codes.get("operator") == "In"):
                return f"Container {status['name']} for pod {key_of(pod)} failed with exit code {code}"
        return ""
    conditions = (pod.get("status") or {}).get("conditions") or ()
    status_by_type = {condition["type"]: condition.get("status") for condition in conditions}
    for pattern in rule.get("onPodConditions") or ():
        if status_by_type.get(pattern["type"]) == pattern.get("status", "True"):
            return f"Pod {key_of(pod)} has condition {pattern['type']}"
    return ""


def match_success(job: api.Job, succeeded: Iterable[int]) -> str:
    """Returns a message such as "Matched rules at index 0", or "" if no rule of successPolicy is met."""
    policy = job["spec"].get("successPolicy")
    if not policy:
        return ""
    done = sorted(succeeded)
    completions = int(job["spec"].get("completions") or 0)
    for index, rule in enumerate(policy.get("rules") or ()):
        if _is_rule_met(rule, done, completions):
            return f"Matched rules at index {index}"
    return ""


def _is_rule_met(rule: api.SuccessPolicyRule, done: list[int], completions: int) -> bool:
    """Returns whether the succeeded indexes `done`, in ascending order, meet one rule of a successPolicy."""
    required_count = rule.get("succeededCount")
    if not rule.get("succeededIndexes"):
        return required_count is not None and len(done) >= required_count
    # A few characters can name millions of indexes, so the intervals are never expanded. Validation rejects overlaps.
    intervals = parse_intervals(rule["succeededIndexes"], completions)
    if not intervals:
        return False
    if required_count is None:
        required_count = sum(len(interval) for interval in intervals)
    done_count = sum(bisect_left(done, interval.stop) - bisect_left(done, interval.start) for interval in intervals)
    return done_count >= required_count
