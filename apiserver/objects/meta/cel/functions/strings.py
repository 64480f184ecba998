"""CEL string functions: searching, splitting, replacing, formatting, regular expressions.

Upstream: cel-go's extension `strings` (version 2) and Kubernetes' library of regular expressions.
"""

from __future__ import annotations

import math
import re
from collections.abc import Iterator
from typing import Any

from apiserver.objects.meta.cel.functions.declaring import CHARACTER, declare, search, traversal
from apiserver.objects.meta.cel.functions.operators import format_double
from apiserver.objects.meta.cel.functions.times import format_cel_duration, format_timestamp
from apiserver.objects.meta.cel.types import CelType
from apiserver.objects.meta.cel.values import Duration, Evaluation, Timestamp, Uint
from apiserver.objects.meta.structural.patterns import compile_pattern

REMAINDER_COST = CHARACTER / 30
"""The cost of each character after a match of `findAll`, because the search for the next match may read the remaining input."""

CACHED_PATTERNS = 32
"""The number of different patterns that one evaluation can use without a cost for compiling them."""

_DIRECTIVE = re.compile(r"%(?:\.(\d+))?(.?)", re.DOTALL)
_LOWER = {code: code + 32 for code in range(ord("A"), ord("Z") + 1)}
_UPPER = {code: code - 32 for code in range(ord("a"), ord("z") + 1)}
_SPACE = "".join(
    map(chr, (*range(9, 14), 32, 0x85, 0xA0, 0x1680, *range(0x2000, 0x200B), 0x2028, 0x2029, 0x202F, 0x205F, 0x3000))
)
_QUOTED = str.maketrans({
    "\a": "\\a", "\b": "\\b", "\f": "\\f", "\n": "\\n", "\r": "\\r", "\t": "\\t", "\v": "\\v", "\\": "\\\\", '"': '\\"',
})  # fmt: skip


def _char_at(text: str, at: int) -> str:
    if not 0 <= at <= len(text):
        raise ValueError(f"index out of range: {at}")
    return text[at : at + 1]


def _index_of(text: str, wanted: str, start: int = 0) -> int:
    if not 0 <= start <= len(text):
        raise ValueError(f"index out of range: {start}")
    return text.find(wanted, start)


def _last_index_of(text: str, wanted: str, start: int | None = None) -> int:
    if start is None:
        return text.rfind(wanted)
    if not 0 <= start <= len(text):
        raise ValueError(f"index out of range: {start}")
    return text.rfind(wanted, 0, start + len(wanted))


def _substring(text: str, start: int, end: int | None = None) -> str:
    end = len(text) if end is None else end
    for at in (start, end):
        if not 0 <= at <= len(text):
            raise ValueError(f"index out of range: {at}")
    if start > end:
        raise ValueError(f"invalid substring range. start: {start}, end: {end}")
    return text[start:end]


def _split(text: str, separator: str, limit: int = -1) -> list[str]:
    if limit in (0, 1):
        return [text] if limit else []
    if separator:
        return text.split(separator, limit - 1 if limit > 0 else -1)
    return list(text) if limit < 0 or limit >= len(text) else [*text[: limit - 1], text[limit - 1 :]]


def _replaced_cost(text: str, old: str, new: str, *limit: int) -> float:
    """Returns the cost of `replace`. It includes the result, which may be much longer than the input."""
    return (2 * len(text) + (text.count(old) if old else len(text) + 1) * len(new)) * CHARACTER


def _joined_cost(strings: list[str], separator: str = "") -> float:
    return sum(len(text) + len(separator) for text in strings) * 2 * CHARACTER


def _compile(run: Evaluation, pattern: str) -> Any:
    """Compiles a pattern. Beyond CACHED_PATTERNS patterns in one evaluation, each call costs the compiled size."""
    compiled = compile_pattern(pattern)
    if len(run.patterns) <= CACHED_PATTERNS:
        run.patterns.add(pattern)
    if len(run.patterns) > CACHED_PATTERNS:
        run.spend(compiled.programsize)
    return compiled


def _matches(run: Evaluation, text: str, pattern: str) -> bool:
    return bool(_compile(run, pattern).search(text))


def _find(run: Evaluation, text: str, pattern: str) -> str:
    found = _compile(run, pattern).search(text)
    return found.group(0) if found else ""


def _find_all(run: Evaluation, text: str, pattern: str, limit: int = -1) -> list[str]:
    matches: Iterator[Any] = _compile(run, pattern).finditer(text)
    found: list[str] = []
    while len(found) != limit and (match := next(matches, None)) is not None:
        run.spend((len(text) - match.start()) * REMAINDER_COST)
        found.append(match.group(0))
    return found


# Formatting -----------------------------------------------------------------------------------------------------------


def _format(run: Evaluation, text: str, values: list[Any]) -> str:
    """Implements `format`, with the directives %s %d %f %e %x %X %b %o %%."""
    given, used = iter(values), 0

    def write(found: re.Match[str]) -> str:
        nonlocal used
        precision, letter = found.groups()
        if letter == "%":
            return "%"
        try:
            value = next(given)
        except StopIteration:
            raise ValueError(f"index {used} out of range") from None
        used += 1
        written = _FORMATS[letter](run, value, int(precision or 6)) if letter in _FORMATS else None
        if written is None:
            raise ValueError(f'could not parse formatting clause: unrecognized formatting clause "{letter}"')
        run.spend(len(written) * CHARACTER)
        return written

    return _DIRECTIVE.sub(write, text)


