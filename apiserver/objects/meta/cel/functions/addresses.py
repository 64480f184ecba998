"""CEL functions for IP addresses, CIDRs and URLs. Upstream: Kubernetes' CEL libraries `ip`, `cidr` and `url`."""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any
from urllib.parse import SplitResult, parse_qs, urlsplit

from apiserver.objects.meta.addresses import parse_cidr, parse_ip
from apiserver.objects.meta.cel.functions.declaring import CHARACTER, declare, parsing
from apiserver.objects.meta.cel.types import CelType

_NOT_IN_URLS = re.compile(r"[\x00-\x1f\x7f]")


@dataclass(frozen=True, slots=True)
class Ip:
    """An IP address."""

    address: ipaddress.IPv4Address | ipaddress.IPv6Address
    cel_type = CelType("net.IP")


@dataclass(frozen=True, slots=True)
class Cidr:
    """An address with the prefix length of its network."""

    interface: ipaddress.IPv4Interface | ipaddress.IPv6Interface
    cel_type = CelType("net.CIDR")

    @property
    def network(self) -> ipaddress.IPv4Network | ipaddress.IPv6Network:
        return self.interface.network


@dataclass(frozen=True, slots=True)
class CelUrl:
    text: str
    parts: SplitResult
    cel_type = CelType("kubernetes.URL")


def succeeds(parse: Callable[[str], Any]) -> Callable[[str], bool]:
    """Returns a predicate that is true if a string can be parsed."""

    def is_valid(text: str) -> bool:
        try:
            parse(text)
        except ValueError:
            return False
        return True

    return is_valid


def _ip(text: str) -> Ip:
    if "%" in text:
        raise ValueError(f'IP address "{text}" with zone value is not allowed')
    try:
        found = parse_ip(text)
    except ValueError:
        raise ValueError(f'IP Address "{text}" parse error during conversion from string: unable to parse IP') from None
    if isinstance(found, ipaddress.IPv6Address) and found.ipv4_mapped:
        raise ValueError(f'IPv4-mapped IPv6 address "{text}" is not allowed')
    return Ip(found)


def _cidr(text: str) -> Cidr:
    try:
        _ip(text.partition("/")[0])
        return Cidr(parse_cidr(text))
    except ValueError:
        why = f'network address parse error during conversion from string: netip.ParsePrefix("{text}")'
        raise ValueError(why) from None


def _url(text: str) -> CelUrl:
    made = CelUrl(text, urlsplit(text))
    is_invalid = _NOT_IN_URLS.search(text) or " " in made.parts.netloc or _port(made).strip("0123456789")
    if is_invalid or (not text.startswith("/") and not made.parts.scheme):
        raise ValueError(f'URL parse error during conversion from string: parse "{text}": invalid URI for request')
    return made


def _contains_network(outer: Cidr, inner: Cidr) -> bool:
    one, other = outer.network, inner.network
    return one.version == other.version and other.subnet_of(one)  # type: ignore[arg-type]


def _is_global_unicast(ip: Ip) -> bool:
    found = ip.address
    special = found.is_unspecified or found.is_loopback or found.is_multicast or found.is_link_local
    return not special and str(found) != "255.255.255.255"


def _is_link_local_multicast(ip: Ip) -> bool:
    network = ipaddress.ip_network("224.0.0.0/24" if ip.address.version == 4 else "ff02::/16")
    return ip.address in network


def _host(url: CelUrl) -> str:
    return url.parts.netloc.rpartition("@")[2]


def _port(url: CelUrl) -> str:
    _, colon, port = _host(url).rpartition("]")[2].rpartition(":")
    return port if colon else ""


def _host_cost(url: CelUrl) -> float:
    return len(url.parts.netloc) * CHARACTER


def _hostname(url: CelUrl) -> str:
    host = _host(url)
    return host[1:].partition("]")[0] if host.startswith("[") else host.partition(":")[0]


FUNCTIONS = (
    declare("isIP(string) bool", succeeds(_ip), parsing),
    declare("ip(string) net.IP", _ip, parsing),
    declare("ip.isCanonical(string) bool", lambda text: str(_ip(text).address) == text, parsing),
    declare("string(net.IP) string", lambda ip: str(ip.address)),
    declare("<net.IP>.family() int", lambda ip: ip.address.version),
    declare("<net.IP>.isUnspecified() bool", lambda ip: ip.address.is_unspecified),
    declare("<net.IP>.isLoopback() bool", lambda ip: ip.address.is_loopback),
    declare("<net.IP>.isLinkLocalMulticast() bool", _is_link_local_multicast),
    declare("<net.IP>.isLinkLocalUnicast() bool", lambda ip: ip.address.is_link_local),
    declare("<net.IP>.isGlobalUnicast() bool", _is_global_unicast),
    declare("isCIDR(string) bool", succeeds(_cidr), parsing),
    declare("cidr(string) net.CIDR", _cidr, parsing),
    declare("string(net.CIDR) string", lambda cidr: str(cidr.interface)),
    declare("<net.CIDR>.containsIP(net.IP) bool", lambda cidr, ip: ip.address in cidr.network),
    declare("<net.CIDR>.containsIP(string) bool", lambda cidr, text: _ip(text).address in cidr.network,
            lambda cidr, text: parsing(text)),
    declare("<net.CIDR>.containsCIDR(net.CIDR) bool", _contains_network),
    declare("<net.CIDR>.containsCIDR(string) bool", lambda cidr, text: _contains_network(cidr, _cidr(text)),
            lambda cidr, text: parsing(text)),
    declare("<net.CIDR>.ip() net.IP", lambda cidr: Ip(cidr.interface.ip)),
    declare("<net.CIDR>.masked() net.CIDR", lambda cidr: Cidr(ipaddress.ip_interface(str(cidr.network)))),
    declare("<net.CIDR>.prefixLength() int", lambda cidr: cidr.network.prefixlen),
    declare("isURL(string) bool", succeeds(_url), parsing),
    declare("url(string) kubernetes.URL", _url, parsing),
    declare("<kubernetes.URL>.getScheme() string", lambda url: url.parts.scheme),
    declare("<kubernetes.URL>.getHost() string", _host, _host_cost),
    declare("<kubernetes.URL>.getHostname() string", _hostname, _host_cost),
    declare("<kubernetes.URL>.getPort() string", _port, _host_cost),
    declare("<kubernetes.URL>.getEscapedPath() string", lambda url: url.parts.path),
    declare("<kubernetes.URL>.getQuery() map(string, list(string))",
            lambda url: parse_qs(url.parts.query, keep_blank_values=True), lambda url: len(url.text)),
)  # fmt: skip
