"""The head of a plain HTTP request on an HTTP/2 connection that also carries gRPC (RFC 9113 §8.2, §8.3)."""

from __future__ import annotations

import re
from typing import Final, NamedTuple

_PSEUDO_HEADERS: Final = (":method", ":scheme", ":authority", ":path")
_NAME: Final = re.compile(r"[a-z0-9!#$%&'*+.^_`|~-]+")
_CONTROL_CHARACTER: Final = re.compile(r"[\x00-\x08\x0a-\x1f\x7f]")
_LENGTH: Final = re.compile(r"[0-9]{1,18}")


class HttpHead(NamedTuple):
    """A request without its body.

    Attributes:
        target: The path and the query, not decoded.
        headers: The first value of each header. The authority is under "host".
    """

    method: str
    target: str
    headers: dict[str, str]
    content_length: int | None


def is_grpc(content_type: bytes) -> bool:
    """Returns whether a content type is that of gRPC, with or without a subtype. That of gRPC-Web is not."""
    return content_type == b"application/grpc" or content_type.startswith((b"application/grpc+", b"application/grpc;"))


def parse_head(header_list: list[tuple[bytes, bytes]]) -> HttpHead | None:
    """Returns the head of a request, or None if it is malformed."""
    pseudo: dict[str, str] = {}
    headers: dict[str, str] = {}
    for raw_name, raw_value in header_list:
        name, value = raw_name.decode("latin-1"), raw_value.decode("utf-8", "replace")
        if _CONTROL_CHARACTER.search(value):
            return None
        if name in _PSEUDO_HEADERS and name not in pseudo and not headers:
            pseudo[name] = value
        elif _NAME.fullmatch(name):
            headers.setdefault(name, value)
        else:
            return None

    method, target = pseudo.get(":method", ""), pseudo.get(":path", "")
    if not method or pseudo.get(":scheme") not in ("http", "https") or not (target.startswith("/") or target == "*"):
        return None
    if ":authority" in pseudo:
        headers["host"] = pseudo[":authority"]
    length = headers.get("content-length")
    if length is not None and not _LENGTH.fullmatch(length):
        return None
    return HttpHead(method, target, headers, None if length is None else int(length))
