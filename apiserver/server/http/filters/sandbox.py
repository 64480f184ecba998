"""Sandboxes proxied responses with a Content-Security-Policy, against XSS.

Browsers see one origin: this server, or the `kubectl proxy` in front of it. The dashboard has that origin too. So a
page from a pod could read the dashboard with its token, and send requests as the user.

    the response  its Content-Security-Policy gives it an opaque origin, without storage and service workers
    its headers   only headers that affect this one response are forwarded: the rest affect the whole origin
    its requests  are rejected (access.py), except to the page's own backend. The page's URL contains a key for that,
                  …/pods/web/proxy/~KEY/index.html, to which browsers are redirected from …/pods/web/proxy/index.html
"""

from __future__ import annotations

import hmac
import secrets
from collections.abc import Iterable, Mapping

from apiserver.server.http.requests import RequestInfo

SANDBOX = (
    "sandbox allow-scripts allow-forms allow-modals allow-downloads allow-popups allow-popups-to-escape-sandbox "
    "allow-pointer-lock"
)
_PER_RESPONSE_HEADERS = frozenset((
    "accept-ranges", "age", "allow", "audit-id", "cache-control", "date", "etag", "expires", "last-modified", "link",
    "location", "pragma", "refresh", "retry-after", "server", "server-timing", "vary", "warning", "x-frame-options",
))  # fmt: skip
_PER_RESPONSE_PREFIXES = ("content-", "x-", "grpc-", "sec-websocket-")
"""The prefixes of headers that browsers apply only to the response that carries them."""
_SECRET = secrets.token_bytes(32)


def sandbox_headers(headers: Iterable[tuple[str, str]]) -> list[tuple[str, str]]:
    """Returns the response headers to forward, plus the sandbox policy. Names may be repeated."""
    kept = [
        (name, value)
        for name, value in headers
        if name.lower() in _PER_RESPONSE_HEADERS or name.lower().startswith(_PER_RESPONSE_PREFIXES)
    ]
    return [*kept, ("Content-Security-Policy", SANDBOX)]  # a second policy can only add restrictions


def backend_key(info: RequestInfo) -> str:
    """Returns the key of a backend: the path segment after …/proxy/ in requests from its pages. It begins with "~"."""
    backend = "/".join((info.group, info.resource, info.namespace, info.name))
    return f"~{hmac.digest(_SECRET, backend.encode(), 'sha256').hex()[:32]}"


def has_backend_key(info: RequestInfo) -> bool:
    if info.subresource != "proxy" or not info.extra:
        return False
    return hmac.compare_digest(info.extra[0].encode(), backend_key(info).encode())


def is_navigation(headers: Mapping[str, str]) -> bool:
    """Returns whether the request is a browser navigation, which shows the response as a page."""
    return headers.get("sec-fetch-mode") == "navigate"


def without_origin(headers: Mapping[str, str]) -> dict[str, str]:
    """Returns the headers to forward for a request with a key. Servers in pods reject requests that seem cross-origin."""
    return {name: value for name, value in headers.items() if name != "origin" and not name.startswith("sec-fetch-")}


def cors_headers(headers: Mapping[str, str]) -> dict[str, str]:
    """Returns the CORS headers that let the sandboxed page read the response, or that pass its preflight request."""
    allowed = {
        "Access-Control-Allow-Origin": "null",
        "Access-Control-Allow-Credentials": "true",
        "Access-Control-Expose-Headers": "*",
    }
    method = headers.get("access-control-request-method")
    if method:
        allowed["Access-Control-Allow-Methods"] = method
        allowed["Access-Control-Allow-Headers"] = headers.get("access-control-request-headers", "")
    return allowed
