"""Rate-limits node evictions per zone, in case of a network partition.

    no node of the cluster is ready                                  no evictions
    more than two nodes of the zone, and at least 55 %, are unready  none; one node per 100 s in zones of over 50 nodes
    otherwise, even if no node of the zone is ready                  one node per 10 s

Upstream: pkg/controller/nodelifecycle (ComputeZoneState, handleDisruption).
"""

from __future__ import annotations

from dataclasses import dataclass, field

from apiserver.objects import api
from apiserver.objects.semantics.nodes import topology_labels

NORMAL_INTERVAL_S, SECONDARY_INTERVAL_S = 10.0, 100.0
"""The inverses of kube-controller-manager's --node-eviction-rate and --secondary-node-eviction-rate."""
LARGE_ZONE_NODES = 50
"""Upstream's --large-cluster-size-threshold. In an unhealthy zone up to this size, evictions stop."""
UNHEALTHY_ZONE_THRESHOLD = 0.55
"""Upstream's --unhealthy-zone-threshold: the share of unready nodes from which evictions slow down or stop."""

Zone = tuple[tuple[str, str], ...]


def zone_of(node: api.Node) -> Zone:
    """Returns the node's zone and region labels. Nodes without them form a zone of their own."""
    return tuple(topology_labels(node["metadata"].get("labels") or {}).items())


@dataclass(slots=True)
class _Zone:
    """The nodes of a zone."""

    ready: dict[str, bool] = field(default_factory=dict)
    count_ready: int = 0
    evicted_s: float = float("-inf")
    """The time at which the last eviction in the zone started."""
    evicted_node: str = ""
    """The node of that eviction, while it is unready. If its taint cannot be written, the retry is not rate-limited."""

    def interval_s(self) -> float | None:
        """Returns the seconds between two node evictions, or None if evictions are stopped."""
        total, unready = len(self.ready), len(self.ready) - self.count_ready
        if not self.count_ready or unready <= 2 or unready / total < UNHEALTHY_ZONE_THRESHOLD:
            return NORMAL_INTERVAL_S
        return SECONDARY_INTERVAL_S if total > LARGE_ZONE_NODES else None


class Zones:
    """Tracks node readiness by zone. `update` and `remove` return the nodes whose rate limit has changed."""

    def __init__(self) -> None:
        self._zones: dict[Zone, _Zone] = {}
        self._zone_of: dict[str, Zone] = {}
        self._count_ready = 0

    def update(self, name: str, zone: Zone, *, is_ready: bool) -> list[str]:
        known = self._zones.get(zone)
        if known is not None and known.ready.get(name) == is_ready:
            return []
        affected = self.remove(name)
        nodes, was_disrupted = self._zones.setdefault(zone, _Zone()), self.is_fully_disrupted
        before = nodes.interval_s()
        self._zone_of[name] = zone
        nodes.ready[name] = is_ready
        if is_ready:
            nodes.count_ready += 1
            self._count_ready += 1
        return affected + self._affected_nodes(nodes, before, was_disrupted)

    def remove(self, name: str) -> list[str]:
        zone = self._zone_of.pop(name, None)
        if zone is None:
            return []
        nodes, was_disrupted = self._zones[zone], self.is_fully_disrupted
        before = nodes.interval_s()
        is_ready = nodes.ready.pop(name)
        if nodes.evicted_node == name:
            nodes.evicted_node = ""
        if is_ready:
            nodes.count_ready -= 1
            self._count_ready -= 1
        if not nodes.ready:
            del self._zones[zone]
        return self._affected_nodes(nodes, before, was_disrupted)

    @property
    def is_fully_disrupted(self) -> bool:
        """Whether no node of the cluster is ready (full disruption). Then no pod is evicted."""
        return not self._count_ready

    def _affected_nodes(self, nodes: _Zone, interval_s: float | None, was_disrupted: bool) -> list[str]:
        if self.is_fully_disrupted != was_disrupted:
            return list(self._zone_of)
        return (
            [] if nodes.interval_s() == interval_s else [name for name, is_ready in nodes.ready.items() if not is_ready]
        )

    def evict(self, name: str, now_s: float) -> float | None:
        """Tries to start the eviction of a node. Returns 0 on success, which uses up the zone's rate limit.

        Otherwise returns the seconds to wait, or None if evictions are stopped.
        """
        nodes = self._zones[self._zone_of[name]]
        interval_s = nodes.interval_s()
        if self.is_fully_disrupted or interval_s is None:
            return None
        remaining_s = nodes.evicted_s + interval_s - now_s
        if remaining_s > 0 and name != nodes.evicted_node:
            return remaining_s
        nodes.evicted_s, nodes.evicted_node = now_s, name
        return 0.0
