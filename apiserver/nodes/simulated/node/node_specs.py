"""The configuration of a simulated node, the Node that it registers, and the time of its first lease renewal.

A fake cluster uses this module to register nodes whose fleet is still dormant, so it imports no part of the simulation.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from random import Random
from typing import cast

from apiserver.nodes.registration import RENEW_INTERVAL_S
from apiserver.nodes.simulated.devices.devices import NodeDevices
from apiserver.nodes.simulated.node.addresses import node_address, pod_network
from apiserver.nodes.simulated.node.node_objects import build_node, build_status
from apiserver.objects import api
from apiserver.protocols.kubelet_socket import socket_annotations

GROUP_INTERVAL_S = 1.0
"""Renewals are rounded to this interval.

A larger one makes fewer, larger groups, but must stay well below the 10 s between renewals.
"""


@dataclass(frozen=True)
class NodeSpec:
    """The configuration of a node, independent of its API objects. SimulatedNode describes the fields."""

    name: str
    index: int
    labels: Mapping[str, str]
    capacity: Mapping[str, str]
    devices: NodeDevices
    pressure: tuple[str, ...] = ()
    reboots: int = 0
    lost_sandboxes: frozenset[str] = frozenset()
    taints: tuple[api.Taint, ...] = ()


def parse_taint(taint: Mapping[str, str]) -> api.Taint:
    """Returns a copy of a taint. Raises ValueError for an unknown field, which the API server would drop."""
    fields = ("key", "value", "effect", "timeAdded")
    for field in taint:
        if field not in fields:
            raise ValueError(f"taint {dict(taint)!r}: unknown field {field!r}; a taint has: {', '.join(fields)}")
    return cast("api.Taint", dict(taint))


def build_registered_node(spec: NodeSpec, capacity: Mapping[str, str], socket: str, now_s: float) -> api.Node:
    """Builds the Node with its status. `capacity` is that of all nodes, and `socket` the path of the kubelet API."""
    built = build_node(spec.name, spec.index, {**spec.devices.labels, **spec.labels}, pod_network(spec.index))
    built["metadata"]["annotations"] |= socket_annotations(socket)
    if spec.taints:
        built["spec"]["taints"] = [taint.copy() for taint in spec.taints]
    capacity = {**capacity, **spec.devices.capacity, **spec.capacity}
    status = build_status(spec.name, spec.index, capacity, node_address(spec.index), now_s, spec.reboots)
    return {**built, "status": status}


def draw_renewal_delay_s(random: Random) -> float:
    """Returns the delay of a node's first renewal. It is random, so that the nodes do not all renew together."""
    return RENEW_INTERVAL_S * random.random()


def idle_after_start_s(count: int, seed: int) -> float:
    """Returns the seconds after their registration in which none of a fleet's `count` nodes renews its lease."""
    random = Random(seed)
    return min(draw_renewal_delay_s(random) for _ in range(count)) - GROUP_INTERVAL_S / 2