def _format_value(run: Evaluation, value: Any, precision: int = 0) -> str:
    """Formats a value for %s."""
    run.spend(3)
    if isinstance(value, str):
        run.spend(len(value) * CHARACTER)  # a list can contain the same long string many times
        return value
    if isinstance(value, bool):
        return "true" if value else "false"
    if value is None:
        return "null"
    if isinstance(value, Timestamp):
        return format_timestamp(value)
    if isinstance(value, Duration):
        return format_cel_duration(value)
    if isinstance(value, int):
        return str(int(value))
    if isinstance(value, float):
        return format_double(value)
    if isinstance(value, bytes):
        return value.decode(errors="replace")
    if isinstance(value, list):
        return f"[{', '.join(_format_item(run, each) for each in value)}]"
    if isinstance(value, dict):
        shown = {_format_item(run, key): _format_item(run, each) for key, each in value.items()}
        return f"{{{', '.join(f'{key}:{shown[key]}' for key in sorted(shown))}}}"
    if isinstance(value, CelType):
        return str(value)
    type_name = type(value).__name__.removeprefix("Cel").lower()
    raise ValueError(f"could not convert argument of type {type_name} to string")


def _format_item(run: Evaluation, value: Any) -> str:
    """Formats an item of a list or map as a CEL literal."""
    shown = _format_value(run, value)
    if isinstance(value, float) and math.isfinite(value):
        return f"{value:.6f}"
    if isinstance(value, str | bytes | float):
        return f'{"b" if isinstance(value, bytes) else ""}"{shown.translate(_QUOTED)}"'
    if isinstance(value, Timestamp | Duration):
        return f'{"timestamp" if isinstance(value, Timestamp) else "duration"}("{shown}")'
    return shown


def _decimal(run: Evaluation, value: Any, precision: int) -> str:
    if value.__class__ not in (int, Uint):
        raise ValueError("error during formatting: decimal clause can only be used on integers")
    return str(int(value))


def _in_base(letter: str) -> Any:
    def write(run: Evaluation, value: Any, precision: int) -> str:
        if letter in "xX" and isinstance(value, str | bytes):
            data = value.encode() if isinstance(value, str) else value
            return data.hex() if letter == "x" else data.hex().upper()
        if not isinstance(value, int):
            raise ValueError(f"error during formatting: %{letter} can only be used on integers")
        return format(int(value), letter)

    return write


def _fraction(letter: str) -> Any:
    def write(run: Evaluation, value: Any, precision: int) -> str:
        if isinstance(value, bool) or not isinstance(value, int | float):
            raise ValueError("error during formatting: fixed-point clause can only be used on doubles")
        return format(float(value), f".{min(precision, 100)}{letter}")

    return write


_FORMATS = {"s": _format_value, "d": _decimal} | {letter: _in_base(letter) for letter in "xXbo"} | {
    letter: _fraction(letter) for letter in "fe"
}  # fmt: skip


def _search_cost(text: str, wanted: str, *_: int) -> float:
    return len(text) * CHARACTER * (1 + len(wanted) * CHARACTER)


FUNCTIONS = (
    declare("<string>.contains(string) bool", lambda text, substring: substring in text, _search_cost),
    declare("<string>.startsWith(string) bool", str.startswith, lambda text, substring: len(substring) * CHARACTER),
    declare("<string>.endsWith(string) bool", str.endswith, lambda text, substring: len(substring) * CHARACTER),
    declare("<string>.matches(string) bool", _matches, search, needs_evaluation=True),
    declare("matches(string, string) bool", _matches, search, needs_evaluation=True),
    declare("<string>.find(string) string", _find, search, needs_evaluation=True),
    declare("<string>.findAll(string) list(string)", _find_all, search, needs_evaluation=True),
    declare("<string>.findAll(string, int) list(string)", _find_all, search, needs_evaluation=True),
    declare("<string>.charAt(int) string", _char_at),
    declare("<string>.indexOf(string) int", _index_of, _search_cost),
    declare("<string>.indexOf(string, int) int", _index_of, traversal),
    declare("<string>.lastIndexOf(string) int", _last_index_of, _search_cost),
    declare("<string>.lastIndexOf(string, int) int", _last_index_of, _search_cost),
    declare("<string>.lowerAscii() string", lambda text: text.translate(_LOWER), traversal),
    declare("<string>.upperAscii() string", lambda text: text.translate(_UPPER), traversal),
    declare("<string>.trim() string", lambda text: text.strip(_SPACE), traversal),
    declare("<string>.substring(int) string", _substring, traversal),
    declare("<string>.substring(int, int) string", _substring, traversal),
    declare("<string>.replace(string, string) string", str.replace, _replaced_cost),
    declare("<string>.replace(string, string, int) string", str.replace, _replaced_cost),
    declare("<string>.split(string) list(string)", _split, traversal),
    declare("<string>.split(string, int) list(string)", _split, traversal),
    declare("<list(string)>.join() string", "".join, _joined_cost),
    declare("<list(string)>.join(string) string", lambda strings, by: by.join(strings), _joined_cost),
    declare("<string>.format(list(dyn)) string", _format, traversal, needs_evaluation=True),
    declare("jsonpatch.escapeKey(string) string", lambda key: key.replace("~", "~0").replace("/", "~1"), traversal),
    declare("strings.quote(string) string", lambda text: f'"{text.translate(_QUOTED)}"', traversal),
)
