"""The HPA's replica calculator, stabilization windows and scaling policies, as pure functions."""

from __future__ import annotations

import pytest

from apiserver.controllers.autoscaling.limits import ScalingHistory, apply_limits
from apiserver.controllers.autoscaling.replicas import (
    MetricError,
    Sample,
    ScaledWorkload,
    Tolerance,
    replicas_for_average,
    replicas_for_per_pod_average,
    replicas_for_total,
    replicas_for_utilization,
)
from apiserver.objects.meta import format_time

NOW_S = 1_700_000_000.0


def _pod(
    name: str, *, phase="Running", ready="True", age_s=3600.0, ready_for_s=3000.0, request="1", **metadata
) -> dict:
    since = format_time(NOW_S - ready_for_s)
    return {
        "metadata": {"name": name, **metadata},
        "spec": {"containers": [{"name": "web", "resources": {"requests": {"cpu": request}}}]},
        "status": {
            "phase": phase,
            "startTime": format_time(NOW_S - age_s),
            "conditions": [{"type": "Ready", "status": ready, "lastTransitionTime": since}],
        },
    }


def _load(*pods: dict, replicas: int | None = None, **tolerance: float) -> ScaledWorkload:
    return ScaledWorkload(len(pods) if replicas is None else replicas, list(pods), NOW_S, Tolerance(**tolerance))


def _samples(**values: int) -> dict[str, Sample]:
    return {name: Sample(value, NOW_S, 1.0) for name, value in values.items()}


A, B, C = _pod("a"), _pod("b"), _pod("c")
STARTING = _pod("c", ready="False", age_s=60, ready_for_s=60)


@pytest.mark.parametrize(
    "pods, samples, target, expected",
    [
        ((A, B), {"a": 900, "b": 900}, 50, 4),
        ((A, B), {"a": 540, "b": 540}, 50, 2),  # within the tolerance
        ((A, B), {"a": 100, "b": 100}, 50, 1),
        ((A, B, C), {"a": 900, "b": 900}, 50, 4),  # c has no sample: when scaling up, it counts as 0
        (
            (A, B, C),
            {"a": 200, "b": 200},
            50,
            3,
        ),  # when scaling down, it counts as 1000, its request: 1400 of 3000 is about 50%
        ((A, B, STARTING), {"a": 900, "b": 900, "c": 900}, 50, 4),
        ((A, B, STARTING), {"a": 100, "b": 100, "c": 900}, 50, 1),  # the usage of a starting pod is ignored
        ((A, B, STARTING), {"a": 600, "b": 600, "c": 0}, 50, 3),  # 60% without c, but 40% with it: no change
        ((A, B, _pod("c", phase="Pending")), {"a": 900, "b": 900}, 50, 4),
        ((A, B, _pod("c", phase="Failed")), {"a": 900, "b": 900, "c": 5}, 50, 4),
        ((A, B, _pod("c", deletionTimestamp="now")), {"a": 900, "b": 900, "c": 5}, 50, 4),
    ],
)
def test_utilization_is_relative_to_the_requests_of_ready_pods(pods, samples, target, expected):
    assert replicas_for_utilization(_load(*pods), _samples(**samples), "cpu", target).replicas == expected


def test_proposals_contain_the_average_usage():
    proposal = replicas_for_utilization(_load(A, B), _samples(a=900, b=300), "cpu", 50)
    assert (proposal.usage, proposal.percent) == (600, 60)
    assert replicas_for_average(_load(A, B), _samples(a=900, b=300), 300) == (4, 600, None)


def test_utilization_of_a_single_container():
    pod = _pod("a")
    pod["spec"]["containers"].append({"name": "log", "resources": {}})
    assert replicas_for_utilization(_load(pod), _samples(a=900), "cpu", 30, container="web").replicas == 3
    with pytest.raises(MetricError, match="missing request for cpu in container log of Pod a"):
        replicas_for_utilization(_load(pod), _samples(a=900), "cpu", 30)


def test_object_and_external_metrics():
    assert replicas_for_total(_load(A, B), 3000, 1000).replicas == 6  # three times the target, with two pods
    assert replicas_for_total(_load(A, B), 1050, 1000).replicas == 2
    assert replicas_for_per_pod_average(_load(A, B), 5000, 1000) == (5, 2500, None)


def test_the_tolerance_for_scaling_up_can_be_set():
    assert replicas_for_average(_load(A, B, up=0.5), _samples(a=140, b=140), 100).replicas == 2
    assert replicas_for_average(_load(A, B, up=0.0), _samples(a=101, b=101), 100).replicas == 3


