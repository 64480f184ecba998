"""Scores a utilization by the line through the points of a `shape`, for NodeResourcesFit and VolumeBinding.

Upstream: BuildBrokenLinearFunction in pkg/scheduler/framework/plugins/helper.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import pairwise

from apiserver.scheduler.config import decoded
from apiserver.scheduler.framework import MAX_NODE_SCORE

MAX_SHAPE_SCORE = 10
"""The highest score of a point in a shape (upstream: MaxCustomPriorityScore)."""


def build_shape_scorer(shape: list[decoded.ShapePoint]) -> Callable[[int, int], int]:
    """Returns a function from (requested, capacity) to a score from 0 to 100. A capacity of 0 counts as full."""
    points = [
        (point.get("utilization", 0), point.get("score", 0) * (MAX_NODE_SCORE // MAX_SHAPE_SCORE)) for point in shape
    ]

    def score(requested: int, capacity: int) -> int:
        used = min(requested * 100 // capacity, 100) if capacity else 100
        if used <= points[0][0]:
            return points[0][1]
        for (low, low_score), (high, high_score) in pairwise(points):
            if used <= high:
                return low_score + int((high_score - low_score) * (used - low) / (high - low))
        return points[-1][1]

    return score
