"""The HPA's replica calculator: computes the desired replica count for one metric. Values are in milli-units.

    usage ÷ target = ratio ──► about 1: no change
                          └──► else: ratio × pods, rounded up

Pods that have no sample or have just started are excluded at first. For a scale-down, each pod without a sample is
then assumed to use exactly its target. For a scale-up, the excluded pods are assumed to use nothing. If that reverses
the direction, the replica count stays the same.

Upstream (the messages are the same): pkg/controller/podautoscaler/replica_calculator.go.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from typing import NamedTuple

from apiserver.client import find_condition, is_deleting, is_ready
from apiserver.controllers.workload.pods import long_running_containers
from apiserver.features import is_enabled
from apiserver.objects import api
from apiserver.objects.meta import milli_value, parse_time

CPU_INITIALIZATION_S = 300.0
"""The CPU initialization period: an unready pod's CPU usage is ignored for up to this many seconds.

Upstream: --horizontal-pod-autoscaler-cpu-initialization-period.
"""
INITIAL_READINESS_S = 30.0
"""The initial readiness delay, in seconds. A pod that became unready within it counts as never having been ready.

Upstream: --horizontal-pod-autoscaler-initial-readiness-delay.
"""
DEFAULT_TOLERANCE = 0.1
"""kube-controller-manager's --horizontal-pod-autoscaler-tolerance."""


class MetricError(Exception):
    """A metric cannot be read, or no replica count can be computed from it. The message is shown to users."""


class Sample(NamedTuple):
    """A pod's usage, measured over `window_s` seconds that ended at `at_s` (seconds since the epoch)."""

    value: int
    at_s: float = 0.0
    window_s: float = 0.0


class Tolerance(NamedTuple):
    """The allowed deviation of the usage ratio from 1, upwards and downwards, before the replica count changes."""

    up: float = DEFAULT_TOLERANCE
    down: float = DEFAULT_TOLERANCE

    def covers(self, ratio: float) -> bool:
        return 1.0 - self.down <= ratio <= 1.0 + self.up


class Proposal(NamedTuple):
    """A replica count, with the usage for the status (average per pod, or total) and its percentage of the requests."""

    replicas: int
    usage: int
    percent: int | None = None


class ScaledWorkload(NamedTuple):
    """The replica count in the scale's spec, and the pods that its selector matches."""

    replicas: int
    pods: list[api.Pod]
    now_s: float
    tolerance: Tolerance = Tolerance()


class _Usage(NamedTuple):
    ratio: float
    average: int
    percent: int | None = None


def replicas_for_average(
    workload: ScaledWorkload, samples: Mapping[str, Sample], target: int, *, is_cpu: bool = False
) -> Proposal:
    """Proposes replicas for the average value `target`. `samples` are by pod name. Raises MetricError."""

    def measure(values: Mapping[str, int]) -> _Usage:
        average = sum(values.values()) // len(values)
        return _Usage(average / target, average)

    return _replicas_from_samples(workload, samples, measure, lambda name: target, is_cpu=is_cpu)


