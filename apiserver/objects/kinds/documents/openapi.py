"""OpenAPI documents: a v3 document for each group version, their index, and a single v2 document.

A document is created when it is first requested, and cached until its resources change. A new custom resource changes
only the document of its group version, and its own part of the v2 document. The index has a hash of each document, so
that clients can cache documents indefinitely. The hash is computed from the resources, so serving the index builds no document.

openapi_schemas and openapi_custom create the schemas, openapi_paths the operations.

Upstream: k8s.io/kube-openapi.
"""

from __future__ import annotations

import hashlib
from collections.abc import Awaitable, Callable, Sequence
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
from apiserver.objects.meta import Object, join_api_version, shrink_to_fit

T = TypeVar("T")

_FORMAT_VERSION = 4
"""The format version. Increase it when documents change for the same resources, so that their hashes change too."""
DEFINITIONS_PER_STEP = 20
"""The number of built-in types whose definitions are encoded in one step. In protobuf, that takes about 2 ms."""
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


class V2Encoder(NamedTuple):
    """The functions that encode the v2 document in protobuf. The caller supplies them, because kinds know no wire format.

    Attributes:
        path: Encodes an entry of `paths`, from its name and its value.
        definition: Encodes an entry of `definitions`.
        join: Returns the document, from its other fields, its encoded paths and its encoded definitions.
    """

    path: Callable[[str, Object], bytes]
    definition: Callable[[str, Object], bytes]
    join: Callable[[Object, list[bytes], list[bytes]], bytes]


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


async def openapi_v2_document(
    catalog: Catalog, finish_step: Callable[[], Awaitable[None]], encoder: V2Encoder | None = None
) -> OpenApiDocument:
    """Returns the v2 document, which it joins from the cached parts of the resources.

    Args:
        catalog: The resources to describe.
        finish_step: Lets other requests run. It is called after each resource, and each DEFINITIONS_PER_STEP definitions.
        encoder: If it is given, the result also has its `protobuf`.
    """
    document = catalog.documents.get("openapi/v2")
    if isinstance(document, OpenApiDocument) and (document.protobuf or encoder is None):
        return document

    resources = tuple(catalog.resources())
    paths: dict[str, _Entry] = {}
    definitions: dict[str, _Entry] = {}
    for number, (name, schema) in enumerate(_shared_schemas(resources, V2).items(), start=1):
        entry = definitions[name] = _shared_entry(name, schema)
        if encoder is not None:
            entry.encode_protobuf(encoder.definition)
        if number % DEFINITIONS_PER_STEP == 0:
            await finish_step()
    hashed = _start_digest()
    for resource in resources:
        own_paths, own_definitions = _v2_part((resource,))
        paths |= own_paths
        definitions |= own_definitions
        hashed.update(_digest_input(resource))
        if encoder is not None:
            for entry in own_paths.values():
                entry.encode_protobuf(encoder.path)
            for entry in own_definitions.values():
                entry.encode_protobuf(encoder.definition)
        await finish_step()

    # Another request may have finished the document meanwhile, or an earlier one has asked for JSON.
    head = {"swagger": "2.0", "info": _info()}
    document = catalog.documents.get("openapi/v2")
    if not isinstance(document, OpenApiDocument):
        body = orjson.dumps({**head, "paths": _as_fragments(paths), "definitions": _as_fragments(definitions)})
        document = catalog.documents["openapi/v2"] = OpenApiDocument(body, hashed.hexdigest().upper(), [])
    if encoder is not None and not document.protobuf:
        encoded_paths = [entry.encode_protobuf(encoder.path) for entry in paths.values()]
        encoded_definitions = [entry.encode_protobuf(encoder.definition) for entry in definitions.values()]
        document.protobuf.append(encoder.join(head, encoded_paths, encoded_definitions))
    return document


