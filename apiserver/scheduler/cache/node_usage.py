"""NodeUsage: the CPU and memory of a node, prepared for a pass over thousands of nodes (resource_pass.py)."""

from __future__ import annotations

from math import sqrt

from apiserver.scheduler.cache.node_info import NodeInfo

MAX_EXACT_AMOUNT = 2**53 // 100
"""The largest capacity whose percentages floats give exactly, because they hold integers up to 2**53. It is 90 TB of memory."""

NodeUsage = tuple[float, float, float, float, float, float, float, float, int]
"""Four pairs of CPU in millicores and memory in bytes, and one score:

    room        what a pod may request at most, both for the filter and for scoring
    capacity    the allocatable amount
    requested   the sum of the requests of the node's pods
    left_100    the capacity minus the requests for scoring, times 100
    balance     the `balance` of the node without a further pod

It is a plain tuple, because unpacking one is faster than reading nine attributes. The amounts are whole numbers, but
Python computes much faster with floats than with large integers.
"""
WITHOUT_ROOM: NodeUsage = (-1.0, -1.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0)
"""Leaves a node to the plugins' own code: it lacks a resource, is larger than MAX_EXACT_AMOUNT, or allows no further pod."""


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


def usage_of(node: NodeInfo) -> NodeUsage:
    """Returns the parts of the filter and of the scores that do not depend on the pod."""
    cpu = node.allocatable.get("cpu", 0)
    memory = node.allocatable.get("memory", 0)
    is_exact = 0 < cpu <= MAX_EXACT_AMOUNT and 0 < memory <= MAX_EXACT_AMOUNT
    if not is_exact or len(node.pods) >= node.allocatable.get("pods", 0):
        return WITHOUT_ROOM

    requested_cpu = node.requested.get("cpu", 0)
    requested_memory = node.requested.get("memory", 0)
    scored_cpu = node.scored.get("cpu", 0)
    scored_memory = node.scored.get("memory", 0)
    return (
        float(cpu - max(requested_cpu, scored_cpu)),
        float(memory - max(requested_memory, scored_memory)),
        float(cpu),
        float(memory),
        float(requested_cpu),
        float(requested_memory),
        (cpu - scored_cpu) * 100.0,
        (memory - scored_memory) * 100.0,
        balance([requested_cpu / cpu, requested_memory / memory]),
    )
