"""Topology Aware Routing: zone hints for Services with the annotation `service.kubernetes.io/topology-mode: Auto`.

Each zone gets endpoints in proportion to its CPUs. Endpoints serve their own zone, unless another zone has too few.
Without enough endpoints for all zones there are no hints, and an Event gives the reason. The field
`trafficDistribution` is the annotation's successor, but the annotation takes precedence if a Service has both.

Upstream: k8s.io/endpointslice/topologycache.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Hashable

from apiserver.client import EventRecorder, Informer, WorkQueue, is_ready, key_of
from apiserver.controllers.service.slice_plan import endpoint_key
from apiserver.objects import api
from apiserver.objects.meta import milli_value

ANNOTATIONS = ("service.kubernetes.io/topology-aware-hints", "service.kubernetes.io/topology-mode")
"""The annotation's names. The deprecated one is first, because it takes precedence."""
ZONE = "topology.kubernetes.io/zone"
CONTROL_PLANE = {"node-role.kubernetes.io/control-plane", "node-role.kubernetes.io/master"}
MAX_OVERLOAD = 0.2
"""Upstream's overloadThreshold. If it cannot be met, the Service gets no hints."""
NODES_DELAY_S = 1.0
"""The batch period for node changes, in seconds.

Nodes often change together, and each change affects every Service with hints. Hints lag by this much.
"""


class NoHintsError(ValueError):
    """No hints can be assigned. The message is upstream's."""


def wants_zone_hints(service: api.Service) -> bool:
    annotations = service["metadata"].get("annotations") or {}
    mode = next((annotations[name] for name in ANNOTATIONS if name in annotations), "")
    return mode in ("Auto", "auto")


class ZoneHints:
    """Adds hints to the endpoints of Services, and queues these Services when nodes change."""

    def __init__(self, nodes: Informer[api.Node], queue: WorkQueue[str], recorder: EventRecorder) -> None:
        self._nodes = nodes
        self._queue = queue
        self._recorder = recorder
        self._hinted_families: dict[str, set[str]] = {}  # by the key of each Service with the annotation
        self._shares: dict[str, float] | None = None
        nodes.add_handler(on_add=self._node_changed, on_update=self._node_updated, on_delete=self._node_changed)

    def add(self, service: api.Service, slices: list[api.EndpointSlice], existing: list[api.EndpointSlice]) -> None:
        """Adds hints in place to `slices`, which have the endpoints of one IP family. `existing` has the earlier hints."""
        key, family = key_of(service), slices[0]["addressType"]
        if not wants_zone_hints(service):
            if self._hinted_families.pop(key, None):
                message = f"Topology Aware Hints has been disabled, addressType: {family}"
                self._recorder.event(service, "Warning", "TopologyAwareHintsDisabled", message)
            return
        if self._shares is None:
            self._shares = cpu_shares(self._nodes.list())
        ready = [endpoint for built in slices for endpoint in built["endpoints"] if endpoint["conditions"]["ready"]]
        hinted = self._hinted_families.setdefault(key, set())
        had_hints = family in hinted
        hinted.discard(family)
        try:
            chosen = choose_zones([endpoint.get("zone", "") for endpoint in ready], self._shares)
        except NoHintsError as error:
            message = f"{error}, addressType: {family}"
            self._recorder.event(service, "Warning", "TopologyAwareHintsDisabled", message)
            return
        for endpoint, zone in zip(ready, keep_hints(ready, chosen, existing), strict=True):
            endpoint["hints"] = {"forZones": [{"name": zone}]}
        hinted.add(family)
        if not had_hints:
            message = f"Topology Aware Hints has been enabled, addressType: {family}"
            self._recorder.event(service, "Normal", "TopologyAwareHintsEnabled", message)

    def forget(self, key: str) -> None:
        """Drops the state of a deleted Service."""
        self._hinted_families.pop(key, None)

    def _node_updated(self, old: api.Node, node: api.Node) -> None:
        if not self._hinted_families or _capacity(old) != _capacity(node):
            self._node_changed(node)

    def _node_changed(self, node: api.Node) -> None:
        self._shares = None
        for key in self._hinted_families:
            self._queue.add_after(key, NODES_DELAY_S, is_brief=True)


