"""The kubectl-like commands for a test on a shared real cluster."""

from __future__ import annotations

import builtins
from collections.abc import Sequence

from apiserver.client import Client, Object
from apiserver.testing.commands.objects import ObjectCommands
from apiserver.testing.commands.served_resources import ServedResources
from apiserver.testing.manifests.crd_batches import is_crd, split_into_batches
from apiserver.testing.real.run import Scope

DISCOVERY_ATTEMPTS = 10
"""How often discovery is read before a resource counts as unknown.

A real API server adds a new CRD to its discovery documents a moment after the CRD is established. All attempts together
take about a second, so the error for a misspelled resource comes that much later.
"""


class ScopedCommands(ObjectCommands):
    """Commands for which "all namespaces" means the namespaces that the test has created.

    So a test sees only its own objects, as it does on the fake cluster.
    """

    def __init__(self, client: Client, scope: Scope) -> None:
        super().__init__(client, manager="test")
        self._scope = scope
        self._seen = scope.seen
        self._default_namespace = scope.namespace
        self._resources = ServedResources(client, DISCOVERY_ATTEMPTS)

    def _all_namespaces(self) -> Sequence[str | None]:
        return sorted(self._scope.list_namespaces())

    async def apply_outside_default(self, objects: Sequence[Object]) -> builtins.list[Object]:
        """Applies the objects that are cluster-scoped or in a namespace other than "default". Returns the others."""
        others = []
        for batch in split_into_batches(objects):
            if is_crd(batch[0]):
                await self.apply(batch)
                continue
            [obj] = batch
            metadata = obj.get("metadata") or {}
            namespace = metadata.get("namespace") or "default"
            if namespace == "default" and (await self._resources.resolve_kind(obj)).namespaced:
                others.append(obj)
            else:
                await self.apply(obj)
        return others