def replicas_for_utilization(
    workload: ScaledWorkload, samples: Mapping[str, Sample], resource: str, target: int, *, container: str = ""
) -> Proposal:
    """Proposes replicas for an average utilization of `target` percent of the requests. Raises MetricError."""

    def measure(values: Mapping[str, int]) -> _Usage:
        requested = sum(requests[name] for name in values)
        if not requested:
            raise MetricError("no metrics returned matched known pods")
        used = sum(values.values())
        percent = used * 100 // requested
        return _Usage(percent / target, used // len(values), percent)

    requests = {pod["metadata"]["name"]: _requested(pod, resource, container) for pod in workload.pods}
    return _replicas_from_samples(
        workload, samples, measure, lambda name: requests[name] * max(100, target) // 100, is_cpu=resource == "cpu"
    )


def replicas_for_total(workload: ScaledWorkload, usage: int, target: int) -> Proposal:
    """Proposes replicas for the total value `target`, assumed proportional to the number of pods. Raises MetricError."""
    ratio = usage / target
    if not workload.replicas:
        return Proposal(math.ceil(ratio), usage)
    if workload.tolerance.covers(ratio):
        return Proposal(workload.replicas, usage)
    _check_pods(workload)
    ready = sum(1 for pod in workload.pods if (pod.get("status") or {}).get("phase") == "Running" and is_ready(pod))
    return Proposal(math.ceil(ratio * ready), usage)


def replicas_for_per_pod_average(workload: ScaledWorkload, usage: int, target: int) -> Proposal:
    """Proposes replicas so that each pod's share of the total is `target`. `workload.replicas` is the current count."""
    if not workload.replicas:
        return Proposal(math.ceil(usage / target), usage)
    is_near = workload.tolerance.covers(usage / (target * workload.replicas))
    return Proposal(workload.replicas if is_near else math.ceil(usage / target), math.ceil(usage / workload.replicas))


def _replicas_from_samples(
    workload: ScaledWorkload,
    samples: Mapping[str, Sample],
    measure: Callable[[Mapping[str, int]], _Usage],
    target_of: Callable[[str], int],
    *,
    is_cpu: bool,
) -> Proposal:
    """Proposes replicas from per-pod samples.

    `measure` aggregates values by pod name. `target_of` returns a pod's target.
    """
    _check_pods(workload)
    counted, starting, missing = _group_pods(workload, samples, is_cpu=is_cpu)
    values = {name: samples[name].value for name in counted}
    if not values:
        raise MetricError("did not receive metrics for targeted pods (pods might be unready)")
    first = measure(values)
    unchanged = Proposal(workload.replicas, first.average, first.percent)
    if first.ratio > 1:
        values |= dict.fromkeys([*missing, *starting], 0)
    elif first.ratio < 1:
        values |= {name: target_of(name) for name in missing}
    ratio = measure(values).ratio
    if workload.tolerance.covers(ratio) or (first.ratio - 1) * (ratio - 1) < 0:
        return unchanged
    replicas = math.ceil(ratio * len(values))
    if len(values) > len(counted) and (ratio - 1) * (replicas - workload.replicas) < 0:
        return unchanged
    return unchanged._replace(replicas=replicas)


def _group_pods(
    workload: ScaledWorkload, samples: Mapping[str, Sample], *, is_cpu: bool
) -> tuple[list[str], list[str], list[str]]:
    """Returns the names of the counted, starting and unsampled pods. Terminating and failed pods are omitted."""
    counted: list[str] = []
    starting: list[str] = []
    missing: list[str] = []
    for pod in workload.pods:
        name, phase = pod["metadata"]["name"], (pod.get("status") or {}).get("phase")
        if is_deleting(pod) or phase == "Failed":
            continue
        if phase == "Pending":
            starting.append(name)
        elif name not in samples:
            missing.append(name)
        elif is_cpu and _is_starting(pod, samples[name], workload.now_s):
            starting.append(name)
        else:
            counted.append(name)
    return counted, starting, missing


def is_initializing(pod: api.Pod, now_s: float) -> bool:
    """Returns whether a pod has started so recently that it depends on the time whether its CPU usage counts."""
    started = (pod.get("status") or {}).get("startTime")
    if not started:
        return False
    return parse_time(started) + CPU_INITIALIZATION_S > now_s


def _is_starting(pod: api.Pod, sample: Sample, now_s: float) -> bool:
    ready, started = find_condition(pod, "Ready"), pod["status"].get("startTime")
    if ready is None or not started:
        return True
    started_s, changed_s = parse_time(started), parse_time(ready.get("lastTransitionTime") or started)
    if is_initializing(pod, now_s):
        return ready["status"] == "False" or sample.at_s < changed_s + sample.window_s
    return ready["status"] == "False" and started_s + INITIAL_READINESS_S > changed_s


def _check_pods(workload: ScaledWorkload) -> None:
    if not workload.pods:
        raise MetricError("no pods returned by selector while calculating replica count")


def _requested(pod: api.Pod, resource: str, container: str) -> int:
    """Returns the requests for a resource of one container, or of all if `container` is "". Raises MetricError."""
    selected = [each for each in long_running_containers(pod) if container in ("", each["name"])]
    if not selected and is_enabled("AutoscalerNeedsContainer"):
        raise MetricError(f"container {container} not found in Pod {pod['metadata']['name']}")
    total = 0
    for container_spec in selected:
        request = ((container_spec.get("resources") or {}).get("requests") or {}).get(resource)
        if request is None:
            where = f"container {container_spec['name']} of Pod {pod['metadata']['name']}"
            raise MetricError(f"missing request for {resource} in {where}")
        total += milli_value(request)
    return total
