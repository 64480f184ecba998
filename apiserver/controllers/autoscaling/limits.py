"""HPA scaling behavior: stabilization windows, scaling policies, and minimum and maximum replicas.

    desired ─► stabilize: also use recent recommendations ─► rate: apply the policies of spec.behavior ─► min and max

Upstream (the messages are the same): pkg/controller/podautoscaler/horizontal.go.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import NamedTuple

from apiserver.objects import api

DOWN_WINDOW_S = 300
"""The default stabilization window for scaling down, in seconds.

Upstream: --horizontal-pod-autoscaler-downscale-stabilization.
"""
_LONGEST_S = 3600
"""The longest stabilization window that the API accepts. Older recommendations are dropped."""
_MIN_SCALE_UP_LIMIT = 4
"""The minimum scale-up limit. Without spec.behavior, a workload may double or grow to this many pods.

Upstream: scaleUpLimitMinimum.
"""


class ScalingHistory(NamedTuple):
    """The history of an HPA. Times are in seconds since the epoch.

    Attributes:
        recommendations: The recommendations, as (time, replicas).
        changes: The scale events, as (time, replicas added). Negative numbers are removals.
    """

    recommendations: list[tuple[float, int]]
    changes: list[tuple[float, int]]


class LimitedReplicas(NamedTuple):
    """The replica count that is allowed now, and (status, reason, message) of AbleToScale and ScalingLimited."""

    replicas: int
    able: tuple[str, str, str]
    limited: tuple[str, str, str]


def apply_limits(
    history: ScalingHistory, spec: api.HorizontalPodAutoscalerSpec, current: int, desired: int, now_s: float
) -> LimitedReplicas:
    """Applies the limits of an HPA's spec to `desired`, and records it in `history`."""
    behavior = spec.get("behavior")
    history.recommendations[:] = [
        recommendation for recommendation in history.recommendations if recommendation[0] > now_s - _LONGEST_S
    ]
    stable = _stabilize(history, behavior, current, desired, now_s)
    history.recommendations.append((now_s, desired))
    able = ("True", "ReadyForNewScale", "recommended size matches current size")
    if stable != desired:
        comparison = "lower"
        chosen = "lowest"
        reason = "ScaleUpStabilized"
        if behavior is None or desired < current:
            comparison = "higher"
            chosen = "highest"
            reason = "ScaleDownStabilized"
        message = (
            f"recent recommendations were {comparison} than current one, applying the {chosen} recent recommendation"
        )
        able = ("True", reason, message)
    allowed, reason, message = _apply_bounds(history, spec, current, stable, now_s)
    return LimitedReplicas(allowed, able, ("False" if allowed == stable else "True", reason, message))


def is_rate_settled(history: ScalingHistory, spec: api.HorizontalPodAutoscalerSpec, now_s: float) -> bool:
    """Returns whether all scale events have left the periods of the policies, so that the limits no longer change."""
    behavior = spec.get("behavior")
    if behavior is None:
        return True
    policies = [*behavior["scaleUp"]["policies"], *behavior["scaleDown"]["policies"]]
    longest_s = max(policy["periodSeconds"] for policy in policies)
    return all(at_s <= now_s - longest_s for at_s, _ in history.changes)


def _stabilize(
    history: ScalingHistory,
    behavior: api.HorizontalPodAutoscalerBehavior | None,
    current: int,
    desired: int,
    now_s: float,
) -> int:
    def recent(window_s: float) -> list[int]:
        return [desired, *(replicas for at_s, replicas in history.recommendations if at_s > now_s - window_s)]

    if behavior is None:
        return max(recent(DOWN_WINDOW_S))
    up_s = behavior["scaleUp"].get("stabilizationWindowSeconds") or 0
    down_s = behavior["scaleDown"].get("stabilizationWindowSeconds")
    lower, upper = min(recent(up_s)), max(recent(DOWN_WINDOW_S if down_s is None else down_s))
    return min(max(current, lower), upper)


def _apply_bounds(
    history: ScalingHistory, spec: api.HorizontalPodAutoscalerSpec, current: int, desired: int, now_s: float
) -> tuple[int, str, str]:
    """Applies the scaling policies and minimum and maximum replicas. Returns (replicas, reason, message)."""
    lower = spec.get("minReplicas", 1)
    upper = spec["maxReplicas"]
    behavior = spec.get("behavior")
    if desired > current:
        rate = max(2 * current, _MIN_SCALE_UP_LIMIT)
        if behavior is not None:
            rate = max(_limit_rate(history, behavior["scaleUp"], current, now_s, 1), current)
        if upper > rate and desired > rate:
            return rate, "ScaleUpLimit", "the desired replica count is increasing faster than the maximum scale rate"
        if desired > upper:
            return upper, "TooManyReplicas", "the desired replica count is more than the maximum replica count"
    elif desired < current:
        rate = lower
        if behavior is not None:
            rate = min(_limit_rate(history, behavior["scaleDown"], current, now_s, -1), current)
        if lower < rate and desired < rate:
            return rate, "ScaleDownLimit", "the desired replica count is decreasing faster than the maximum scale rate"
        if desired < lower:
            return lower, "TooFewReplicas", "the desired replica count is less than the minimum replica count"
    return desired, "DesiredWithinRange", "the desired count is within the acceptable range"


def _limit_rate(history: ScalingHistory, rules: api.HPAScalingRules, current: int, now_s: float, direction: int) -> int:
    """Returns the highest (direction 1) or lowest (direction -1) replica count that the policies allow."""
    chosen = rules.get("selectPolicy") or "Max"
    if chosen == "Disabled":
        return current
    limits = []
    for policy in rules["policies"]:
        since_s = now_s - policy["periodSeconds"]
        before = current - sum(change for at_s, change in history.changes if at_s > since_s)
        if policy["type"] == "Pods":
            limits.append(before + direction * policy["value"])
        else:  # round outwards, so that a small percentage still has an effect
            rounded: Callable[[float], int] = math.ceil if direction > 0 else math.floor
            limits.append(rounded(before * (100 + direction * policy["value"]) / 100))
    return max(limits) if (chosen == "Max") == (direction > 0) else min(limits)
