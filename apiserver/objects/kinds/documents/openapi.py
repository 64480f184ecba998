"""OpenAPI documents: a v3 document for each group version, their index, and a single v2 document.

A document is created when it is first requested, and cached until its resources change. A new custom resource changes
only the document of its group version. The index has a hash of each document, so that clients can cache documents
indefinitely. The hash is computed from the resources, so serving the index builds no document.

openapi_schemas and openapi_custom create the schemas, openapi_paths the operations.

Upstream: k8s.io/kube-openapi.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterable, Sequence
from typing import Generic, NamedTuple, TypeVar
from weakref import WeakKeyDictionary, ref

import orjson

from apiserver.features import current_features
from apiserver.objects.kinds.catalogs import Catalog
from apiserver.objects.kinds.documents import descriptions
from apiserver.objects.kinds.documents.openapi_custom import complete_list_schema, published_schema
from apiserver.objects.kinds.documents.openapi_paths import definition_name, resource_paths, subresource_schema
from apiserver.objects.kinds.documents.openapi_schemas import (
    GVK,
    META,
    PATCH,
    V2,
    V3,
    add_definitions,
    gvk,
    list_schema,
)
from apiserver.objects.kinds.resource import Resource
from apiserver.objects.kinds.schemas import openapi_name, types
from apiserver.objects.meta import Object, join_api_version

T = TypeVar("T")

_FORMAT_VERSION = 4
"""The format version. Increase it when documents change for the same resources, so that their hashes change too."""
_ALWAYS = ("meta.v1.DeleteOptions", "meta.v1.Status", "meta.v1.ListMeta", "meta.v1.ObjectMeta")


class OpenApiDocument(NamedTuple):
    """An encoded OpenAPI document.

    Attributes:
        body: The document as JSON.
        digest: SHA-512 in upper-case hex, for the ETag and the query parameter `hash`.
        protobuf: The same document in protobuf, set when it is first requested.
    """

    body: bytes
    digest: str
    protobuf: list[bytes]


class _ResourceCache(Generic[T]):
    """A cache of results that were computed from the resources of a group version.

    An entry is evicted when one of its resources is no longer served, because a schema may take a megabyte and CRDs can
    be deleted.
    """

    def __init__(self, compute: Callable[[tuple[Resource, ...]], T]) -> None:
        self._compute = compute
        self._results: WeakKeyDictionary[Resource, tuple[object, T]] = WeakKeyDictionary()

    def __call__(self, resources: tuple[Resource, ...]) -> T:
        inputs = current_features().version, [ref(resource) for resource in resources]
        cached = self._results.get(resources[0])
        if cached is None or cached[0] != inputs:
            cached = self._results[resources[0]] = inputs, self._compute(resources)
        return cached[1]


def openapi_index(catalog: Catalog) -> Object:
    """Returns the index of the v3 documents, served at `/openapi/v3`."""
    paths = {}
    for group, versions in catalog.groups():
        for version in versions:
            path = f"apis/{group}/{version}" if group else f"api/{version}"
            digest = _digest(_resources(catalog, group, version))
            paths[path] = {"serverRelativeURL": f"/openapi/v3/{path}?hash={digest}"}
    return {"paths": paths}


def openapi_document(catalog: Catalog, group: str, version: str) -> OpenApiDocument:
    """Returns the v3 document of a group version. Raises KeyError if it is not served."""
    return _document(_resources(catalog, group, version))


def openapi_v2_document(catalog: Catalog) -> OpenApiDocument:
    """Returns the v2 document."""
    document = catalog.documents.get("openapi/v2")
    if document is None:
        resources = tuple(catalog.resources())
        document = OpenApiDocument(orjson.dumps(build_v2(resources)), _compute_digest(resources), [])
        catalog.documents["openapi/v2"] = document
    assert isinstance(document, OpenApiDocument)
    return document


def _resources(catalog: Catalog, group: str, version: str) -> tuple[Resource, ...]:
    resources = tuple(catalog.resources(group, version))
    if not resources:
        raise KeyError(join_api_version(group, version))
    return resources


@_ResourceCache
def _document(resources: tuple[Resource, ...]) -> OpenApiDocument:
    return OpenApiDocument(orjson.dumps(_build_v3(resources)), _digest(resources), [])


def _compute_digest(resources: tuple[Resource, ...]) -> str:
    """Returns the hash of everything that a document depends on."""
    release = current_features().release
    hashed = hashlib.sha512(orjson.dumps([_FORMAT_VERSION, release, descriptions.has_descriptions()]))
    for resource in resources:
        inputs = [
            resource.group, resource.version, resource.plural, resource.kind, resource.list_kind, resource.schema_name,
            resource.namespaced, resource.grace_s is not None, resource.verbs, *map(list, resource.subresources),
            resource.openapi_schema, list(resource.field_labels),
        ]  # fmt: skip
        hashed.update(orjson.dumps(inputs, option=orjson.OPT_SORT_KEYS))
    return hashed.hexdigest().upper()


_digest = _ResourceCache(_compute_digest)


def _build_v3(resources: Sequence[Resource]) -> Object:
    return {"openapi": "3.0.0", **_describe(resources, V3), "components": {"schemas": _schemas(resources, V3)}}


def build_v2(resources: Sequence[Resource]) -> Object:
    return {"swagger": "2.0", **_describe(resources, V2), "definitions": _schemas(resources, V2)}


def _describe(resources: Iterable[Resource], dialect: str) -> Object:
    """Returns the fields that v2 and v3 documents have in common."""
    paths = {path: item for resource in resources for path, item in resource_paths(resource, dialect).items()}
    return {"info": {"title": "Kubernetes", "version": f"v{current_features().release}"}, "paths": paths}


def _schemas(resources: Sequence[Resource], dialect: str) -> Object:
    schemas: dict[str, Object] = {PATCH: {"type": "object"}}
    names = list(_ALWAYS)
    kinds: dict[str, Object] = {}  # by schema name
    for resource in resources:
        if not resource.is_custom:
            names.append(resource.schema_name)
            kinds[openapi_name(resource.schema_name)] = gvk(resource.group, resource.version, resource.kind)
        for sub in resource.subresources:
            name = subresource_schema(resource, sub)
            if name in types() and name not in names:
                names.append(name)
                kind = gvk(sub.group or resource.group, sub.version or resource.version, sub.kind)
                kinds.setdefault(openapi_name(name), kind)
    add_definitions(names, dialect, schemas)
    for name, kind in kinds.items():
        schemas[name] = {**schemas[name], GVK: [kind]}
    core = ("", "v1")
    served = dict.fromkeys((core, *((resource.group, resource.version) for resource in resources)))
    for name, versions in (("DeleteOptions", tuple(served)), ("Status", (core,))):
        schemas[f"{META}.{name}"] = schemas[f"{META}.{name}"] | {GVK: [gvk(*version, name) for version in versions]}
    for resource in resources:
        name = definition_name(resource)
        if resource.is_custom:
            schemas[name] = published_schema(resource, dialect)
        if "list" in resource.verbs:
            kind = gvk(resource.group, resource.version, resource.list_kind)
            listed = list_schema(name, kind, dialect)
            schemas[f"{name}List"] = complete_list_schema(listed, resource) if resource.is_custom else listed
    return schemas