def _capacity(node: api.Node) -> tuple[str, int] | None:
    """Returns the node's zone and CPU in millicores, or None for unready and control plane nodes."""
    labels = node["metadata"].get("labels") or {}
    if not is_ready(node) or not CONTROL_PLANE.isdisjoint(labels):
        return None
    allocatable = (node.get("status") or {}).get("allocatable") or {}
    return labels.get(ZONE) or "", milli_value(allocatable.get("cpu", 0))


def cpu_shares(nodes: list[api.Node]) -> dict[str, float]:
    """Returns each zone's fraction of all CPUs, or {} if there is only one zone or a node reports no zone or CPU."""
    cpus: Counter[str] = Counter()
    for capacity in map(_capacity, nodes):
        if capacity is not None:
            zone, cpu = capacity
            if not zone or not cpu:
                return {}
            cpus[zone] += cpu
    return {zone: cpus[zone] / cpus.total() for zone in sorted(cpus)} if len(cpus) > 1 else {}


def choose_zones(zones: list[str], shares: dict[str, float]) -> list[str]:
    """Returns the zone that each endpoint should serve, given the endpoints' own `zones`. Raises NoHintsError."""
    excess = {zone: -target for zone, target in _endpoints_per_zone(len(zones), shares).items()}
    if "" in zones:
        raise NoHintsError("One or more endpoints do not have a zone specified")
    for zone in zones:
        if zone in excess:
            excess[zone] += 1
    givers: Counter[str] = Counter()
    receivers = []
    while True:
        giver, receiver = max(excess, key=excess.__getitem__), min(excess, key=excess.__getitem__)
        spare, missing = excess[giver], -excess[receiver]
        if min(spare, missing) < 0.5 or max(spare, missing) < 1.0:
            break
        excess[giver] -= 1
        excess[receiver] += 1
        givers[giver] += 1
        receivers.append(receiver)
    chosen = []
    for zone in zones:
        if givers[zone] > 0:
            givers[zone] -= 1
            chosen.append(receivers.pop(0))
        else:
            chosen.append(zone)
    return chosen


def keep_hints(endpoints: list[api.Endpoint], chosen: list[str], existing: list[api.EndpointSlice]) -> list[str]:
    """Swaps the `chosen` zones among the endpoints of each zone, so that most keep their hints in the `existing` slices.

    Otherwise one endpoint less would shift the hints of the others, and all slices would be written.
    """
    earlier: dict[Hashable, str] = {}
    for endpoint_slice in existing:
        for endpoint in endpoint_slice.get("endpoints") or ():
            for hint in (endpoint.get("hints") or {}).get("forZones") or ():
                earlier[endpoint_key(endpoint)] = hint["name"]

    # For each zone: how many of its endpoints are still needed to serve each zone.
    needed: dict[str, Counter[str]] = {}
    for endpoint, zone in zip(endpoints, chosen, strict=True):
        needed.setdefault(endpoint["zone"], Counter())[zone] += 1

    served: dict[int, str] = {}
    for index, endpoint in enumerate(endpoints):
        zone = earlier.get(endpoint_key(endpoint), "")
        if needed[endpoint["zone"]][zone] > 0:
            needed[endpoint["zone"]][zone] -= 1
            served[index] = zone
    left = {zone: counts.elements() for zone, counts in needed.items()}
    return [served.get(index) or next(left[endpoint["zone"]]) for index, endpoint in enumerate(endpoints)]


def _endpoints_per_zone(count: int, shares: dict[str, float]) -> dict[str, float]:
    """Returns each zone's share of `count` endpoints, such that no endpoint is overloaded by more than MAX_OVERLOAD."""
    if not shares:
        raise NoHintsError("Insufficient Node information: allocatable CPU or zone not specified on one or more nodes")
    sizes = f"({count} endpoints, {len(shares)} zones)"
    if len(shares) > count:
        raise NoHintsError(f"Insufficient number of endpoints {sizes}")
    minimum = {zone: math.ceil(share * count * (1 / (1 + MAX_OVERLOAD))) for zone, share in shares.items()}
    if sum(minimum.values()) > count:
        message = "Unable to allocate minimum required endpoints to each zone without exceeding overload threshold"
        raise NoHintsError(f"{message} {sizes}")
    return {zone: max(share * count, minimum[zone]) for zone, share in shares.items()}
