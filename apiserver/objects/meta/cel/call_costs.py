"""The estimated cost of each CEL function, and the size of its result.

A function without a rule here costs 1, and the size of its result is unknown unless it is a number, a time or a boolean.

Upstream: cel-go's checker/cost.go and package ext, and apiserver/pkg/cel/library/cost.go (EstimateCallCost).
"""

from __future__ import annotations

from collections.abc import Callable
from math import ceil
from typing import NamedTuple

from apiserver.objects.meta.cel import nodes
from apiserver.objects.meta.cel.evaluator import LIST_COST, STRUCT_COST
from apiserver.objects.meta.cel.functions.authorization import CHECK_COST
from apiserver.objects.meta.cel.functions.declaring import PATTERN, Overload
from apiserver.objects.meta.cel.types import ANY, BYTES, DYN, LIST, STRING, CelType
from apiserver.objects.meta.cel.values import CHARACTER

UNBOUNDED = 2**64 - 1
"""The largest cost and size. Upstream's arithmetic saturates at this value."""

MAX_FORMAT_PATTERN = 128
"""The length of the longest regular expression of a named format: upstream's MaxNameFormatRegexSize."""
MAX_FORMAT_NAME = 64
"""Upstream's MaxFormatSize."""


class Size(NamedTuple):
    """The minimum and maximum number of characters, bytes or items of a value."""

    min: int
    max: int

    def union(self, other: Size) -> Size:
        return Size(min(self.min, other.min), max(self.max, other.max))


ONE = Size(1, 1)
UNKNOWN = Size(0, UNBOUNDED)


class Operand(NamedTuple):
    """The target or an argument of a call. `item_size` is the size that the schema gives the items of a list."""

    node: nodes.Expr
    size: Size
    item_size: Size = UNKNOWN

    def literal(self, default: int) -> int:
        """Returns the value of an integer literal, or else the default."""
        value = self.node.value if isinstance(self.node, nodes.Literal) else None
        return int(value) if value.__class__ is int else default


class CallCost(NamedTuple):
    """The cost of a call, excluding its operands, and the size of its result if the function determines that size."""

    cost: int
    size: Size | None = None


_UNIT = CallCost(1)


def estimate_call(overload: Overload, operands: list[Operand]) -> CallCost:
    rule = _RULES.get(overload.name)
    return _UNIT if rule is None else rule(overload, *operands)


def _scale(size: int, factor: float = CHARACTER) -> int:
    return min(ceil(min(size, UNBOUNDED) * factor), UNBOUNDED)


def _is_text(overload: Overload) -> bool:
    return overload.parameters[0] in (STRING, BYTES)


# Operators and conversions --------------------------------------------------------------------------------------------


def _not_equal(overload: Overload, left: Operand, right: Operand) -> CallCost:
    return CallCost(_scale(min(left.size.max, right.size.max)))


def _equal(overload: Overload, left: Operand, right: Operand) -> CallCost:
    """Estimates `==`. Unlike `!=`, it has special costs for the types of Kubernetes' libraries."""
    name = left.node.type.name
    if name != right.node.type.name or not name.startswith(("net.", "kubernetes.")):
        return _not_equal(overload, left, right)
    if name == "kubernetes.URL" and right.size is not UNKNOWN:
        return CallCost(_scale(right.size.max))
    return CallCost(_scale(MAX_FORMAT_NAME)) if name == "kubernetes.NamedFormat" else _UNIT


def _order(overload: Overload, left: Operand, right: Operand) -> CallCost:
    return _not_equal(overload, left, right) if _is_text(overload) else _UNIT


def _add(overload: Overload, left: Operand, right: Operand) -> CallCost:
    size = Size(left.size.min + right.size.min, left.size.max + right.size.max)
    if _is_text(overload):
        return CallCost(_scale(size.max), size)
    return CallCost(1, size) if overload.result.name == LIST else _UNIT


def _in(overload: Overload, value: Operand, values: Operand) -> CallCost:
    return CallCost(values.size.max) if overload.parameters[1].name == LIST else _UNIT


def _to_bytes(overload: Overload, value: Operand) -> CallCost:
    low, high = value.size
    return CallCost(_scale(high), Size(low, high * 4)) if overload.parameters[0] == STRING else _UNIT


