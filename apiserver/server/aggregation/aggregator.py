"""The aggregator: proxies requests for a group version to the extension API server that its APIService names.

    APIService with a Service ─► every CHECK_S: is its server up? ─► condition Available, discovery, OpenAPI
    request below /apis/G/V   ─► authorized here ─► the server behind the Service

Requests for a group version that this server serves itself are never proxied. The other server gets the user in the headers
X-Remote-User, -Group, -Uid and -Extra-*, and trusts them because of this server's client certificate.

Upstream: kube-aggregator/pkg/apiserver/handler_proxy.go.
"""

from __future__ import annotations

import asyncio
import logging
import operator
import re
from functools import partial
from hashlib import sha512
from ssl import SSLContext
from urllib.parse import quote

import orjson

from apiserver.errors import StatusError, ignoring, no_such_resource
from apiserver.objects import kinds  # loads the modules for OpenAPI on first use
from apiserver.objects.kinds.documents.discovery import AGGREGATED_MEDIA_TYPE
from apiserver.objects.meta import Object, encode, find_condition, format_time, offload, set_condition
from apiserver.objects.protobuf import V2_MEDIA_TYPE, encode_openapi_v2
from apiserver.server.aggregation.availability import Availability, check_availability, read_json
from apiserver.server.aggregation.documents import (
    Extension,
    add_discovery,
    add_groups,
    add_openapi,
    add_openapi_index,
    find_openapi_url,
    read_openapi,
)
from apiserver.server.auth import User
from apiserver.server.http import (
    Request,
    Response,
    Serve,
    negotiate_openapi,
    object_response,
    openapi_v2_response,
    text_response,
)
from apiserver.server.registry import Registry, Write, as_change
from apiserver.server.upstreams import ServiceAddresses, tls_context
from kvcluster.support.concurrency.failed_checks import report_bug
from kvcluster.support.concurrency.tasks import Tasks
from kvcluster.support.errors import STORE_ERRORS
from kvcluster.virtual_time.callees import Callees, waiting_for_clock
from kvcluster.virtual_time.periods import sleep_period

log = logging.getLogger(__name__)

GROUP = "apiregistration.k8s.io"
CHECK_S = 10.0
"""The interval between checks of an available server.

A server that dies counts as available for up to this long; each check is one request.
"""
RETRY_S = 0.5
"""The interval between checks of an unavailable server.

It is short, because a test that has started its server waits for the next check.
"""
TOP_PRIORITY = 1 << 31
"""The priority of the group apiregistration.k8s.io, which has no APIService itself and ranks above all other groups."""
_JSON = "application/json"
_AMBIGUOUS_PATH = re.compile(r"//|/\.\.?(/|$)")
"""Ambiguous path segments: the backend might resolve them to a resource other than the one authorized here."""
_HEADER_CHARS = "!#$&'*+^`|"


class _Remote:
    """An APIService that names a Service.

    `before` is its state before a change. Until the first check, `availability` reflects the Available condition, as in
    Kubernetes.
    """

    def __init__(self, service: Object, tls: SSLContext, before: _Remote | None) -> None:
        self.spec = service["spec"]
        self.tls = tls
        self.name = f"API service {service['metadata']['name']}"
        self.requests = Callees(serves_requests=True)
        self.availability: Availability | None = None
        self.openapi_url: str = before.openapi_url if before else ""
        self.openapi: Object | None = before.openapi if before else None
        self.task: asyncio.Task[None] | None = None
        condition = find_condition(service, "Available")
        if condition is not None:
            known = before.availability.resources if before and before.availability else None
            reason_and_message = condition.get("reason", ""), condition.get("message", "")
            self.availability = Availability(condition["status"] == "True", *reason_and_message, known)

    def describe(self) -> Extension:
        spec, availability = self.spec, self.availability
        resources = availability.resources if availability is not None and availability.is_available else None
        return Extension(
            spec["group"], spec["version"], spec["versionPriority"], resources, self.openapi_url, self.openapi
        )


