"""Parses URLs as Go does. Python's `urlsplit` accepts almost any string.

Upstream: Go's net/url.ParseRequestURI.
"""

from __future__ import annotations

import re
from typing import NamedTuple
from urllib.parse import unquote

from apiserver.objects.meta.addresses import parse_ip

_CONTROL = re.compile(r"[\x00-\x1f\x7f]")
_SCHEME = re.compile(r"([A-Za-z][A-Za-z0-9+.-]*+):")
_BAD_ESCAPE = re.compile(r"%(?![0-9A-Fa-f]{2})")
_USER = re.compile(r"[\w.:~!$&'()*+,;=%@-]*+", re.ASCII)
_HOST_CHAR = r"[\w.~!$&'()*+,;=:\[\]<>\"-]|[^\x00-\x7f]"
_HOST = re.compile(rf"(?:{_HOST_CHAR}|%25|%[89A-Fa-f][0-9A-Fa-f])*+", re.ASCII)  # only other than ASCII may be escaped
_PORT = re.compile(r"(?::[0-9]*+)?")


class Url(NamedTuple):
    """The parts of a URL, with their escapes. `host` includes the port. An opaque URL, such as mailto:a, has no path."""

    scheme: str
    host: str
    path: str
    query: str


def parse_request_uri(text: str) -> Url:
    """Parses an absolute URL or an absolute path, in which "#" has no special meaning. Raises ValueError."""
    if _CONTROL.search(text):
        raise ValueError("net/url: invalid control character in URL")
    if not text or text.startswith(":"):
        raise ValueError("missing protocol scheme" if text else "empty url")
    found = _SCHEME.match(text)
    scheme = found[1].lower() if found else ""
    path, _, query = text[found.end() if found else 0 :].partition("?")
    if not path.startswith("/") and text != "*":
        if not scheme:
            raise ValueError("invalid URI for request")
        return Url(scheme, "", "", query)
    host = ""
    if scheme and path.startswith("//"):
        authority, slash, rest = path[2:].partition("/")
        user, _, host = authority.rpartition("@")
        path = slash + rest
        _check_host(host)
        if not _USER.fullmatch(user):
            raise ValueError("net/url: invalid userinfo")
        _check_escapes(user)
    _check_escapes(path)
    return Url(scheme, host, path, query)


def _check_escapes(text: str) -> None:
    if found := _BAD_ESCAPE.search(text):
        raise ValueError(f'invalid URL escape "{text[found.start() :][:3]}"')


def _check_host(host: str) -> None:
    if "[" in host:
        literal, bracket, port = host.rpartition("[")[2].rpartition("]")
        if not bracket:
            raise ValueError("missing ']' in host")
        address, has_zone, zone = literal.partition("%25")
        _check_escapes(zone)
        if parse_ip(address).version != 6 or (has_zone and not zone) or " " in zone:
            raise ValueError("invalid IP-literal")
        host = unquote(zone).replace(" ", "")
    else:
        port = host[host.rfind(":") :] if ":" in host else ""
    if not _PORT.fullmatch(port):
        raise ValueError(f'invalid port "{port}" after host')
    if not _HOST.fullmatch(host):
        raise ValueError("invalid character in host name")
