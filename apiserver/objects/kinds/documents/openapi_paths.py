"""The paths and operations of OpenAPI documents, in v3 and v2.

kubectl searches for the PATCH and POST operations of a kind (by `x-kubernetes-group-version-kind`). It uses server-side
field validation only if they have the query parameter fieldValidation. `kubectl explain` finds a kind by the path of its
resource. Operation IDs are those of Kubernetes, because generated clients name their methods after them.

Operations are first described for both dialects (_Operation), then converted to one of them.

Upstream: apiserver/pkg/endpoints/installer.go, k8s.io/kube-openapi/pkg/{builder,builder3}.
"""

from __future__ import annotations

from typing import NamedTuple

from apiserver.objects.kinds.documents.openapi_custom import published_name
from apiserver.objects.kinds.documents.openapi_schemas import GVK, META, PATCH, V2, gvk, reference
from apiserver.objects.kinds.resource import Resource, Subresource
from apiserver.objects.kinds.schemas import openapi_name, types
from apiserver.objects.meta import Object

ACTION = "x-kubernetes-action"
_MEDIA_TYPES = ("application/json", "application/yaml", "application/vnd.kubernetes.protobuf")
_STREAM_TYPES = ("application/json;stream=watch", "application/vnd.kubernetes.protobuf;stream=watch")
_PATCH_TYPES = (
    "application/json-patch+json",
    "application/merge-patch+json",
    "application/strategic-merge-patch+json",
    "application/apply-patch+yaml",
)
_STATUS, _DELETE_OPTIONS = f"{META}.Status", f"{META}.DeleteOptions"


class _Operation(NamedTuple):
    """An OpenAPI operation.

    Attributes:
        query: The name and type of each query parameter.
        body: The published schema name of the request body; "" if there is none.
        response: The published schema name of the response; "" for plain text.
    """

    id: str
    tag: str
    description: str
    action: str
    kind: Object
    query: tuple[tuple[str, str], ...]
    body: str
    response: str
    consumes: tuple[str, ...] = ("*/*",)
    produces: tuple[str, ...] = _MEDIA_TYPES


_WRITE_QUERY = (("dryRun", "string"), ("fieldManager", "string"), ("fieldValidation", "string"))
_PATCH_QUERY = (*_WRITE_QUERY, ("force", "boolean"))
_DELETE_QUERY = (
    ("dryRun", "string"),
    ("gracePeriodSeconds", "integer"),
    ("ignoreStoreReadErrorWithClusterBreakingPotential", "boolean"),
    ("orphanDependents", "boolean"),
    ("propagationPolicy", "string"),
)
_LIST_QUERY = (
    ("allowWatchBookmarks", "boolean"),
    ("continue", "string"),
    ("fieldSelector", "string"),
    ("labelSelector", "string"),
    ("limit", "integer"),
    ("resourceVersion", "string"),
    ("resourceVersionMatch", "string"),
    ("sendInitialEvents", "boolean"),
    ("timeoutSeconds", "integer"),
    ("watch", "boolean"),
)
_COLLECTION_DELETE_QUERY = tuple(dict.fromkeys((*_LIST_QUERY[1:-2], *_DELETE_QUERY, _LIST_QUERY[-2])))


class _Verb(NamedTuple):
    """The fields that all operations of a verb share. `id` is the prefix of their operation IDs."""

    method: str
    action: str
    id: str
    query: tuple[tuple[str, str], ...]


_VERBS = {
    "list": _Verb("get", "list", "list", _LIST_QUERY),
    "create": _Verb("post", "post", "create", _WRITE_QUERY),
    "deletecollection": _Verb("delete", "deletecollection", "delete", _COLLECTION_DELETE_QUERY),
    "get": _Verb("get", "get", "read", ()),
    "update": _Verb("put", "put", "replace", _WRITE_QUERY),
    "patch": _Verb("patch", "patch", "patch", _PATCH_QUERY),
    "delete": _Verb("delete", "delete", "delete", _DELETE_QUERY),
}


