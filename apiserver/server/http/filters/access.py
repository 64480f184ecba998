"""Authenticates and authorizes requests, and rejects cross-origin browser requests (CSRF, DNS rebinding).

Upstream: apiserver/pkg/endpoints/filters.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Mapping
from urllib.parse import urlsplit

from apiserver.errors import StatusError, internal_error
from apiserver.objects.meta import parse_field_selector
from apiserver.server.auth import (
    ALWAYS_ALLOW,
    ANONYMOUS_USER,
    IMPERSONATION,
    UNSECURED_USER,
    AuthChain,
    AuthorizationRequest,
    AuthorizerError,
    Decision,
    User,
    impersonate,
    is_superuser,
    rejection,
    without_websocket_token,
)
from apiserver.server.auth.authorization import may_select_default_roles
from apiserver.server.http.filters.sandbox import has_backend_key
from apiserver.server.http.requests import Request
from kvcluster.support.security.local_hosts import MAX_HOST_CHARS, is_local_host

ADMIN_FROM_POD_MESSAGE = (
    "the credentials of an administrator are not valid in a pod: it could read them from a file on the host. Give the pod a "
    "service account with the roles that it needs"
)

# Users ----------------------------------------------------------------------------------------------------------------


async def authenticate_and_authorize(request: Request, auth: AuthChain) -> StatusError | None:
    """Sets the user of a request, and authorizes it. Returns the error to respond with, or None if it is allowed.

    Raises Unauthorized, Forbidden or BadRequest if the request cannot act as that user.
    """
    request.auth = auth
    if request.authentication_error is not None:
        return request.authentication_error
    # An in-process caller or `authenticate_early` may have set the user already.
    if request.user is ANONYMOUS_USER:
        _check_request_origin(request)
        request.user = await auth.authenticator.authenticate(
            request.headers, request.certificate, request.warnings.append, request.path, is_tls=request.is_tls
        )
    if request.is_from_pod and is_superuser(request.user) and request.user is not UNSECURED_USER:
        raise StatusError(403, "Forbidden", ADMIN_FROM_POD_MESSAGE)
    if "sec-websocket-protocol" in request.headers:
        request.headers = without_websocket_token(request.headers)
    decide = auth.authorizer.decide
    if IMPERSONATION in " ".join(request.headers):
        access = authorization_request(request)
        request.user, request.impersonation_constraint = await impersonate(access, request.headers, decide)
    if auth.store_roles is not None:
        await store_default_roles(request, request.info.name)
    if auth.authorizer is ALWAYS_ALLOW or is_superuser(request.user):
        if request.is_audited:
            _annotate(request, Decision(allowed=True))
        return None
    access = authorization_request(request)
    if request.is_audited:
        decision = await decide(access._replace(needs_reason=True))  # only here, because RBAC searches for the binding
        _annotate(request, decision)
    else:
        decision = await decide(access)
    if decision.allowed:
        return None
    return AuthorizerError(request.url, decision.error) if decision.error else rejection(access, decision.reason)


async def store_default_roles(request: Request, name: str) -> None:
    """Stores the default Roles and bindings if a request would tell that they are missing. A create has `name` in its body.

    The lists of the cluster's own components and diagnoses do not count, because they would make every test pay.
    """
    info, store = request.info, request.auth.store_roles
    if store is None or request.is_from_component or not may_select_default_roles(info.resource, info.namespace, name):
        return
    if name or (info.verb != "create" and request.transport is not None):
        await store()


def _annotate(request: Request, decision: Decision) -> None:
    """Records the authorizer's decision for the audit log. A failed authorizer has made none."""
    if decision.error and not decision.allowed:
        request.annotations["authorization.k8s.io/reason"] = "internal error"
    else:
        request.annotations["authorization.k8s.io/decision"] = "allow" if decision.allowed else "forbid"
        request.annotations["authorization.k8s.io/reason"] = decision.reason


async def authenticate_early(request: Request) -> User:
    """Authenticates a request ahead of the pipeline, for middleware. Returns the user before impersonation.

    The name is empty if the credentials or the origin are invalid; the pipeline rejects such a request later. It is
    not authenticated again: if its issuer had recovered meanwhile, it would be served, but audited without a user.
    """
    if request.authentication_error is not None:
        return User("")
    if request.user is ANONYMOUS_USER:
        try:
            _check_request_origin(request)
            request.user = await request.auth.authenticator.authenticate(
                request.headers, request.certificate, request.warnings.append, request.path, is_tls=request.is_tls
            )
        except StatusError as error:
            # The copy has no traceback, which would refer back to the request.
            request.authentication_error = StatusError(error.code, error.reason, error.message, error.details)
            return User("")
    return request.user


