"""The catalog of built-in kinds: all resources that Kubernetes serves by default.

The module of a kind is imported when one of its hooks is first read. Most processes use only a few kinds.

Upstream: pkg/controlplane/instance.go (the enabled resources and their storage providers).
"""

from __future__ import annotations

from dataclasses import fields
from functools import cache
from importlib import import_module
from typing import Any

from apiserver.features import DEFAULT_VERSION
from apiserver.objects.kinds.catalogs import Catalog
from apiserver.objects.kinds.index import DELETED_GRACEFULLY, FIELD_LABEL_NAMES, KINDS, is_served, read_index
from apiserver.objects.kinds.resource import Resource


class _UnloadedResource(Resource):
    """A built-in resource that has only the fields of the index.

    Reading another field copies the rest from the kind's module, and turns the object into a plain Resource, whose
    fields are faster to read. Threads that do so at the same time write equal values.
    """

    def __init__(self, name: str, kubernetes_version: str, hub: Resource | None) -> None:
        vars(self).update(read_index(name, kubernetes_version), **({"hub": None} if hub is None else {"_stored": hub}))
        # These cached properties would otherwise read fields that only the module has.
        vars(self)["is_deleted_gracefully"] = name in DELETED_GRACEFULLY
        vars(self)["field_label_names"] = FIELD_LABEL_NAMES.get(name, ())

    @property
    def stored(self) -> Resource:
        return vars(self).get("_stored", self)


class _UnloadedField:
    """Stands in for a field until the instance has it."""

    def __init__(self, name: str) -> None:
        self._name = name

    def __get__(self, resource: Resource, _: type) -> Any:
        _load(resource)
        return vars(resource)[self._name]


for _field in fields(Resource):
    setattr(_UnloadedResource, _field.name, _UnloadedField(_field.name))


def _load(resource: Resource) -> None:
    module = import_module(f"apiserver.objects.kinds.{KINDS[f'{resource.api_version} {resource.plural}'].module}")
    declarations = getattr(module, "RESOURCES", None) or (module.RESOURCE,)
    declared = next(declared for declared in declarations if declared.plural == resource.plural)
    loaded = {field.name: getattr(declared, field.name) for field in fields(Resource)}
    loaded["hub"] = declared.hub and declared.hub._replace(resource=resource.stored)
    vars(resource).update(loaded | vars(resource))
    object.__setattr__(resource, "__class__", Resource)


def load_resource(resource: Resource) -> Resource:
    """Makes a built-in resource a plain Resource, which `dataclasses.replace` can copy, and returns it."""
    if isinstance(resource, _UnloadedResource):
        _load(resource)
    return resource


def _list_resources(kubernetes_version: str) -> tuple[Resource, ...]:
    resources: dict[str, Resource] = {}
    for name, kind in KINDS.items():
        if is_served(name, kubernetes_version):
            resources[name] = _UnloadedResource(name, kubernetes_version, resources.get(kind.hub))
    return tuple(resources.values())


BUILTIN = _list_resources(DEFAULT_VERSION)

catalog = Catalog(BUILTIN)
"""The catalog of the newest version, which has the kinds of all versions."""


@cache
def catalog_of(version: str) -> Catalog:
    """Returns the catalog of a Kubernetes version, such as "1.34"."""
    return catalog if version == DEFAULT_VERSION else Catalog(_list_resources(version))