def resource_paths(resource: Resource, dialect: str) -> dict[str, Object]:
    """Returns the paths of a resource and its subresources, with their operations."""
    name = definition_name(resource)
    namespaces = (True, False) if resource.namespaced and "list" in resource.verbs else (resource.namespaced,)
    paths: dict[str, Object] = {}
    for in_namespace in sorted(namespaces):
        operations = _collection_operations(
            resource, name, dialect, all_namespaces=resource.namespaced and not in_namespace
        )
        if operations:
            path = _collection_path(resource, in_namespace=in_namespace)
            paths[path] = {**operations, "parameters": _path_parameters(dialect, namespace=in_namespace)}
    item = f"{_collection_path(resource, in_namespace=resource.namespaced)}/{{name}}"
    operations = {}
    for verb in ("get", "update", "patch", "delete"):
        if verb in resource.verbs:
            response = _STATUS if verb == "delete" and not resource.is_deleted_gracefully else name
            operation = _describe(resource, verb, _id(resource, _VERBS[verb].id), name, response)
            operations[_VERBS[verb].method] = _to_dialect(operation, dialect)
    parameters = _path_parameters(dialect, namespace=resource.namespaced, name=resource.kind)
    if operations:
        paths[item] = {**operations, "parameters": parameters}
    for sub in resource.subresources:
        paths[f"{item}/{sub.name}"] = {**_subresource_operations(resource, sub, dialect), "parameters": parameters}
    return paths


def definition_name(resource: Resource) -> str:
    """Returns the name under which the schema of a resource is published."""
    if resource.is_custom:
        return published_name(resource)
    return openapi_name(resource.schema_name)


def subresource_schema(resource: Resource, sub: Subresource) -> str:
    """Returns a subresource's type name in schemas.json, or "" if it has none (a stream or a proxy)."""
    if sub.kind == resource.kind:
        return resource.schema_name
    group = (sub.group.partition(".")[0] if sub.version else resource.group.partition(".")[0]) or "core"
    name = f"{group}.{sub.version or resource.version}.{sub.kind}"
    return name if name in types() else ""


# Names --------------------------------------------------------------------------------------------------------------


def _camel(group: str) -> str:
    """Returns a group's name in operation IDs: "rbacAuthorization" for rbac.authorization.k8s.io, "core" for ""."""
    segments = group.removesuffix(".k8s.io").split(".") if group else ["core"]
    return segments[0] + "".join(segment.capitalize() for segment in segments[1:])


def _tag(resource: Resource) -> str:
    return f"{_camel(resource.group)}_{resource.version}"


def _id(
    resource: Resource, prefix: str, *, collection: bool = False, suffix: str = "", scope: str = "Namespaced"
) -> str:
    group = _camel(resource.group)
    where = scope if resource.namespaced else ""
    what = "Collection" if collection else ""
    return f"{prefix}{group[0].upper()}{group[1:]}{resource.version.capitalize()}{what}{where}{resource.kind}{suffix}"


def _collection_path(resource: Resource, *, in_namespace: bool) -> str:
    root = f"/apis/{resource.group}/{resource.version}" if resource.group else f"/api/{resource.version}"
    return f"{root}{'/namespaces/{namespace}' if in_namespace else ''}/{resource.plural}"


# Operations ---------------------------------------------------------------------------------------------------------


def _collection_operations(resource: Resource, name: str, dialect: str, *, all_namespaces: bool) -> dict[str, Object]:
    operations = {}
    for verb in ("list", "create", "deletecollection"):
        if verb not in resource.verbs or (all_namespaces and verb != "list"):
            continue
        response = {"list": f"{name}List", "create": name}.get(verb, _STATUS)
        scope, suffix = ("", "ForAllNamespaces") if all_namespaces else ("Namespaced", "")
        is_collection = verb == "deletecollection"
        id_ = _id(resource, _VERBS[verb].id, collection=is_collection, scope=scope, suffix=suffix)
        operations[_VERBS[verb].method] = _to_dialect(_describe(resource, verb, id_, name, response), dialect)
    return operations


