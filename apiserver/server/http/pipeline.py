"""The request pipeline: the handler chain that every request passes through.

    authenticate → authorize → max-in-flight (429) → read the body → handler → response

An auditor, if there is one, wraps these steps and logs requests and responses. An interceptor wraps both: it sees every request
and its response, and may respond in place of the server.

The body of a request that is rejected is never read. A request that impersonates a user (Impersonate-* headers) is authorized as
that user. `handle` never raises: every exception becomes a response.

Upstream: DefaultBuildHandlerChain in apiserver/pkg/server.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection
from time import perf_counter
from typing import Protocol

from apiserver.errors import no_such_resource, service_unavailable, too_large
from apiserver.features import CURRENT_FEATURES
from apiserver.objects.kinds.catalogs import Catalog
from apiserver.objects.kinds.resource import Resource
from apiserver.objects.meta import DEADLINE, MAX_BODY_BYTES, Deadline, deadline_exceeded
from apiserver.server.auth import AuthChain
from apiserver.server.http.encoding.media import JSON
from apiserver.server.http.filters.access import authenticate_and_authorize
from apiserver.server.http.filters.in_flight import READ_ONLY_METHODS, InFlightLimiter, Seat, too_many_requests
from apiserver.server.http.filters.request_counts import (
    PLAIN,
    Labels,
    RequestCounts,
    Series,
    Variant,
    request_variant,
    resource_labels,
)
from apiserver.server.http.filters.startup import check_installed, without_custom_resources
from apiserver.server.http.filters.timeouts import TIMED_OUT
from apiserver.server.http.handlers.discovery import (
    OpenApiBuilder,
    find_document,
    find_openapi_document,
    find_openid_document,
    find_root,
)
from apiserver.server.http.handlers.dropped_caches import DroppedCaches
from apiserver.server.http.handlers.health import HealthChecks, StoreHealth
from apiserver.server.http.handlers.objects import Handler, Handlers
from apiserver.server.http.handlers.routes import (
    check_accept,
    check_document_route,
    check_media_types,
    find_handler,
    find_target,
)
from apiserver.server.http.requests import (
    Request,
    RequestTarget,
    check_dropped_parameter,
    check_timeout,
    write_timeout_s,
)
from apiserver.server.http.responses import Response, error_response, indented, text_response, wants_pretty
from apiserver.server.http.watches.cold_caches import ColdCaches
from apiserver.server.registry import Registry, set_write_author
from kvcluster.support.concurrency.tasks import Tasks
from kvcluster.virtual_time.callees import IS_OUTSIDE_REQUEST

Serve = Callable[[Request], Awaitable[Response]]
Extension = Callable[[Request, Serve], Awaitable[Response | None]]
"""A handler for requests that are not for this server's resources.

