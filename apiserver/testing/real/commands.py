"""The kubectl-like commands for a test on a shared real cluster."""

from __future__ import annotations

import asyncio
import builtins
import copy
from collections.abc import Callable, Sequence

from apiserver.client import Client, Discovery, Object, ServedResource
from apiserver.testing.objects import ObjectCommands
from apiserver.testing.real.transport import NAMESPACES, Scope
from apiserver.testing.webhooks import CRD, KINDS, list_webhooks

DISCOVERY_ATTEMPTS = 10
"""How often discovery is read before a resource counts as unknown. It lists a new CRD a moment after it is established."""
DISCOVERY_DELAY_S = 0.1
"""The delay between attempts. All together take about a second, which a misspelt name costs before its error."""


class ScopedCommands(ObjectCommands):
    """Commands that limit "all namespaces" to the test's own, so that it sees only its own objects, as on the fake cluster."""

    def __init__(self, client: Client, scope: Scope) -> None:
        super().__init__(client, manager="test")
        self._scope = scope

    async def _find(self, find: Callable[[Discovery], ServedResource | None]) -> ServedResource | None:
        for _ in range(DISCOVERY_ATTEMPTS - 1):
            if resource := await super()._find(find):
                return resource
            await asyncio.sleep(DISCOVERY_DELAY_S)
        return await super()._find(find)

    def _all_namespaces(self) -> Sequence[str | None]:
        return sorted(self._scope.list_namespaces())

    async def _write(self, obj: Object, namespace: str, *, may_update: bool) -> Object:
        """Isolates a test's webhooks from other users: a failing webhook would block their requests."""
        if obj["kind"] in KINDS and list_webhooks(obj):
            if may_update:
                await self._check_replaceable(obj)
            if obj["kind"] != CRD:
                obj = await self._exclude_other_namespaces(obj)
        return await super()._write(obj, namespace, may_update=may_update)

    async def _check_replaceable(self, obj: Object) -> None:
        """Skips the test if an object with this name exists, unless the tests have created it."""
        if name := (obj.get("metadata") or {}).get("name"):
            reference = f"{(await self._resource_of(obj)).name.plural}/{name}"
            existing = await self.get(reference)
            if existing and existing["metadata"]["uid"] not in self._scope.inventory:
                self._scope.skip(f"would overwrite the webhooks of {reference}, which the real cluster already has")

    async def _exclude_other_namespaces(self, configuration: Object) -> Object:
        """Returns a copy of a webhook configuration that ignores the namespaces that the tests have not created."""
        namespaces = [namespace["metadata"] for namespace in (await self._client.list_all(NAMESPACES))[0]]
        others = [metadata["name"] for metadata in namespaces if metadata["uid"] not in self._scope.inventory]
        exclusion = {"key": "kubernetes.io/metadata.name", "operator": "NotIn", "values": others}
        configuration = copy.deepcopy(configuration)
        for webhook in list_webhooks(configuration):
            selector = webhook.get("namespaceSelector") or {}
            expressions = selector.get("matchExpressions") or ()
            webhook["namespaceSelector"] = {**selector, "matchExpressions": [*expressions, exclusion]}
        return configuration

    async def apply_outside_default(self, objects: Sequence[Object]) -> builtins.list[Object]:
        """Applies the objects that are cluster-scoped or in a namespace other than "default". Returns the others."""
        others = []
        for obj in objects:
            namespace = (obj.get("metadata") or {}).get("namespace") or "default"
            if namespace == "default" and (await self._resource_of(obj)).namespaced:
                others.append(obj)
            else:
                await self.apply(obj)
        return others
