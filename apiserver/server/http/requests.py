"""Request and RequestInfo: the verb, resource, namespace and name, parsed from the method, path and query.

    /api/v1/…  /apis/GROUP/VERSION/…      then  [watch/][namespaces/NS/]PLURAL[/NAME[/SUBRESOURCE]]

Authorization, audit, faults, limits, routing and metrics use this one RequestInfo, so what was authorized is what is executed.
It does not depend on what is served: a client without permissions does not learn which resources exist.

Upstream: apiserver/pkg/endpoints/request/requestinfo.go.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from typing import NamedTuple, Protocol
from urllib.parse import quote, urlencode

from apiserver.errors import StatusError, bad_request
from apiserver.objects.kinds.resource import Resource
from apiserver.objects.meta import go_quote, parse_duration
from apiserver.server.auth import ANONYMOUS_USER, AuthChain, User
from apiserver.server.http.query import parse_bool
from apiserver.server.storage import CacheLag, Page

REQUEST_TIMEOUT_S = 60.0
"""The default of kube-apiserver's --request-timeout, after which the status is 504. A client may request less."""
WRITE_TIMEOUT_S = 34.0
"""Upstream's requestTimeoutUpperBound, for the write of one object. All its webhooks share this time."""
NAMESPACES = "namespaces"
OTHER_VERB = ""
"""The verb for HTTP methods that have no Kubernetes verb, such as OPTIONS. Only the RBAC wildcard "*" allows it."""
METHOD_VERBS = {"POST": "create", "GET": "get", "HEAD": "get", "PUT": "update", "PATCH": "patch", "DELETE": "delete"}
_NAMESPACE_SUBRESOURCES = ("status", "finalize")
_PREFIXES = ("proxy", "watch")
_LONG_RUNNING_VERBS = ("proxy", "watch")
LONG_RUNNING_SUBRESOURCES = ("attach", "exec", "log", "portforward", "proxy")
OWN_VERSION = "/kvcluster/"
"""The marker in the user agents of built-in components, such as "kube-controller-manager/kvcluster/job-controller"."""


def is_builtin_component(user_agent: str) -> bool:
    """Returns whether a request comes from the cluster's own scheduler, controllers or nodes, or from a command of `kube`."""
    return OWN_VERSION in f"{user_agent}/"


class RequestInfo(NamedTuple):
    """The parsed attributes of a request: verb, resource and object.

    Attributes:
        verb: The verb to authorize, such as "list"; for a non-resource request, the method in lower case.
        group: The API group; "" for the core group.
        version: The API version; "" for a non-resource request.
        resource: The resource's plural.
        namespace: The namespace. For a Namespace object, it equals `name`.
        name: The name in the path; "" for a collection.
        subresource: The subresource, such as "status".
        is_long_running: Whether it is a watch or a stream, which may stay open for hours.
        extra: The path segments after the subresource.
        has_namespace: Whether `namespaces/NS/` precedes the resource, even if NS is empty.
    """

    verb: str
    group: str = ""
    version: str = ""
    resource: str = ""
    namespace: str = ""
    name: str = ""
    subresource: str = ""
    is_long_running: bool = False
    extra: tuple[str, ...] = ()
    has_namespace: bool = False


