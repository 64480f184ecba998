"""What simulated containers use unless a rule says otherwise, and what they may use."""

from __future__ import annotations

from apiserver.nodes.simulated.annotations import CPU_USAGE, MEMORY_USAGE, annotation_of
from apiserver.objects import api
from apiserver.objects.meta import int_value, milli_value
from apiserver.protocols.pod_usage import ContainerUsage

MAX_USELESS_LIMIT_BYTES = 2 * 1024 * 1024
"""A runtime cannot start a process within this memory limit. runc 1.1 needed 2.7 MB: 2Mi failed, and 4Mi was enough."""
STARVED = (
    "failed to create containerd task: failed to create shim task: OCI runtime create failed: runc create failed: "
    "unable to start container process: container init was OOM-killed (memory limit too low?): unknown"
)
"""containerd's error for such a limit."""
IDLE_DIVISOR = 10
"""An idle container uses a tenth of its requests. That is below the usual targets of autoscalers, but not zero."""


def is_too_little_memory(resources: api.ResourceRequirements) -> bool:
    """Returns whether nothing can start within the memory limit, as with the typo `128m` for `128Mi`."""
    return 0 < _read_memory_limit(resources) <= MAX_USELESS_LIMIT_BYTES


def has_too_little_memory_for_sandbox(spec: api.PodSpec) -> bool:
    """Returns whether a pod's own limit is too low. Without pod-level resources, it has one only if all containers do."""
    if _read_memory_limit(spec.get("resources") or {}):
        return is_too_little_memory(spec["resources"])
    total_bytes = int_value((spec.get("overhead") or {}).get("memory", "0"))
    for container in (*spec["containers"], *(spec.get("initContainers") or ())):
        limit_bytes = _read_memory_limit(container.get("resources") or {})
        if not limit_bytes:
            return False
        total_bytes += limit_bytes
    return total_bytes <= MAX_USELESS_LIMIT_BYTES


def _read_memory_limit(resources: api.ResourceRequirements) -> int:
    """Returns the memory limit in bytes. For a runtime, 0 is no limit."""
    limit = (resources.get("limits") or {}).get("memory")
    return int_value(limit) if limit else 0


def list_measured(pod: api.Pod) -> list[api.Container]:
    """Returns the containers that run in a Running pod: the main ones and the sidecars."""
    init_containers = pod["spec"].get("initContainers") or ()
    sidecars = [container for container in init_containers if container.get("restartPolicy") == "Always"]
    return [*pod["spec"]["containers"], *sidecars]


def find_own_usage(pod: api.Pod, container: api.Container) -> ContainerUsage:
    """Returns the usage in the pod's annotations, or else that of an idle container: a tenth of its requests."""
    requests = (container.get("resources") or {}).get("requests") or {}
    try:
        if cpu := annotation_of(pod, CPU_USAGE):
            cpu_nanos = milli_value(cpu) * 1_000_000
        else:
            cpu_nanos = milli_value(requests.get("cpu", "0")) * 1_000_000 // IDLE_DIVISOR
        if memory := annotation_of(pod, MEMORY_USAGE):
            memory_bytes = int_value(memory)
        else:
            memory_bytes = int_value(requests.get("memory", "0")) // IDLE_DIVISOR
    except ValueError:
        return ContainerUsage(0, 0)  # the annotation is not a quantity
    return ContainerUsage(cpu_nanos, memory_bytes)


def find_memory_limit(pod: api.Pod, container: api.Container) -> int | None:
    """Returns the memory limit of a container in bytes, or else that of its pod. None means that there is no limit."""
    for owner in (container, pod["spec"]):
        if limit := _read_memory_limit(owner.get("resources") or {}):
            return limit
    return None


class SharedLoad:
    """A total of memory that is split evenly among `shares` containers. It remembers the limits that it was compared with."""

    def __init__(self, total_bytes: int, shares: int) -> None:
        self._total_bytes = total_bytes
        self._share_bytes = total_bytes // shares
        self._limits_bytes: set[int] = set()

    def exceeds(self, limit_bytes: int) -> bool:
        """Returns whether one share exceeds a limit."""
        self._limits_bytes.add(limit_bytes)
        return self._share_bytes > limit_bytes

    def split_anew(self, shares: int) -> bool:
        """Changes the number of shares. Returns whether that changes an earlier result of `exceeds`."""
        before_bytes, self._share_bytes = self._share_bytes, self._total_bytes // shares
        return any((before_bytes > limit) != (self._share_bytes > limit) for limit in self._limits_bytes)
