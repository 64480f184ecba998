"""ClusterRole aggregation: fills in the rules of roles with an aggregationRule, such as `admin`, `edit` and `view`.

Such a ClusterRole gets the rules of every role that one of its selectors matches, in the order of the roles' names and without
duplicates. They are written by server-side apply, which leaves labels and annotations to their owners.

Upstream: pkg/controller/clusterroleaggregation.
"""

from __future__ import annotations

from typing import Any

from apiserver.client import Object, is_deleting
from apiserver.controllers.controller import ControllerContext, ObjectController
from apiserver.errors import ignoring
from apiserver.objects.meta import label_selector_of

CLUSTER_ROLES = "rbac.authorization.k8s.io/v1/clusterroles"
MANAGER = "clusterrole-aggregation-controller"


class ClusterRoleAggregationController(ObjectController):
    """Reconciles all ClusterRoles with an aggregationRule whenever any ClusterRole changes."""

    resource = CLUSTER_ROLES
    workers = 1

    def __init__(self, context: ControllerContext) -> None:
        super().__init__(context)
        self._objects.add_handler(on_delete=self._changed)

    def _changed(self, role: Object) -> None:
        for other in (role, *self._objects.list()):
            if other.get("aggregationRule"):
                self.enqueue(other)

    async def reconcile_object(self, key: str, role: Object) -> None:
        if not role.get("aggregationRule") or is_deleting(role):
            return
        rules = aggregate_rules(role, self._objects.list())
        if rules == (role.get("rules") or []):
            return
        wanted = {
            "apiVersion": "rbac.authorization.k8s.io/v1",
            "kind": "ClusterRole",
            "metadata": {"name": key},
            "rules": rules,
        }
        with ignoring("NotFound"):
            await self._client.apply(CLUSTER_ROLES, wanted, field_manager=MANAGER, force=True)


def aggregate_rules(role: Object, roles: list[Object]) -> list[Any]:
    """Returns the aggregated rules of the role. An empty selector matches every role."""
    others = [other for other in roles if other["metadata"]["name"] != role["metadata"]["name"]]
    others.sort(key=lambda other: str(other["metadata"]["name"]))
    rules: list[Any] = []
    for selector in map(label_selector_of, role["aggregationRule"].get("clusterRoleSelectors") or ()):
        for other in others:
            if selector.matches(other["metadata"].get("labels")):
                rules += [rule for rule in other.get("rules") or () if rule not in rules]
    return rules
