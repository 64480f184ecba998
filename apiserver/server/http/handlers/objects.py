"""REST handlers for stored objects: get, list, watch, create, update, patch and delete, for every resource.

A handler takes the target of the request and returns the response. Subresources that are fields of the object, such as status,
have the same handlers.

Upstream: apiserver/pkg/endpoints/handlers.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from typing import NoReturn

from apiserver.errors import StatusError, bad_request, invalid, not_found
from apiserver.objects.kinds.decoding import STRICT, WARN, check_type_meta, decode_object
from apiserver.objects.kinds.resource import Resource
from apiserver.objects.meta import Object, deep_copy, go_quote, offload
from apiserver.objects.meta import invalid as invalid_value
from apiserver.server.http.encoding.media import YAML
from apiserver.server.http.filters.access import find_denial, store_default_roles
from apiserver.server.http.handlers.bodies import (
    WriteParameters,
    patch_options,
    patch_type,
    read_apply_configuration,
    read_delete_options,
    read_object,
    read_patch,
    write_options,
)
from apiserver.server.http.query import (
    SelectionPredicate,
    check_list_options,
    checked_revision,
    parse_bool,
    parse_dry_run,
    parse_number,
    parse_page_request,
    parse_selection,
    requested_revision,
)
from apiserver.server.http.requests import Request, RequestTarget
from apiserver.server.http.responses import Responder, Response
from apiserver.server.http.watches.converted_watch import open_converted_watch
from apiserver.server.http.watches.watching import open_watch
from apiserver.server.registry import (
    UNSAFE_OPTION,
    DeleteOptions,
    Registry,
    Write,
    apply_object,
    check_delete_options,
    check_key,
    check_names,
    delete_warnings,
    is_unsafe_delete,
    parse_delete_options,
    storage_conflict,
)
from apiserver.server.storage import BY_NAME, MAX_REVISION, CacheLag, LaggingRead, Page, PageRequest, Stored

Handler = Callable[[Registry, Request, RequestTarget], Awaitable[Response]]
Handlers = Mapping[str, Mapping[str, Handler]]
"""Handlers by name and verb. The name is a subresource, or PLURAL[.GROUP] for a resource that is not stored."""

# Reads ----------------------------------------------------------------------------------------------------------------


def _type_change_error(resource: Resource, name: str, obj: Object) -> StatusError:
    """Returns the error for a patch that changes the kind or apiVersion of a custom resource."""
    if not obj.get("kind"):
        return bad_request("the patch may not change kind or apiVersion")
    expected = {"kind": resource.kind, "apiVersion": resource.api_version}
    causes = [
        invalid_value(key, obj.get(key, ""), f"must be {value}")
        for key, value in expected.items()
        if obj.get(key) != value
    ]
    return invalid(resource.group, resource.kind, name, causes)


async def get(registry: Registry, request: Request, target: RequestTarget) -> Response:
    responder = Responder(registry, request, target.resource)
    revision = None
    if request.query.get("resourceVersion"):
        is_event = bool(target.resource.lifetime_s)  # upstream has no watch cache for Events
        revision = checked_revision(request.query) if is_event else requested_revision(request.query)
    if request.lag is None or revision is None:
        stored = await registry.get(target.resource, target.namespace, target.name, revision)
    else:
        stored = await _get_with_lag(registry, target, revision, request.lag)
    request.served = Page([stored], stored.revision)
    if responder.format.media == YAML:
        return await offload(responder.encoding_cost((stored,)), responder.object, stored)
    return responder.object(stored)


async def _get_with_lag(registry: Registry, target: RequestTarget, revision: int, lag: CacheLag) -> Stored:
    """Reads an object by a list, because only a list can read a past revision. Raises NotFound or 504."""
    resource = target.resource
    check_key(resource, target.namespace, target.name)
    key = registry.store(resource).key(target.namespace, target.name)
    read = LaggingRead(resource, await registry.cache(resource), target.namespace, lambda stored: stored.key == key)
    page_request = await lag.resolve(PageRequest(revision), read)
    page = await registry.list(resource, target.namespace, page_request, accepts=read.accepts, lag=lag)
    if not page.items:
        raise not_found(resource.group, resource.plural, target.name)
    return page.items[0]


async def list_objects(registry: Registry, request: Request, target: RequestTarget) -> Response:
    query = request.query
    check_list_options(query)
    responder = Responder(registry, request, target.resource)
    selection = parse_selection(target.resource, target.namespace, "", query)
    page_request = _page_request(target, selection, query)
    if request.lag is None or not request.lag.serves(page_request):
        await registry.check_expiry(target.resource, page_request)
    if request.lag is not None:
        cache = await registry.cache(target.resource)
        read = LaggingRead(target.resource, cache, target.namespace, selection.namespace_filter)
        page_request = await request.lag.resolve(page_request, read, may_use_store=True)
    page = await registry.list(
        target.resource,
        target.namespace,
        page_request,
        accepts=selection.namespace_filter,
        accepts_view=selection.accepts_view,
        terms=selection.terms,
        lag=request.lag,
    )
    request.served = page
    if request.shares_objects:  # the caller takes the items from `served`
        return await responder.page(Page([], page.revision))
    return await responder.page(page)


def _page_request(target: RequestTarget, selection: SelectionPredicate, query: Mapping[str, str]) -> PageRequest:
    """Returns the page of a list. As upstream, the list of one named object has no pages, and so no exact revision."""
    is_named = any(term.indexer is BY_NAME for term in selection.terms)
    if is_named and (target.namespace or not target.resource.namespaced):
        query = {**query, "limit": "0"}
    return parse_page_request(query)


async def watch(registry: Registry, request: Request, target: RequestTarget) -> Response:
    query, resource = request.query, target.resource
    check_list_options(query)
    Responder(registry, request, resource)  # as upstream, only the check for a stream comes after the options
    selection = parse_selection(resource, target.namespace, target.name, query)
    requested_revision(query)
    responder = Responder(registry, request, resource, is_watch=True)
    if resource.conversion is not None:
        return await open_converted_watch(registry, resource, selection, request, responder.format)
    return await open_watch(
        registry, resource, selection, request, responder.format, shares_objects=request.shares_objects
    )


# Writes ---------------------------------------------------------------------------------------------------------------


async def create(registry: Registry, request: Request, target: RequestTarget) -> Response:
    resource = target.resource
    responder = Responder(registry, request, resource)
    options = write_options(request, "CreateOptions")
    obj = await read_object(request, resource, options.field_validation)
    await store_default_roles(request, obj["metadata"].get("name") or "")
    stored = await registry.create(resource, target.namespace, obj, options.write)
    request.served = Page([stored], stored.revision)
    return responder.object(stored, 201)


async def update(registry: Registry, request: Request, target: RequestTarget) -> Response:
    resource = target.resource
    responder = Responder(registry, request, resource)
    options = write_options(request, "UpdateOptions")
    known = None if resource.is_custom else registry.peek(resource, target.namespace, target.name)
    obj = await read_object(request, resource, options.field_validation, known)
    check_names(target.resource, obj["metadata"], target.namespace, target.name)

    def change(old: Object) -> Object:
        # Copy the new fields: the registry mutates them, and may call this again on a conflict.
        updated = _copy_new_fields({**obj, "metadata": None}, old)
        updated["metadata"] = _copy_new_fields(obj["metadata"], old.get("metadata") or {})
        return updated

    write = Write(resource, target.namespace, target.name, change, target.subresource, options.write, is_replaced=True)
    if not resource.create_on_update:
        return responder.object(await registry.update(write))
    stored, is_created = await registry.update_or_create(write)
    return responder.object(stored, 201 if is_created else 200)


def _copy_new_fields(obj: Object, old: Object) -> Object:
    """Copies an object or its metadata. The values that it shares with `old` stay shared."""
    copy = obj.copy()
    for name, value in obj.items():
        if isinstance(value, dict | list) and value is not old.get(name):
            copy[name] = deep_copy(value)
    return copy


async def patch(registry: Registry, request: Request, target: RequestTarget) -> Response:
    resource = target.resource
    kind = patch_type(request.headers.get("content-type", ""), is_custom=resource.is_custom)
    responder = Responder(registry, request, resource)
    options = patch_options(request, kind)
    if kind == "apply":
        return await _apply(registry, request, target, options, responder)
    decoded_patch = await read_patch(kind, request.body, resource.schema)

    def change(old: Object) -> Object:
        obj = decoded_patch.apply(old)
        if not isinstance(obj, dict) or (resource.is_custom and not isinstance(obj.get("metadata"), dict)):
            raise bad_request("the result of the patch is not an object with metadata")
        if target.subresource == "status" and isinstance(obj.get("status"), dict):
            obj["status"] = dict(obj["status"])  # so that it is decoded again, which removes a zero time
        if kind == "strategic":  # upstream patches the Go type, which has neither apiVersion nor kind
            obj["apiVersion"], obj["kind"] = resource.api_version, resource.kind
        if not resource.is_custom and not obj.get("apiVersion"):
            # Upstream decodes it as the internal type, which knows none of the fields, not even the metadata.
            unknown = [f"unknown field {go_quote(name)}" for name in obj if name not in ("kind", "apiVersion")]
            if unknown and options.field_validation == STRICT:
                raise decoded_patch.rejection(bad_request(f"strict decoding error: {', '.join(unknown)}"), old)
            if options.field_validation == WARN:
                request.warnings.extend(unknown)
            check_names(resource, {}, target.namespace, target.name)
        try:
            if not resource.is_custom and (
                obj.get("kind") != resource.kind or obj.get("apiVersion") != resource.api_version
            ):
                check_type_meta(obj, resource.group, resource.version, resource.kind)
            warnings = decode_object(
                obj,
                resource.schema,
                resource.version,
                resource.kind,
                decoded_patch.duplicates,
                options.field_validation,
                is_custom=resource.is_custom,
                known=old,
            )
        except StatusError as error:
            raise decoded_patch.rejection(error, old) from None
        if obj.get("kind") != resource.kind or obj.get("apiVersion") != resource.api_version:
            raise _type_change_error(resource, target.name, obj)
        obj["metadata"] = dict(obj["metadata"])  # because later steps change it
        request.warnings.extend(warnings)
        check_names(target.resource, obj["metadata"], target.namespace, target.name)
        return obj

    write = Write(resource, target.namespace, target.name, change, target.subresource, options.write)
    stored = await registry.update(write)
    return responder.object(stored)


async def _apply(
    registry: Registry, request: Request, target: RequestTarget, options: WriteParameters, responder: Responder
) -> Response:
    config = await read_apply_configuration(request, options.field_validation)
    stored, created = await apply_object(
        registry,
        target.resource,
        target.namespace,
        target.name,
        config,
        options.write,
        force=parse_bool(request.query, "force"),
        subresource=target.subresource,
    )
    return responder.object(stored, 201 if created else 200)


async def _delete_options(registry: Registry, request: Request, target: RequestTarget) -> DeleteOptions:
    sent = await read_delete_options(request) if request.body else _delete_options_from_query(request.query)
    check_delete_options(sent)
    if is_unsafe_delete(sent):
        await _reject_unsafe_delete(registry, request, target)
    options = parse_delete_options(sent)
    return options._replace(user=request.user, warn=request.warnings.append, annotations=request.annotations)


async def _reject_unsafe_delete(registry: Registry, request: Request, target: RequestTarget) -> NoReturn:
    """Raises the error for a delete that is meant for a corrupt object. Deleting such an object is not implemented."""
    if not target.name:
        why = "is not allowed with DELETECOLLECTION, try again after removing the option"
        raise invalid("meta.k8s.io", "DeleteOptions", "", [invalid_value(UNSAFE_OPTION, True, why)])
    if denial := await find_denial(request, "unsafe-delete-ignore-read-errors"):
        raise denial
    stored = await registry.get(target.resource, target.namespace, target.name)
    why = "unsafe deletion is not allowed because the object is decodable from storage"
    raise storage_conflict(target.resource, stored.obj["metadata"], why)


def _delete_options_from_query(query: Mapping[str, str]) -> Object:
    """Returns the DeleteOptions in the parameters of a request without a body. Raises BadRequest."""
    options: Object = {"propagationPolicy": query.get("propagationPolicy"), "dryRun": parse_dry_run(query)}
    if preconditions := {name: query[name] for name in ("uid", "resourceVersion") if query.get(name)}:
        options["preconditions"] = preconditions
    if "gracePeriodSeconds" in query:
        options["gracePeriodSeconds"] = parse_number(query, "gracePeriodSeconds")
    for name in ("orphanDependents", UNSAFE_OPTION):
        if name in query:
            options[name] = parse_bool(query, name)
    return options


async def delete(registry: Registry, request: Request, target: RequestTarget) -> Response:
    resource = target.resource
    responder = Responder(registry, request, resource)
    options = await _delete_options(registry, request, target)
    request.warnings.extend(delete_warnings(resource, options))
    stored, is_removed = await registry.delete(resource, target.namespace, target.name, options)
    if is_removed and not resource.returns_deleted:
        return responder.unstored_object(_deleted_status(resource, stored.obj))
    return responder.object(stored, 202 if options.orphan_dependents is False and not is_removed else 200)


def _deleted_status(resource: Resource, obj: Object) -> Object:
    metadata = obj["metadata"]
    details = {"name": metadata["name"], "group": resource.group, "kind": resource.plural, "uid": metadata.get("uid")}
    return {
        "kind": "Status",
        "apiVersion": "v1",
        "metadata": {},
        "status": "Success",
        "details": {key: value for key, value in details.items() if value},
    }


async def delete_collection(registry: Registry, request: Request, target: RequestTarget) -> Response:
    resource, query = target.resource, request.query
    responder = Responder(registry, request, resource)
    check_list_options(query)
    selection = parse_selection(resource, target.namespace, "", query)
    options = await _delete_options(registry, request, target)
    request.warnings.extend(delete_warnings(resource, options))
    if query.get("resourceVersion") and not parse_number(query, "limit"):
        query = {**query, "limit": str(MAX_REVISION)}  # upstream lists in pages, which makes the revision exact
    page_request = _page_request(target, selection, query)
    await registry.check_expiry(resource, page_request)
    if resource.namespaced and not target.namespace:
        # Upstream lists all namespaces, and then fails to delete the first object that it has found.
        page = await registry.list(
            resource, "", page_request, accepts=selection.namespace_filter, accepts_view=selection.accepts_view
        )
        if page.items:
            raise bad_request("Namespace parameter required.")
        return await responder.page(page)
    page = await registry.delete_collection(
        resource,
        target.namespace,
        options,
        selection.namespace_filter,
        page_request,
        selection.accepts_view,
        selection.terms,
    )
    return await responder.page(page)


# Handlers by verb -----------------------------------------------------------------------------------------------------

COLLECTION_HANDLERS: Mapping[str, Handler] = {
    "list": list_objects,
    "watch": watch,
    "create": create,
    "deletecollection": delete_collection,
}
OBJECT_HANDLERS: Mapping[str, Handler] = {
    "get": get,
    "watch": watch,
    "update": update,
    "patch": patch,
    "delete": delete,
}
SUBRESOURCE_HANDLERS: Mapping[str, Handler] = {"get": get, "update": update, "patch": patch}
"""The handlers of subresources that are fields of the object, such as status."""
