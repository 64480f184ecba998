"""Finds the pod that `kube.placement` and `apiserver why --node` explain."""

from __future__ import annotations

from apiserver.client import Client
from apiserver.objects.meta import Object
from apiserver.testing.commands.objects import ObjectCommands


async def find_pod(client: Client, reference: str, namespace: str) -> Object:
    """Returns a pod such as "pod/web-2". Raises ValueError for another kind of object, and NotFound."""
    resource, name, scope = await ObjectCommands(client).reference(reference, namespace)
    if resource.kind != "Pod":
        raise ValueError(f"{reference} is not a pod; only pods are placed on nodes, so name one, as in pod/web-2")
    return await client.get(resource.name, name, scope)
