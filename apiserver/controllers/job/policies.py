"""Evaluates a Job's podFailurePolicy and successPolicy. Pure functions.

Upstream: pkg/controller/job/pod_failure_policy.go and success_policy.go.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from apiserver.client import Object, key_of
from apiserver.controllers.job.indexes import parse_indexes
from apiserver.controllers.workload.pods import container_statuses

FAIL_JOB = "FailJob"
FAIL_INDEX = "FailIndex"
IGNORE = "Ignore"
COUNT = "Count"


class FailurePolicyMatch(NamedTuple):
    """The effect of a failed pod on its Job. `action` is FAIL_JOB, FAIL_INDEX, IGNORE or COUNT."""

    action: str
    message: str = ""


def match_failure_policy(job: Object, pod: Object) -> FailurePolicyMatch:
    """Returns the action of the first matching rule, or COUNT if no rule matches."""
    policy = job["spec"].get("podFailurePolicy")
    if not policy or (pod.get("status") or {}).get("phase") != "Failed":
        return FailurePolicyMatch(COUNT)
    for index, rule in enumerate(policy.get("rules") or ()):
        match = _match(rule, pod)
        if match:
            return FailurePolicyMatch(rule["action"], f"{match} matching {rule['action']} rule at index {index}")
    return FailurePolicyMatch(COUNT)


def _match(rule: Object, pod: Object) -> str:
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
    held = {c["type"]: c.get("status") for c in (pod.get("status") or {}).get("conditions") or ()}
    for pattern in rule.get("onPodConditions") or ():
        if held.get(pattern["type"]) == pattern.get("status", "True"):
            return f"Pod {key_of(pod)} has condition {pattern['type']}"
    return ""


def match_success(job: Object, succeeded: Iterable[int]) -> str:
    """Returns a message such as "Matched rules at index 0", or "" if no rule of successPolicy is met."""
    policy = job["spec"].get("successPolicy")
    if not policy:
        return ""
    done = set(succeeded)
    completions = int(job["spec"].get("completions") or 0)
    for index, rule in enumerate(policy.get("rules") or ()):
        wanted = parse_indexes(rule["succeededIndexes"], completions) if rule.get("succeededIndexes") else None
        counted = done if wanted is None else done & wanted
        count = rule.get("succeededCount")
        if (count is not None and len(counted) >= count) or (count is None and wanted is not None and wanted <= done):
            return f"Matched rules at index {index}"
    return ""
