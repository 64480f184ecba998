"""Parses IP addresses and CIDRs as Kubernetes does. Python's `ipaddress` also accepts zones and netmasks.

    parse_ip("10.9.8.7")    parse_cidr("10.9.8.7/24")      raise ValueError, also for "fe80::1%eth0" and "10.9.8.0/255.255.255.0"
    ip_problem("010.9.8.7") → "must not have leading 0s"   the error of a field value; "" if it is valid

Upstream: apimachinery pkg/util/validation/ip.go, with the feature gate StrictIPCIDRValidation, which is on since 1.36.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from ipaddress import IPv4Address, IPv4Interface, IPv6Address, IPv6Interface, ip_address, ip_interface

INVALID_IP = "must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)"
INVALID_CIDR = "must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)"
STRICT_ERRORS = (
    "must not have leading 0s",
    "must not be an IPv4-mapped IPv6 address",
    "must not have leading 0s in IP or prefix length",
    "must not have an IPv4-mapped IPv6 address",
    "must not have bits set beyond the prefix length",
)
"""Errors that older Kubernetes versions do not report. An update may keep such a value."""

_ZEROS = re.compile(r"(?<![0-9A-Fa-f])0+(?=[0-9A-Fa-f])")


def parse_ip(text: str) -> IPv4Address | IPv6Address:
    if "%" in text:
        raise ValueError(f"{text!r} has a zone")
    return ip_address(text)


def parse_cidr(text: str) -> IPv4Interface | IPv6Interface:
    """Parses a host address with a prefix length."""
    address, _, length = text.partition("/")
    parse_ip(address)
    if not (length.isascii() and length.isdecimal()) or length != str(int(length)):
        raise ValueError(f"{text!r} has no prefix length")
    return ip_interface(text)


def ip_problem(text: str, *, is_canonical: bool = False) -> str:
    """Returns the validation error of an IP address, or "". `is_canonical` requires canonical form, as newer kinds do."""
    try:
        found = parse_ip(text)
    except ValueError:
        return STRICT_ERRORS[0] if _has_zeros(text, parse_ip) else INVALID_IP
    if isinstance(found, IPv6Address) and found.ipv4_mapped:
        return STRICT_ERRORS[1]
    return f'must be in canonical form ("{found}")' if is_canonical and str(found) != text else ""


def cidr_problem(text: str, *, is_canonical: bool = False) -> str:
    try:
        found = parse_cidr(text)
    except ValueError:
        return STRICT_ERRORS[2] if _has_zeros(text, parse_cidr) else INVALID_CIDR
    if isinstance(found.ip, IPv6Address) and found.ip.ipv4_mapped:
        return STRICT_ERRORS[3]
    if found.ip != found.network.network_address:
        return STRICT_ERRORS[4]
    return f'must be in canonical form ("{found}")' if is_canonical and str(found) != text else ""


def without_zeros(text: str) -> str:
    """Strips leading zeros from an address or CIDR. Kubernetes ignores them where validation is not strict."""
    return _ZEROS.sub("", text)


def _has_zeros(text: str, parse: Callable[[str], object]) -> bool:
    """Whether the string is valid without its leading zeros."""
    try:
        parse(without_zeros(text))
    except ValueError:
        return False
    return True
