"""Applies the rule of testing/commands/label_selectors.py to a fake cluster.

`kube.pods` is no coroutine, so it cannot send a request. It reads the server's catalog and the store's memory instead.
"""

from __future__ import annotations

from apiserver.client import Discovery, Object, ResourceName, ServedResource
from apiserver.objects.kinds.catalogs import Catalog
from apiserver.server.registry import Registry
from apiserver.testing.commands.label_selectors import build_reference_error, split_if_reference
from kvcluster import AsyncCluster


def reject_local_reference(registry: Registry, store: AsyncCluster | None, label_selector: str, namespace: str) -> None:
    """Raises ValueError if the selector names an object.

    Args:
        registry: The registry of the API server.
        store: The embedded store. With an external store it is None, and the message lacks the object's selector.
        label_selector: The selector of `kube.pods`.
        namespace: The namespace of the pods; "" means all.
    """
    reference = split_if_reference(label_selector)
    if reference is None:
        return
    type_name, name = reference
    served = _describe_catalog(registry.catalog).find(type_name)
    if served is not None:
        objects = [] if store is None else _peek_objects(registry, store, served, namespace)
        raise build_reference_error(label_selector, served, name, objects)


def _describe_catalog(catalog: Catalog) -> Discovery:
    """Returns the resources as a client discovers them, without their verbs."""
    resources = [
        ServedResource(
            ResourceName(resource.group, resource.version, resource.plural),
            resource.kind,
            resource.namespaced,
            verbs=frozenset(),
            aliases=frozenset((resource.singular, *resource.short_names)),
        )
        for resource in catalog.resources()
    ]
    return Discovery(resources, [], frozenset((served.api_version, served.kind) for served in resources))


def _peek_objects(registry: Registry, store: AsyncCluster, served: ServedResource, namespace: str) -> list[Object]:
    resource = registry.catalog.find(*served.name)
    if resource is None or resource.is_virtual:
        return []
    objects = registry.store(resource)
    kvs = store.snapshots.peek_prefix(objects.key_prefix(namespace if resource.namespaced else ""))
    return [stored.obj for stored in map(objects.read, kvs) if stored is not None and not stored.is_malformed()]
