"""ClusterRole aggregation: fills in the rules of roles with an aggregationRule, such as `admin`, `edit` and `view`.

Such a ClusterRole gets the rules of every role that one of its selectors matches, in the order of the roles' names and without
duplicates. They are written by server-side apply, which leaves labels and annotations to their owners.

Upstream: pkg/controller/clusterroleaggregation.
"""

from __future__ import annotations

from apiserver.controllers.controller import ControllerContext, ObjectController
from apiserver.controllers.initial_objects import aggregate_role
from apiserver.objects import api


class ClusterRoleAggregationController(ObjectController[api.ClusterRole]):
    """Reconciles all ClusterRoles with an aggregationRule whenever any ClusterRole changes."""

    resource = api.CLUSTER_ROLES
    workers = 1

    def __init__(self, context: ControllerContext) -> None:
        super().__init__(context)
        self._objects.add_handler(on_delete=self._changed)

    def _changed(self, role: api.ClusterRole) -> None:
        for other in (role, *self._objects.list()):
            if other.get("aggregationRule"):
                self.enqueue(other)

    async def reconcile_object(self, key: str, role: api.ClusterRole) -> None:
        await aggregate_role(self._client, role, self._objects.list())
