"""What Go's HTTP server decides before a request reaches one of etcd's handlers: rejections, redirects, and the path.

Upstream: server.go and h2_bundle.go in Go's net/http.
"""

from __future__ import annotations

import posixpath
import re
import string
from functools import lru_cache
from urllib.parse import quote, unquote

from kvcluster.server.http.plain_http import Request, Response

GATEWAY_PREFIX = "/v3/"
_OLD_PREFIX = "/v3beta/"
_PATH_PUNCTUATION = "/$&+,:;=@"
"""What Go does not escape in a path."""
_ESCAPED_PATH = re.compile(r"[\w/$&+,:;=@!'()*\[\]%.~-]*", re.ASCII)
_SCHEME_AND_HOST = re.compile(r"^[a-zA-Z][a-zA-Z0-9+.-]*://[^/?]*")
_BAD_ESCAPE = re.compile(r"%(?![0-9a-fA-F]{2})")
_HOST = re.compile(r"[\w!$%&'()*+,.:;=\[\]~-]*", re.ASCII)
_CONNECTION_HEADERS = ("connection", "keep-alive", "proxy-connection", "transfer-encoding", "upgrade")


def has_token(request: Request, header: str, token: str) -> bool:
    """Returns whether a header lists the token, which must be in lower case."""
    value = request.headers.get(header)
    return value is not None and token in re.split(r"[ ,\t]", value.lower())


def reject_malformed(request: Request) -> tuple[int, str] | None:
    """Returns the (status, message) to reject a request with an invalid head, or None."""
    headers = request.headers
    if _BAD_ESCAPE.search(request.target.partition("?")[0]):
        return 400, "400 Bad Request: invalid escape in the path"
    if request.is_http2:  # RFC 9113 §8.2.2
        for name in _CONNECTION_HEADERS:
            if name in headers:
                return 400, f'request header "{name.title()}" is not valid in HTTP/2'
        if headers.get("te", "") not in ("", "trailers"):
            return 400, 'request header "TE" may only be "trailers" in HTTP/2'
    elif not _HOST.fullmatch(headers.get("host", "")):
        return 400, "400 Bad Request: malformed Host header"
    elif headers.get("expect") and not has_token(request, "expect", "100-continue"):
        return 417, "Expectation Failed"
    return None


def _escape(path: str) -> str:
    return quote(path, safe=_PATH_PUNCTUATION, errors="surrogateescape")


@lru_cache(maxsize=64)  # the targets repeat, and every request needs its path twice
def _escaped_path(target: str) -> str:
    """Returns the path that Go's router sees. "#" is an ordinary character, and /v3beta/ has become /v3/."""
    path = _SCHEME_AND_HOST.sub("", target).partition("?")[0]
    decoded = unquote(path, errors="surrogateescape")
    if decoded.startswith(_OLD_PREFIX):
        return _escape(GATEWAY_PREFIX + decoded.removeprefix(_OLD_PREFIX))
    return path if _ESCAPED_PATH.fullmatch(path) else _escape(decoded)


def parse_path(target: str) -> str:
    """Returns the decoded path of a request target. "%2F" separates no segments, so it and "%25" stay escaped."""
    path = _escaped_path(target)
    if "%" not in path:
        return path
    return "/".join(unquote(segment).replace("%", "%25").replace("/", "%2F") for segment in path.split("/"))


def find_redirect(request: Request, *, has_gateway: bool) -> Response | None:
    """Returns the redirect for a path with an empty segment, "." or "..", or None.

    The status is that of Go 1.26. After the 301 of older versions, most clients would continue with GET.
    """
    path = _escaped_path(request.target)
    cleaned = posixpath.normpath("/" + path.lstrip("/"))
    if cleaned != "/" and (path.endswith("/") or (has_gateway and cleaned + "/" == GATEWAY_PREFIX)):
        cleaned += "/"
    if cleaned == path:
        return None
    location = _escape(cleaned)  # Go escapes it a second time
    if query := request.target.partition("?")[2]:
        location += "?" + quote(query, safe=string.punctuation, errors="surrogateescape")
    return Response(307, {"Location": location})
