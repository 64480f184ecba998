"""CEL string functions: searching, splitting, replacing, regular expressions.

Upstream: cel-go's extension `strings` (version 2) and Kubernetes' library of regular expressions.
"""

from __future__ import annotations

from collections.abc import Iterator
from math import ceil
from typing import Any

from apiserver.features import is_enabled
from apiserver.objects.meta.cel.functions.declaring import (
    charged_by_call,
    declare,
    double_traversal,
    scalar_traversal,
    search,
    traversal,
)
from apiserver.objects.meta.cel.functions.formatting import format_string, show
from apiserver.objects.meta.cel.values import CHARACTER, Evaluation
from apiserver.objects.meta.structural.patterns import PatternError, compile_pattern

REMAINDER_WORK = CHARACTER / 30
"""The work (see `Evaluation.work`) per character after a match of `findAll`, which the next search may read."""

CACHED_PATTERNS = 32
"""The number of different patterns that one evaluation can use without being charged for compiling them.

It is a quarter of MAX_CACHED_PATTERNS, so they stay compiled; more could evict each other in a loop.
"""

_LOWER = {code: code + 32 for code in range(ord("A"), ord("Z") + 1)}
_UPPER = {code: code - 32 for code in range(ord("a"), ord("z") + 1)}
_SPACE = "".join(
    map(chr, (*range(9, 14), 32, 0x85, 0xA0, 0x1680, *range(0x2000, 0x200B), 0x2028, 0x2029, 0x202F, 0x205F, 0x3000))
)
_QUOTED = str.maketrans({
    "\a": "\\a", "\b": "\\b", "\f": "\\f", "\n": "\\n", "\r": "\\r", "\t": "\\t", "\v": "\\v", "\\": "\\\\", '"': '\\"',
})  # fmt: skip


def trim_space(text: str) -> str:
    """Strips whitespace like Go's strings.TrimSpace."""
    return text.strip(_SPACE)


def _char_at(text: str, at: int) -> str:
    if not 0 <= at <= len(text):
        raise ValueError(f"index out of range: {at}")
    return text[at : at + 1]


def _index_of(text: str, wanted: str, start: int = 0) -> int:
    if not wanted and not is_enabled("CelEmptySearchChecksOffset"):
        return start
    if start < 0:
        raise ValueError(f"index out of range: {start}")
    return text.find(wanted, start) if wanted else min(start, len(text))


def _last_index_of(text: str, wanted: str, start: int | None = None) -> int:
    if start is None:
        return text.rfind(wanted)
    if not wanted or start < 0:  # the direction makes no difference
        return _index_of(text, wanted, start)
    return text.rfind(wanted, 0, start + len(wanted)) if start < len(text) else -1


def _substring(text: str, start: int, end: int | None = None) -> str:
    if end is not None and start > end:
        raise ValueError(f"invalid substring range. start: {start}, end: {end}")
    for at in (start, end or 0):
        if not 0 <= at <= len(text):
            raise ValueError(f"index out of range: {at}")
    return text[start:end]


def _split(text: str, separator: str, limit: int = -1) -> list[str]:
    if limit == 0:
        return []
    if separator:
        return text.split(separator, limit - 1 if limit > 0 else -1)
    return list(text) if limit < 0 or limit >= len(text) else [*text[: limit - 1], text[limit - 1 :]]


def _replaced_work(text: str, old: str, new: str, limit: int = -1) -> float:
    """Returns the work of writing the result of `replace`, which may be much longer than the input."""
    count = text.count(old)
    return (count if limit < 0 else min(count, limit)) * len(new)


def _join(run: Evaluation, strings: list[Any], separator: str = "") -> str:
    """Joins strings, and charges the cost, which depends on the length of the result."""
    run.work(len(strings))
    for at, string in enumerate(strings):
        if string.__class__ is not str:
            raise ValueError(f"join: invalid input: {show(string)}") if at else TypeError
    run.spend(ceil((sum(map(len, strings)) + len(separator) * max(len(strings) - 1, 0)) * 2 * CHARACTER))
    return separator.join(strings)


