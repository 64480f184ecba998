"""Parses and formats resource quantities, such as "100m", "64Mi" and "1e3".

A quantity is a number with a suffix. There are three families of suffixes (upstream: formats): decimal (n u m k M G T P
E), binary (Ki Mi Gi Ti Pi Ei) and exponents (e3). Quantities are stored in canonical form ("1000m" becomes "1"), which
has the largest suffix of its family that leaves no fraction. Binary quantities below 1024 or with a fraction become
decimal. Strings that Kubernetes does not shorten are kept, such as "012", "+5" and "1e03".

Values are rounded away from zero to billionths. Binary quantities, and the numbers that `parse_quantity` returns, are at
most 2^63-1.

Upstream: apimachinery pkg/api/resource/quantity.go.
"""

from __future__ import annotations

import re
from decimal import ROUND_CEILING, ROUND_UP, Context, Decimal
from functools import lru_cache
from typing import NamedTuple

FORMAT_ERROR = "quantities must match the regular expression '^([+-]?[0-9.]+)([eEinumkKMGTP]*[-+]?[0-9]*)$'"
SUFFIX_ERROR = "unable to parse quantity's suffix"
NUMERIC_ERROR = "unable to parse numeric part of quantity"

DECIMAL_SI = "DecimalSI"
BINARY_SI = "BinarySI"
DECIMAL_EXPONENT = "DecimalExponent"

_SHAPE = re.compile(r"([+-]?+)([0-9]*+)(?>\.([0-9]*+))?+([eEinumkKMGTP]*+[-+]?+[0-9]*+)")
_COMPONENTS = re.compile(r"[+-]?0*([0-9]*)(?:\.([0-9]*))?(.*)")
_EXPONENT = re.compile(r"[eE]([-+]?[0-9]+)")
_DECIMAL_SUFFIXES = {"n": -9, "u": -6, "m": -3, "": 0, "k": 3, "M": 6, "G": 9, "T": 12, "P": 15, "E": 18}
_BINARY_SUFFIXES = {"Ki": 10, "Mi": 20, "Gi": 30, "Ti": 40, "Pi": 50, "Ei": 60}
_DECIMAL_BY_POWER = {power: suffix for suffix, power in _DECIMAL_SUFFIXES.items()}

_MAX = Decimal(2**63 - 1)
_NANO = Decimal("1e-9")
_EXACT = Context(prec=200)
_MAX_CHARS = 128  # limits the time for parsing
_MAX_EXPONENT = 400  # beyond the range of doubles

Quantity = str | int | float


class Amount(NamedTuple):
    """A quantity as Kubernetes represents it: `value` * 10 ** `scale`. `is_big` is true for an inf.Dec, not an int64."""

    value: int
    scale: int
    is_big: bool
    family: str


@lru_cache(maxsize=4096, typed=True)
def parse_quantity(text: Quantity) -> Decimal:
    """Returns the exact value of a quantity. Raises ValueError with Kubernetes' message."""
    return _parse(text if isinstance(text, str) else _format_number(text))[0]


# Cached, because most objects have the same few quantities, and Decimal is slow.
@lru_cache(maxsize=4096, typed=True)
def canonical_quantity(text: Quantity) -> str:
    """Returns the canonical form of a quantity. Raises ValueError with Kubernetes' message."""
    text = text if isinstance(text, str) else _format_number(text)
    value, family = _parse(text)
    if _is_kept_verbatim(text, family):
        return text
    return (
        _format_large(parse_amount(text))
        if family != BINARY_SI and abs(value) == _MAX
        else format_quantity(value, family)
    )


def _format_large(amount: Amount) -> str:
    """Formats a decimal quantity that may exceed 2^63-1."""
    mantissa, power = amount.value * 10 ** (amount.scale + 9), -9
    while mantissa % 1000 == 0 and (power < 18 or amount.family == DECIMAL_EXPONENT):
        mantissa, power = mantissa // 1000, power + 3
    if amount.family == DECIMAL_EXPONENT and power:
        return f"{mantissa}e{power}"
    return f"{mantissa}{_DECIMAL_BY_POWER[power]}"


def equal_quantities(left: str, right: str) -> bool:
    """Returns whether two valid quantities have the same value."""
    first, second = parse_amount(left), parse_amount(right)
    return Decimal(f"{first.value}e{first.scale}") == Decimal(f"{second.value}e{second.scale}")


def _is_kept_verbatim(text: str, family: str) -> bool:
    """Whether kube-apiserver keeps a valid quantity as it was written."""
    match = _COMPONENTS.fullmatch(text)
    assert match is not None
    digits = match[1] or "0"
    fraction = match[2] or ""
    suffix = match[3]
    if family == BINARY_SI:
        bits = _BINARY_SUFFIXES[suffix]
        return not fraction and len(digits) + bits * 3 // 10 <= 14 and int(digits) % 8 != 0
    power = (_DECIMAL_SUFFIXES[suffix] if family == DECIMAL_SI else int(suffix[1:])) - len(fraction)
    digits += fraction
    is_round = digits.startswith("0") or digits.endswith("000") or power % 3 != 0
    return not is_round and power >= -9 and len(digits) <= 18