def read_request_info(method: str, segments: list[str], query: Mapping[str, str]) -> RequestInfo:
    """Parses a request's method, the segments of its path, and its query."""
    if len(segments) >= 3 and segments[0] == "api" and segments[1]:
        group = ""
        version = segments[1]
        rest = segments[2:]
    elif len(segments) >= 4 and segments[0] == "apis" and segments[1] and segments[2]:
        group = segments[1]
        version = segments[2]
        rest = segments[3:]
    else:
        return RequestInfo(method.lower())
    verb = METHOD_VERBS.get(method, OTHER_VERB)
    if rest[0] in _PREFIXES and len(rest) > 1:
        verb = rest[0]
        rest = rest[1:]
    namespace = ""
    has_namespace = False
    if rest[0] == NAMESPACES and len(rest) > 1:
        namespace = rest[1]
        if len(rest) > 2 and rest[2] not in _NAMESPACE_SUBRESOURCES:
            has_namespace = True
            rest = rest[2:]
    name = rest[1] if len(rest) > 1 else ""
    if not name:
        if verb == "get":
            verb = "watch" if parse_bool(query, "watch") else "list"
        elif verb == "delete":
            verb = "deletecollection"
    subresource = rest[2] if len(rest) > 2 else ""
    is_long_running = verb in _LONG_RUNNING_VERBS or subresource in LONG_RUNNING_SUBRESOURCES
    extra = tuple(rest[3:])
    return RequestInfo(
        verb, group, version, rest[0], namespace, name, subresource, is_long_running, extra, has_namespace
    )


class SharedConnection(Protocol):
    """An HTTP/2 connection, which all requests of a client share. Fault injection uses it."""

    def go_away(self) -> None:
        """Sends a graceful GOAWAY."""

    def silence(self) -> Callable[[], None]:
        """Stops reading and writing. Returns the function that ends the silence."""


class Request:
    """A request to the API server.

    Attributes:
        method: The HTTP method, in upper case.
        path: The decoded path.
        segments: The segments of that path, without the slashes at its ends. An empty segment keeps its position:
            otherwise `namespaces//secrets` would address the namespace "secrets".
        url: The path and query as they were sent, percent-encoded.
        query: The first value of each parameter. `command`, `dryRun` and `exclude` have all values, separated by NUL.
        dropped_parameter: The first parameter that is not in `query` because Go cannot parse it, as it was sent; or "".
        headers: The headers by lower-case name. A repeated header has its first value, but Impersonate-* and X-Remote-*
            have all values, separated by newlines.
        unread: A callback that reads a body that has not arrived yet. The pipeline calls it after authorization.
        user: The user, set by authentication or by an in-process caller.
        authentication_error: Why `authenticate_early` has rejected the request, or None.
        process: The ID of the sender's ServiceAccount token, or else its user name. The fault injector sets it.
        impersonation_constraint: The verb that has allowed a constrained impersonation, for the audit log; or "".
        certificate: The client certificate (DER), verified by TLS; b"" without one.
        is_tls: Whether the request has come over TLS.
        is_from_pod: Whether a process in a pod on this host sent the request.
        is_from_component: Whether the scheduler, a controller or a node in the server's process sent the request.
        is_admitted: Whether a create or update passes admission. Only the in-process transport can turn that off.
        is_during_startup: Whether to respond as a server that is still starting. The fault injector sets it.
        auth: The server's authenticator and authorizer, set by the pipeline.
        info: The parsed verb, resource and object.
        faults: The faults that an interceptor has injected, for the request log.
        lag: The lag of the watch cache that an interceptor has injected into a read; otherwise None.
        waited_s: The time that the request has waited for dormant components. It counts toward the timeout of a write.
        warnings: The warnings for the client.
        annotations: The audit annotations from authorization and admission.
        is_audited: Whether the audit log records the request.
        address: The client's address, for the audit log; "" for an in-process caller.
        transport: The client's connection; None for an in-process caller.
        http2_connection: That connection, if it uses HTTP/2; otherwise None.
        shares_objects: Whether a watch or a list may give the server's own objects instead of bytes to an in-process caller.
        served: The objects in the response to a get, a list or a create; otherwise None.
    """

    __slots__ = (
        "method",
        "path",
        "query",
        "headers",
        "body",
        "unread",
        "user",
        "certificate",
        "is_tls",
        "is_from_pod",
        "auth",
        "info",
        "faults",
        "warnings",
        "annotations",
        "is_audited",
        "address",
        "shares_objects",
        "impersonation_constraint",
        "is_from_component",
        "is_admitted",
        "process",
        "transport",
        "http2_connection",
        "served",
        "_url",
        "authentication_error",
        "lag",
        "waited_s",
        "is_during_startup",
        "dropped_parameter",
        "segments",
    )

    def __init__(
        self,
        method: str,
        path: str,
        query: Mapping[str, str],
        headers: Mapping[str, str],
        body: bytes,
        user: User = ANONYMOUS_USER,
        certificate: bytes = b"",
        unread: Callable[[], Awaitable[bytes]] | None = None,
        url: str = "",
    ) -> None:
        self.method = method
        self.path = path
        self.segments = path.strip("/").split("/")
        self.query = query
        self.dropped_parameter = ""
        self.headers = headers
        self.body = body
        self.user = user
        self.authentication_error: StatusError | None = None
        self.process = ""
        self.impersonation_constraint = ""
        self.certificate = certificate
        self.is_tls = False
        self.is_from_pod = False
        self.is_from_component = False
        self.is_admitted = True
        self.is_during_startup = False
        self.unread = unread
        self.auth: AuthChain
        self.info = read_request_info(method, self.segments, query)
        self.faults: list[str] = []
        self.lag: CacheLag | None = None
        self.waited_s = 0.0
        self.warnings: list[str] = []
        self.annotations: dict[str, str] = {}
        self.is_audited = False
        self.address = ""
        self.served: Page | None = None
        self.transport: asyncio.Transport | None = None
        self.http2_connection: SharedConnection | None = None
        self.shares_objects = False
        self._url = url

    @property
    def url(self) -> str:
        if not self._url:  # in-process callers pass no URL
            query = urlencode(list(self.query.items()))
            self._url = quote(self.path, safe="/:*@!$&'()+,;=~") + (f"?{query}" if query else "")
        return self._url


