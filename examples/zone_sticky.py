"""A scheduler plugin that prefers the nodes of one zone.

The base class is optional: it lets type checkers verify `score`. Run a cluster with it from the directory above:

    apiserver up --scheduler-plugin examples.zone_sticky:ZoneSticky=10

test_zone_sticky.py uses it in tests. docs/scheduler.md describes the other methods that a plugin can have.
"""

from __future__ import annotations

from apiserver.scheduler import MAX_NODE_SCORE, CycleState, NodeInfo, PodInfo, ScorePlugin


class ZoneSticky(ScorePlugin):
    """Gives the nodes of `zone` the highest score. The weight decides how much this counts, compared with other plugins."""

    name = "ZoneSticky"
    events = ("Node/Add", "Node/Update")

    def __init__(self, zone: str = "zone-a") -> None:
        self.zone = zone

    def score(self, state: CycleState, pod: PodInfo, node: NodeInfo) -> int:
        return MAX_NODE_SCORE if node.labels.get("topology.kubernetes.io/zone") == self.zone else 0
