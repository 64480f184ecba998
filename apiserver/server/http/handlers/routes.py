"""Finds the handler of a request to a resource.

An unknown path under a resource returns 404, and an unsupported method returns 405. Kubernetes registers each
path of a built-in resource, but dispatches requests to custom resources by their verb, so the two differ in details.

Upstream: apiserver/pkg/endpoints/installer.go and apiextensions-apiserver/pkg/apiserver.
"""

from __future__ import annotations

from collections.abc import Callable

from apiserver.errors import StatusError, bad_request, method_not_allowed, no_such_resource, not_found
from apiserver.objects.kinds.catalogs import Catalog
from apiserver.objects.kinds.resource import Resource
from apiserver.server.http.encoding.media import (
    JSON,
    MEDIA_TYPES,
    RESOURCE_FORMS,
    UNSTORED_FORMS,
    check_route,
    negotiate,
)
from apiserver.server.http.handlers.objects import (
    COLLECTION_HANDLERS,
    OBJECT_HANDLERS,
    SUBRESOURCE_HANDLERS,
    Handler,
    Handlers,
)
from apiserver.server.http.requests import (
    LONG_RUNNING_SUBRESOURCES,
    METHOD_VERBS,
    OTHER_VERB,
    Request,
    RequestInfo,
    RequestTarget,
)

PROXY = "proxy"
"""The only subresource of built-in resources that accepts every HTTP method and additional path segments."""
_ACROSS_NAMESPACES = ("list", "watch")
"""The only verbs that a namespaced resource supports across all namespaces."""


def find_handler(resource: Resource, request: Request, handlers: Callable[[], Handlers]) -> Handler:
    """Returns the handler of the verb that was authorized.

    The result depends on whether the path has a namespace, a name and further segments, but not on their values.

    Args:
        resource: The resource that the path names.
        request: The request.
        handlers: Returns the handlers of subresources that are not fields of their object, and of resources that are not
            stored.

    Raises:
        StatusError: NotFound, MethodNotAllowed, or BadRequest for a missing name.
    """
    info = request.info
    if info.verb == PROXY:
        raise no_such_resource()
    if resource.is_custom:
        _check_custom_path(resource, info)
    else:
        _check_builtin_path(resource, request)
    subresource = resource.find_subresource(info.subresource)
    if subresource is not None:
        table, verbs = handlers().get(subresource.name, SUBRESOURCE_HANDLERS), subresource.verbs
    elif resource.is_virtual:
        table, verbs = handlers().get(resource.full_name) or handlers().get(resource.plural, {}), resource.verbs
    else:
        table, verbs = OBJECT_HANDLERS if info.name else COLLECTION_HANDLERS, resource.verbs
    verb = info.verb
    lacks_name = subresource is not None and not info.name
    if lacks_name and not resource.is_custom and request.method != "HEAD":
        verb = METHOD_VERBS.get(request.method, OTHER_VERB)  # the route is that of an object, not of a collection
    if verb not in table or verb not in (*verbs, OTHER_VERB):
        raise method_not_allowed()
    if lacks_name:
        raise bad_request("name must be provided")
    return table[verb]


def _check_builtin_path(resource: Resource, request: Request) -> None:
    info = request.info
    has_watch_prefix = request.segments[3 if info.group else 2] == "watch"
    if info.has_namespace and not resource.namespaced:
        raise no_such_resource()
    if info.subresource and (has_watch_prefix or resource.find_subresource(info.subresource) is None):
        raise no_such_resource()
    if (info.name and "get" not in resource.verbs) or (info.extra and info.subresource != PROXY):
        raise no_such_resource()
    if has_watch_prefix and "watch" not in resource.verbs:
        raise no_such_resource()
    if resource.namespaced and not info.has_namespace:
        if info.name or info.subresource or "list" not in resource.verbs:
            raise no_such_resource()
        if info.verb not in _ACROSS_NAMESPACES:
            raise method_not_allowed()


def _check_custom_path(resource: Resource, info: RequestInfo) -> None:
    if info.namespace and not resource.namespaced:
        raise no_such_resource()
    if resource.namespaced and not info.namespace and info.verb not in _ACROSS_NAMESPACES:
        raise no_such_resource()
    if info.subresource and resource.find_subresource(info.subresource) is None:
        raise not_found(resource.group, resource.plural, info.name)
    if not info.name and info.verb in ("update", "patch"):
        raise bad_request("name must be provided")
    # Upstream ignores further segments, so that a DELETE of `widgets///a` deletes all widgets.
    if info.extra and info.verb not in ("get", *_ACROSS_NAMESPACES):
        raise method_not_allowed()


def check_document_route(request: Request, catalog: Catalog) -> None:
    """Raises 405, 415 or 406 for the documents that upstream serves through its router. The others have no such checks."""
    offered: tuple[str, ...] = MEDIA_TYPES
    match request.segments:
        case ["version"]:
            offered = (JSON,)
        case ["api"] | ["api", "v1"]:
            pass
        case ["apis", group, version] if group and catalog.serves(group, version):
            if all(resource.is_custom for resource in catalog.resources(group)):
                return
        case _:
            return
    if request.method != "GET":
        raise method_not_allowed()
    content_types = request.headers.get("content-type") or JSON
    if not any(item.partition(";")[0].strip(" ") in offered for item in content_types.split(",")):
        raise StatusError(415, "UnsupportedMediaType", "415: Unsupported Media Type", {})
    check_route(request.headers.get("accept", ""), has_streams=False, offered=offered)


def check_media_types(resource: Resource, request: Request) -> None:
    """Raises NotAcceptable if upstream's router would. Unlike the error of `check_accept`, this one has no warnings."""
    if request.info.subresource == "log":
        check_route(request.headers["accept"], has_streams=False, offered=("text/plain", *MEDIA_TYPES))
    elif not resource.is_custom and request.info.subresource not in LONG_RUNNING_SUBRESOURCES:
        check_route(request.headers["accept"], request.info.verb in _ACROSS_NAMESPACES)


def check_accept(resource: Resource, request: Request) -> None:
    """Raises NotAcceptable before a request has any effect, unless it is for an upgrade or a proxy."""
    accept, info = request.headers["accept"], request.info
    if info.subresource == "log":  # upstream negotiates as for an object, so it rejects text/plain alone
        negotiate(accept, UNSTORED_FORMS)
    if info.subresource in LONG_RUNNING_SUBRESOURCES:
        return
    if info.verb not in _ACROSS_NAMESPACES:  # a list or a watch first checks its options
        is_readable = "get" in (resource.find_subresource(info.subresource) or resource).verbs
        has_table = is_readable and info.subresource not in resource.subresources_without_table
        forms = RESOURCE_FORMS if has_table else UNSTORED_FORMS
        negotiate(accept, forms, is_custom=resource.is_custom and info.subresource != "scale")


def find_target(resource: Resource, request: Request) -> RequestTarget:
    """Returns the object or collection that a request addresses.

    Also runs the checks that depend on the individual request, which the cached result of `find_handler` cannot cover.

    Raises:
        StatusError: MethodNotAllowed.
    """
    info, method = request.info, request.method
    if info.subresource != PROXY:
        is_head = method == "HEAD"
        if (is_head and not resource.is_custom) or (info.verb == "watch" and method != "GET" and not is_head):
            raise method_not_allowed()
    return RequestTarget(resource, info.namespace if resource.namespaced else "", info.name, info.subresource)
