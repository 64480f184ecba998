"""Enforces memory limits without root or cgroups, by polling and killing the containers that exceed them."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from math import inf
from typing import NamedTuple, Protocol

from apiserver.nodes.runtime import Limits, RuntimeFailure
from kvcluster.support.concurrency.tasks import Tasks
from kvcluster.support.timing import unpatched

CHECK_S = 1.0
"""The polling interval.

A container can exceed its limit for this long. Each poll reads /proc for all processes, which speaks against a shorter
one.
"""


class MemoryMeter(Protocol):
    """Measures process trees, as the functions of these names in sandbox/usage.py do."""

    async def read_usage(self, *processes: int) -> dict[int, tuple[int, int]]: ...

    async def read_private_memory(self, process: int) -> int: ...


class _Limit(NamedTuple):
    """The memory limits of one container (`own_bytes`) and of its whole pod (`pod_bytes`)."""

    own_bytes: float
    pod: str
    pod_bytes: float


class MemoryLimits:
    """Polls the containers that have a limit, or whose pod has one. `kill` kills a container's process."""

    def __init__(self, node: MemoryMeter, kill: Callable[[int], Awaitable[None]], tasks: Tasks) -> None:
        self._tasks = tasks
        self._node = node
        self._kill_process = kill
        self._limits: dict[int, _Limit] = {}
        self._killed: set[int] = set()
        self._task: asyncio.Task[None] | None = None

    def set(self, process: int, limits: Limits, pod: str) -> None:
        """Sets or changes the limits of a running process in the pod with this ID."""
        self._limits.pop(process, None)
        if limits.memory_bytes or limits.pod_memory_bytes:
            self._limits[process] = _Limit(limits.memory_bytes or inf, pod, limits.pod_memory_bytes or inf)
        if self._limits and self._task is None:
            self._task = self._tasks.keep_running(self._poll_loop, "memory limits")

    def remove(self, process: int) -> str:
        """Stops tracking an exited process. Returns "OOMKilled" if it was killed for its memory usage, or else ""."""
        self._limits.pop(process, None)
        if not self._limits:
            self.close()
        if process not in self._killed:
            return ""
        self._killed.remove(process)
        return "OOMKilled"

    def close(self) -> None:
        """Stops polling."""
        if self._task is not None:
            self._task.cancel()
            self._task = None

    async def _poll_loop(self) -> None:
        while self._limits:
            await unpatched.sleep(CHECK_S)
            with suppress(OSError, RuntimeFailure):  # the node or the runtime does not respond
                await self._check_once()
        self._task = None

    async def _check_once(self) -> None:
        limits = dict(self._limits)
        usage = await self._node.read_usage(*limits)
        pods: dict[str, list[int]] = {}
        for process, (own_bytes, pod, _) in limits.items():
            if process not in usage:  # it has exited, and `remove` was not called
                self._limits.pop(process, None)
            elif usage[process][1] > own_bytes and await self._node.read_private_memory(process) > own_bytes:
                await self._kill(process)
            else:
                pods.setdefault(pod, []).append(process)
        for members in pods.values():
            pod_bytes = max(limits[process].pod_bytes for process in members)
            if sum(usage[process][1] for process in members) > pod_bytes:
                used = {process: await self._node.read_private_memory(process) for process in members}
                if sum(used.values()) > pod_bytes:
                    await self._kill(max(used, key=used.__getitem__))

    async def _kill(self, process: int) -> None:
        self._killed.add(process)
        await self._kill_process(process)