def _to_string(overload: Overload, value: Operand) -> CallCost:
    low, high = value.size
    return CallCost(_scale(high), Size(low // 4, high)) if overload.parameters[0] == BYTES else _UNIT


# Strings --------------------------------------------------------------------------------------------------------------


def _read(overload: Overload, text: Operand, *others: Operand) -> CallCost:
    return CallCost(_scale(text.size.max)) if _is_text(overload) else _UNIT


def _transform(overload: Overload, text: Operand, *others: Operand) -> CallCost:
    return CallCost(_scale(text.size.max), text.size)


def _quote(overload: Overload, text: Operand) -> CallCost:
    return CallCost(_scale(text.size.max), Size(text.size.min + 2, text.size.max * 2 + 2))


def _search(overload: Overload, text: Operand, pattern: Operand, *limit: Operand) -> CallCost:
    if not overload.is_method:  # cel-go has no rule for `matches(text, pattern)`
        return _UNIT
    cost = _scale(text.size.max + 1) * _scale(pattern.size.max, PATTERN)
    return CallCost(cost, None if overload.name == "matches" else Size(0, text.size.max))


def _replace(overload: Overload, text: Operand, old: Operand, new: Operand, *limit: Operand) -> CallCost:
    def replaced(length: int, old_length: int, new_length: int, *, is_unchanged: bool) -> int:
        if not old_length:
            return length + (length + 1) * new_length
        return length if is_unchanged else -(-length // old_length) * new_length

    low = replaced(text.size.min, old.size.max, new.size.min, is_unchanged=old.size.max <= new.size.min)
    high = replaced(text.size.max, old.size.min, new.size.max, is_unchanged=new.size.max <= old.size.min)
    return CallCost(_scale(text.size.max, 2 * CHARACTER), Size(low, high))


def _split(overload: Overload, text: Operand, separator: Operand, limit: Operand | None = None) -> CallCost:
    count = text.size.max if limit is None else limit.literal(text.size.max)
    return CallCost(_scale(text.size.max, 2 * CHARACTER), Size(0, count % 2**64))


def _join(overload: Overload, texts: Operand, separator: Operand | None = None) -> CallCost:
    item = texts.item_size if texts.node.type.parameters else Size(0, 0)
    between = Size(0, 0) if separator is None else separator.size
    low, high = (
        count * item_size + max(count - 1, 0) * gap
        for count, item_size, gap in zip(texts.size, item, between, strict=True)
    )
    return CallCost(_scale(high), Size(low, high))


# Lists ----------------------------------------------------------------------------------------------------------------


def _scan(overload: Overload, values: Operand, *others: Operand) -> CallCost:
    """Estimates a function that reads each item. A target without an item type counts as a string."""
    parameters = values.node.type.parameters
    if not parameters:
        return CallCost(values.size.max if overload.name == "includes" else _scale(values.size.max))
    return CallCost(values.size.max * (1 + (_scale(values.item_size.max) if parameters[0] in (STRING, BYTES) else 0)))


def _allocate(size: Size, factor: float = 1) -> CallCost:
    return CallCost(_scale(size.max, factor) + 1 + LIST_COST, size)


def _slice(overload: Overload, values: Operand, start: Operand, end: Operand) -> CallCost:
    count = (max(end.literal(values.size.max), 0) - max(start.literal(0), 0)) % 2**64
    return _allocate(Size(count, count))


def _range(overload: Overload, end: Operand) -> CallCost:
    count = max(end.literal(UNBOUNDED), 0)
    return _allocate(Size(count, count))


def _flatten(overload: Overload, values: Operand, depth: Operand | None = None) -> CallCost:
    return _allocate(values.size, 1 if depth is None else max(depth.literal(UNBOUNDED), 0))


def estimate_sort(count: Size, key: CelType | None = None) -> CallCost:
    """Estimates a comparison of all pairs of keys. cel-go also takes the number of pairs as the size of the result."""
    return _allocate(Size(count.min**2, count.max**2), 2 + CHARACTER if key in (STRING, BYTES, DYN, ANY) else 2)


def _sort(overload: Overload, values: Operand) -> CallCost:
    (item, *_) = values.node.type.parameters or (DYN,)
    return estimate_sort(values.size, item)


def _pairs(factor: int) -> Callable[..., CallCost]:
    return lambda overload, one, other: CallCost(one.size.max * other.size.max * factor + 1)


# Kubernetes' other libraries ------------------------------------------------------------------------------------------


def _contains_address(cost: int) -> Callable[..., CallCost]:
    return lambda overload, network, other: CallCost(
        cost + (_scale(other.size.max) if overload.parameters[1] == STRING else 0)
    )


def _selector(overload: Overload, check: Operand, text: Operand) -> CallCost:
    """Estimates the parsing of a selector, which can have one requirement for every two characters."""
    return CallCost(LIST_COST + _scale(text.size.max) + _scale(text.size.max, 0.5) * (LIST_COST + STRUCT_COST))


_RULES: dict[str, Callable[..., CallCost]] = {
    "_==_": _equal,
    "_!=_": _not_equal,
    **dict.fromkeys(("_<_", "_<=_", "_>_", "_>=_"), _order),
    "_+_": _add,
    "@in": _in,
    "bytes": _to_bytes,
    "string": _to_string,
    **dict.fromkeys(("format", "ip", "isIP", "cidr", "isCIDR", "quantity", "isQuantity", "semver", "isSemver"), _read),
    **dict.fromkeys(("lowerAscii", "upperAscii", "substring", "trim", "url", "jsonpatch.escapeKey"), _transform),
    **dict.fromkeys(("matches", "find", "findAll"), _search),
    **dict.fromkeys(("startsWith", "endsWith"), lambda overload, text, part: CallCost(_scale(part.size.max))),
    "contains": lambda overload, text, part: CallCost(_scale(text.size.max) * _scale(part.size.max)),
    "strings.quote": _quote,
    "replace": _replace,
    "split": _split,
    "join": _join,
    **dict.fromkeys(("isSorted", "sum", "max", "min", "indexOf", "lastIndexOf", "includes"), _scan),
    "slice": _slice,
    "lists.range": _range,
    "reverse": lambda overload, values: _allocate(values.size),
    "flatten": _flatten,
    "distinct": lambda overload, values: estimate_sort(values.size),
    "sort": _sort,
    **dict.fromkeys(("sets.contains", "sets.intersects"), _pairs(1)),
    "sets.equivalent": _pairs(2),
    "ip.isCanonical": lambda overload, text: CallCost(_scale(text.size.max, 2 * CHARACTER)),
    "containsIP": _contains_address(4),
    "containsCIDR": _contains_address(7),
    "validate": lambda overload, named, text: CallCost(_scale(_scale(text.size.max), MAX_FORMAT_PATTERN * PATTERN)),
    **dict.fromkeys(("fieldSelector", "labelSelector"), _selector),
    "check": lambda overload, *operands: CallCost(CHECK_COST),
}
