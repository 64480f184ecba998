"""Validates strings against the `format` of a schema. Unknown formats are ignored.

The formats are those that apiextensions/v1 supports in Kubernetes 1.36.

Upstream: kube-openapi/pkg/validation/strfmt.
"""

from __future__ import annotations

import re
from base64 import b64decode
from collections.abc import Callable
from datetime import date
from functools import partial

from apiserver.objects.meta.addresses import parse_cidr, parse_ip, without_zeros
from apiserver.objects.meta.names import check_dns1123_label, check_dns1123_subdomain

_DATE_TIME = re.compile(r"(\d{4})-(\d\d)-(\d\d)[Tt ](\d\d):(\d\d):(\d\d)(\.\d+)?([Zz]|[+-]\d\d:?\d\d)?", re.ASCII)
_EMAIL = re.compile(r"[^@\s<>()\[\],;:\\\"]+@[A-Za-z0-9.-]+|.*<[^@\s<>]+@[A-Za-z0-9.-]+>")
_HOSTNAME = re.compile(r"(?:[^\W_](?:[^\W_]|[-_]){0,62}(?<!-)\.)*[^\W_](?:[^\W_]|[-_]){0,62}(?<!-)\.?")
_MAC = re.compile(
    r"[0-9A-Fa-f]{2}([:-][0-9A-Fa-f]{2}){5}([:-][0-9A-Fa-f]{2}){0,2}|([0-9A-Fa-f]{4}\.){2,3}[0-9A-Fa-f]{4}"
)
_UUID = r"(?i)[0-9a-f]{8}-?[0-9a-f]{4}-?%s[0-9a-f]{3}-?%s[0-9a-f]{3}-?[0-9a-f]{12}"
_DURATION = re.compile(r"-?(\d+(\.\d*)?|\.\d+)\s*(ns|us|µs|μs|ms|s|m|h|d|w|[a-z]+)(\s*(\d+(\.\d*)?|\.\d+)\s*[a-zµμ]+)*")
_GO_UNITS = frozenset((
    "ns", "nanosec", "nanosecs", "nanosecond", "nanoseconds", "us", "µs", "μs", "microsec", "microsecs", "microsecond",
    "microseconds", "ms", "millis", "millisec", "millisecs", "millisecond", "milliseconds", "s", "sec", "secs", "second",
    "seconds", "m", "min", "mins", "minute", "minutes", "h", "hr", "hrs", "hour", "hours", "d", "day", "days", "w", "wk",
    "wks", "week", "weeks",
))  # fmt: skip
_PRINTABLE_URI = re.compile(r"[A-Za-z][A-Za-z0-9+.-]*:.+|/.*")


def _is_uri(text: str) -> bool:
    return bool(_PRINTABLE_URI.fullmatch(text)) and not any(char <= " " or char == "\x7f" for char in text)


def _parses(parse: Callable[[str], object], substring: str = "") -> Callable[[str], bool]:
    """Returns a predicate that is true if a string contains `substring` and `parse` accepts it."""

    def check(text: str) -> bool:
        try:
            parse(text)
        except ValueError:
            return False
        return substring in text

    return check


def _is_date_time(text: str) -> bool:
    found = _DATE_TIME.fullmatch(text)
    if found is None:
        return False
    try:
        date(int(found.group(1)), int(found.group(2)), int(found.group(3)))
    except ValueError:
        return False
    return int(found.group(4)) < 24 and int(found.group(5)) < 60 and int(found.group(6)) <= 60


def _is_duration(text: str) -> bool:
    if text == "0":
        return True
    if not _DURATION.fullmatch(text):
        return False
    return all(unit in _GO_UNITS for unit in re.findall(r"[a-zµμ]+", text))


def _is_isbn10(text: str) -> bool:
    digits = text.replace("-", "").replace(" ", "")
    if not re.fullmatch(r"\d{9}[\dX]", digits, re.ASCII):
        return False
    return sum((10 - at) * (10 if char == "X" else int(char)) for at, char in enumerate(digits)) % 11 == 0


def _is_isbn13(text: str) -> bool:
    digits = text.replace("-", "").replace(" ", "")
    if not re.fullmatch(r"\d{13}", digits, re.ASCII):
        return False
    return sum((3 if at % 2 else 1) * int(char) for at, char in enumerate(digits)) % 10 == 0


def _is_credit_card(text: str) -> bool:
    digits = re.sub(r"[^0-9]", "", text)
    if not re.fullmatch(
        r"(4\d{12}(\d{3})?|5[1-5]\d{14}|6(011|5\d\d)\d{12}|3[47]\d{13}|3(0[0-5]|[68]\d)\d{11})", digits
    ):
        return False
    doubled = [int(char) * (1 + at % 2) for at, char in enumerate(reversed(digits))]
    return sum(value - 9 if value > 9 else value for value in doubled) % 10 == 0


def _matches(pattern: str) -> Callable[[str], bool]:
    compiled = re.compile(pattern, re.ASCII)
    return lambda text: compiled.fullmatch(text) is not None


FORMATS: dict[str, Callable[[str], bool]] = {
    "bsonobjectid": _matches(r"[0-9a-fA-F]{24}"),
    "uri": _is_uri,
    "email": lambda text: _EMAIL.fullmatch(text) is not None,
    "hostname": lambda text: len(text) <= 253 and _HOSTNAME.fullmatch(text) is not None,
    "ipv4": _parses(lambda text: parse_ip(without_zeros(text)), "."),
    "ipv6": _parses(parse_ip, ":"),
    "cidr": _parses(lambda text: parse_cidr(without_zeros(text))),
    "mac": lambda text: _MAC.fullmatch(text) is not None,
    "uuid": _matches(_UUID % ("[0-9a-f]", "[0-9a-f]")),
    "uuid3": _matches(_UUID % ("3", "[0-9a-f]")),
    "uuid4": _matches(_UUID % ("4", "[89ab]")),
    "uuid5": _matches(_UUID % ("5", "[89ab]")),
    "isbn": lambda text: _is_isbn10(text) or _is_isbn13(text),
    "isbn10": _is_isbn10,
    "isbn13": _is_isbn13,
    "creditcard": _is_credit_card,
    "ssn": _matches(r"\d{3}[- ]?\d{2}[- ]?\d{4}"),
    "hexcolor": _matches(r"#?([0-9a-fA-F]{3}|[0-9a-fA-F]{6})"),
    "rgbcolor": _matches(
        r"rgb\(\s*(0|[1-9]\d?|1\d\d?|2[0-4]\d|25[0-5])\s*,\s*(0|[1-9]\d?|1\d\d?|2[0-4]\d|25[0-5])\s*,"
        r"\s*(0|[1-9]\d?|1\d\d?|2[0-4]\d|25[0-5])\s*\)"
    ),
    "byte": _parses(partial(b64decode, validate=True)),
    "password": lambda text: True,
    "date": lambda text: len(text) == 10 and _parses(date.fromisoformat)(text),
    "duration": _is_duration,
    "datetime": _is_date_time,
    "date-time": _is_date_time,
    "k8s-short-name": lambda text: not check_dns1123_label(text),
    "k8s-long-name": lambda text: not check_dns1123_subdomain(text),
}

NUMBER_FORMATS = ("int32", "int64", "float", "double")


def is_known_format(name: str) -> bool:
    return name in FORMATS or name in NUMBER_FORMATS
