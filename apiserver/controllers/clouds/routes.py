"""The route controller: maintains a cloud route to each node's pod CIDR, in clouds that need routes.

Upstream: k8s.io/cloud-provider, controllers/route.
"""

from __future__ import annotations

from enum import Enum, auto

from apiserver.client import find_condition
from apiserver.controllers import Controller, ControllerContext
from apiserver.controllers.clouds.interface import Cloud, CloudRoute
from apiserver.errors import ignoring
from apiserver.objects import api
from apiserver.objects.meta import format_time

CHECK_S = 10.0
"""cloud-controller-manager's --route-reconciliation-period. A lost route is restored within it."""


class Task(Enum):
    """The only queue key."""

    SYNC_ALL = auto()


class RouteController(Controller[Task]):
    """Syncs all routes every CHECK_S, and when a node is added or deleted."""

    workers = 1

    def __init__(self, context: ControllerContext, cloud: Cloud) -> None:
        super().__init__(context)
        self.cloud = cloud
        self._nodes = context.informers.informer(api.NODES)
        self._nodes.add_handler(on_add=self._enqueue_sync, on_delete=self._enqueue_sync)
        self.queue.add(Task.SYNC_ALL)

    def _enqueue_sync(self, node: api.Node) -> None:
        self.queue.add(Task.SYNC_ALL)

    async def reconcile(self, key: str | Task) -> None:
        self.queue.add_after(Task.SYNC_ALL, CHECK_S, is_routine=True)
        nodes = self._nodes.list()
        wanted = {
            CloudRoute(node["metadata"]["name"], pods) for node in nodes for pods in node["spec"].get("podCIDRs") or ()
        }
        existing = set(await self.cloud.list_routes())
        for route in sorted(existing - wanted):
            await self.cloud.delete_route(route)
        for route in sorted(wanted - existing):
            await self.cloud.create_route(route)
        for name in sorted({route.node for route in wanted}):
            await self._mark_available(name)

    async def _mark_available(self, name: str) -> None:
        """Sets the condition NetworkUnavailable to False, so that pods can be scheduled on the node."""
        node = self._nodes.get(name)
        if node is None or (find_condition(node, "NetworkUnavailable") or {}).get("status") == "False":
            return
        condition: api.NodeCondition = {
            "type": "NetworkUnavailable",
            "status": "False",
            "reason": "RouteCreated",
            "message": "RouteController created a route",
            "lastTransitionTime": format_time(self._clock.now_s()),
        }
        with ignoring("NotFound"):
            await self._client.patch_status(api.NODES, name, {"status": {"conditions": [condition]}})
