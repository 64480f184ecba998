"""What a scheduler gets in a simulation, in place of an API server: informers over given objects, and no requests."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from itertools import count
from typing import Any, NoReturn, cast

import apiserver.objects.kinds as kinds  # lazy package: a running scheduler does not need the kinds
from apiserver.client import Client, Informer, InformerFactory, TimerClock, resource_name
from apiserver.client.transport import Transport
from apiserver.errors import ServerUnreachableError
from apiserver.objects.meta import AnyObject, Object
from apiserver.objects.meta.selectors import parse_field_selector, parse_label_selector

ResourceKey = tuple[str, ...]
"""The group, version and plural."""


class _NoTransport:
    async def request(self, method: str, path: str, **_: object) -> NoReturn:
        raise ServerUnreachableError(f"{method} {path}: a simulation has no API server")

    stream = request

    async def close(self) -> None:
        pass


def build_offline_client() -> Client:
    """Returns a client whose requests fail."""
    return Client(cast(Transport, _NoTransport()))


class OfflineInformers(InformerFactory):
    """Informers that list the given objects when they start, and then see only what `write` changes.

    Args:
        client: Only passed on.
        clock: Only passed on.
        objects: The objects of each resource.
    """

    def __init__(self, client: Client, clock: TimerClock, objects: Mapping[ResourceKey, list[Any]]) -> None:
        super().__init__(client, clock)
        self._objects = {resource: {_name_of(obj): obj for obj in listed} for resource, listed in objects.items()}
        self._started: dict[ResourceKey, list[tuple[Informer, dict[str, Any]]]] = {}
        self._versions = count(2**60)  # newer than those of a real cluster

    def _start(self, key: tuple[Any, ...], informer: Informer) -> None:
        selection = dict(key[1])
        self._started.setdefault(informer.resource, []).append((informer, selection))
        listed = self._objects.get(informer.resource, {}).values()
        informer.replace([obj for obj in listed if not selection or _is_selected(obj, selection)], "")

    def find(self, resource: str, namespace: str, name: str) -> Any:
        """Returns the current version of an object, or None."""
        return self._objects.get(resource_name(resource), {}).get((namespace, name))

    def write(self, resource: str, obj: AnyObject) -> None:
        """Creates or replaces an object, with a new resourceVersion."""
        written = {**obj, "metadata": {**obj["metadata"], "resourceVersion": str(next(self._versions))}}
        name = resource_name(resource)
        self._objects.setdefault(name, {})[_name_of(written)] = written
        for informer, selection in self._started.get(name, ()):
            informer.apply("MODIFIED" if not selection or _is_selected(written, selection) else "DELETED", written)

    def delete(self, resource: str, namespace: str, name: str) -> Any:
        """Deletes an object at once, and returns it. Returns None if it does not exist."""
        deleted = self._objects.get(resource_name(resource), {}).pop((namespace, name), None)
        if deleted is not None:
            for informer, _ in self._started.get(resource_name(resource), ()):
                informer.apply("DELETED", deleted)
        return deleted

    def is_read(self, resource: ResourceKey) -> bool:
        """Returns whether the scheduler or a plugin has requested an informer for the resource."""
        return resource in self._started


def find_resources(objects: Iterable[Object]) -> list[ResourceKey]:
    """Returns the resource of each object, or () if it is unknown. A custom resource needs its CRD among the objects."""
    objects = list(objects)
    custom_plurals = {}
    for manifest in objects:
        if manifest.get("kind") == "CustomResourceDefinition":
            spec = manifest.get("spec") or {}
            names = spec.get("names") or {}
            custom_plurals[spec.get("group"), names.get("kind")] = names.get("plural")

    resources: list[ResourceKey] = []
    for manifest in objects:
        group, _, version = manifest.get("apiVersion", "v1").rpartition("/")
        kind = manifest.get("kind", "")
        built_in = kinds.catalog.find_kind(group, version, kind)
        plural = custom_plurals.get((group, kind)) if built_in is None else built_in.plural
        resources.append((group, version, plural) if plural else ())
    return resources


def _name_of(obj: AnyObject) -> tuple[str, str]:
    metadata = obj["metadata"]
    return metadata.get("namespace") or "", metadata.get("name", "")


def _is_selected(obj: AnyObject, selection: Mapping[str, Any]) -> bool:
    metadata = obj["metadata"]
    if selection.get("namespace") not in (None, metadata.get("namespace")):
        return False
    if not parse_label_selector(selection.get("label_selector", "")).matches(metadata.get("labels")):
        return False
    fields = parse_field_selector(selection.get("field_selector", ""))
    return fields.matches({path: _read_field(obj, path) for path, _, _ in fields.terms})


def _read_field(obj: AnyObject, path: str) -> str:
    value: Any = obj
    for field in path.split("."):
        value = value.get(field) if isinstance(value, dict) else None
    if isinstance(value, bool):
        return "true" if value else "false"
    return "" if value is None else str(value)
