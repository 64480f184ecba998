"""CEL functions for quantities, semantic versions and named formats.

Upstream: Kubernetes' CEL libraries `quantity`, `semver` and `format`.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from apiserver.objects.meta.cel.functions.declaring import declare, parse_predicate, parsing, search, traversal
from apiserver.objects.meta.cel.types import CelType
from apiserver.objects.meta.cel.values import NONE, Evaluation, Optional, equal_within_type, no_overload
from apiserver.objects.meta.codec import go_quote
from apiserver.objects.meta.structural.formats import FORMATS
from apiserver.objects.meta.values.names import (
    check_dns1035_label,
    check_dns1123_label,
    check_dns1123_subdomain,
    check_label_value,
    check_qualified_name,
)
from apiserver.objects.meta.values.quantity import parse_amount
from apiserver.objects.meta.values.urls import parse_request_uri

_INT64 = range(-(2**63), 2**63)
_DIGITS = re.compile("[0-9]*")
_IDENTIFIER = re.compile("[-0-9A-Za-z]*")


@dataclass(frozen=True, slots=True)
class Quantity:
    """A quantity, `value` * 10 ** `scale`. The representation decides whether it counts as an integer: 1000m does not.

    Attributes:
        is_big: Whether Kubernetes holds it as a big decimal, such as 1.5Gi. It then never counts as an integer.
        is_sum: Whether `add` or `sub` returned it. Kubernetes fails to compare such a value as the right side of `==`.
    """

    value: int
    scale: int = 0
    is_big: bool = False
    is_sum: bool = False
    cel_type = CelType("kubernetes.Quantity")

    @classmethod
    def parse(cls, text: str) -> Quantity:
        return cls(*parse_amount(text)[:3])

    def at_scale(self, scale: int) -> int:
        """Returns the value in units of 10 ** `scale`, which must not be larger than the quantity's own unit."""
        return int(self.value * 10 ** (self.scale - scale))

    def compare(self, other: Quantity) -> int:
        scale = min(self.scale, other.scale)
        return _compare(self.at_scale(scale), other.at_scale(scale))

    def equals(self, other: Any, run: Evaluation) -> bool:
        if not isinstance(other, Quantity) or other.is_sum:
            raise no_overload()
        return not self.compare(other)


def _add(left: Quantity, right: Quantity | int, sign: int = 1) -> Quantity:
    """Adds or subtracts quantities. Upstream: Quantity.Add and int64Amount.Add."""
    right = right if isinstance(right, Quantity) else Quantity(right)
    is_big = left.is_big or right.is_big
    if not is_big and not right.value:
        return Quantity(left.value, left.scale, is_sum=True)
    if not is_big and not left.value:
        return Quantity(sign * right.value, right.scale, is_sum=True)
    scale = min(left.scale, right.scale)
    one, other = left.at_scale(scale), sign * right.at_scale(scale)
    overflows = any(number not in _INT64 for number in (one, other, one + other))
    return Quantity(one + other, scale, is_big or overflows, is_sum=True)


def _is_integer(quantity: Quantity) -> bool:
    return not quantity.is_big and quantity.scale >= 0 and quantity.at_scale(0) in _INT64


def _as_integer(quantity: Quantity) -> int:
    if not _is_integer(quantity):
        raise ValueError("cannot convert value to integer")
    return quantity.at_scale(0)


def _as_float(quantity: Quantity) -> float:
    """Converts a quantity to a double, with the same rounding errors as upstream's Quantity.AsApproximateFloat64."""
    try:
        return float(quantity.value) * float(f"1e{quantity.scale}")
    except OverflowError:
        return math.inf if quantity.value > 0 else -math.inf


def _compare(one: Any, other: Any) -> int:
    if one > other:
        return 1
    return -1 if one < other else 0


# Semantic versions ----------------------------------------------------------------------------------------------------