It takes the request and the handler of the local documents, and returns an extension server's response, or None.
"""


class Interceptor(Protocol):
    """Middleware around every request. `await serve(request)` returns the response. It raises only what `serve` raises."""

    async def __call__(self, request: Request, serve: Serve) -> Response: ...


class Pipeline:
    """Serves the requests of one API server.

    Args:
        registry: The registry that reads and writes the objects.
        address: HOST:PORT, as shown in discovery.
        check_store: The health check of the store.
        auth: The authenticator and authorizer.
        handlers: Returns the handlers of subresources that are not fields of their object, and of resources that are not
            stored.
        extension: The handler for API groups of extension servers.
        delegated: The (group, version) pairs that go to `extension`, even if a CRD has them. The collection may change.
        scheme: The scheme of the server's URL: "http" or "https".
        in_flight: The limits on concurrent requests.
        cold_caches: The custom resources that cannot be watched yet.
        interceptor: Middleware around every request. Replacing it does not affect requests in flight.
        auditor: The middleware that writes the audit log.
    """

    def __init__(
        self,
        registry: Registry,
        address: str,
        check_store: Callable[[bool], Awaitable[StoreHealth]],
        auth: AuthChain,
        *,
        handlers: Callable[[], Handlers],
        extension: Extension,
        delegated: Collection[tuple[str, str]] = (),
        scheme: str = "http",
        in_flight: InFlightLimiter | None = None,
        cold_caches: ColdCaches | None = None,
        interceptor: Interceptor | None = None,
        auditor: Interceptor | None = None,
    ) -> None:
        self.on_outside_request: Callable[[Request], None] | None = None
        """Called at the arrival of each request that has come over a socket."""
        self.interceptor = interceptor
        self.auditor = auditor
        self.in_flight = in_flight or InFlightLimiter()
        self._cold_caches = cold_caches
        self.dropped_caches = DroppedCaches(registry)
        self._extension = extension
        self._delegated = delegated
        self._counts = RequestCounts()
        self._url = f"{scheme}://{address}"
        self.auth = auth
        self.registry = registry
        self._handlers = handlers
        self._address = address
        self._openapi = OpenApiBuilder(self.registry.long_work)
        self._health = HealthChecks(check_store, lambda: registry.has_failed, lambda: registry.is_store_watch_missing)
        self._writes = Tasks(on_failure=lambda _: None)  # however `_write` ends, its client gets a response
        self._is_draining = False
        self._routed: Catalog | None = None  # the catalog that `_routes` is for
        self._routes: dict[tuple[str | bool, ...], tuple[Resource, Handler, dict[Variant, Series]]] = {}

    async def handle(self, request: Request) -> Response:
        request.auth = self.auth
        intercept = self.interceptor
        serve = self._handle if self.auditor is None else self._audit
        token = CURRENT_FEATURES.set(self.registry.features)  # an in-process client calls this in its own task
        origin_token = IS_OUTSIDE_REQUEST.set(request.transport is not None)
        if self.on_outside_request is not None and request.transport is not None:
            self.on_outside_request(request)
        long_work = self.registry.long_work
        # Lists, watches and OpenAPI documents may be long work themselves, which must not give way to itself.
        is_short = request.info.verb not in ("list", "watch") and not request.path.startswith("/openapi/")
        if is_short:
            long_work.waiting_requests += 1
        try:
            response = await (serve(request) if intercept is None else intercept(request, serve))
        finally:
            CURRENT_FEATURES.reset(token)
            IS_OUTSIDE_REQUEST.reset(origin_token)
            if is_short:
                long_work.waiting_requests -= 1
        if long_work.paused_tasks:
            long_work.count_response(len(response.body))
        return indented(response) if wants_pretty(request, response.status) else response

    async def _audit(self, request: Request) -> Response:
        assert self.auditor is not None
        return await self.auditor(request, self._handle)

    async def _handle(self, request: Request) -> Response:
        try:
            if "timeout" in request.query:
                check_timeout(request)
            if len(request.body) > MAX_BODY_BYTES:
                raise too_large(f"Request entity too large: limit is {MAX_BODY_BYTES}")
            # This comes first: the seat depends on the user, and a denied client must not use one or have its body
            # read.
            if denial := await authenticate_and_authorize(request, request.auth):
                # If it were raised, its traceback and this variable would keep the request in a reference cycle.
                return error_response(denial, request.headers.get("accept", ""))
            seat = self.in_flight.try_acquire_seat(request)
            if seat is not None and request.unread is not None and request.method not in READ_ONLY_METHODS:
                self.in_flight.release(seat)  # a request is not counted while its body arrives
                request.body = await request.unread()
                seat = self.in_flight.try_acquire_seat(request)
        except Exception as error:
            return error_response(error, request.headers.get("accept", ""))
        if seat is None:
            return too_many_requests()
        # A read can be cancelled at any point, so it needs no task of its own.
        if request.method in READ_ONLY_METHODS:
            return await self._dispatch(request, seat)
        if self._is_draining:  # its body was late, or a fault has held it
            self.in_flight.release(seat)
            return _abort_write()
        return await self._await_write(request, seat)

    async def _await_write(self, request: Request, seat: Seat) -> Response:
        """Waits for a write. If the client disconnects or the request times out, the write's deadline expires.

        The client gets 504 at the deadline, but the write's task is not cancelled. It ends at its next check of the
        deadline. If it has reached the store, it waits for the store's response, and finishes the steps that must follow.
        """
        loop = asyncio.get_running_loop()
        result: asyncio.Future[Response] = loop.create_future()
        timeout_s = write_timeout_s(request)
        deadline = Deadline(timeout_s)
        self._writes.start(self._write(request, seat, deadline, result), "write request")
        timer = loop.call_later(timeout_s, _time_out_write, request, deadline, result)
        try:
            return await result  # works like asyncio.shield, at half the cost
        except asyncio.CancelledError as cancellation:
            if result.cancelled():
                deadline.cancel(has_timed_out=TIMED_OUT in cancellation.args)
            else:  # the response has arrived just before, and nobody else would release its stream
                result.result().close()
            raise
        finally:
            timer.cancel()

    async def _write(self, request: Request, seat: Seat, deadline: Deadline, result: asyncio.Future[Response]) -> None:
        agent, manager = request.headers.get("user-agent", ""), request.query.get("fieldManager", "")
        # These are context variables, so they are set in the write's own task and end with it.
        set_write_author(request.user.name, agent, manager, request.info.subresource)
        DEADLINE.set(deadline)
        try:
            response = await self._dispatch(request, seat)
            deadline.lift()
            if result.done():  # the client has left, or has got 504
                response.close()
            else:
                result.set_result(response)
        finally:
            if not result.done():
                deadline.cancel()  # for the threads that still work on it
                result.set_result(_abort_write())

    async def drain_writes(self, grace_s: float) -> None:
        """Waits up to `grace_s` seconds for the writes in flight, then aborts them and all later ones with 503."""
        self._is_draining = True
        if self._writes:
            await asyncio.wait(list(self._writes), timeout=grace_s)
            await self._writes.stop()

    async def _dispatch(self, request: Request, seat: Seat) -> Response:
        """Serves an authorized request, and then releases its `seat` in the max-in-flight limiter."""
        started_s = perf_counter()
        counts = None
        try:
            if request.path[:1] != "/" or request.path[1:2] == "/":  # upstream authorizes it, but has no route for it
                raise no_such_resource()
            if request.is_during_startup:
                check_installed(request, self.registry.catalog)
            route = self._route(request)
            if route is None:
                serve = self._serve_non_resource
                # The extension comes first, because it adds the groups of other servers to our discovery documents.
                response = await self._extension(request, serve) or await serve(request)
            else:
                handler, target, counts = route
                if request.dropped_parameter:
                    check_dropped_parameter(request)
                is_negotiated = request.headers.get("accept", JSON) != JSON
                if is_negotiated:
                    check_media_types(target.resource, request)
                if target.resource.deprecation:
                    request.warnings.append(target.resource.deprecation)
                if is_negotiated:
                    check_accept(target.resource, request)
                if target.resource.is_custom and self._cold_caches is not None:
                    self._cold_caches.check(request, target.resource)
                    if target.resource.conversion is not None and self.dropped_caches.dropped_at_s is None:
                        await self._cold_caches.check_conversion(request, target.resource, self.registry.list)
                if request.info.verb == "watch" or self.dropped_caches.dropped_at_s is not None:
                    response = await self.dropped_caches.serve(handler, request, target)
                else:
                    response = await handler(self.registry, request, target)
        except Exception as error:
            response = error_response(error, request.headers.get("accept", ""))
        finally:
            self.in_flight.release(seat)
        if request.warnings:
            warnings = dict.fromkeys(request.warnings)  # a retried write adds its warnings again
            response = response._replace(warnings=tuple(warnings))
        if counts is not None:
            # As upstream, a watch is counted without a duration, which would distort the histogram.
            is_stream = request.info.is_long_running and response.stream is not None
            counts.record(response.status, None if is_stream else perf_counter() - started_s)
        return response

    def _route(self, request: Request) -> tuple[Handler, RequestTarget, Series] | None:
        """Returns the handler, target and metrics of a request, or None if the path is not that of a served resource.

        Raises NotFound for such a resource in a built-in group, or MethodNotAllowed.
        """
        info, catalog = request.info, self.registry.catalog
        if catalog is not self._routed:  # custom resources have changed
            self._routed, self._routes = catalog, {}
        verb, group, version, plural, namespace, name, subresource, _, extra, has_namespace = info
        if self._delegated and (group, version) in self._delegated:
            return None
        key = (verb, group, version, plural, subresource, bool(name), bool(namespace), bool(extra), has_namespace)
        # Only valid routes are cached, and without names, so clients cannot make the table grow.
        route = self._routes.get(key)
        if route is None:
            resource = catalog.find(group, version, plural) if version else None
            if resource is None:
                if version and _is_builtin_group(catalog, group):
                    raise no_such_resource()
                return None
            route = self._routes[key] = resource, find_handler(resource, request, self._handlers), {}
        resource, handler, known_counts = route
        variant = request_variant(request, resource) if request.query else PLAIN
        counts = known_counts.get(variant)
        if counts is None:
            counts = known_counts[variant] = self._counts.find(resource_labels(info, variant))
        return handler, find_target(resource, request), counts

    async def _serve_non_resource(self, request: Request) -> Response:
        """Serves the non-resource endpoints: discovery, OpenAPI, health and metrics."""
        if request.path in ("/metrics", "/metrics/slis"):
            from apiserver.server.http.handlers import metrics  # noqa: PLC0415 - prometheus_client is slow to load

            health = metrics.HealthCollector(self._health)
            server = metrics.ServerCollector(self._counts, self.in_flight, self.registry)
            body = (
                metrics.render_metrics(server, health) if request.path == "/metrics" else metrics.render_metrics(health)
            )
            return Response(200, {"Content-Type": metrics.CONTENT_TYPE}, body)
        catalog = self.registry.catalog
        check_document_route(request, catalog)
        discovered = without_custom_resources(catalog) if request.is_during_startup else catalog
        return (
            find_root(request, discovered)
            or await self._serve_health(request)
            or find_document(request, discovered, self._address)
            or await find_openapi_document(request, catalog, self.registry.clock.now_s, self._openapi)
            or find_openid_document(request, self.auth.accounts, self._url)
            or _respond_not_found(request, catalog)
        )

    async def _serve_health(self, request: Request) -> Response | None:
        """Serves a health check. As upstream, only the requests for all checks of an endpoint are counted."""
        started_s = perf_counter()
        response = await self._health.serve(request)
        if response is not None and request.path.count("/") == 1:
            counts = self._counts.find(Labels("GET", subresource=request.path))
            counts.record(response.status, perf_counter() - started_s)
        return response


def _time_out_write(request: Request, deadline: Deadline, result: asyncio.Future[Response]) -> None:
    if not result.done():
        deadline.cancel(has_timed_out=True)
        result.set_result(error_response(deadline_exceeded(), request.headers.get("accept", "")))


def _abort_write() -> Response:
    return error_response(service_unavailable("the write was aborted"))


def _is_builtin_group(catalog: Catalog, group: str) -> bool:
    """Returns whether kube-apiserver's router has the group. It responds to unknown paths in it with a Status."""
    return any(not resource.is_custom for resource in catalog.resources(group))


def _respond_not_found(request: Request, catalog: Catalog) -> Response:
    """Returns the 404 in plain text. Raises NotFound instead for an unknown version of a built-in group."""
    match request.segments:
        case ["api", _]:
            raise no_such_resource()
        case ["apis", group, _] if group and _is_builtin_group(catalog, group):
            raise no_such_resource()
    return text_response("404 page not found\n", 404)
