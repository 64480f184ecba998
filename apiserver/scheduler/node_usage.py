"""NodeUsage: the CPU and memory of a node, prepared for the passes of the resource plugins over thousands of nodes."""

from __future__ import annotations

from math import sqrt

from apiserver.objects.placement import Resources

MAX_EXACT_AMOUNT = 2**53 // 100
"""The largest capacity whose percentages floats give exactly, because they hold integers up to 2**53. It is 90 TB of memory."""


def balance(shares: list[float]) -> int:
    """Returns 100 if all resources have the same utilization, from 0 to 1, and 50 for a full and an idle resource."""
    if len(shares) == 2:  # the standard deviation of two numbers is half their difference
        deviation = abs(shares[0] - shares[1]) / 2
    elif len(shares) > 2:
        mean = sum(shares) / len(shares)
        deviation = sqrt(sum([(share - mean) ** 2 for share in shares]) / len(shares))
    else:
        deviation = 0.0
    return int((1 - deviation) * 100)


class NodeUsage:
    """The parts of the filter and of the scores that do not depend on the pod. It never changes.

    The amounts are whole numbers in millicores and bytes. They are stored as floats, with which Python computes much faster
    than with large integers. The passes leave a node without free resources to the general code of their plugin. So a node
    that lacks a resource, is larger than MAX_EXACT_AMOUNT, or allows no further pod appears to be full here.

    Attributes:
        cpu, memory: The allocatable amounts.
        requested_cpu, requested_memory: The sums of the pods' requests.
        free_cpu, free_memory: The allocatable amounts minus the requests.
        unscored_cpu_100, unscored_memory_100: The allocatable amounts minus the requests for scoring, times 100.
        balance: The `balance` of CPU and memory.
    """

    __slots__ = (
        "cpu", "memory", "requested_cpu", "requested_memory", "free_cpu", "free_memory", "unscored_cpu_100",
        "unscored_memory_100", "balance",
    )  # fmt: skip

    def __init__(self, allocatable: Resources, requested: Resources, scored: Resources, pod_count: int) -> None:
        cpu, memory = allocatable.get("cpu", 0), allocatable.get("memory", 0)
        is_exact = 0 < cpu <= MAX_EXACT_AMOUNT and 0 < memory <= MAX_EXACT_AMOUNT
        if not is_exact or pod_count >= allocatable.get("pods", 0):
            cpu = memory = 0
        self.cpu = float(cpu)
        self.memory = float(memory)
        self.requested_cpu = float(requested.get("cpu", 0))
        self.requested_memory = float(requested.get("memory", 0))
        self.free_cpu = self.cpu - self.requested_cpu
        self.free_memory = self.memory - self.requested_memory
        self.unscored_cpu_100 = (self.cpu - scored.get("cpu", 0)) * 100
        self.unscored_memory_100 = (self.memory - scored.get("memory", 0)) * 100
        self.balance = balance([self.requested_cpu / cpu, self.requested_memory / memory]) if cpu else 0