@pytest.mark.parametrize(
    "pods, samples, message",
    [
        ((), {}, "no pods returned by selector while calculating replica count"),
        ((STARTING,), {"c": 1}, r"did not receive metrics for targeted pods \(pods might be unready\)"),
    ],
)
def test_without_usable_samples_no_number_is_proposed(pods, samples, message):
    with pytest.raises(MetricError, match=message):
        replicas_for_utilization(_load(*pods), _samples(**samples), "cpu", 50)


# Limits ---------------------------------------------------------------------------------------------------------------

DOWN = {"selectPolicy": "Max", "policies": [{"type": "Percent", "value": 100, "periodSeconds": 15}]}
UP = {**DOWN, "stabilizationWindowSeconds": 0}


def _limit(current: int, proposed: int, past: ScalingHistory | None = None, **behavior) -> tuple[int, str, str]:
    """Returns (replicas, reason of AbleToScale, reason of ScalingLimited) for limits of 2 to 20 pods."""
    spec = {"minReplicas": 2, "maxReplicas": 20}
    if behavior:
        spec["behavior"] = {"scaleUp": UP, "scaleDown": DOWN, **behavior}  # type: ignore[assignment]
    verdict = apply_limits(past or ScalingHistory([], []), spec, current, proposed, NOW_S)
    return verdict.replicas, verdict.able[1], verdict.limited[1]


@pytest.mark.parametrize(
    "current, proposed, expected",
    [
        (5, 7, (7, "ReadyForNewScale", "DesiredWithinRange")),
        (5, 15, (10, "ReadyForNewScale", "ScaleUpLimit")),
        (15, 50, (20, "ReadyForNewScale", "TooManyReplicas")),
        (5, 1, (2, "ReadyForNewScale", "TooFewReplicas")),
    ],
)
def test_by_default_the_number_of_pods_at_most_doubles(current, proposed, expected):
    assert _limit(current, proposed) == expected


def test_by_default_scaling_down_waits_for_five_minutes():
    assert _limit(8, 3, ScalingHistory([(NOW_S - 299, 8)], [])) == (8, "ScaleDownStabilized", "DesiredWithinRange")
    assert _limit(8, 3, ScalingHistory([(NOW_S - 301, 8)], [])) == (3, "ReadyForNewScale", "DesiredWithinRange")


def test_stabilization_windows_delay_both_directions():
    past = ScalingHistory([(NOW_S - 50, 6)], [])
    slow = {**UP, "stabilizationWindowSeconds": 60}
    assert _limit(5, 9, past, scaleUp=slow) == (6, "ScaleUpStabilized", "DesiredWithinRange")
    quick = {**DOWN, "stabilizationWindowSeconds": 0}
    assert _limit(8, 3, ScalingHistory([(NOW_S - 50, 8)], []), scaleDown=quick)[0] == 3


@pytest.mark.parametrize(
    "policies, select, expected",
    [
        ([("Pods", 2, 60)], "Max", 8),
        ([("Percent", 50, 60)], "Max", 9),
        ([("Pods", 2, 60), ("Percent", 50, 60)], "Max", 9),
        ([("Pods", 2, 60), ("Percent", 50, 60)], "Min", 8),
        ([("Pods", 2, 60)], "Disabled", 6),
    ],
)
def test_policies_limit_how_fast_pods_are_added(policies, select, expected):
    rules = [{"type": kind, "value": value, "periodSeconds": period} for kind, value, period in policies]
    assert _limit(6, 20, scaleUp={**UP, "policies": rules, "selectPolicy": select})[0] == expected


@pytest.mark.parametrize(
    "policy, select, expected",
    [(("Pods", 2), "Max", 8), (("Percent", 25), "Max", 7), (("Percent", 1), "Max", 9), (("Pods", 2), "Disabled", 10)],
)
def test_policies_limit_how_fast_pods_are_removed(policy, select, expected):
    rules = [{"type": policy[0], "value": policy[1], "periodSeconds": 60}]
    assert _limit(10, 3, scaleDown={**DOWN, "policies": rules, "selectPolicy": select})[0] == expected


def test_earlier_changes_in_the_same_period_count():
    up = {**UP, "policies": [{"type": "Pods", "value": 4, "periodSeconds": 60}]}
    assert _limit(8, 20, ScalingHistory([], [(NOW_S - 30, 3)]), scaleUp=up) == (9, "ReadyForNewScale", "ScaleUpLimit")
    assert _limit(8, 20, ScalingHistory([], [(NOW_S - 90, 3)]), scaleUp=up)[0] == 12