def _compile(run: Evaluation, pattern: str, text: str, prefix: str = "") -> Any:
    """Compiles a pattern to search `text`.

    Beyond CACHED_PATTERNS patterns in one evaluation, each call is charged for compiling it.
    """
    try:
        compiled = compile_pattern(pattern)
    except PatternError as error:
        raise ValueError(f"{prefix}{error}") from None
    if len(run.patterns) <= CACHED_PATTERNS:
        run.patterns.add(pattern)
    if len(run.patterns) > CACHED_PATTERNS:
        run.work(compiled.programsize * 10)
    run.check_search(compiled, text)
    return compiled


def _contains_cost(text: str, wanted: str) -> int:
    return ceil(len(text) * CHARACTER) * ceil(len(wanted) * CHARACTER)


def _matches(run: Evaluation, text: str, pattern: str) -> bool:
    return bool(_compile(run, pattern, text).search(text))


def _find(run: Evaluation, text: str, pattern: str) -> str:
    match = _compile(run, pattern, text, "Illegal regex: ").search(text)
    return match.group(0) if match else ""


def _find_all(run: Evaluation, text: str, pattern: str, limit: int = -1) -> list[str]:
    """Finds matches like Go's FindAllString, which skips an empty match directly after another match."""
    matches: Iterator[Any] = _compile(run, pattern, text, "Illegal regex: ").finditer(text)
    matched: list[str] = []
    previous_end = -1
    while len(matched) != limit and (match := next(matches, None)) is not None:
        start, end = match.span()
        run.work(10 + (len(text) - start) * REMAINDER_WORK)
        if end > previous_end:
            matched.append(text[start:end])
        previous_end = end
    return matched


def _pattern_cost(text: str, pattern: str, *_: int) -> int:
    return search(text, len(pattern))


def _backward_work(text: str, wanted: str, *_: int) -> float:
    """Returns the work of searching backwards, which can take quadratic time."""
    return len(text) * len(wanted) / 1000


FUNCTIONS = (
    declare("<string>.contains(string) bool", str.__contains__, _contains_cost),
    declare("<string>.startsWith(string) bool", str.startswith, traversal),
    declare("<string>.endsWith(string) bool", str.endswith, traversal),
    declare("<string>.matches(string) bool", _matches, _pattern_cost, needs_evaluation=True),
    declare("matches(string, string) bool", _matches, work=_pattern_cost, needs_evaluation=True),
    declare("<string>.find(string) string", _find, _pattern_cost, needs_evaluation=True),
    declare("<string>.findAll(string) list(string)", _find_all, _pattern_cost, needs_evaluation=True),
    declare("<string>.findAll(string, int) list(string)", _find_all, _pattern_cost, needs_evaluation=True),
    declare("<string>.charAt(int) string", _char_at),
    declare("<string>.indexOf(string) int", _index_of, scalar_traversal),
    declare("<string>.indexOf(string, int) int", _index_of, scalar_traversal),
    declare("<string>.lastIndexOf(string) int", _last_index_of, scalar_traversal, work=_backward_work),
    declare("<string>.lastIndexOf(string, int) int", _last_index_of, scalar_traversal, work=_backward_work),
    declare("<string>.lowerAscii() string", lambda text: text.translate(_LOWER), traversal),
    declare("<string>.upperAscii() string", lambda text: text.translate(_UPPER), traversal),
    declare("<string>.trim() string", trim_space, traversal),
    declare("<string>.substring(int) string", _substring, traversal),
    declare("<string>.substring(int, int) string", _substring, traversal),
    declare("<string>.replace(string, string) string", str.replace, double_traversal, work=_replaced_work),
    declare("<string>.replace(string, string, int) string", str.replace, double_traversal, work=_replaced_work),
    declare("<string>.split(string) list(string)", _split, double_traversal),
    declare("<string>.split(string, int) list(string)", _split, double_traversal),
    declare("<list(string)>.join() string", _join, charged_by_call, needs_evaluation=True),
    declare("<list(string)>.join(string) string", _join, charged_by_call, needs_evaluation=True),
    declare("<string>.format(list(dyn)) string", format_string, traversal, needs_evaluation=True),
    declare("jsonpatch.escapeKey(string) string", lambda key: key.replace("~", "~0").replace("/", "~1"), traversal),
    declare("strings.quote(string) string", lambda text: f'"{text.translate(_QUOTED)}"', traversal),
)
