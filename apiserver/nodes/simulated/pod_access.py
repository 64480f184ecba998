"""The kubelet API of simulated pods: logs, exec and resource usage (streaming.PodAccess)."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import aclosing
from typing import Any

from aiohttp import web

from apiserver.client import Object, TimerClock
from apiserver.nodes.reports.log_query import RejectedError, read_log_query
from apiserver.nodes.simulated.annotations import CPU_USAGE, MEMORY_USAGE, annotation_of
from apiserver.nodes.simulated.callbacks import callback_log
from apiserver.nodes.simulated.commands import REAL_PODS_HINT, BuildEnvironment, is_running, run_command
from apiserver.nodes.simulated.container_logs import ContainerLogs, check_started
from apiserver.nodes.simulated.pod_rules import PodRules
from apiserver.nodes.streaming import send_text
from apiserver.objects.meta import int_value, milli_value
from apiserver.protocols.pod_usage import ContainerUsage, PodUsage


class SimulatedPods:
    """Serves kubelet API requests for the pods of a fleet.

    Args:
        list_pods: Returns the pods of all nodes.
        rules: The rules of the fleet, which may have a callback for a request.
        logs: The logs of containers that have no callback.
        clock: The cluster's clock.
        build_environment: Returns what a command of `kubectl exec` knows.
    """

    def __init__(
        self,
        list_pods: Callable[[], Iterable[Object]],
        rules: PodRules,
        logs: ContainerLogs,
        clock: TimerClock,
        build_environment: BuildEnvironment,
    ) -> None:
        self._build_environment = build_environment
        self._list_pods = list_pods
        self._rules = rules
        self._logs = logs
        self._clock = clock

    async def send_log(self, request: web.BaseRequest, pod: Object, container: str) -> web.StreamResponse:
        query = read_log_query(request.query, self._clock.now_s())
        check_started(pod, container, previous=query.previous)
        callback = self._rules.find_callback("on_logs", pod, container)
        if callback is None:
            async with aclosing(self._logs.open(pod, container, query)) as chunks:  # type: ignore[type-var]
                return await send_text(request, chunks)
        async with callback_log(callback, pod, container, query, self._clock) as chunks:
            return await send_text(request, chunks)

    async def exec(self, request: web.BaseRequest, pod: Object, container: str) -> web.StreamResponse:
        callback = self._rules.find_callback("on_exec", pod, container) if is_running(pod, container) else None
        return await run_command(request, pod, container, callback, self._clock, self._build_environment)

    async def attach(self, request: web.BaseRequest, pod: Object, container: str) -> web.StreamResponse:
        raise RejectedError(400, f"simulated pods have no containers to attach to; {REAL_PODS_HINT}")

    async def read_usage(self) -> PodUsage:
        """Returns the usage of each container: from a rule, from the pod's annotations, or else from its requests."""
        running = [pod for pod in self._list_pods() if (pod.get("status") or {}).get("phase") == "Running"]
        usage_by_rule: dict[Callable[..., Any], tuple[int | None, int | None]] = {}

        def measure(pod: Object, container: Object) -> ContainerUsage:
            usage, rule = _usage(pod, container), self._rules.find_callback("use", pod, container["name"])
            if rule is None:
                return usage
            if rule not in usage_by_rule:
                usage_by_rule[rule] = rule(running)
            cpu_nanos, memory_bytes = usage_by_rule[rule]
            return ContainerUsage(
                usage.cpu_nanos if cpu_nanos is None else cpu_nanos,
                usage.memory_bytes if memory_bytes is None else memory_bytes,
            )

        return {
            (pod["metadata"]["namespace"], pod["metadata"]["name"]): {
                container["name"]: measure(pod, container) for container in pod["spec"]["containers"]
            }
            for pod in running
            if self._has_usage(pod)
        }

    def _has_usage(self, pod: Object) -> bool:
        if self._rules.assumes_usage or annotation_of(pod, CPU_USAGE) or annotation_of(pod, MEMORY_USAGE):
            return True
        return any(self._rules.find_callback("use", pod, container["name"]) for container in pod["spec"]["containers"])

    async def forward_ports(self, request: web.BaseRequest, pod: Object) -> web.StreamResponse:
        raise RejectedError(400, f"simulated pods have no ports; {REAL_PODS_HINT}")


def _usage(pod: Object, container: Object) -> ContainerUsage:
    requests = (container.get("resources") or {}).get("requests") or {}
    cpu = annotation_of(pod, CPU_USAGE) or requests.get("cpu", "0")
    memory = annotation_of(pod, MEMORY_USAGE) or requests.get("memory", "0")
    try:
        return ContainerUsage(milli_value(cpu) * 1_000_000, int_value(memory))
    except ValueError:
        return ContainerUsage(0, 0)  # the annotation is not a quantity
