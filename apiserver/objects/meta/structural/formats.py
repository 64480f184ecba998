"""Validates strings against the `format` of a schema. Unknown formats are ignored.

The checks follow Go's parsers and their quirks, not the standards after which the formats are named.

Upstream: kube-openapi/pkg/validation/strfmt.
"""

from __future__ import annotations

import re
import unicodedata
from calendar import monthrange
from collections.abc import Callable
from functools import cache

from apiserver.features import is_enabled
from apiserver.objects.meta.structural.mail import is_mail_address
from apiserver.objects.meta.values.addresses import parse_cidr, parse_ip, strip_leading_zeros
from apiserver.objects.meta.values.names import check_dns1123_label, check_dns1123_subdomain
from apiserver.objects.meta.values.urls import parse_request_uri
from kvcluster.support.configuration.go_durations import parse_duration_ns

_SPACE = r"[\t\n\f\r ]"  # \s in Go


def _matches(pattern: str) -> Callable[[str], bool]:
    """Returns a predicate for a pattern, which is compiled on first use because most formats are rare."""
    compiled = cache(lambda: re.compile(pattern, re.ASCII))
    return lambda text: compiled().fullmatch(text) is not None


def _parses(parse: Callable[[str], object], substring: str = "") -> Callable[[str], bool]:
    """Returns a predicate that is true if a string contains `substring` and `parse` accepts it."""

    def check(text: str) -> bool:
        try:
            parse(text)
        except ValueError:
            return False
        return substring in text

    return check


# Times ----------------------------------------------------------------------------------------------------------------

_DATE = re.compile(r"(\d{4})-(0[1-9]|1[0-2])-(\d\d)", re.ASCII)
_is_time_of_day = _matches(r"([01]\d|2[0-3]):[0-5]\d:[0-5]\d(.\d+)?(z|[+-]\d\d:\d\d)")
_DURATION_TERM = re.compile(rf"(?<!\d)(\d++){_SPACE}*+([A-Za-zµ]++)", re.ASCII)
_DURATION_UNITS = {
    _matches(names): nanoseconds
    for names, nanoseconds in (
        ("ns|nano.*", 1), ("us|µs|micro.*", 10**3), ("ms|milli.*", 10**6), ("s|sec.*", 10**9), ("m|min.*", 60 * 10**9),
        ("h|hr|hour.*", 3600 * 10**9), ("d|day.*", 24 * 3600 * 10**9), ("w|wk|week.*", 7 * 24 * 3600 * 10**9),
    )
}  # fmt: skip


def _is_date(text: str) -> bool:
    match = _DATE.fullmatch(text)
    if match is None:
        return False
    year, month, day = map(int, match.groups())
    return 1 <= day <= monthrange(year, month)[1]


def _is_date_time(text: str) -> bool:
    """Validates a date-time, which must have a time zone.

    Like upstream's IsDateTime, it allows any character before the fraction, and anything after a second T.
    """
    date, _, rest = text.lower().partition("t")
    return _is_date(date) and _is_time_of_day(rest.partition("t")[0])


def parse_schema_duration(text: str) -> int:
    """Parses the format `duration` into nanoseconds. Raises ValueError. Upstream: strfmt.ParseDuration.

    Besides Go's durations, it accepts any text that contains a number with a unit, such as PT1H. Signs are then ignored.
    """
    exact = parse_duration_ns(text)
    if exact is not None:
        return exact
    terms = _DURATION_TERM.findall(text)
    units = {unit: ns for _, unit in terms for is_unit, ns in _DURATION_UNITS.items() if is_unit(unit.lower())}
    if not units or not all(_is_int64(number) for number, _ in terms):
        raise ValueError(f"unable to parse {text} as duration")
    total = sum(int(number.lstrip("0") or 0) * units.get(unit, 0) for number, unit in terms)
    return (total + 2**63) % 2**64 - 2**63  # wraps around like Go's int64


def _is_int64(digits: str) -> bool:
    digits = digits.lstrip("0")
    return len(digits) < 20 and int(digits or 0) < 2**63


# Names and addresses --------------------------------------------------------------------------------------------------

_MAX_HOSTNAME_BYTES, _MAX_LABEL_BYTES = 255, 63
# In these patterns, "a" stands for a letter, and "0" for a digit or a symbol.
_is_hostname_shape = _matches(r"[a0]-?[a0]*|([a0]([a0-]*[a0])?\.)+a{2,}")


def _hostname_class(char: str) -> str:
    category = unicodedata.category(char)[0]
    return "a" if category == "L" else "0" if category == "S" or "0" <= char <= "9" else char


def _is_hostname(text: str) -> bool:
    """Validates a host name. As in IsHostname, a name without dots may have a dash only as its second character."""
    encoded = text.encode()
    if len(encoded) > _MAX_HOSTNAME_BYTES or any(len(label) > _MAX_LABEL_BYTES for label in encoded.split(b".")):
        return False
    return _is_hostname_shape("".join(map(_hostname_class, text)))


