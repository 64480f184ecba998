"""Request and RequestInfo: the verb, resource, namespace and name, parsed from the method, path and query.

    /api/v1/…  /apis/GROUP/VERSION/…      then  [watch/][namespaces/NS/]PLURAL[/NAME[/SUBRESOURCE]]

Authorization, limits, routing and metrics use this one RequestInfo, so the verb that was authorized is the one that is executed.
It does not depend on what is served: a client without rights does not learn which resources exist.
Upstream: apiserver/pkg/endpoints/request/requestinfo.go.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from typing import NamedTuple
from urllib.parse import quote, urlencode

from apiserver.errors import bad_request
from apiserver.objects.kinds import Resource
from apiserver.objects.meta import parse_duration
from apiserver.server.auth import ANONYMOUS_USER, AuthChain, User
from apiserver.server.http.query import parse_bool

REQUEST_TIMEOUT_S = 60.0
"""The default of kube-apiserver's --request-timeout; then the status is 504. A client may ask for less."""
NAMESPACES = "namespaces"
OTHER_VERB = ""
"""The verb of OPTIONS and all methods without one. Roles allow it with "*" only."""
_VERBS = {"POST": "create", "GET": "get", "HEAD": "get", "PUT": "update", "PATCH": "patch", "DELETE": "delete"}
_NAMESPACE_SUBRESOURCES = ("status", "finalize")
_PREFIXES = ("proxy", "watch")
_LONG_RUNNING_VERBS = ("proxy", "watch")
_LONG_RUNNING_SUBRESOURCES = ("attach", "exec", "log", "portforward", "proxy")


class RequestInfo(NamedTuple):
    """The parsed attributes of a request: verb, resource and object.

    verb             the one that is authorized, such as "list"; for a path that names no resource, the method in lower case
    group            "" for the core group
    version          "" for a path that names no resource
    resource         the plural
    namespace        a request for one namespace has it here and as `name`
    name             as in the path; "" for a collection
    subresource      such as "status"
    is_long_running  a watch or a stream, which may stay open for hours
    extra            what follows the subresource in the path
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


def read_request_info(method: str, path: str, query: Mapping[str, str]) -> RequestInfo:
    """Parses a request's method, path and query. path: decoded."""
    parts = path[1:].split("/")
    if "" in parts:
        parts = [part for part in parts if part]
    if len(parts) >= 3 and parts[0] == "api":
        group = ""
        version = parts[1]
        rest = parts[2:]
    elif len(parts) >= 4 and parts[0] == "apis":
        group = parts[1]
        version = parts[2]
        rest = parts[3:]
    else:
        return RequestInfo(method.lower())
    verb = _VERBS.get(method, OTHER_VERB)
    if rest[0] in _PREFIXES and len(rest) > 1:
        verb = rest[0]
        rest = rest[1:]
    namespace = ""
    if rest[0] == NAMESPACES and len(rest) > 1:
        namespace = rest[1]
        if len(rest) > 2 and rest[2] not in _NAMESPACE_SUBRESOURCES:
            rest = rest[2:]
    name = rest[1] if len(rest) > 1 else ""
    if not name:
        if verb == "get":
            verb = "watch" if parse_bool(query, "watch") else "list"
        elif verb == "delete":
            verb = "deletecollection"
    subresource = rest[2] if len(rest) > 2 else ""
    is_long_running = verb in _LONG_RUNNING_VERBS or subresource in _LONG_RUNNING_SUBRESOURCES
    return RequestInfo(verb, group, version, rest[0], namespace, name, subresource, is_long_running, tuple(rest[3:]))


class Request:
    """One request.

    method        in upper case
    path          decoded
    url           path and query as they were sent, percent-encoded
    query         the first value of each name; of `command` all values, with a NUL between them
    headers       by lower-case name; the last value of a header that came several times, but all values, with a newline between
                  them, of Impersonate-* and X-Remote-*
    unread        reads a body that has not arrived yet; the pipeline calls it after authorization
    user          set by the pipeline's authentication, or by a caller in the same process
    certificate   the client's, as DER, checked by TLS; b"" without one
    is_from_pod   whether a process in a pod on this host sent it
    gate          the access control of the server, set by the pipeline
    info          what the request asks for
    faults        what an interceptor has done to the request, for its log
    warnings      for the client, about the resource, the body and the object
    annotations   from admission, for the audit log, by key
    address       the client's, for the audit log; "" in the same process
    shares_objects  whether a watch may yield the server's own objects instead of lines, to a caller in the same process
    """

    __slots__ = (
        "method", "path", "query", "headers", "body", "unread", "user", "certificate", "is_from_pod", "gate", "info", "faults",
        "warnings", "annotations", "address", "shares_objects", "_url",
    )  # fmt: skip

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
        self.query = query
        self.headers = headers
        self.body = body
        self.user = user
        self.certificate = certificate
        self.is_from_pod = False
        self.unread = unread
        self.gate: AuthChain
        self.info = read_request_info(method, path, query)
        self.faults: list[str] = []
        self.warnings: list[str] = []
        self.annotations: dict[str, str] = {}
        self.address = ""
        self.shares_objects = False
        self._url = url

    @property
    def url(self) -> str:
        if not self._url:  # a caller in the same process gives none
            query = urlencode(list(self.query.items()))
            self._url = quote(self.path, safe="/:*@!$&'()+,;=~") + (f"?{query}" if query else "")
        return self._url


def request_timeout_s(query: Mapping[str, str]) -> float:
    """Seconds a request may take, from the parameter `timeout`, a duration as Go writes it ("1m30s"). Raises BadRequest."""
    text = query.get("timeout")
    if not text:
        return REQUEST_TIMEOUT_S
    seconds = parse_duration(text)
    if seconds is None:
        raise bad_request(f'invalid timeout specified in the request URL - time: invalid duration "{text}"')
    return min(seconds, REQUEST_TIMEOUT_S) if seconds > 0 else REQUEST_TIMEOUT_S


class RequestTarget(NamedTuple):
    """The object or the collection that a request is for. namespace "": all, or the resource has none. name "": a collection."""

    resource: Resource
    namespace: str
    name: str
    subresource: str = ""
