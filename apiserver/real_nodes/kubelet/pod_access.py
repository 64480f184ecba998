"""The kubelet API of real pods: logs, exec, attach, port-forward and resource usage (streaming.PodAccess).

Upstream: pkg/kubelet/kubelet_pods.go.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncGenerator, Mapping, Sequence
from contextlib import aclosing
from pathlib import Path
from typing import NamedTuple

from aiohttp import web

from apiserver.client import TimerClock
from apiserver.nodes.reports.log_query import (
    RejectedError,
    read_log_query,
    terminated_error,
    unavailable_error,
    waiting_error,
)
from apiserver.nodes.runtime import AttachedStreams, ResourceUsage, Runtime, RuntimeFailure
from apiserver.nodes.streaming import send_text, serve_attached, serve_command, serve_ports
from apiserver.protocols.pod_usage import ContainerUsage, PodUsage
from apiserver.real_nodes.kubelet.log_files import read_log
from apiserver.real_nodes.kubelet.monitoring import measured_containers
from apiserver.real_nodes.kubelet.pod_worker import PodWorker

SAMPLE_S = 1.0
"""The window of a first measurement, for which the caller waits.

The kernel counts CPU time in 10 ms, so the error is 1 % of a core.
"""
MAX_WINDOW_S = 60.0
"""An older measurement is discarded, because its average would hide the present load. An HPA asks every 15 s."""
MAX_COMMANDS = 500
"""The maximum number of concurrent exec commands in a container, attached or not.

Further ones are rejected. Each holds a process and file descriptors of the kubelet, and outlives its client.
"""


class UsageSample(NamedTuple):
    """The usage of containers by runtime ID, measured at `at_s` on the monotonic clock."""

    at_s: float
    usage: Mapping[str, ResourceUsage]


class KubeletPodAccess:
    """Serves requests for a kubelet's pods. `workers` is the kubelet's live mapping of pod workers by UID."""

    def __init__(self, runtime: Runtime, workers: Mapping[str, PodWorker], clock: TimerClock) -> None:
        self._runtime = runtime
        self._workers = workers
        self._clock = clock
        self._measured = UsageSample(0.0, {})
        self._commands: Counter[str] = Counter()

    async def send_log(self, request: web.BaseRequest, pod: PodWorker, container: str) -> web.StreamResponse:
        query = read_log_query(request.query, self._clock.now_s())
        path = _find_log(pod, container, previous=query.previous)

        def is_running() -> bool:
            return pod.state_machine.trackers[container].is_running and path == _find_log(pod, container)

        async def read() -> AsyncGenerator[bytes]:
            try:
                async with aclosing(read_log(path, query, self._clock, is_running)) as chunks:  # type: ignore[type-var]
                    async for chunk in chunks:
                        yield chunk
            except FileNotFoundError:
                raise gone from None

        gone = RejectedError(400, f'unable to retrieve container logs: the log of container "{container}" is gone')
        if not path.exists():
            raise gone
        async with aclosing(read()) as chunks:
            return await send_text(request, chunks)

    async def exec(self, request: web.BaseRequest, pod: PodWorker, container: str) -> web.StreamResponse:
        id = _get_running(pod, container)
        command, flags = request.query.getall("command", []), request.query
        if self._commands[id] >= MAX_COMMANDS:
            raise RejectedError(500, f'{MAX_COMMANDS} commands are already running in container "{container}"')

        async def start() -> AttachedStreams:
            return await self._runtime.exec(id, command, tty="tty" in flags, stdin="input" in flags)

        self._commands[id] += 1
        try:
            return await serve_command(request, start)
        finally:
            self._commands[id] -= 1
            self._commands += Counter()  # Drops the entries with a count of 0.

    async def attach(self, request: web.BaseRequest, pod: PodWorker, container: str) -> web.StreamResponse:
        id = _get_running(pod, container)
        return await serve_attached(request, lambda: self._runtime.attach(id))

    async def read_usage(self, keys: Sequence[str]) -> PodUsage:
        """Returns the usage of all containers, regardless of `keys`.

        CPU usage is averaged since the last call, or over SAMPLE_S if that call is older than MAX_WINDOW_S.
        """
        if self._clock.monotonic_s() - self._measured.at_s > MAX_WINDOW_S:
            await self._measure()
            await self._clock.sleep(SAMPLE_S)
        before = self._measured
        now = await self._measure()
        window_s = max(now.at_s - before.at_s, SAMPLE_S)
        usage: dict[tuple[str, str], dict[str, ContainerUsage]] = {}
        for container in measured_containers(self._workers.values(), now.usage):
            metadata, earlier = container.pod["metadata"], before.usage.get(container.id, ResourceUsage(0, 0))
            container_usage = ContainerUsage(
                int((container.usage.cpu_ns - earlier.cpu_ns) / window_s), container.usage.memory_bytes
            )
            usage.setdefault((metadata["namespace"], metadata["name"]), {})[container.name] = container_usage
        return usage

    async def _measure(self) -> UsageSample:
        usage = await self._runtime.stats()
        self._measured = UsageSample(self._clock.monotonic_s(), usage)
        return self._measured

    async def forward_ports(self, request: web.BaseRequest, pod: PodWorker) -> web.StreamResponse:
        async def connect(port: int, from_inside: bool) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
            sandbox = pod.state_machine.sandbox
            if sandbox is None:
                raise ConnectionRefusedError("the pod is not running")
            try:
                return await self._runtime.connect(sandbox.id, port, from_inside=from_inside)
            except RuntimeFailure as failure:
                raise ConnectionRefusedError(failure.message) from failure

        return await serve_ports(request, connect)


def _get_running(pod: PodWorker, container: str) -> str:
    """Returns the runtime ID of a running container. Raises RejectedError."""
    run = pod.find_run(container)
    if run is None or not pod.state_machine.trackers[container].is_running:
        raise RejectedError(500, f'container not found ("{container}")')
    return run[0]


def _find_log(pod: PodWorker, container: str, *, previous: bool = False) -> Path:
    if container not in pod.state_machine.trackers:
        raise RejectedError(404, f"container not found: {container}")
    run = pod.find_run(container, previous=previous)
    name = pod.state_machine.pod["metadata"]["name"]
    if pod.state_machine.is_rejected:
        raise unavailable_error(name, container)
    if run is None and previous:
        raise RejectedError(400, f'previous terminated container "{container}" in pod "{name}" not found')
    if run is None and pod.state_machine.is_over and not pod.state_machine.of_role("init", "sidecar"):
        raise terminated_error(name, container)  # With init containers, the status goes on to say PodInitializing.
    if run is None:
        raise waiting_error(name, container, pod.state_machine.waiting_state_of(container).reason)
    return run[1]