class Semver:
    """A semantic version (semver.org 2.0.0). Raises ValueError with the messages of github.com/blang/semver."""

    __slots__ = ("key", "numbers")
    cel_type = CelType("kubernetes.Semver")

    def __init__(self, text: str) -> None:
        if text.count(".") < 2:
            raise ValueError("No Major.Minor.Patch elements found" if text else "Version string empty")
        major, minor, rest = text.split(".", 2)
        rest, has_build, build = rest.partition("+")
        patch, has_prerelease, prerelease = rest.partition("-")
        self.numbers = (
            _version_number(major, "major"),
            _version_number(minor, "minor"),
            _version_number(patch, "patch"),
        )
        order = tuple(map(_prerelease_key, prerelease.split("."))) if has_prerelease else ()
        for identifier in build.split(".") if has_build else ():
            _check_identifier(identifier, "build meta data")
        self.key = (self.numbers, not order, order)

    def compare(self, other: Semver) -> int:
        return _compare(self.key, other.key)

    def equals(self, other: Any, run: Evaluation) -> bool:
        if not isinstance(other, Semver):
            raise no_overload()
        return self.key == other.key


def _version_number(text: str, name: str) -> int:
    if not _DIGITS.fullmatch(text):
        raise ValueError(f"Invalid character(s) found in {name} number {go_quote(text)}")
    return _unsigned(text, f"{name.capitalize()} number")


def _unsigned(digits: str, what: str) -> int:
    if len(digits) > 1 and digits.startswith("0"):
        raise ValueError(f'{what} must not contain leading zeroes "{digits}"')
    if not digits or int(digits[:21]) >= 2**64:
        raise ValueError(
            f'strconv.ParseUint: parsing "{digits}": {"value out of range" if digits else "invalid syntax"}'
        )
    return int(digits)


def _check_identifier(text: str, what: str) -> None:
    if not text:
        raise ValueError(f"{what.capitalize()} is empty")
    if not _IDENTIFIER.fullmatch(text):
        raise ValueError(f"Invalid character(s) found in {what} {go_quote(text)}")


def _prerelease_key(text: str) -> tuple[int, int, str]:
    """Returns the sort key of one identifier of a prerelease. Numbers come before words."""
    _check_identifier(text, "prerelease")
    return (0, _unsigned(text, "Numeric PreRelease version"), "") if text.isdecimal() else (1, 0, text)


def _semver(text: str, normalize: bool = False) -> Semver:
    """Parses a version. Normalizing removes "v" and leading zeros, and completes "1.2". Upstream: normalizeAndParse."""
    if not normalize:
        return Semver(text)
    segments = [
        _without_zeros(part) if len(part.encode()) > 1 else part for part in text.removeprefix("v").split(".", 2)
    ]
    if len(segments) < 3 and ("+" in segments[-1] or "-" in segments[-1]):
        raise ValueError("short version cannot contain PreRelease/Build meta data")
    return Semver(".".join([*segments, "0", "0"][:3]))


def _without_zeros(segment: str) -> str:
    stripped = segment.lstrip("0")
    return stripped if "1" <= stripped[:1] <= "9" else f"0{stripped}"


def _version_field(index: int) -> Callable[[Semver], int]:
    return lambda version: (version.numbers[index] + 2**63) % 2**64 - 2**63  # Go converts it to int64


# Named formats --------------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Format:
    """A named format. `check` returns the validation errors of a string, and `pattern_size` sets its cost."""

    name: str
    check: Callable[[str], list[str]]
    pattern_size: int
    cel_type = CelType("kubernetes.NamedFormat")
    equals = equal_within_type


def _schema_format_check(name: str, problem: str) -> Callable[[str], list[str]]:
    return lambda text: [] if FORMATS[name](text) else [problem]


