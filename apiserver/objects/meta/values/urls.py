"""Parses URLs as Go does. Python's `urlsplit` accepts almost any string.

Upstream: Go's package net/url.
"""

from __future__ import annotations

import re
from base64 import urlsafe_b64decode
from typing import NamedTuple
from urllib.parse import quote as percent_encode
from urllib.parse import unquote, unquote_to_bytes

from apiserver.features import is_enabled
from apiserver.objects.meta.codec import go_quote
from apiserver.objects.meta.values.addresses import parse_address

_CONTROL = re.compile(r"[\x00-\x1f\x7f]")
_SCHEME = re.compile(r"([A-Za-z][-+.A-Za-z0-9]*+):")
_PORT = re.compile(r"(?::[0-9]*)?")
_USER = re.compile(r"[-._:~!$&'()*+,;=%@A-Za-z0-9]*")
_ENCODED = re.compile(r"[-._:~!$&'()*+,;=%@\[\]/?A-Za-z0-9]*")
BAD_ESCAPE = re.compile(r"%(?![0-9A-Fa-f]{2}).{0,2}")
_BASE64URL = re.compile(r"[-_A-Za-z0-9]*")
_NOT_IN_HOST = r"[\x00-\x20#/?@\\^`{|}\x7f]"
_BAD_IN_HOST = re.compile(rf"%(?!25|[89A-Fa-f][0-9A-Fa-f]).{{0,2}}|{_NOT_IN_HOST}")
_BAD_IN_ZONE = re.compile(rf"{BAD_ESCAPE.pattern}|{_NOT_IN_HOST}")


class Url(NamedTuple):
    """A parsed URL. Two URLs are equal if Go formats them identically.

    Attributes:
        authority: The "//", if the URL has it, followed by any user information with its "@".
        path: The escaped path.
        query: The query with its "?".
        fragment: The escaped fragment.
    """

    scheme: str = ""
    opaque: str = ""
    authority: str = ""
    host: str = ""
    path: str = ""
    query: str = ""
    fragment: str = ""


def parse_request_uri(text: str) -> Url:
    """Parses an absolute URL or path, in which "#" has no meaning. Raises ValueError. Upstream: ParseRequestURI."""
    return _parse(text, is_request=True)


def parse_url(text: str) -> Url:
    """Parses a URL or path with an optional fragment. Raises ValueError. Upstream: Parse."""
    start, _, fragment = text.partition("#")
    url = _parse(start, is_request=False)
    if match := BAD_ESCAPE.search(fragment):
        raise ValueError(f"parse {go_quote(text)}: invalid URL escape {go_quote(match[0])}")
    return url._replace(fragment=_escape(fragment, "?!()*"))


def _escape(text: str, extra: str = "") -> str:
    """Percent-encodes a string, unless it is already validly encoded. `extra` lists more characters to leave unescaped."""
    is_encoded = _ENCODED.fullmatch(text)
    return text if is_encoded else percent_encode(unquote_to_bytes(text), safe=f"$&+,/:;=@{extra}")


def _parse(text: str, *, is_request: bool) -> Url:
    try:
        return _split(text, is_request)
    except ValueError as error:
        raise ValueError(f"parse {go_quote(text)}: {error}") from None


def _split(text: str, is_request: bool) -> Url:
    if _CONTROL.search(text):
        raise ValueError("net/url: invalid control character in URL")
    if (is_request and not text) or text.startswith(":"):
        raise ValueError("missing protocol scheme" if text else "empty url")
    if text == "*":
        return Url(path=text)
    match = _SCHEME.match(text)
    scheme = match[1].lower() if match else ""
    rest, mark, query = text[match.end() if match else 0 :].partition("?")
    if not rest.startswith("/"):
        if scheme:
            return Url(scheme, opaque=rest, query=mark + query)
        if is_request:
            raise ValueError("invalid URI for request")
        if ":" in rest.partition("/")[0]:
            raise ValueError("first path segment in URL cannot contain colon")
    authority = host = ""
    if rest.startswith("//") and (scheme or not (is_request or rest.startswith("///"))):
        authority, slash, rest = rest[2:].partition("/")
        user, at, host = authority.rpartition("@")
        host = _parse_host(host)
        if not _USER.fullmatch(user):
            raise ValueError("net/url: invalid userinfo")
        _check(user, BAD_ESCAPE)
        authority, rest = f"//{unquote(user)}{at}" if authority or slash else "", slash + rest
    _check(rest, BAD_ESCAPE)
    return Url(scheme, "", authority, host, _escape(rest), mark + query)


