"""The node IPAM controller: allocates `spec.podCIDR` to nodes, which the CNI plugins of external nodes need.

Simulated nodes register with a pod CIDR from the low end of the same range, so this controller allocates from the high end.
The sizes are the defaults of kube-controller-manager --allocate-node-cidrs.

Upstream: pkg/controller/nodeipam.
"""

from __future__ import annotations

from ipaddress import IPv4Network

from apiserver.client import is_deleting
from apiserver.controllers.controller import Controller, ControllerContext
from apiserver.errors import ignoring
from apiserver.objects import api

RANGE, NODE_BITS = IPv4Network("10.128.0.0/9"), 24


class NodeIpamController(Controller):
    """Allocates pod CIDRs. Queue keys are node names."""

    workers = 1

    def __init__(self, context: ControllerContext) -> None:
        super().__init__(context)
        self._nodes = context.informers.informer(api.NODES)
        self._nodes.add_handler(on_add=self._added)
        self._allocated: dict[str, str] = {}  # pod CIDRs by node name; the informer may not show them yet
        self._recorder = context.recorder("cidrAllocator")

    def _added(self, node: api.Node) -> None:
        if not node["spec"].get("podCIDR"):
            self.enqueue(node)

    async def reconcile(self, key: str) -> None:
        node = self._nodes.store.find(key)
        if node is None or is_deleting(node) or node["spec"].get("podCIDR"):
            return
        nodes = self._nodes.store.objects()
        known = {node["metadata"]["name"] for node in nodes}
        self._allocated = {name: network for name, network in self._allocated.items() if name in known}
        taken = {network for node in nodes for network in node["spec"].get("podCIDRs") or ()}
        network = self._allocated.get(key, "")
        # A retry keeps its network. The failed patch may have been applied, so no other node may get that network.
        if not network or network in taken:
            network = _find_free_network(taken | set(self._allocated.values()))
        if not network:
            self._recorder.event(node, "Normal", "CIDRNotAvailable", f"Node {key} status is now: CIDRNotAvailable")
            return
        self._allocated[key] = network
        with ignoring("NotFound"):
            await self._client.patch(api.NODES, key, {"spec": {"podCIDR": network, "podCIDRs": [network]}})


def _find_free_network(taken: set[str]) -> str:
    """Returns the highest pod CIDR that is not taken, or "" if there is none."""
    count = 2 ** (NODE_BITS - RANGE.prefixlen)
    first, size = int(RANGE.network_address), 2 ** (32 - NODE_BITS)
    networks = (str(IPv4Network((first + index * size, NODE_BITS))) for index in reversed(range(count)))
    return next((network for network in networks if network not in taken), "")
