"""Finds the server that a client asks a proxy for, in the first bytes of what it sends. A pure function."""

from __future__ import annotations

import ipaddress
import re

from apiserver.testing.client_env.own_clusters import Address, build_address, parse_urls

MAX_HEAD_BYTES = 300
"""A host name has at most 255 bytes."""
_HTTP = re.compile(rb"CONNECT ([!-~]+) HTTP/|[A-Z]+ (https?://[^/?\s]+)")
_SOCKS5 = re.compile(rb"\x05\x01\x00(?:\x01(.{4})|\x04(.{16})|\x03.(.+))(..)", re.DOTALL)
"""A request to connect, with an IPv4 address, an IPv6 address or a name, and a port (RFC 1928, section 4)."""


def find_proxied_server(head: bytes) -> Address | None:
    """Returns the target of a request to an HTTP or SOCKS5 proxy; None for any other data."""
    if request := _HTTP.match(head):
        return next(iter(parse_urls([(request[1] or request[2]).decode(errors="replace")])), None)
    if request := _SOCKS5.fullmatch(head):
        packed = request[1] or request[2]
        host = str(ipaddress.ip_address(packed)) if packed else request[3].decode(errors="replace")
        return build_address(host, int.from_bytes(request[4]))
    return None