class ApiAggregator:
    """Proxies requests to extension API servers.

    `certificate` is the client certificate and key in PEM, or b"". With `rejects_redirects`, clients get status 502 for a
    redirect, which would send their credentials to an address that the extension server chooses.
    """

    def __init__(
        self, registry: Registry, addresses: ServiceAddresses, certificate: bytes, *, rejects_redirects: bool
    ) -> None:
        self._rejects_redirects = rejects_redirects
        self._registry = registry
        self._addresses = addresses
        self._certificate = certificate
        self._tasks = Tasks(on_failure=registry.mark_failed)
        self._remotes: dict[str, _Remote] = {}
        self.delegated: set[tuple[str, str]] = set()
        """The (group, version) pairs that extension servers serve, even if a CRD has the same one. It changes in place."""
        self._priorities: dict[str, int] = {}
        self._merged: dict[str, kinds.OpenApiDocument] = {}  # by media type
        self._merged_sources: list[object] = []

    async def stop(self) -> None:
        await self._tasks.stop()

    # ---- APIServices ----

    def set_services(self, services: list[Object]) -> None:
        """Receives all APIServices after each change, and starts or stops their availability checks."""
        self._priorities = {GROUP: TOP_PRIORITY}
        wanted: dict[str, Object] = {}
        for service in services:
            spec = service["spec"]
            group = spec.get("group", "")
            self._priorities[group] = max(self._priorities.get(group, 0), spec["groupPriorityMinimum"])
            if spec.get("service") is not None:
                wanted[service["metadata"]["name"]] = service
        before = self._remotes
        self._remotes = {
            name: remote for name, remote in before.items() if name in wanted and wanted[name]["spec"] == remote.spec
        }
        for name, remote in before.items():
            if name not in self._remotes:
                assert remote.task is not None
                remote.task.cancel()
        for name, service in wanted.items():
            if name not in self._remotes:
                tls = self._build_tls(name, service["spec"])
                remote = self._remotes[name] = _Remote(service, tls, before.get(name))
                remote.task = self._tasks.keep_trying(
                    partial(self._check_periodically, name, remote), f"API service {name}"
                )
        self.delegated.clear()
        for remote in self._remotes.values():
            if not self._is_builtin(remote.spec):
                self.delegated.add((remote.spec.get("group", ""), remote.spec["version"]))

    def _is_builtin(self, spec: Object) -> bool:
        """Returns whether an APIService names a built-in group version, which this server always serves itself."""
        resources = self._registry.catalog.resources(spec.get("group", ""))
        return any(resource.version == spec["version"] and not resource.is_custom for resource in resources)

    def _build_tls(self, name: str, spec: Object) -> SSLContext:
        verifies = not spec.get("insecureSkipTLSVerify")
        try:
            return tls_context(spec.get("caBundle") or "", verifies=verifies, certificate=self._certificate)
        except ValueError as error:
            log.warning("API service %s: caBundle: %s", name, error)
            return tls_context(certificate=self._certificate)

    async def _check_periodically(self, name: str, remote: _Remote) -> None:
        """Checks the availability of one server periodically, until cancelled."""
        described: list[Object] | None = None
        checks = Callees()
        while True:
            try:
                if self._is_builtin(remote.spec):
                    availability = Availability(True, "Local", "Local APIServices are always available")
                else:
                    with checks.hold(f"the discovery of {remote.name}"):
                        availability = await check_availability(
                            self._registry, self._addresses, remote.spec, remote.tls
                        )
                remote.availability = availability
                if availability.resources is not None and availability.resources != described:
                    described = availability.resources
                    with checks.hold(f"the OpenAPI documents of {remote.name}"):
                        await self._read_openapi(remote)
                await self._write_condition(name, availability)
            except (StatusError, *STORE_ERRORS) as error:
                log.warning("API service %s: %s", name, error)
            except Exception as error:  # an odd response of another server must not make this one unhealthy
                report_bug(f"API service {name}", error)
            is_available_now = remote.availability is not None and remote.availability.is_available
            await sleep_period(self._registry.clock, CHECK_S if is_available_now else RETRY_S)

    async def _read_openapi(self, remote: _Remote) -> None:
        """Reads the server's OpenAPI documents, which most small servers do not have."""
        service, path = remote.spec["service"], f"apis/{remote.spec['group']}/{remote.spec['version']}"
        url, openapi = "", None
        try:
            upstream = await self._addresses.resolve(service["namespace"], service["name"], service.get("port", 443))
            index = await read_json(upstream, "/openapi/v3", remote.tls)
            url = find_openapi_url(index, path)
            document = await read_json(upstream, "/openapi/v2", remote.tls)
            openapi = await asyncio.to_thread(read_openapi, document)  # the document may be large
        except ConnectionError, StatusError:
            pass
        remote.openapi_url, remote.openapi = url, openapi

    async def _write_condition(self, name: str, availability: Availability) -> None:
        """Writes the condition Available, if it has changed."""
        resource = self._registry.catalog.builtin(GROUP, "v1", "apiservices")
        value = "True" if availability.is_available else "False"
        wanted = {"type": "Available", "status": value, "reason": availability.reason, "message": availability.message}

        def change(service: Object) -> None:
            set_condition(service.setdefault("status", {}), wanted, format_time(self._registry.clock.now_s()))

        with ignoring("NotFound"):
            await self._registry.update(Write(resource, "", name, as_change(change), "status"))

    # ---- requests ----

    async def serve(self, request: Request, own: Serve) -> Response | None:
        """Serves a request that is not for a resource of this server.

        Returns None if `own`, the handler of the local discovery and OpenAPI documents, must serve it.
        """
        extensions = [remote.describe() for remote in self._remotes.values() if not self._is_builtin(remote.spec)]
        if not extensions:
            return None
        match request.segments:
            case ["apis"] if "APIGroupDiscoveryList" in request.headers.get("accept", ""):
                document = add_discovery(await _read(own, "/apis", AGGREGATED_MEDIA_TYPE), extensions, self._priorities)
                headers = {"Content-Type": AGGREGATED_MEDIA_TYPE, "Vary": "Accept"}
                return Response(200, headers, encode(document) + b"\n")
            case ["apis"]:
                return object_response(request, await self._list_groups(own, extensions))
            case ["apis", group] if any(extension.group == group for extension in extensions):
                groups = (await self._list_groups(own, extensions))["groups"]
                api_group = next(candidate for candidate in groups if candidate["name"] == group)
                return object_response(request, {"kind": "APIGroup", "apiVersion": "v1", **api_group})
            case ["openapi", "v3"]:
                document = add_openapi_index(await _read(own, "/openapi/v3"), extensions)
                return Response(200, {"Content-Type": _JSON, "Vary": "Accept"}, encode(document))
            case ["openapi", "v2"] if any(extension.openapi for extension in extensions):
                media = negotiate_openapi(request, V2_MEDIA_TYPE)
                return openapi_v2_response(request, media, await self._merge_openapi(own, extensions, media))
            case ["apis", group, version, *_] | ["openapi", "v3", "apis", group, version]:
                remote = self._remotes.get(f"{version}.{group}")
                return None if remote is None else await self._proxy(request, remote)
        return None

    async def _list_groups(self, own: Serve, extensions: list[Extension]) -> Object:
        return add_groups(await _read(own, "/apis"), extensions, self._priorities)

    async def _merge_openapi(self, own: Serve, extensions: list[Extension], media: str) -> kinds.OpenApiDocument:
        """Merges the OpenAPI v2 documents of all servers. The result is large, so it is cached until a document
        changes.
        """
        local = (await _get(own, "/openapi/v2")).body
        sources: list[object] = [local, *(extension.openapi for extension in extensions)]
        if len(sources) != len(self._merged_sources) or any(
            map(operator.is_not, sources, self._merged_sources, strict=False)
        ):
            body = encode(add_openapi(orjson.loads(local), extensions))
            self._merged = {_JSON: kinds.OpenApiDocument(body, sha512(body).hexdigest().upper())}
            self._merged_sources = sources
        merged = self._merged  # another request may replace the attribute while this one waits
        if media not in merged:
            as_json = merged[_JSON]
            body = await offload(len(as_json.body), lambda: encode_openapi_v2(orjson.loads(as_json.body)))
            merged[media] = as_json._replace(body=body)
        return merged[media]

    async def _proxy(self, request: Request, remote: _Remote) -> Response:
        if _AMBIGUOUS_PATH.search(request.path) or "#" in request.url:
            raise no_such_resource()
        if remote.availability is None or not remote.availability.is_available:
            return text_response("service unavailable\n", 503)
        service = remote.spec["service"]
        try:
            upstream = await self._addresses.resolve(service["namespace"], service["name"], service.get("port", 443))
        except StatusError:
            return text_response("service unavailable\n", 503)
        from apiserver.server.http.proxy.reverse_proxy import ProxiedBody, forward  # noqa: PLC0415 - aiohttp is slow to load

        hold = partial(remote.requests.hold, remote.name)
        with waiting_for_clock() if request.info.is_long_running else hold():
            response = await forward(request, upstream, request.url, _front_proxy_headers(request.user), remote.tls)
        if isinstance(response.stream, ProxiedBody) and not request.info.is_long_running:  # such as a chunked list
            response.stream.on_close = remote.requests.begin_hold(f"a response body of {remote.name}")
        if self._rejects_redirects and 300 <= response.status < 400 and response.headers.get("Location"):
            if response.stream is not None:
                response.stream.close()
            return text_response("the backend attempted to redirect this request, which is not permitted", 502)
        return response


async def _get(own: Serve, path: str, accept: str = _JSON) -> Response:
    return await own(Request("GET", path, {}, {"accept": accept}, b""))


async def _read(own: Serve, path: str, accept: str = _JSON) -> Object:
    document: Object = orjson.loads((await _get(own, path, accept)).body)
    return document


def _front_proxy_headers(user: User) -> list[tuple[str, str]]:
    """Returns the front-proxy headers that identify the user to an extension server."""
    headers = [("X-Remote-User", user.name), *(("X-Remote-Group", group) for group in user.groups)]
    if user.uid:
        headers.append(("X-Remote-Uid", user.uid))
    for name, values in user.extra.items():
        headers += [(f"X-Remote-Extra-{quote(name, safe=_HEADER_CHARS)}", value) for value in values]
    return headers