def is_from_client(request: Request) -> bool:
    """Returns false for the cluster's own components and commands, if they are in the server's process."""
    if request.transport is not None:
        return True
    return not request.is_from_component and not is_builtin_component(request.headers.get("user-agent", ""))


def request_timeout_s(query: Mapping[str, str]) -> float:
    """Returns the timeout in seconds, from the Go duration in `timeout` ("1m30s"). See `check_timeout` for an invalid one."""
    value = query.get("timeout")
    if not value or parse_bool(query, "watch"):  # a watch has timeoutSeconds
        return REQUEST_TIMEOUT_S
    seconds = parse_duration(value) or 0
    return min(seconds, REQUEST_TIMEOUT_S) if seconds > 0 else REQUEST_TIMEOUT_S


def check_timeout(request: Request) -> None:
    """Raises BadRequest for an invalid `timeout`, unless the request is a watch or a stream."""
    value = request.query.get("timeout")
    if value and not request.info.is_long_running and parse_duration(value) is None:
        raise bad_request(f'invalid timeout specified in the request URL - time: invalid duration "{value}"')


def check_dropped_parameter(request: Request) -> None:
    """Raises BadRequest if a request that has a dropped parameter is a write. A proxy passes the query on as it is.

    Upstream carries out the write, and so deletes a whole collection if the parameter was its selector.
    """
    if request.method in ("GET", "HEAD") or request.info.subresource == "proxy":
        return
    raise bad_request(
        f"the query parameter {go_quote(request.dropped_parameter)} has a semicolon or an invalid escape, so Kubernetes "
        'would carry out this request without it: send ";" as %3B and "%" as %25'
    )


def write_timeout_s(request: Request) -> float:
    """Returns the seconds until the deadline of a write whose `timeout` is valid."""
    limit_s = REQUEST_TIMEOUT_S if request.info.verb == "deletecollection" else WRITE_TIMEOUT_S
    limit_s -= request.waited_s
    return min(limit_s, request_timeout_s(request.query)) if "timeout" in request.query else limit_s


class RequestTarget(NamedTuple):
    """The object or collection that a request addresses.

    An empty `namespace` means all namespaces or a cluster-scoped resource. An empty `name` means a collection.
    """

    resource: Resource
    namespace: str
    name: str
    subresource: str = ""
