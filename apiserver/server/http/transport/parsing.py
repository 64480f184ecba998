"""Parses the path, query and headers of a request.

Clients send the same headers and URLs repeatedly. The parsed results are cached, up to a limit, so that parsing most
requests costs two dictionary lookups.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import lru_cache
from typing import NamedTuple
from urllib.parse import unquote

from apiserver.errors import bad_request
from apiserver.objects.meta import BAD_ESCAPE, go_quote, split_query
from apiserver.server.http.encoding.media import MAX_ACCEPT_CHARS, accepts_gzip
from apiserver.server.http.query import collect_query

MAX_CACHED = 1024
"""The number of parsed header blocks, of URLs, and of query strings that are cached.

A client repeats its headers, so this is about the number of clients that profit. A miss only costs the parsing.
"""
MAX_CACHED_BYTES = 4096
"""Larger headers and URLs are not cached, so the keys of a cache take at most 4 MiB. A usual token fits."""
MAX_PARAMETERS = 1000
"""A query with more is rejected. No API needs as many, except for the arguments of an exec command."""
_JOINED = ("accept-encoding", "connection", "sec-websocket-protocol", "x-stream-protocol-version")
_LISTS = ("impersonate-", "x-remote-")
"""The prefixes of headers that keep all their repeated values."""


class Headers(NamedTuple):
    """Parsed headers. `values` is keyed by lower-case name, like `Request.headers`."""

    values: Mapping[str, str]
    accepts_gzip: bool
    expects_continue: bool


class ParsedUrl(NamedTuple):
    """A parsed URL: the decoded path, and the first value of each parameter. It is cached, and must not be mutated."""

    path: str
    query: Mapping[str, str]
    dropped_parameter: str


_header_cache: dict[tuple[tuple[bytes, bytes], ...], Headers] = {}


def read_headers(raw: tuple[tuple[bytes, bytes], ...]) -> Headers:
    headers = _header_cache.get(raw)
    if headers is None:
        headers = _read_headers(raw)
        if sum(len(name) + len(value) for name, value in raw) <= MAX_CACHED_BYTES:
            if len(_header_cache) >= MAX_CACHED:
                _header_cache.clear()
            _header_cache[raw] = headers
    return headers


def read_url(raw: str) -> ParsedUrl:
    """Parses a request target. Raises ValueError for more than MAX_PARAMETERS, and BadRequest for a bad path."""
    return _read_cached_url(raw) if len(raw) <= MAX_CACHED_BYTES else _read_url(raw)


def decode_path(path: str) -> str:
    """Decodes the escapes of a path. Raises BadRequest for an invalid one, such as "%s"."""
    if "%" not in path:
        return path
    if match := BAD_ESCAPE.search(path):
        raise bad_request(f"invalid URL escape {go_quote(match[0])}")
    return unquote(path)


def _read_url(target: str) -> ParsedUrl:
    # A request target has no fragment, so "#" is an ordinary character.
    if not target.startswith("/"):
        scheme, separator, rest = target.partition("://")
        if separator and scheme.lower() in ("http", "https"):
            target = "/" + rest.partition("/")[2]  # absolute form, which clients send to proxies (RFC 9112 3.2.2)
    path, _, query_string = target.partition("?")
    read_query = _read_cached_query if len(query_string) <= MAX_CACHED_BYTES else _read_query
    return ParsedUrl(decode_path(path), *read_query(query_string))


def _read_query(query_string: str) -> tuple[Mapping[str, str], str]:
    """Returns `Request.query` and `Request.dropped_parameter`."""
    if query_string.count("&") >= MAX_PARAMETERS:
        raise ValueError("too many query parameters")
    pairs, dropped = split_query(query_string)
    return collect_query(pairs), dropped[0] if dropped else ""


_read_cached_url = lru_cache(maxsize=MAX_CACHED)(_read_url)
_read_cached_query = lru_cache(maxsize=MAX_CACHED)(_read_query)  # a client sends the same options for many objects


def _read_headers(raw: tuple[tuple[bytes, bytes], ...]) -> Headers:
    values: dict[str, str] = {}
    for raw_name, raw_value in raw:
        name, value = raw_name.decode("utf-8", "replace").lower(), raw_value.decode("utf-8", "replace")
        if name in values:
            if name.startswith(_LISTS):
                value = f"{values[name]}\n{value}"  # header values have no newlines
            elif name in _JOINED:
                value = f"{values[name]}, {value}"
            else:
                continue  # Go's Header.Get returns the first value
        values[name] = value
    if len(values.get("accept", "")) > MAX_ACCEPT_CHARS:  # because `negotiate` caches it
        values["accept"] = values["accept"][:MAX_ACCEPT_CHARS]
    expects = values.get("expect", "").lower() == "100-continue"
    return Headers(values, accepts_gzip(values.get("accept-encoding", "")), expects)
