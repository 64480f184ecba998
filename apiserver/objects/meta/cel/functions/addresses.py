"""CEL functions for IP addresses and CIDRs.

Upstream: Kubernetes' CEL libraries `ip` and `cidr`, and Go's package net/netip.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_network
from math import ceil
from typing import Any

from apiserver.objects.meta.cel.functions.declaring import (
    declare,
    double_traversal,
    parse_predicate,
    parsing,
    traversal,
)
from apiserver.objects.meta.cel.types import CelType
from apiserver.objects.meta.cel.values import CHARACTER, equal_within_type, no_overload
from apiserver.objects.meta.codec import go_quote
from apiserver.objects.meta.values.addresses import parse_address

_PREFIX_LENGTH = re.compile("0|[1-9][0-9]{0,17}")
_IPV4_LINK_MULTICAST = IPv4Network("224.0.0.0/24")


@dataclass(frozen=True, slots=True)
class Ip:
    """An IP address."""

    address: IPv4Address | IPv6Address
    cel_type = CelType("net.IP")
    equals = equal_within_type


@dataclass(frozen=True, slots=True)
class Cidr:
    """An address with the prefix length of its network."""

    address: IPv4Address | IPv6Address
    length: int
    cel_type = CelType("net.CIDR")
    equals = equal_within_type

    @property
    def network(self) -> IPv4Network | IPv6Network:
        return ip_network((self.address, self.length), strict=False)


def _check_not_mapped(address: IPv4Address | IPv6Address, text: str) -> None:
    if isinstance(address, IPv6Address) and address.ipv4_mapped is not None:
        raise ValueError(f"IPv4-mapped IPv6 address {go_quote(text)} is not allowed")


def _ip(text: str) -> Ip:
    try:
        address = parse_address(text)
    except ValueError as error:
        raise ValueError(f"IP Address {go_quote(text)} parse error during conversion from string: {error}") from None
    if "%" in text:
        raise ValueError(f"IP address {go_quote(text)} with zone value is not allowed")
    _check_not_mapped(address, text)
    return Ip(address)


def _parse_prefix(text: str) -> Cidr:
    start, slash, length = text.rpartition("/")
    if not slash:
        raise ValueError("no '/'")
    address = parse_address(start)
    if "%" in start:
        raise ValueError("IPv6 zones cannot be present in a prefix")
    if not _PREFIX_LENGTH.fullmatch(length):
        raise ValueError(f"bad bits after slash: {go_quote(length)}")
    if int(length) > address.max_prefixlen:
        raise ValueError("prefix length out of range")
    return Cidr(address, int(length))


def _cidr(text: str) -> Cidr:
    failed = "network address parse error during conversion from string"
    try:
        cidr = _parse_prefix(text)
    except ValueError as error:
        raise ValueError(f"{failed}: {failed}: netip.ParsePrefix({go_quote(text)}): {error}") from None
    try:
        _check_not_mapped(cidr.address, text)
    except ValueError as error:
        raise ValueError(f"{failed}: {error}") from None
    return cidr


def _contains_ip(cidr: Cidr, ip: Ip | str) -> bool:
    try:
        return (_ip(ip) if isinstance(ip, str) else ip).address in cidr.network
    except ValueError:
        raise no_overload() from None  # cidrContainsIP drops the parser's error


def _contains_cidr(outer: Cidr, inner: Cidr | str) -> bool:
    inner = _cidr(inner) if isinstance(inner, str) else inner
    return outer.length <= inner.length and inner.address in outer.network


def _contains_ip_cost(cidr: Cidr, other: Any) -> int:
    return ceil(2 * ceil(cidr.length / 8) * CHARACTER) + (traversal(other) if isinstance(other, str) else 0)


def _contains_cidr_cost(cidr: Cidr, other: Any) -> int:
    return _contains_ip_cost(cidr, other) + ceil(ceil(cidr.length / 8) * CHARACTER) + 1


def _is_global_unicast(ip: Ip) -> bool:
    address = ip.address
    special = address.is_unspecified or address.is_loopback or address.is_multicast or address.is_link_local
    return not special and str(address) != "255.255.255.255"


def _is_link_local_multicast(ip: Ip) -> bool:
    if ip.address.version == 4:
        return ip.address in _IPV4_LINK_MULTICAST
    return int(ip.address) >> 112 & 0xFF0F == 0xFF02


FUNCTIONS = (
    declare("isIP(string) bool", parse_predicate(_ip), traversal, work=parsing),
    declare("ip(string) net.IP", _ip, traversal, work=parsing),
    declare("ip.isCanonical(string) bool", lambda text: str(_ip(text).address) == text, double_traversal, work=parsing),
    declare("string(net.IP) string", lambda ip: str(ip.address)),
    declare("<net.IP>.family() int", lambda ip: ip.address.version),
    declare("<net.IP>.isUnspecified() bool", lambda ip: ip.address.is_unspecified),
    declare("<net.IP>.isLoopback() bool", lambda ip: ip.address.is_loopback),
    declare("<net.IP>.isLinkLocalMulticast() bool", _is_link_local_multicast),
    declare("<net.IP>.isLinkLocalUnicast() bool", lambda ip: ip.address.is_link_local),
    declare("<net.IP>.isGlobalUnicast() bool", _is_global_unicast),
    declare("isCIDR(string) bool", parse_predicate(_cidr), traversal, work=parsing),
    declare("cidr(string) net.CIDR", _cidr, traversal, work=parsing),
    declare("string(net.CIDR) string", lambda cidr: f"{cidr.address}/{cidr.length}"),
    declare("<net.CIDR>.containsIP(net.IP) bool", _contains_ip, _contains_ip_cost),
    declare("<net.CIDR>.containsIP(string) bool", _contains_ip, _contains_ip_cost),
    declare("<net.CIDR>.containsCIDR(net.CIDR) bool", _contains_cidr, _contains_cidr_cost),
    declare("<net.CIDR>.containsCIDR(string) bool", _contains_cidr, _contains_cidr_cost),
    declare("<net.CIDR>.ip() net.IP", lambda cidr: Ip(cidr.address)),
    declare("<net.CIDR>.masked() net.CIDR", lambda cidr: Cidr(cidr.network.network_address, cidr.length)),
    declare("<net.CIDR>.prefixLength() int", lambda cidr: cidr.length),
)
