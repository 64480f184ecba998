"""Parses IP addresses and CIDRs as Kubernetes does. Python's `ipaddress` also accepts zones and netmasks.

    parse_ip("10.9.8.7")    parse_cidr("10.9.8.7/24")      raise ValueError, even for "fe80::1%eth0" and "10.9.8.0/255.255.255.0"
    ip_error("010.9.8.7") → "must not have leading 0s"   the error of a field value; "" if it is valid

Upstream: apimachinery pkg/util/validation/ip.go.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import lru_cache
from ipaddress import IPv4Address, IPv4Interface, IPv6Address, IPv6Interface, ip_address, ip_interface

from apiserver.features import is_enabled
from apiserver.objects.meta.codec import go_quote

INVALID_IP = "must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)"
INVALID_CIDR = "must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)"
STRICT_ERRORS = (
    "must not have leading 0s",
    "must not be an IPv4-mapped IPv6 address",
    "must not have leading 0s in IP or prefix length",
    "must not have an IPv4-mapped IPv6 address",
    "must not have bits set beyond the prefix length",
)
"""Errors that older fields report only with the feature gate StrictIPCIDRValidation. An update may keep such a value."""

_NOT_CANONICAL = "should be in RFC 5952 canonical format"
_MAPPED_PREFIX = 96
"""The length of the prefix ::ffff:0:0/96 of IPv4-mapped addresses."""

_ZEROS = re.compile(r"(?<![0-9A-Fa-f])0+(?=[0-9A-Fa-f])")
_DECIMAL = re.compile("[0-9]*")
_HEX = re.compile("[0-9a-fA-F]*")
_SEPARATOR = re.compile("[.:%]")


@lru_cache(maxsize=1024)  # a write parses each address several times; the results are immutable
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


def ip_error(text: str, *, is_canonical: bool = False) -> str:
    """Returns the validation error of an IP address, or "". `is_canonical` requires canonical form, as newer kinds do."""
    try:
        address = parse_ip(text)
    except ValueError:
        return STRICT_ERRORS[0] if _is_valid_without_zeros(text, parse_ip) else INVALID_IP
    if isinstance(address, IPv6Address) and address.ipv4_mapped:
        return STRICT_ERRORS[1]
    return f'must be in canonical form ("{address}")' if is_canonical and str(address) != text else ""


def cidr_error(text: str, *, is_canonical: bool = False) -> str:
    try:
        interface = parse_cidr(text)
    except ValueError:
        return STRICT_ERRORS[2] if _is_valid_without_zeros(text, parse_cidr) else INVALID_CIDR
    if isinstance(interface.ip, IPv6Address) and interface.ip.ipv4_mapped:
        return STRICT_ERRORS[3]
    if interface.ip != interface.network.network_address:
        return STRICT_ERRORS[4]
    return f'must be in canonical form ("{interface}")' if is_canonical and str(interface) != text else ""


def strip_leading_zeros(text: str) -> str:
    """Strips leading zeros from an address or CIDR. Kubernetes ignores them where validation is not strict."""
    return _ZEROS.sub("", text)


def parse_legacy_ip(text: str) -> IPv4Address | IPv6Address:
    """Parses an address that may have leading zeros or be IPv4-mapped, and normalizes it. Raises ValueError."""
    address = parse_ip(strip_leading_zeros(text))
    return address.ipv4_mapped or address if isinstance(address, IPv6Address) else address


def parse_legacy_cidr(text: str) -> IPv4Interface | IPv6Interface:
    """Parses a CIDR as `parse_legacy_ip` parses an address. Raises ValueError."""
    interface = parse_cidr(strip_leading_zeros(text))
    if isinstance(interface, IPv6Interface) and interface.ipv4_mapped and interface.network.prefixlen >= _MAPPED_PREFIX:
        return IPv4Interface((interface.ipv4_mapped, interface.network.prefixlen - _MAPPED_PREFIX))
    return interface


def _invalid_phrase() -> str:
    is_invalid = is_enabled("NonStandardAddressesInvalid")
    return "is invalid" if is_invalid else "will be considered invalid in a future Kubernetes release"


def ip_warnings(text: str) -> list[str]:
    """Returns the warnings for an address that is accepted, but is not in its standard form."""
    if ":" not in text and not _ZEROS.search(text):  # most writes to a pod's status get here, and parsing is slow
        return []
    error = ip_error(text)
    if error in STRICT_ERRORS:
        return [f'non-standard IP address "{text}" {_invalid_phrase()}: use "{parse_legacy_ip(text)}"']
    if not error and str(parse_ip(text)) != text:
        return [f'IPv6 address "{text}" {_NOT_CANONICAL} ("{parse_ip(text)}")']
    return []


def cidr_warnings(text: str) -> list[str]:
    """Returns the warnings for a CIDR that is accepted, but is ambiguous or not in its standard form."""
    error = cidr_error(text)
    if error == INVALID_CIDR:
        return []
    interface, warnings = parse_legacy_cidr(text), []
    if interface.ip != interface.network.network_address:
        meanings = f'"{interface.network}" or "{interface.ip}/{interface.max_prefixlen}"'
        warnings.append(f'CIDR value "{text}" is ambiguous in this context (should be {meanings}?)')
    if error in STRICT_ERRORS[2:4]:
        warnings.append(f'non-standard CIDR value "{text}" {_invalid_phrase()}: use "{interface.network}"')
    if not warnings and str(interface) != text:
        warnings.append(f'IPv6 CIDR value "{text}" {_NOT_CANONICAL} ("{interface}")')
    return warnings


def _is_valid_without_zeros(text: str, parse: Callable[[str], object]) -> bool:
    """Whether the string is valid without its leading zeros."""
    try:
        parse(strip_leading_zeros(text))
    except ValueError:
        return False
    return True


def parse_address(text: str) -> IPv4Address | IPv6Address:
    """Parses an address, and ignores its zone. Raises ValueError with the message of Go's netip.ParseAddr."""
    address, has_zone, zone = text.partition("%")
    separator = _SEPARATOR.search(text)
    if separator is None or separator[0] == "%":
        why = "unable to parse IP" if separator is None else "missing IPv6 address"
    elif separator[0] == ".":
        why = _ipv4_error(text)
    else:
        why = "zone must be a non-empty string" if has_zone and not zone else _ipv6_error(address)
    if why:
        raise ValueError(f"ParseAddr({go_quote(text)}): {why}")
    return ip_address(address)