class _Entry:
    """A path or a definition of the v2 document, encoded."""

    __slots__ = ("json", "_name", "_protobuf")

    def __init__(self, name: str, value: Object) -> None:
        self.json = shrink_to_fit(orjson.dumps(value))
        self._name = name
        self._protobuf = b""

    def encode_protobuf(self, encode: Callable[[str, Object], bytes]) -> bytes:
        """Returns the entry in protobuf, which it encodes only once."""
        if not self._protobuf:
            self._protobuf = encode(self._name, orjson.loads(self.json))
        return self._protobuf


@_ResourceCache
def _v2_part(resources: tuple[Resource, ...]) -> tuple[dict[str, _Entry], dict[str, _Entry]]:
    """Returns the paths and the definitions that belong to a single resource."""
    (resource,) = resources
    paths = {path: _Entry(path, item) for path, item in resource_paths(resource, V2).items()}
    schemas = _own_schemas(resource, V2)
    return paths, {name: _Entry(name, schema) for name, schema in schemas.items()}


_shared_entries: dict[str, _Entry] = {}
"""The newest entry of each built-in type."""


def _shared_entry(name: str, schema: Object) -> _Entry:
    """Returns the entry of a built-in type. It is new only if the schema has changed, as that of DeleteOptions does."""
    entry = _Entry(name, schema)
    known = _shared_entries.get(name)
    if known is not None and known.json == entry.json:
        return known
    _shared_entries[name] = entry
    return entry


def _as_fragments(entries: dict[str, _Entry]) -> Object:
    return {name: orjson.Fragment(entry.json) for name, entry in entries.items()}


def _resources(catalog: Catalog, group: str, version: str) -> tuple[Resource, ...]:
    resources = tuple(catalog.resources(group, version))
    if not resources:
        raise KeyError(join_api_version(group, version))
    return resources


@_ResourceCache
def _document(resources: tuple[Resource, ...]) -> OpenApiDocument:
    return OpenApiDocument(orjson.dumps(_build_v3(resources)), _digest(resources), [])


@_ResourceCache
def _digest(resources: tuple[Resource, ...]) -> str:
    """Returns the hash of everything that a document depends on."""
    hashed = _start_digest()
    for resource in resources:
        hashed.update(_digest_input(resource))
    return hashed.hexdigest().upper()


def _start_digest() -> hashlib._Hash:
    release = current_features().release
    return hashlib.sha512(orjson.dumps([_FORMAT_VERSION, release, descriptions.has_descriptions()]))


def _digest_input(resource: Resource) -> bytes:
    inputs = [
        resource.group, resource.version, resource.plural, resource.kind, resource.list_kind, resource.schema_name,
        resource.namespaced, resource.grace_s is not None, resource.verbs, *map(list, resource.subresources),
        resource.openapi_schema, list(resource.field_labels),
    ]  # fmt: skip
    return orjson.dumps(inputs, option=orjson.OPT_SORT_KEYS)


def _build_v3(resources: Sequence[Resource]) -> Object:
    paths: Object = {}
    schemas = _shared_schemas(resources, V3)
    for resource in resources:
        paths |= resource_paths(resource, V3)
        schemas |= _own_schemas(resource, V3)
    return {"openapi": "3.0.0", "info": _info(), "paths": paths, "components": {"schemas": schemas}}


def _info() -> Object:
    return {"title": "Kubernetes", "version": f"v{current_features().release}"}


def _shared_schemas(resources: Sequence[Resource], dialect: str) -> Object:
    """Returns the schemas of the built-in types that the resources use."""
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
    return schemas


def _own_schemas(resource: Resource, dialect: str) -> Object:
    """Returns the schemas that no other resource uses: that of its list, and that of a custom resource itself."""
    schemas = {}
    name = definition_name(resource)
    if resource.is_custom:
        schemas[name] = published_schema(resource, dialect)
    if "list" in resource.verbs:
        kind = gvk(resource.group, resource.version, resource.list_kind)
        listed = list_schema(name, kind, dialect)
        schemas[f"{name}List"] = complete_list_schema(listed, resource) if resource.is_custom else listed
    return schemas
