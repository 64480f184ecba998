"""Kubernetes' JSONPath dialect, for printer columns, and simple field paths.

Python's JSONPath libraries (python-jsonpath, jsonpath-ng) follow the standard, which rejects syntax found in published
CRDs, such as escaped dots (.metadata.labels.app\\.kubernetes\\.io/name) and `[]`, the first item.

.spec.replicas   .spec.*   .status.conditions[?(@.type=="Ready")].status
.items[0]   .items[]   .items[-1]   .items[0:2]   .items[0,2]   .items[*].name   ..name

find = compile_path('.status.conditions[?(@.type=="Ready")].status')
find(obj)  # ["True"]: all values that were found

As upstream, a dot in ['a.b'] separates fields, too, and everything after a } is ignored.

Upstream: client-go/util/jsonpath.
"""

from __future__ import annotations

import operator
import re
from collections.abc import Callable, Iterator
from itertools import islice
from typing import Any

MAX_PATH = 2_000
"""A longer path is invalid. Kubernetes has no such limit; the paths of real printer columns fit on one line."""
MAX_FOUND = 10_000
"""Further matches of a step are dropped, because each wildcard multiplies them. A cell shows only the first."""

Step = Callable[[Any], Iterator[Any]]
_FIELD = re.compile(r"(?>[^\s.,\[\]$@{}\\]|\\.?)*+")
_WORD = re.compile(r"[^\s.,\[\]$@{}]++")
_NUMBER = re.compile(r"[+-]?[\d.]*+")
_STRING = re.compile(r"'((?>[^'\\]|\\.)*+)'|\"((?>[^\"\\]|\\.)*+)\"")
_FILTER = re.compile(r"\[\?\(((?>[^'\")]|'(?>[^'\\]|\\.)*+'|\"(?>[^\"\\]|\\.)*+\")*+)\)\]")
_COMPARISON = re.compile(r"([^!<>=]+)([!<>=]+)(.+)")
_SLICE = re.compile(r"(-?\d*)(:-?\d*)?(:-?\d*)?")


class PathError(ValueError):
    """An invalid path."""


class _NoValueError(Exception):
    """The path does not match the value's structure, such as an index into a non-list. The path then has no results."""


def compile_path(text: str) -> Callable[[Any], list[Any]]:
    """Returns a function that finds all values of a path in an object. Raises PathError."""
    if len(text) > MAX_PATH:
        raise PathError("the path is too long")
    steps = _parse(text)

    def find(value: Any) -> list[Any]:
        try:
            return _walk(steps, value)
        except _NoValueError:
            return []

    return find


def _unescape(name: str) -> str:
    return re.sub(r"\\(.)", r"\1", name)


def _walk(steps: list[Step], value: Any) -> list[Any]:
    matches = [value]
    for step in steps:
        matches = list(islice((inner for parent in matches for inner in step(parent)), MAX_FOUND))
    return matches


def _parse(text: str) -> list[Step]:
    steps: list[Step] = []
    at = 0
    while at < len(text) and text[at] != "}":
        if text.startswith("..", at):
            if steps and steps[-1] is _descend:
                raise PathError("invalid multiple recursive descent")
            steps.append(_descend)
            at += 2
            if text[at : at + 1].isalnum() or text[at : at + 1] == "_":
                field = _match(_FIELD, text, at)
                steps.append(_field(field.group()))
                at = field.end()
        elif text.startswith("[?(", at):
            match = _FILTER.match(text, at)
            if match is None:
                raise PathError("unterminated filter")
            steps.append(_filter(match.group(1)))
            at = match.end()
        elif text[at] == "[":
            end = text.find("]", at)
            if end < 0:
                raise PathError("unterminated array")
            steps += _bracket(text[at + 1 : end])
            at = end + 1
        elif text[at] == ".":
            field = _match(_FIELD, text, at + 1)
            steps.append(_all if field.group() == "*" else _field(field.group()))
            at = field.end()
        elif text[at] in " @$":  # the value itself
            at += 1
        else:
            step, at = _constant(text, at)
            steps.append(step)
    return steps


def _match(pattern: re.Pattern[str], text: str, at: int) -> re.Match[str]:
    match = pattern.match(text, at)
    if match is None:
        raise PathError(f"unrecognized character in action: {text[at]!r}")
    return match