def _as_prefix_check(check: Callable[[str], list[str]]) -> Callable[[str], list[str]]:
    """Adapts a name check to prefixes (generateName), which may end with "-". Upstream: maskTrailingDash."""
    return lambda text: check(f"{text[:-2]}a" if len(text) > 1 and text.endswith("-") else text)


def _check_uri(text: str) -> list[str]:
    try:
        parse_request_uri(text)
    except ValueError as error:
        return [str(error)]
    return []


_NAMED = {
    format_.name: format_
    for format_ in (
        Format("dns1123Label", check_dns1123_label, 30),
        Format("dns1123Subdomain", check_dns1123_subdomain, 60),
        Format("dns1035Label", check_dns1035_label, 30),
        Format("dns1123LabelPrefix", _as_prefix_check(check_dns1123_label), 30),
        Format("dns1123SubdomainPrefix", _as_prefix_check(check_dns1123_subdomain), 60),
        Format("dns1035LabelPrefix", _as_prefix_check(check_dns1035_label), 30),
        Format("qualifiedName", check_qualified_name, 60),
        Format("labelValue", check_label_value, 40),
        Format("uri", _check_uri, 1103),
        Format("uuid", _schema_format_check("uuid", "does not match the UUID format"), 70),
        Format("byte", _schema_format_check("byte", "invalid base64"), 84),
        Format("date", _schema_format_check("date", "invalid date"), 71),
        Format("datetime", _schema_format_check("datetime", "invalid datetime"), 71),
    )
}


def _validate(format_: Format, text: str) -> Optional:
    """Returns the validation errors of the string as an optional, which is empty if the string is valid."""
    problems = format_.check(text)
    return Optional(problems) if problems else NONE


def _named(name: str) -> Optional:
    return Optional(_NAMED[name]) if name in _NAMED else NONE


_Q, _V = "kubernetes.Quantity", "kubernetes.Semver"

FUNCTIONS = (
    declare("isQuantity(string) bool", parse_predicate(Quantity.parse), traversal, work=parsing),
    declare(f"quantity(string) {_Q}", Quantity.parse, traversal, work=parsing),
    declare(f"sign({_Q}) int", lambda quantity: _compare(quantity.value, 0)),
    declare(f"<{_Q}>.isInteger() bool", _is_integer),
    declare(f"<{_Q}>.asInteger() int", _as_integer),
    declare(f"<{_Q}>.asApproximateFloat() double", _as_float),
    *(declare(f"<{_Q}>.add({other}) {_Q}", _add) for other in (_Q, "int")),
    *(declare(f"<{_Q}>.sub({other}) {_Q}", lambda left, right: _add(left, right, -1)) for other in (_Q, "int")),
    *(
        overload
        for type_ in (_Q, _V)
        for overload in (
            declare(f"<{type_}>.compareTo({type_}) int", lambda left, right: left.compare(right)),
            declare(f"<{type_}>.isLessThan({type_}) bool", lambda left, right: left.compare(right) < 0),
            declare(f"<{type_}>.isGreaterThan({type_}) bool", lambda left, right: left.compare(right) > 0),
        )
    ),
    declare("isSemver(string) bool", parse_predicate(_semver), traversal, work=parsing),
    declare("isSemver(string, bool) bool", parse_predicate(_semver), traversal, work=parsing),
    declare(f"semver(string) {_V}", _semver, traversal, work=parsing),
    declare(f"semver(string, bool) {_V}", _semver, traversal, work=parsing),
    *(declare(f"<{_V}>.{name}() int", _version_field(at)) for at, name in enumerate(("major", "minor", "patch"))),
    *(
        declare(f"format.{name}() kubernetes.NamedFormat", lambda named_format=named_format: named_format)
        for name, named_format in _NAMED.items()
    ),
    declare("format.named(string) optional_type(kubernetes.NamedFormat)", _named),
    declare(
        "<kubernetes.NamedFormat>.validate(string) optional_type(list(string))",
        _validate,
        lambda format_, text: search(text, format_.pattern_size),
    ),
)
