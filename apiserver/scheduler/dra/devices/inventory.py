"""The device inventory: ResourceSlices, DeviceClasses and DeviceTaintRules, and the pools accessible from each node.

Upstream: k8s.io/dynamic-resource-allocation/resourceslice/tracker, and GatherPools in the package structured.
"""

from __future__ import annotations

from typing import NamedTuple

from apiserver.objects import api
from apiserver.objects.meta import ResultCache
from apiserver.scheduler.dra.devices.criteria import Alternative, Criteria
from apiserver.scheduler.dra.devices.pools import NodeLike, Pool, PoolId, Slice, build_pool

MAX_NODES = 20_000
"""The number of nodes whose pools are cached. The cache is cleared when it is full, as some nodes may be gone.

It is four times the 5,000 nodes that Kubernetes supports, so that existing nodes do not fill it.
"""


class NodePools(NamedTuple):
    """The pools accessible from a node with these labels, in the order in which their devices are tried."""

    labels: dict[str, str]
    pools: list[Pool]


class DeviceInventory:
    """An index of ResourceSlices, DeviceClasses and DeviceTaintRules, updated incrementally from informer events.

    The `set_…` methods add an object or replace the one with the same name.
    """

    def __init__(self) -> None:
        self._slices: dict[str, Slice] = {}
        # Three indexes: the slices by pool, the slices by node, and the slices that are not local to one node. The
        # inner keys are slice names.
        self._of_pool: dict[PoolId, dict[str, Slice]] = {}
        self._of_node: dict[str, dict[str, Slice]] = {}
        self._shared: dict[str, Slice] = {}
        # The cached pools: `_by_node` by node name, and `_built` by pool ID and the slices that a node reaches.
        self._by_node: dict[str, NodePools] = {}
        self._built: dict[PoolId, dict[tuple[Slice, ...], Pool | None]] = {}
        self._classes: dict[str, api.DeviceClass] = {}
        self._rules: dict[str, api.DeviceTaintRule] = {}
        self._criteria: ResultCache[Criteria] = ResultCache()

    # ---- ResourceSlices ----

    def set_slice(self, slice: api.ResourceSlice) -> None:
        name = slice["metadata"]["name"]
        old = self._slices.get(name)
        if old is not None and old.spec == slice["spec"]:
            return
        self.remove_slice(name)
        new = self._slices[name] = Slice(slice, self._rules.values())
        self._of_pool.setdefault(new.pool, {})[name] = new
        self._index_for(new)[name] = new
        self._invalidate(new.pool)

    def remove_slice(self, name: str) -> None:
        old = self._slices.pop(name, None)
        if old is None:
            return
        self._invalidate(old.pool)
        del self._of_pool[old.pool][name]
        del self._index_for(old)[name]
        if not self._of_pool[old.pool]:
            del self._of_pool[old.pool]
        if old.node_name and not self._of_node[old.node_name]:
            del self._of_node[old.node_name]

    def _index_for(self, slice: Slice) -> dict[str, Slice]:
        return self._of_node.setdefault(slice.node_name, {}) if slice.node_name else self._shared

    def nodes_of(self, pool: PoolId) -> list[str] | None:
        """Returns the names of the nodes that may reach a pool, or None for all. The pool never affects other nodes."""
        names = dict.fromkeys(resource_slice.node_name for resource_slice in self._of_pool.get(pool, {}).values())
        return None if "" in names else list(names)

    def _invalidate(self, pool: PoolId) -> None:
        """Invalidates the cached pools of the nodes that reach this pool."""
        self._built.pop(pool, None)
        names = self.nodes_of(pool)
        if names is None:
            self._by_node.clear()
        for name in names or ():
            self._by_node.pop(name, None)

    def pools_for(self, node: NodeLike) -> list[Pool]:
        """Returns the pools accessible from the node, in the order in which their devices are tried."""
        cached = self._by_node.get(node.name)
        if cached is None or (cached.labels is not node.labels and cached.labels != node.labels):
            if len(self._by_node) >= MAX_NODES:
                self._by_node.clear()
            cached = self._by_node[node.name] = NodePools(node.labels, self._find_pools(node))
        return cached.pools

    def _find_pools(self, node: NodeLike) -> list[Pool]:
        reachable: dict[PoolId, list[Slice]] = {}
        for _, resource_slice in sorted({**self._of_node.get(node.name, {}), **self._shared}.items()):
            if resource_slice.is_for(node):
                reachable.setdefault(resource_slice.pool, []).append(resource_slice)
        pools = [self._build(id, tuple(slices), node) for id, slices in sorted(reachable.items())]
        return sorted((pool for pool in pools if pool is not None), key=lambda pool: pool.has_conditions)

    def _build(self, id: PoolId, reachable: tuple[Slice, ...], node: NodeLike) -> Pool | None:
        """Builds a pool. Nodes that reach the same slices share the result, unless each device selects its nodes."""
        all_slices = list(self._of_pool[id].values())
        if any(resource_slice.spec.get("perDeviceNodeSelection") for resource_slice in reachable):
            return build_pool(reachable, all_slices, node)
        built = self._built.setdefault(id, {})
        if reachable not in built:
            built[reachable] = build_pool(reachable, all_slices, node)
        return built[reachable]

    # ---- DeviceClasses and DeviceTaintRules ----

    def set_class(self, device_class: api.DeviceClass) -> None:
        name = device_class["metadata"]["name"]
        old = self._classes.get(name)
        if old is None or old["spec"] != device_class["spec"]:
            self._classes[name] = device_class
            self._criteria = ResultCache()

    def remove_class(self, name: str) -> None:
        if self._classes.pop(name, None) is not None:
            self._criteria = ResultCache()

    def find_criteria(self, request: Alternative) -> Criteria | None:
        """Returns the interned criteria of a request's `exactly` or a subrequest, or None if its class does not exist."""
        device_class = self._classes.get(request["deviceClassName"])
        if device_class is None:
            return None
        fields = [request.get("selectors"), request.get("tolerations"), request.get("capacity")]
        key = self._criteria.key_of(request["deviceClassName"], fields)
        return self._criteria.find(key) or self._criteria.put(key, Criteria(device_class, request))

    def set_rule(self, rule: api.DeviceTaintRule) -> None:
        """Adds or replaces a DeviceTaintRule."""
        old = self._rules.get(rule["metadata"]["name"])
        self._rules[rule["metadata"]["name"]] = rule
        if old is None or old["spec"] != rule["spec"]:
            self._apply_rules()

    def remove_rule(self, name: str) -> None:
        if self._rules.pop(name, None) is not None:
            self._apply_rules()

    def _apply_rules(self) -> None:
        for resource_slice in self._slices.values():
            if resource_slice.set_rules(self._rules.values()):
                self._invalidate(resource_slice.pool)
