"""Applies the memory limits of the containers of the rule `run`, with the code of real nodes (nodes/memory_limits.py)."""

from __future__ import annotations

from typing import cast

from apiserver.nodes.memory_limits import MemoryLimits
from apiserver.nodes.pods import limits_of
from apiserver.nodes.pods.container_tracker import POD
from apiserver.nodes.pods.pod_fields import find_container
from apiserver.nodes.runtime import Limits
from apiserver.objects import api
from apiserver.sandbox import usage
from apiserver.testing.processes.process_pod import ProcessPod
from kvcluster.support.concurrency.tasks import Tasks


class ContainerMemory:
    """Kills a container that runs as written if it exceeds its limit, and warns of any other. `tasks` gets the polling."""

    def __init__(self, tasks: Tasks) -> None:
        self._limits = MemoryLimits(self, self._on_exceeded, tasks)
        self._containers: dict[int, tuple[ProcessPod, Limits]] = {}  # by the ID of their first process
        self._killed: set[int] = set()

    def add(self, place: ProcessPod, pod: api.Pod) -> None:
        """Begins to measure a running container, with the limits that this version of its pod has."""
        limits = _read_limits(pod, place.plan.container["name"])
        self._containers[place.pid] = place, limits
        self._limits.set(place.pid, limits, pod["metadata"]["uid"])

    def remove(self, pid: int) -> str:
        """Forgets a container that has ended. Returns the reason of its exit: "OOMKilled" or ""."""
        del self._containers[pid]
        reason = self._limits.remove(pid)
        if pid not in self._killed:
            return ""
        self._killed.remove(pid)
        return reason

    async def read_usage(self, *processes: int) -> dict[int, tuple[int, int]]:
        used = usage.read_usage(processes)
        return {pid: (cpu_ns, size + usage.read_layer_bytes(pid, "/proc")) for pid, (cpu_ns, size) in used.items()}

    async def read_private_memory(self, process: int) -> int:
        return usage.read_private_memory(process, written_bytes=usage.read_layer_bytes(process, "/proc"))

    async def _on_exceeded(self, pid: int) -> None:
        if pid not in self._containers:  # it has exited during the measurement
            return
        place, limits = self._containers[pid]
        metadata, name = place.plan.pod["metadata"], place.plan.container["name"]
        stored = await place.cluster.api_server.registry.find_cached("pods", metadata["namespace"], metadata["name"])
        if pid not in self._containers or place.process is None:
            return
        latest = cast("api.Pod | None", stored)  # The registry's objects have no types.
        if latest is not None and latest["metadata"]["uid"] == metadata["uid"] and _read_limits(latest, name) != limits:
            self.add(place, latest)  # it has been resized
        elif place.program.is_as_written:
            self._killed.add(pid)
            place.process.kill()
        else:
            place.warn(
                f"the process of the container {name} exceeded its memory limit, so a kubelet would kill it. "
                "The limit applies only if the container runs as written."
            )


def _read_limits(pod: api.Pod, container: str) -> Limits:
    resources = find_container(pod, container).get("resources") or {}
    return limits_of(cast("api.ResourceRequirements", {**resources, POD: pod["spec"].get("resources") or {}}))