def _subresource_operations(resource: Resource, sub: Subresource, dialect: str) -> dict[str, Object]:
    schema = subresource_schema(resource, sub)
    kind = gvk(sub.group, sub.version, sub.kind) if sub.version else gvk(resource.group, resource.version, sub.kind)
    name = definition_name(resource) if schema == resource.schema_name else openapi_name(schema) if schema else ""
    suffix = "".join(segment.capitalize() for segment in sub.name.split("/"))
    operations = {}
    for verb in sub.verbs:
        method, action, prefix, _ = _VERBS[verb]
        if schema and sub.name != "log":
            operation = _describe(resource, verb, _id(resource, prefix, suffix=suffix), name, name, kind)
        else:
            description, media = "read the log of a pod", "text/plain"
            if sub.name != "log":  # a stream or a proxy
                action, prefix = "connect", f"connect{method.capitalize()}"
                description, media = f"{sub.name} of {resource.kind}", "*/*"
            id_ = _id(resource, prefix, suffix=suffix)
            operation = _Operation(id_, _tag(resource), description, action, kind, (), "", "", produces=(media,))
        operations[method] = _to_dialect(operation, dialect)
    return operations


def _describe(
    resource: Resource, verb: str, id_: str, name: str, response: str, kind: Object | None = None
) -> _Operation:
    """Describes an operation.

    `name` and `response` are the published schema names of the request and response bodies. `kind` defaults to the
    resource's.
    """
    body = {"create": name, "update": name, "patch": PATCH, "delete": _DELETE_OPTIONS}.get(
        verb.removesuffix("collection"), ""
    )
    media = _MEDIA_TYPES[:2] if resource.is_custom else _MEDIA_TYPES
    consumes: tuple[str, ...] = ("*/*",)
    if verb == "patch":
        consumes = tuple(
            media_type for media_type in _PATCH_TYPES if "strategic" not in media_type or not resource.is_custom
        )
    if verb == "list":
        media = (*media, *(_STREAM_TYPES[:1] if resource.is_custom else _STREAM_TYPES))
    kind = kind or gvk(resource.group, resource.version, resource.kind)
    _, action, _, query = _VERBS[verb]
    description = f"{verb} {resource.kind}"
    return _Operation(id_, _tag(resource), description, action, kind, query, body, response, consumes, media)


def _to_dialect(operation: _Operation, dialect: str) -> Object:
    is_v2 = dialect == V2
    result: Object = {"description": operation.description, "tags": [operation.tag], "operationId": operation.id}
    if is_v2:
        result["consumes"] = list(operation.consumes)
        result["produces"] = list(operation.produces)
        result["schemes"] = ["https"]
    parameters = [_parameter(dialect, "query", *pair) for pair in operation.query]
    required = operation.body not in ("", _DELETE_OPTIONS)
    if is_v2 and operation.body:
        body = {"name": "body", "in": "body", "schema": reference(dialect, operation.body)}
        parameters.insert(0, {**body, "required": True} if required else body)
    if parameters:
        result["parameters"] = parameters
    if not is_v2 and operation.body:
        content = {media: {"schema": reference(dialect, operation.body)} for media in operation.consumes}
        result["requestBody"] = {"content": content, **({"required": True} if required else {})}
    schema = reference(dialect, operation.response) if operation.response else {"type": "string"}
    response: Object = {"description": "OK"}
    if is_v2:
        response["schema"] = schema
    else:
        response["content"] = {media: {"schema": schema} for media in operation.produces}
    # An apply may create the object (201), and a delete may only start the deletion (202).
    codes = {"200": response}
    if operation.action in ("post", "patch"):
        codes["201"] = response
    if operation.action == "delete":
        codes["202"] = response
    result["responses"] = {**codes, "401": {"description": "Unauthorized"}}
    result[ACTION] = operation.action
    result[GVK] = operation.kind
    return result


def _parameter(dialect: str, where: str, name: str, kind: str) -> Object:
    schema: Object = {"type": kind, "uniqueItems": True}
    parameter = {"name": name, "in": where, **(schema if dialect == V2 else {"schema": schema})}
    return {**parameter, "required": True} if where == "path" else parameter


def _path_parameters(dialect: str, *, namespace: bool, name: str = "") -> list[Object]:
    listed = [_parameter(dialect, "path", "name", "string")] if name else []
    if namespace:
        listed.append(_parameter(dialect, "path", "namespace", "string"))
    return [*listed, _parameter(dialect, "query", "pretty", "string")]