def _constant(text: str, at: int) -> tuple[Step, int]:
    """Parses a string, number or boolean, as in filters. Other words cannot be evaluated."""
    if text[at] in "'\"":
        quoted = _STRING.match(text, at)
        if quoted is None:
            raise PathError("unterminated quoted string")
        return _always(_unescape(quoted.group(1) or quoted.group(2) or "")), quoted.end()
    if text[at] in "+-" or text[at].isdigit():
        number = _match(_NUMBER, text, at)
        try:
            return _always(float(number.group()) if "." in number.group() else int(number.group())), number.end()
        except ValueError:
            raise PathError(f"cannot parse number {number.group()}") from None
    if not text[at].isalnum() and text[at] != "_":
        raise PathError(f"unrecognized character in action: {text[at]!r}")
    word = _match(_WORD, text, at)
    return (_always(word.group() == "true") if word.group() in ("true", "false") else _fail), word.end()


def _bracket(inside: str) -> list[Step]:
    """Parses the content between [ and ]."""
    if "," in inside:
        return [_union([_bracket(term.strip(" ")) for term in inside.split(",")])]
    if len(inside) > 1 and inside[0] == inside[-1] == "'" and "'" not in inside[1:-1]:
        return _parse(f".{inside[1:-1]}")
    sliced = _SLICE.fullmatch(":" if inside == "*" else inside)
    try:
        if sliced is not None:
            first, last, step = (int(term.removeprefix(":") or "0") if term else None for term in sliced.groups())
            if last is None:
                return [_slice(first or 0, (first or 0) + 1 or None, None)]
            return [
                _slice(first or 0, None if sliced.group(2) == ":" else last, step if sliced.group(3) != ":" else None)
            ]
    except ValueError:
        pass
    raise PathError(f"invalid array index {inside}")


# Steps: each maps one input value to its result values ----------------------------------------------------------------


def _field(escaped: str) -> Step:
    name = escaped.replace("\\", "")

    def step(value: Any) -> Iterator[Any]:
        if isinstance(value, dict) and name in value:
            yield value[name]

    return step


def _all(value: Any) -> Iterator[Any]:
    if isinstance(value, dict):
        yield from value.values()
    elif isinstance(value, list):
        yield from value


def _descend(value: Any) -> Iterator[Any]:
    yield value
    for inner in _all(value):
        if isinstance(inner, dict | list):
            yield from _descend(inner)


def _always(constant: Any) -> Step:
    return lambda value: iter([constant])


def _fail(value: Any) -> Iterator[Any]:
    raise _NoValueError


def _union(terms: list[list[Step]]) -> Step:
    return lambda value: (inner for term in terms for inner in _walk(term, value))


def _slice(first: int, last: int | None, step: int | None) -> Step:
    """Returns the step for an array slice. `last` is exclusive; None means up to the end."""

    def items(value: Any) -> Iterator[Any]:
        if value is None:
            return iter(())
        if not isinstance(value, list):
            raise _NoValueError
        size = len(value)
        start = first + size if first < 0 else first
        end = size if last is None else last + size if last < 0 else last
        if start == end:
            return iter(())
        if not 0 <= start < end <= size or (step is not None and step <= 0):
            raise _NoValueError
        return islice(value, start, end, step)

    return items


_COMPARE: dict[str, Callable[[Any, Any], bool]] = {
    "==": operator.eq,
    "!=": operator.ne,
    "<": operator.lt,
    "<=": operator.le,
    ">": operator.gt,
    ">=": operator.ge,
}


def _filter(text: str) -> Step:
    compared = _COMPARISON.fullmatch(text)
    left = _parse(text if compared is None else compared.group(1))
    right = [] if compared is None else _parse(compared.group(3))

    def exists(value: Any) -> bool:
        try:
            return bool(_walk(left, value))
        except _NoValueError:
            return True  # surprising, but Kubernetes does the same

    def accepts(value: Any) -> bool:
        if compared is None:
            return exists(value)
        lefts = _walk(left, value)
        if not lefts:
            return False
        rights = _walk(right, value)
        compare = _COMPARE.get(compared.group(2))
        if compare is None or len(lefts) > 1 or len(rights) > 1 or (rights and type(lefts[0]) is not type(rights[0])):
            raise _NoValueError
        comparable = (str, int, float, bool) if compare in (operator.eq, operator.ne) else (str, int, float)
        if rights and type(lefts[0]) not in comparable:
            raise _NoValueError
        return bool(rights) and compare(lefts[0], rights[0])

    def step(value: Any) -> Iterator[Any]:
        if not isinstance(value, list):
            raise _NoValueError
        return (member for member in value if accepts(member))

    return step