@lru_cache(maxsize=4096, typed=True)
def milli_value(text: Quantity) -> int:
    """Returns the value in thousandths, rounded up: the scheduler's unit of CPU."""
    return int((parse_quantity(text) * 1000).to_integral_value(ROUND_CEILING, context=_EXACT))


@lru_cache(maxsize=4096, typed=True)
def int_value(text: Quantity) -> int:
    """Returns the value as an integer, rounded up, such as bytes of memory or a number of pods."""
    return int(parse_quantity(text).to_integral_value(ROUND_CEILING, context=_EXACT))


def format_quantity(value: Decimal | int, family: str = DECIMAL_SI) -> str:
    """Formats a value in canonical form, in a family of suffixes."""
    value = _bounded(Decimal(value))
    if not value:
        return "0"
    if family == BINARY_SI and abs(value) >= 1024 and value == value.to_integral_value(context=_EXACT):
        return _format_binary(int(value))
    power = _decimal_power(value)
    mantissa = int(value.scaleb(-power, context=_EXACT))
    if family == DECIMAL_EXPONENT:
        return f"{mantissa}e{power}" if power else str(mantissa)
    return f"{mantissa}{_DECIMAL_BY_POWER[power]}"


def quantity_format(text: Quantity) -> str:
    """Returns the family of suffixes that a quantity is written in. Raises ValueError with Kubernetes' message."""
    return _parse(text if isinstance(text, str) else _format_number(text))[1]


def sum_quantities(*quantities: Quantity) -> str:
    """Returns the canonical form of a sum, in the family of the first quantity that is not 0."""
    family = next((quantity_format(text) for text in quantities if parse_quantity(text)), DECIMAL_SI)
    return format_quantity(sum((parse_quantity(text) for text in quantities), Decimal(0)), family)


def _format_number(number: int | float) -> str:
    return str(number) if isinstance(number, int) else format(Decimal(repr(number)), "f")


@lru_cache(maxsize=4096)
def _parse(text: str) -> tuple[Decimal, str]:
    amount = parse_amount(text)
    return _bounded(Decimal(amount.value).scaleb(amount.scale, context=_EXACT)), amount.family


def parse_amount(text: str) -> Amount:
    """Parses a quantity, like upstream's ParseQuantity. Raises ValueError with Kubernetes' message.

    Only quantities with a binary suffix are capped at 2^63-1.
    """
    match = _SHAPE.fullmatch(text) if 0 < len(text) <= _MAX_CHARS else None
    if match is None:
        raise ValueError(FORMAT_ERROR)
    sign, whole, fraction, suffix = match.groups("")
    family, power, bits = _parse_suffix(suffix)
    digits = whole.lstrip("0") or "0"
    value, scale = int(digits + fraction) << bits, power - len(fraction)
    fits = not fraction and len(digits) + bits * 3 // 10 <= 14 if bits else len(digits + fraction) <= 18
    is_big = not fits or scale < -9
    if is_big and not whole and not fraction:
        raise ValueError(NUMERIC_ERROR)
    if is_big and value:
        value, scale = -(-value * 10 ** max(scale + 9, 0) // 10 ** max(-scale - 9, 0)), -9
        if bits and value > _MAX * 10**9:
            value, scale = int(_MAX), 0
    return Amount(-value if sign == "-" else value, scale, is_big, family)


def _parse_suffix(suffix: str) -> tuple[str, int, int]:
    """Returns the family of a suffix, its power of 10 and its power of 2."""
    if suffix in _DECIMAL_SUFFIXES:
        return DECIMAL_SI, _DECIMAL_SUFFIXES[suffix], 0
    if suffix in _BINARY_SUFFIXES:
        return BINARY_SI, 0, _BINARY_SUFFIXES[suffix]
    exponent = _EXPONENT.fullmatch(suffix)
    if exponent is None or abs(int(exponent[1])) >= 2**63:
        raise ValueError(SUFFIX_ERROR)
    return DECIMAL_EXPONENT, max(-_MAX_EXPONENT, min(_MAX_EXPONENT, int(exponent[1]))), 0


def _bounded(value: Decimal) -> Decimal:
    """Caps a value at 2^63-1, and rounds it away from zero to billionths."""
    value = max(-_MAX, min(_MAX, value))
    return value if value.as_tuple().exponent >= -9 else value.quantize(_NANO, ROUND_UP, context=_EXACT)  # type: ignore[operator]


def _decimal_power(value: Decimal) -> int:
    """Returns the largest power in -9, -6 … 18 that leaves no fraction."""
    power = 18
    while power > -9 and value.scaleb(-power, context=_EXACT) % 1:
        power -= 3
    return power


def _format_binary(value: int) -> str:
    suffix = ""
    for name, bits in _BINARY_SUFFIXES.items():
        if value % (1 << bits):
            break
        suffix = name
    return f"{value >> _BINARY_SUFFIXES[suffix] if suffix else value}{suffix}"
