"""CEL functions for quantities, semantic versions and named formats.

Upstream: Kubernetes' CEL libraries `quantity`, `semver` and `format`.
"""

from __future__ import annotations

import operator
import re
from collections.abc import Callable
from dataclasses import dataclass
from decimal import Decimal
from functools import total_ordering
from typing import Any

from apiserver.objects.meta.cel.functions.addresses import succeeds
from apiserver.objects.meta.cel.functions.declaring import declare, parsing
from apiserver.objects.meta.cel.types import CelType
from apiserver.objects.meta.cel.values import NONE, Optional
from apiserver.objects.meta.names import (
    SEMVER,
    check_dns1035_label,
    check_dns1123_label,
    check_dns1123_subdomain,
    check_label_value,
    check_qualified_name,
)
from apiserver.objects.meta.quantity import parse_quantity
from apiserver.objects.meta.structural.formats import FORMATS


class Quantity(Decimal):
    cel_type = CelType("kubernetes.Quantity")


@total_ordering
class Semver:
    """A semantic version (semver.org 2.0.0)."""

    __slots__ = ("key", "numbers")
    cel_type = CelType("kubernetes.Semver")

    def __init__(self, text: str) -> None:
        found = SEMVER.fullmatch(text)
        if found is None:
            raise ValueError(f"No Major.Minor.Patch elements found: {text}")
        *numbers, prerelease = found.groups()
        self.numbers = tuple(int(number) for number in numbers)
        segments = prerelease.split(".") if prerelease else []
        order = tuple((0, int(segment), "") if segment.isdecimal() else (1, 0, segment) for segment in segments)
        self.key = (self.numbers, not segments, order)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Semver) and self.key == other.key

    def __lt__(self, other: Semver) -> bool:
        return self.key < other.key

    def __hash__(self) -> int:
        return hash(self.key)


def _normalized(text: str) -> str:
    """Normalizes a version for semver(string, true): "v1.2" becomes "1.2.0", and leading zeros are removed."""
    numbers, separator, rest = re.fullmatch(r"v?([^-+]*)([-+]?)(.*)", text, re.DOTALL).groups()  # type: ignore[union-attr]
    segments = [segment.lstrip("0") or "0" for segment in numbers.split(".")]
    return f"{'.'.join(segments + ['0'] * (3 - len(segments)))}{separator}{rest}" if numbers else text


def _semver(text: str, normalizes: bool = False) -> Semver:
    return Semver(_normalized(text) if normalizes else text)


def _quantity(text: str) -> Quantity:
    return Quantity(parse_quantity(text))


def _is_integer(value: Quantity) -> bool:
    return value == int(value) and -(2**63) <= value < 2**63


def _as_integer(value: Quantity) -> int:
    if not _is_integer(value):
        raise ValueError("cannot convert value to integer")
    return int(value)


def _compare(one: Any, other: Any) -> int:
    return int(one > other) - int(one < other)


# Named formats --------------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Format:
    """A named format. `check` returns the validation errors of a string."""

    name: str
    check: Callable[[str], list[str]]
    cel_type = CelType("kubernetes.NamedFormat")


def _by_schema(name: str, problem: str) -> Callable[[str], list[str]]:
    return lambda text: [] if FORMATS[name](text) else [problem]


def _prefixed(check: Callable[[str], list[str]]) -> Callable[[str], list[str]]:
    """Adapts a name check to prefixes (generateName), which may end with "-"."""
    return lambda text: check(f"{text[:-1]}a" if text.endswith("-") else text)


_NAMED = {
    format_.name: format_
    for format_ in (
        Format("dns1123Label", check_dns1123_label),
        Format("dns1123Subdomain", check_dns1123_subdomain),
        Format("dns1035Label", check_dns1035_label),
        Format("dns1123LabelPrefix", _prefixed(check_dns1123_label)),
        Format("dns1123SubdomainPrefix", _prefixed(check_dns1123_subdomain)),
        Format("dns1035LabelPrefix", _prefixed(check_dns1035_label)),
        Format("qualifiedName", check_qualified_name),
        Format("labelValue", check_label_value),
        Format("uri", _by_schema("uri", "invalid URL")),
        Format("uuid", _by_schema("uuid", "does not match the UUID format")),
        Format("byte", _by_schema("byte", "invalid base64")),
        Format("date", _by_schema("date", "invalid date")),
        Format("datetime", _by_schema("datetime", "invalid datetime")),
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
    declare("isQuantity(string) bool", succeeds(_quantity), parsing),
    declare(f"quantity(string) {_Q}", _quantity, parsing),
    declare(f"<{_Q}>.sign() int", lambda value: _compare(value, 0)),
    declare(f"<{_Q}>.isInteger() bool", _is_integer),
    declare(f"<{_Q}>.asInteger() int", _as_integer),
    declare(f"<{_Q}>.asApproximateFloat() double", float),
    *(
        declare(f"<{_Q}>.{name}({other}) {_Q}", lambda one, two, do=do: Quantity(do(Decimal(one), two)))
        for name, do in (("add", operator.add), ("sub", operator.sub))
        for other in (_Q, "int")
    ),
    *(
        overload
        for type_ in (_Q, _V)
        for overload in (
            declare(f"<{type_}>.compareTo({type_}) int", _compare),
            declare(f"<{type_}>.isLessThan({type_}) bool", operator.lt),
            declare(f"<{type_}>.isGreaterThan({type_}) bool", operator.gt),
        )
    ),
    declare("isSemver(string) bool", succeeds(_semver), parsing),
    declare(
        "isSemver(string, bool) bool", lambda text, loose: succeeds(lambda each: _semver(each, loose))(text), parsing
    ),
    declare(f"semver(string) {_V}", _semver, parsing),
    declare(f"semver(string, bool) {_V}", _semver, parsing),
    declare(f"<{_V}>.major() int", lambda version: version.numbers[0]),
    declare(f"<{_V}>.minor() int", lambda version: version.numbers[1]),
    declare(f"<{_V}>.patch() int", lambda version: version.numbers[2]),
    *(declare(f"format.{name}() kubernetes.NamedFormat", lambda found=found: found) for name, found in _NAMED.items()),
    declare("format.named(string) optional_type(kubernetes.NamedFormat)", _named),
    declare(
        "<kubernetes.NamedFormat>.validate(string) optional_type(list(string))", _validate, lambda _, text: len(text)
    ),
)
