"""CEL functions for URLs.

Upstream: Kubernetes' CEL library `url`.
"""

from __future__ import annotations

from apiserver.objects.meta.cel.functions.declaring import declare, parse_predicate, parsing, traversal
from apiserver.objects.meta.cel.types import CelType
from apiserver.objects.meta.cel.values import equal_within_type
from apiserver.objects.meta.values.urls import Url, parse_query, parse_request_uri, parse_url, split_host


class CelUrl(Url):
    cel_type = CelType("kubernetes.URL")
    equals = equal_within_type


def _url(text: str) -> CelUrl:
    try:
        parse_request_uri(text)
        return CelUrl(*parse_url(text))
    except ValueError as error:
        raise ValueError(f"URL parse error during conversion from string: {error}") from None


def _size(url: Url) -> int:
    return sum(map(len, url))


FUNCTIONS = (
    declare("isURL(string) bool", parse_predicate(parse_request_uri), work=parsing),
    declare("url(string) kubernetes.URL", _url, traversal, work=parsing),
    declare("<kubernetes.URL>.getScheme() string", lambda url: url.scheme),
    declare("<kubernetes.URL>.getHost() string", lambda url: url.host),
    declare("<kubernetes.URL>.getHostname() string", lambda url: split_host(url)[0], work=_size),
    declare("<kubernetes.URL>.getPort() string", lambda url: split_host(url)[1], work=_size),
    declare("<kubernetes.URL>.getEscapedPath() string", lambda url: url.path),
    declare("<kubernetes.URL>.getQuery() map(string, list(string))", parse_query, work=_size),
)