_HEX = "[0-9A-Fa-f]"
_is_plain_mac = _matches(f"{_HEX}{{12}}|{_HEX}{{16}}|{_HEX}{{40}}")
_is_separated_mac = _matches(
    rf"{_HEX}{{2}}(?=([:-]))(\1{_HEX}{{2}}){{5}}((\1{_HEX}{{2}}){{2}}|(\1{_HEX}{{2}}){{14}})?"
    rf"|{_HEX}{{4}}(\.{_HEX}{{4}}){{2}}(\.{_HEX}{{4}}|(\.{_HEX}{{4}}){{7}})?"
)
_UUID = r"(?i)[0-9a-f]{8}-?[0-9a-f]{4}-?%s[0-9a-f]{3}-?%s[0-9a-f]{3}-?[0-9a-f]{12}"


# Numbers with check digits, and encodings -----------------------------------------------------------------------------


def _is_isbn10(text: str) -> bool:
    digits = re.sub(f"{_SPACE}|-", "", text)
    if not re.fullmatch(r"\d{9}[\dX]", digits, re.ASCII):
        return False
    return sum((10 - at) * (10 if char == "X" else int(char)) for at, char in enumerate(digits)) % 11 == 0


def _is_isbn13(text: str) -> bool:
    digits = re.sub(f"{_SPACE}|-", "", text)
    if not re.fullmatch(r"\d{13}", digits, re.ASCII):
        return False
    return sum((3 if at % 2 else 1) * int(char) for at, char in enumerate(digits)) % 10 == 0


_has_card_issuer = _matches(
    r"4\d{12}(\d{3})?|5[1-5]\d{14}|6(011|5\d\d)\d{12}|3[47]\d{13}|3(0[0-5]|[68]\d)\d{11}|(2131|1800|35\d{3})\d{11}"
)


def _is_credit_card(text: str) -> bool:
    digits = re.sub(r"[^0-9]", "", text)
    if not _has_card_issuer(digits):
        return False
    doubled = [int(char) * (1 + at % 2) for at, char in enumerate(reversed(digits))]
    return sum(value - 9 if value > 9 else value for value in doubled) % 10 == 0


_has_base64_alphabet = _matches(r"[A-Za-z0-9+/]++={0,2}")
_COLOR_CHANNEL = rf"{_SPACE}*(\d|[1-9]\d|1\d\d|2[0-4]\d|25[0-5]){_SPACE}*"

FORMATS: dict[str, Callable[[str], bool]] = {
    "bsonobjectid": _matches(f"{_HEX}{{24}}"),
    "uri": _parses(parse_request_uri),
    "email": is_mail_address,
    "hostname": _is_hostname,
    "ipv4": _parses(lambda text: parse_ip(strip_leading_zeros(text)), "."),
    "ipv6": _parses(parse_ip, ":"),
    "cidr": _parses(lambda text: parse_cidr(strip_leading_zeros(text))),
    "mac": lambda text: _is_separated_mac(text) or (_is_plain_mac(text) and is_enabled("MacWithoutSeparators")),
    "uuid": _matches(_UUID % ("[0-9a-f]", "[0-9a-f]")),
    "uuid3": _matches(_UUID % ("3", "[0-9a-f]")),
    "uuid4": _matches(_UUID % ("4", "[89ab]")),
    "uuid5": _matches(_UUID % ("5", "[89ab]")),
    "isbn": lambda text: _is_isbn10(text) or _is_isbn13(text),
    "isbn10": _is_isbn10,
    "isbn13": _is_isbn13,
    "creditcard": _is_credit_card,
    "ssn": _matches(r"\d{3}[- ]\d{2}[- ]\d{4}"),
    "hexcolor": _matches(f"#?({_HEX}{{3}}){{1,2}}"),
    "rgbcolor": _matches(rf"rgb\({_COLOR_CHANNEL},{_COLOR_CHANNEL},{_COLOR_CHANNEL}\)"),
    "byte": lambda text: len(text) % 4 == 0 and _has_base64_alphabet(text),  # rejects ""
    "password": lambda text: True,
    "date": _is_date,
    "duration": _parses(parse_schema_duration),
    "datetime": _is_date_time,
}
_NAME_FORMATS: dict[str, Callable[[str], bool]] = {
    "k8sshortname": lambda text: not check_dns1123_label(text),
    "k8slongname": lambda text: not check_dns1123_subdomain(text),
}
NUMBER_FORMATS = {"integer": ("int32", "int64"), "number": ("float", "double")}


def find_format(name: str) -> Callable[[str], bool] | None:
    """Returns the predicate of a string format, or None. Dashes in the name are ignored: date-time is datetime."""
    name = name.replace("-", "")
    return _NAME_FORMATS.get(name) or FORMATS.get(name)


def is_checked_format(name: str, type_: str) -> bool:
    """Returns whether validation enforces the format in a schema of this type. Upstream: StripUnsupportedFormatsPostProcess."""
    if type_ not in ("", "string") and is_enabled("NumberFormats"):
        return name in NUMBER_FORMATS.get(type_, ())
    return find_format(name) is not None and (name.replace("-", "") not in _NAME_FORMATS or is_enabled("NameFormats"))


def is_known_format(name: str, type_: str) -> bool:
    """Returns whether a schema of this type may have the format without a warning."""
    return is_checked_format(name, type_) or (type_ != "string" and not is_enabled("NumberFormats"))