def _check(text: str, forbidden: re.Pattern[str]) -> None:
    match = forbidden.search(text)
    if match is not None:
        shown = go_quote(match[0])
        raise ValueError(
            f"invalid URL escape {shown}" if match[0][0] == "%" else f"invalid character {shown} in host name"
        )


def _parse_host(text: str) -> str:
    """Validates and decodes a host with an optional port."""
    if text.rfind("[") > 0 and is_enabled("IpLiteralStartsHost"):
        raise ValueError("invalid IP-literal")
    is_literal = "[" in text
    if is_literal and "]" not in text:
        raise ValueError("missing ']' in host")
    port = text.rpartition("]")[2] if is_literal else text[text.rfind(":") :] if ":" in text else ""
    if not _PORT.fullmatch(port):
        raise ValueError(f"invalid port {go_quote(port)} after host")
    if not is_literal:
        _check(text, _BAD_IN_HOST)
        return unquote(text)
    address, mark, zone = text[text.rfind("[") + 1 : text.rfind("]")].partition("%25")
    _check(address, _BAD_IN_HOST)
    _check(zone, _BAD_IN_ZONE)
    literal = unquote(address + mark + zone)
    try:
        version = parse_address(literal).version
    except ValueError as error:
        raise ValueError(f"invalid host: {error}") from None
    if version == 4:
        raise ValueError("invalid IP-literal")
    return f"[{literal}]{port}"


def split_host(url: Url) -> tuple[str, str]:
    """Returns the host name without brackets, and the port."""
    name, colon, port = url.host.rpartition(":")
    if not colon or not _PORT.fullmatch(colon + port):
        name, port = url.host, ""
    return name[1:-1] if name.startswith("[") and name.endswith("]") else name, port


def parse_query(url: Url) -> dict[str, list[str]]:
    """Parses the query. Like Go, it drops parameters with a semicolon or an invalid escape."""
    parameters: dict[str, list[str]] = {}
    pairs, _ = split_query(url.query[1:])
    for name, value in pairs:
        parameters.setdefault(name, []).append(value)
    return parameters


def split_query(query: str) -> tuple[list[tuple[str, str]], list[str]]:
    """Returns the decoded names and values of a query without its "?", and the parameters that Go drops, as sent."""
    pairs = []
    dropped = []
    for parameter in query.split("&"):
        if ";" in parameter or BAD_ESCAPE.search(parameter):
            dropped.append(parameter)
        elif parameter:
            name, _, value = parameter.partition("=")
            pairs.append((_unescape_query(name), _unescape_query(value)))
    return pairs, dropped


def _unescape_query(text: str) -> str:
    """Works like `unquote_plus`, which takes several times as long, because it first splits off what is not ASCII."""
    text = text.replace("+", " ")
    if "%" not in text:
        return text
    return unquote_to_bytes(text).decode(errors="replace") if text.isascii() else unquote(text)


def decode_base64url(text: str) -> bytes:
    """Decodes like Go's base64.RawURLEncoding, which has no padding and skips only line breaks. Raises ValueError."""
    text = text.replace("\r", "").replace("\n", "")
    if not _BASE64URL.fullmatch(text):
        raise ValueError("illegal base64 data")
    return urlsafe_b64decode(text, padded=False)
