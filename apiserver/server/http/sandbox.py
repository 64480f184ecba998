"""What comes from pods and other servers has no power over the origin of this server, to which its own page belongs.

Browsers see one origin: this server, or the `kubectl proxy` before it. So a page from a pod could read our page with its token,
and send requests as its reader.

    the answer    its Content-Security-Policy puts it into a sandbox: an origin of its own, without storage and service workers
    its headers   only those that are about the answer itself are passed on: others change what browsers do for the whole origin
    its requests  are rejected (access.py), except to where the page comes from: the URL of the page contains a key for that,
                  …/pods/web/proxy/~KEY/index.html, to which browsers are led when they open …/pods/web/proxy/index.html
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
_ABOUT_THE_ANSWER = frozenset((
    "accept-ranges", "age", "allow", "audit-id", "cache-control", "date", "etag", "expires", "last-modified", "link",
    "location", "pragma", "refresh", "retry-after", "server", "server-timing", "vary", "warning", "x-frame-options",
))  # fmt: skip
_PREFIXES_ABOUT_THE_ANSWER = ("content-", "x-", "grpc-", "sec-websocket-")
"""Browsers give no other header with these prefixes a meaning for more than one answer."""
_SECRET = secrets.token_bytes(32)


def confine(headers: Iterable[tuple[str, str]]) -> list[tuple[str, str]]:
    """The headers of another server's answer that are passed on, and the sandbox. Some may come several times."""
    kept = [
        (name, value)
        for name, value in headers
        if name.lower() in _ABOUT_THE_ANSWER or name.lower().startswith(_PREFIXES_ABOUT_THE_ANSWER)
    ]
    return [*kept, ("Content-Security-Policy", SANDBOX)]  # a further policy can only restrict more


def key_of(info: RequestInfo) -> str:
    """The first part of the path behind …/proxy/ in the requests of a page from there. It begins with "~"."""
    place = "/".join((info.group, info.resource, info.namespace, info.name))
    return f"~{hmac.digest(_SECRET, place.encode(), 'sha256').hex()[:32]}"


def has_key(info: RequestInfo) -> bool:
    if info.subresource != "proxy" or not info.extra:
        return False
    return hmac.compare_digest(info.extra[0].encode(), key_of(info).encode())


def opens_page(headers: Mapping[str, str]) -> bool:
    """Whether a browser wants to show the answer as a page."""
    return headers.get("sec-fetch-mode") == "navigate"


def without_origin(headers: Mapping[str, str]) -> dict[str, str]:
    """The headers of a request with a key, for the pod: its programs reject requests from pages that seem foreign."""
    return {name: value for name, value in headers.items() if name != "origin" and not name.startswith("sec-fetch-")}


def allow_page(headers: Mapping[str, str]) -> dict[str, str]:
    """Headers with which a browser lets the page in the sandbox read the answer to its request, or send the one it asks for."""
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