def _at(problem: str, rest: str) -> str:
    return f"{problem} (at {go_quote(rest)})" if rest else problem


def _ipv4_error(text: str) -> str:
    """Returns the first syntax error of an IPv4 address, or ""."""
    rest = text
    for count in range(1, 5):
        digits = _DECIMAL.match(rest)[0]  # type: ignore[index]
        rest = rest[len(digits) :]
        if len(digits) > 1 and digits.startswith("0"):
            return "IPv4 field has octet with leading zero"
        if int(digits[:4] or 0) > 255:
            return "IPv4 field has value >255"
        if not rest:
            return "" if count == 4 else "IPv4 address too short"
        if not rest.startswith("."):
            return _at("unexpected character", rest)
        if not digits or rest == ".":
            return _at("IPv4 field must have at least one digit", rest)
        rest = rest[1:]
    return "IPv4 address too long"


def _ipv6_error(text: str) -> str:
    """Returns the first syntax error of an IPv6 address without a zone, or ""."""
    is_shortened, rest, groups = text.startswith("::"), text.removeprefix("::"), 0
    while rest and groups < 8:
        digits = _HEX.match(rest)[0]  # type: ignore[index]
        after = rest[len(digits) :]
        if len(digits) > 4:
            return _at("each group must have 4 or less digits", rest)
        if not digits:
            return _at("each colon-separated field must have at least one digit", rest)
        if after.startswith("."):
            return _embedded_ipv4_error(rest, groups, is_shortened) or _length_error(groups + 2, is_shortened)
        if after == ":" or after[:1] not in ("", ":"):
            return _at(
                "colon must be followed by more characters" if after == ":" else "unexpected character, want colon",
                after,
            )
        groups, rest = groups + 1, after[1:]
        if rest.startswith(":"):
            if is_shortened:
                return _at("multiple :: in address", rest)
            is_shortened, rest = True, rest[1:]
    return _at("trailing garbage after address", rest) if rest else _length_error(groups, is_shortened)


def _embedded_ipv4_error(rest: str, groups: int, is_shortened: bool) -> str:
    if not is_shortened and groups != 6:
        return _at("embedded IPv4 address must replace the final 2 fields of the address", rest)
    if groups > 6:
        return _at("too many hex fields to fit an embedded IPv4 at the end of the address", rest)
    return _ipv4_error(rest)


def _length_error(groups: int, is_shortened: bool) -> str:
    if is_shortened:
        return "the :: must expand to at least one field of zeros" if groups == 8 else ""
    return "address string too short" if groups < 8 else ""
