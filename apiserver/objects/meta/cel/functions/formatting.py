"""The CEL function `format`, with the clauses %s %d %f %e %x %X %b %o and %%.

Kubernetes uses version 2 of cel-go's string extension, which formats doubles for the locale en_US: 1234.5 is
"1,234.500000".

Upstream: cel-go's ext/formatting.go.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable
from typing import Any

from apiserver.objects.meta.cel.functions.operators import format_double
from apiserver.objects.meta.cel.functions.times import format_cel_duration, format_timestamp
from apiserver.objects.meta.cel.types import CelType
from apiserver.objects.meta.cel.values import CHARACTER, Duration, Evaluation, Timestamp, Uint, type_name
from apiserver.objects.meta.codec import go_quote

DEFAULT_PRECISION = 6
"""The digits of %f and %e without a precision, as in cel-go."""

_CLAUSE = re.compile(r"%(?:\.([0-9]*+))?(.?)", re.DOTALL)
_SUPERSCRIPTS = str.maketrans("-0123456789", "⁻⁰¹²³⁴⁵⁶⁷⁸⁹", "+")
_SPECIAL_DOUBLES = ("NaN", "Infinity", "-Infinity")
_SCALARS: dict[type, Callable[[Any], str]] = {
    str: str,
    bool: lambda value: "true" if value else "false",
    type(None): lambda value: "null",
    int: str,
    Uint: str,
    float: format_double,
    bytes: lambda value: value.decode(errors="replace"),
    Timestamp: format_timestamp,
    Duration: format_cel_duration,
    CelType: lambda value: "null_type" if value.name == "null" else value.name,
}


def show(value: Any) -> str:
    """Formats a value for an error message. For a non-scalar value, only the type is shown."""
    return _SCALARS.get(value.__class__, type_name)(value)


def format_string(run: Evaluation, text: str, values: list[Any]) -> str:
    """Replaces the clauses in `text` with the values. Unused values are ignored. Raises ValueError."""
    used = 0

    def replace(clause: re.Match[str]) -> str:
        nonlocal used
        if clause[0] == "%%":
            return "%"
        if used == len(values):
            raise ValueError(f"index {used} out of range")
        letter, precision = _parse_clause(clause)
        run.work(10 + precision)
        try:
            written = _CLAUSES[letter](run, values[used], precision)
        except ValueError as error:
            raise ValueError(f"error during formatting: {error}") from None
        used += 1
        run.work(len(written) * CHARACTER)
        return written

    return _CLAUSE.sub(replace, text)


def _parse_clause(clause: re.Match[str]) -> tuple[str, int]:
    """Returns the letter and the precision of a clause."""
    digits, letter = clause.groups()
    if clause[0] == "%":
        raise ValueError("unexpected end of string")
    if not letter:
        why = "error while parsing precision: could not find end of precision specifier"
    elif digits is not None and not 0 < len(digits) < 19:
        why = f'strconv.Atoi: parsing "{digits}": {"value out of range" if digits else "invalid syntax"}'
        why = f"error while parsing precision: error while converting precision to integer: {why}"
    elif letter not in _CLAUSES:
        why = f'unrecognized formatting clause "{chr(letter.encode()[0])}"'
    else:
        return letter, DEFAULT_PRECISION if digits is None else int(digits)
    raise ValueError(f"could not parse formatting clause: {why}")


def _wrong_type(rule: str, value: Any) -> ValueError:
    return ValueError(f"{rule}, was given {type_name(value)}")


def _as_string(run: Evaluation, value: Any, precision: int = 0) -> str:
    if isinstance(value, list):
        return f"[{', '.join(_as_literal(run, member) for member in value)}]"
    if isinstance(value, dict):
        shown = {_as_key(run, key): _as_literal(run, member) for key, member in value.items()}
        return f"{{{', '.join(f'{key}:{shown[key]}' for key in sorted(shown))}}}"
    if value.__class__ not in _SCALARS:
        allowed = "strings, bools, bytes, ints, doubles, maps, lists, types, durations, and timestamps"
        raise _wrong_type(f"string clause can only be used on {allowed}", value)
    written = _SCALARS[value.__class__](value)
    if value.__class__ is bytes and written.encode() != value:
        raise ValueError('could not convert argument "invalid UTF-8 in bytes, cannot convert to string" to string')
    return written


def _as_key(run: Evaluation, key: Any) -> str:
    if key.__class__ not in (str, bool, int, Uint):
        raise ValueError(f"no formatting function for map key of type {type_name(key)}")
    return _as_literal(run, key)


def _as_literal(run: Evaluation, value: Any) -> str:
    """Formats an item of a list or map as a CEL literal."""
    kind = value.__class__
    run.work(3 + (len(value) if kind is str or kind is bytes else 0))  # a list can contain one string many times
    if kind not in _SCALARS and not isinstance(value, list | dict):
        raise ValueError(f"no formatting function for {type_name(value)}")
    shown = _as_string(run, value)
    if kind is float and math.isfinite(value):
        return f"{value:.6f}"
    if kind in (str, float, bytes):
        return f"{'b' if kind is bytes else ''}{go_quote(shown)}"
    if kind in (Timestamp, Duration):
        return f'{kind.__name__.lower()}("{shown}")'
    return shown


def _in_base(letter: str, kinds: tuple[str, ...], rule: str) -> Callable[[Evaluation, Any, int], str]:
    def write(run: Evaluation, value: Any, precision: int) -> str:
        if type_name(value) not in kinds:
            raise _wrong_type(rule, value)
        if isinstance(value, int):
            return format(int(value), letter)
        digits: str = (value.encode() if isinstance(value, str) else value).hex()
        return digits if letter == "x" else digits.upper()

    return write


def _to_double(value: Any, clause: str) -> float:
    if value.__class__ is not float and not (value.__class__ is str and value in _SPECIAL_DOUBLES):
        raise _wrong_type(f"{clause} clause can only be used on doubles", value)
    return float(value)


def _not_finite(number: float) -> str:
    return "NaN" if number != number else "∞" if number > 0 else "-∞"


def _fixed(run: Evaluation, value: Any, precision: int) -> str:
    number = _to_double(value, "fixed-point")
    return f"{number + 0.0:,.{precision}f}" if math.isfinite(number) else _not_finite(number)


def _scientific(run: Evaluation, value: Any, width: int) -> str:
    """Formats a double as "1.500000×10⁰³". cel-go passes the precision as the width."""
    number = _to_double(value, "scientific")
    if not math.isfinite(number):
        return _not_finite(number).rjust(width)
    mantissa, _, exponent = f"{number + 0.0:.6e}".partition("e")
    return f"{mantissa}×10{exponent.translate(_SUPERSCRIPTS)}".rjust(width)


_HEX_RULE = "only integers, byte buffers, and strings can be formatted as hex"
_CLAUSES: dict[str, Callable[[Evaluation, Any, int], str]] = {
    "s": _as_string,
    "f": _fixed,
    "e": _scientific,
    "d": _in_base("d", ("int", "uint"), "decimal clause can only be used on integers"),
    "o": _in_base("o", ("int", "uint"), "octal clause can only be used on integers"),
    "b": _in_base("b", ("int", "uint", "bool"), "only integers and bools can be formatted as binary"),
    "x": _in_base("x", ("int", "uint", "string", "bytes"), _HEX_RULE),
    "X": _in_base("X", ("int", "uint", "string", "bytes"), _HEX_RULE),
}
