"""Runs single admission plugins in a small cluster."""

from __future__ import annotations

from typing import Any

import pytest

from apiserver.errors import StatusError
from apiserver.server.admission import CREATE, PLUGINS, Attributes, Chain, Plugin
from apiserver.server.admission.options import WriteOptions
from tests.apiserver.objects.kinds.cases import find
from tests.helpers import builders

Object = dict[str, Any]
BY_NAME = {plugin.name: plugin for plugin in PLUGINS}


class Cluster:
    """The objects that plugins can look up: Cluster(nodes=[…], storageclasses__storage__k8s__io=[…])."""

    def __init__(self, **objects: list[Object]) -> None:
        self.objects = {resource_name.replace("__", "."): found for resource_name, found in objects.items()}

    async def find_cached(self, resource_name: str, namespace: str, name: str) -> Object | None:
        for obj in self.objects.get(resource_name, ()):
            if obj["metadata"]["name"] == name and obj["metadata"].get("namespace", "") == namespace:
                return obj
        return None

    async def list_cached(self, resource_name: str, namespace: str = "") -> list[Object]:
        found = self.objects.get(resource_name, [])
        return [obj for obj in found if not namespace or obj["metadata"].get("namespace") == namespace]

    async def admit(
        self,
        plugin: Plugin,
        resource_name: str,
        obj: Object | None,
        operation: str = CREATE,
        old: Object | None = None,
        subresource: str = "",
    ) -> Object:
        """Returns the object as the plugin has changed it. `resource_name` is, for example, "v1 pods"."""
        resource = find(resource_name)
        metadata = (obj or old or {}).get("metadata") or {}
        namespace, name = metadata.get("namespace", ""), metadata.get("name", "")
        attributes = Attributes(
            operation, resource, subresource, namespace, name, obj, old, self, WriteOptions(), resource
        )
        steps = Chain([plugin])[operation, resource, subresource]
        for step in (*steps.mutate, *steps.validate):
            await step(attributes)
        return obj or {}

    async def reject(self, *arguments: Any) -> StatusError:
        """The error of a request that the plugin rejects. Takes the arguments of `admit`."""
        with pytest.raises(StatusError) as caught:
            await self.admit(*arguments)
        return caught.value


def named(name: str, namespace: str = "", **metadata: Any) -> Object:
    """An object that has only metadata."""
    return {"metadata": {"name": name, **({"namespace": namespace} if namespace else {}), **metadata}}


def team_pod(**spec: Any) -> Object:
    """A pod named p in the namespace team."""
    return builders.pod(namespace="team", metadata={"uid": "u"}, **spec)