async def find_denial(request: Request, verb: str) -> StatusError | None:
    """Authorizes a request for a further verb. Returns the error to raise, or None if it is allowed."""
    if verb == request.info.verb:
        return None  # the pipeline has asked that
    access = authorization_request(request, verb)
    decision = await request.auth.authorizer.decide(access)
    if decision.allowed:
        return None
    return internal_error(decision.error) if decision.error else rejection(access, decision.reason)


def authorization_request(request: Request, verb: str = "") -> AuthorizationRequest:
    """Returns the authorization attributes of a request. `verb` overrides the request's verb."""
    info = request.info
    verb = verb or info.verb
    if not info.version:
        return AuthorizationRequest(request.user, verb, path=request.path)
    name, node = info.name, ""
    fields = labels = ""
    # Upstream reads no selectors for the deprecated paths with /watch/.
    if verb in ("list", "deletecollection") or (
        verb == "watch" and request.segments[3 if info.group else 2] != "watch"
    ):
        fields, labels = request.query.get("fieldSelector", ""), request.query.get("labelSelector", "")
    if fields and not name:
        node = selected_field_value(request.query, "spec.nodeName")
        if verb != "deletecollection":
            name = selected_field_value(request.query, "metadata.name")
    return AuthorizationRequest(
        request.user,
        verb,
        info.group,
        info.resource,
        info.namespace,
        name,
        info.subresource,
        info.version,
        "",
        node,
        fields,
        labels,
    )


def selected_field_value(query: Mapping[str, str], field: str) -> str:
    """Returns the only value that the field selector allows for a field, or "".

    A list that selects one name is authorized as a request for that name.
    """
    selector = query.get("fieldSelector", "")
    if field not in selector:
        return ""
    try:
        return parse_field_selector(selector).find_exact(field) or ""
    except StatusError:
        return ""  # the handler rejects the selector


# Origin checks --------------------------------------------------------------------------------------------------------


def _check_request_origin(request: Request) -> None:
    check_origin(request.headers, is_local=request.auth.is_local, may_be_sandboxed=has_backend_key(request.info))


def check_origin(headers: Mapping[str, str], *, is_local: bool = True, may_be_sandboxed: bool = False) -> None:
    """Raises Forbidden for a cross-origin request, which would have the permissions of the browser or its proxy.

    A page from a pod is sandboxed (sandbox.py), so its Origin is "null". For images, scripts and frames, browsers send
    Sec-Fetch-Site instead of Origin. `may_be_sandboxed` says that the request is for the pod that served the page.

    `is_local` says that the server speaks plain HTTP. It then listens on a loopback address, which browsers on the
    same host can reach too. A cross-site page is recognized by its Origin; a page whose domain resolves to this
    host (DNS rebinding), by that domain in the Host header. Kubernetes clients send no Origin, and address the server
    by an IP address or a local name.
    """
    origin = headers.get("origin", "")
    if not may_be_sandboxed:
        if origin == "null":
            raise _cross_origin_error("a page without an origin, such as one from a pod")
        if not origin and headers.get("sec-fetch-site") == "cross-site" and headers.get("sec-fetch-dest") != "document":
            raise _cross_origin_error("a page of another site")
    if not is_local:
        return
    host = headers.get("host", "")
    if origin not in ("", "null") and not _is_local_origin(origin, host):
        raise _cross_origin_error(f"a page of {origin[:100]}")
    if len(host) > MAX_HOST_CHARS or not is_local_host(host):
        raise _cross_origin_error(f"a page at {host[:100]}")


def _cross_origin_error(source: str) -> StatusError:
    message = f"forbidden: this API server rejects requests from {source}: they would have the permissions of the browser's user"
    return StatusError(403, "Forbidden", message, {})


def _is_local_origin(origin: str, host: str) -> bool:
    """Returns whether an origin is the server's own, or that of another server on localhost, such as `kubectl proxy`."""
    try:
        parsed = urlsplit(origin)
        name = parsed.hostname or ""
    except ValueError:
        return False
    if parsed.netloc == host or name == "localhost" or name.endswith(".localhost"):
        return True
    try:
        return ipaddress.ip_address(name).is_loopback
    except ValueError:
        return False
