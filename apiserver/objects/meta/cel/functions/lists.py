"""CEL functions for lists, sets and optionals.

Upstream: Kubernetes' list library, and cel-go's sets, lists (version 3) and optional types.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from itertools import pairwise
from typing import Any

from apiserver.objects.meta.cel.functions.declaring import Overload, charged_by_call, declare, scalar_traversal
from apiserver.objects.meta.cel.functions.formatting import show
from apiserver.objects.meta.cel.values import (
    CHARACTER,
    NONE,
    Duration,
    Evaluation,
    Optional,
    Timestamp,
    Uint,
    check_valid,
    contains,
    integer_bounds,
    is_equal,
    no_overload,
)

NEW_LIST_COST = 11
"""The cost of a call that creates a list, without its items: 1 for the call, and cel-go's ListCreateBaseCost."""

_NUMBERS = {"int": int, "uint": Uint, "double": float}
_SUMMABLE = {**_NUMBERS, "duration": Duration}
_COMPARABLE = {**_SUMMABLE, "bool": bool, "timestamp": Timestamp, "string": str, "bytes": bytes}
_ZERO_TIME = -62_135_596_800 * 10**9


# Kubernetes' list library ---------------------------------------------------------------------------------------------


def _charge_traversal(run: Evaluation, values: Iterable[Any]) -> None:
    """Charges the cost of reading values at any depth. Upstream: traversalCost."""
    for value in values:
        run.work(1)
        if isinstance(value, list):
            _charge_traversal(run, value)
        elif isinstance(value, dict):
            _charge_traversal(run, (key_or_value for entry in value.items() for key_or_value in entry))
        else:
            run.spend(scalar_traversal(value))


def _check_items(run: Evaluation, values: list[Any], kinds: Iterable[type]) -> None:
    """Charges a traversal, and checks the items. cel-go selects the overload by the first item alone."""
    _charge_traversal(run, values)
    if values and values[0].__class__ not in kinds:
        raise TypeError
    for value in values:
        if value.__class__ not in _COMPARABLE.values():
            check_valid(value)
            raise no_overload()


def _is_greater(one: Any, other: Any) -> bool:
    """Compares two items. Kubernetes ignores the error for items of different types."""
    numbers = _NUMBERS.values()
    is_ordered = one.__class__ is other.__class__ or (one.__class__ in numbers and other.__class__ in numbers)
    return is_ordered and bool(one > other)


def _is_sorted(run: Evaluation, values: list[Any]) -> bool:
    _check_items(run, values, _COMPARABLE.values())
    return not any(_is_greater(one, other) for one, other in pairwise(values))


def _min_or_max(name: str) -> Callable[[Evaluation, list[Any]], Any]:
    def find(run: Evaluation, values: list[Any]) -> Any:
        _check_items(run, values, _COMPARABLE.values())
        if not values:
            raise ValueError(f"{name} called on empty list")
        best = values[0]
        for value in values:
            if _is_greater(best, value) if name == "min" else _is_greater(value, best):
                best = value
        return best

    return find


def _sum(empty: type) -> Callable[[Evaluation, list[Any]], Any]:
    """Returns the function `sum`. `empty` is the class of the sum of an empty list."""

    def add(run: Evaluation, values: list[Any]) -> Any:
        _check_items(run, values, _SUMMABLE.values())
        kind = values[0].__class__ if values else empty
        low, high = integer_bounds(kind)
        if any(value.__class__ is not kind for value in values):
            raise no_overload()
        total = 0
        for value in values:
            total += value
            if kind is not float and not low <= total < high:
                raise OverflowError("unsigned integer overflow" if kind is Uint else "integer overflow")
        return kind(total)

    return add


def _index_of(run: Evaluation, values: list[Any], wanted: Any) -> int:
    _charge_traversal(run, values)
    return next((at for at, value in enumerate(values) if is_equal(value, wanted, run)), -1)


def _last_index_of(run: Evaluation, values: list[Any], wanted: Any) -> int:
    _charge_traversal(run, values)
    return next((at for at in reversed(range(len(values))) if is_equal(values[at], wanted, run)), -1)


# cel-go's lists and sets ----------------------------------------------------------------------------------------------


def _distinct(run: Evaluation, values: list[Any]) -> list[Any]:
    distinct: list[Any] = []
    for value in values:
        if not any(is_equal(value, other, run) for other in distinct):
            distinct.append(value)
    return distinct


def sort_by(values: list[Any], keys: list[Any]) -> list[Any]:
    """Sorts values by the keys at the same indexes. Raises ValueError."""
    if keys and keys[0].__class__ not in _COMPARABLE.values():
        raise ValueError("list elements must be comparable")
    if any(key.__class__ is not keys[0].__class__ for key in keys):
        raise ValueError("list elements must have the same type")
    return [values[at] for at in sorted(range(len(keys)), key=keys.__getitem__)]


def pairwise_cost(values: list[Any]) -> int:
    """Returns the cost of sorting or deduplicating a list. Upstream: trackListSelfCompare."""
    factor = 2 + CHARACTER if values and isinstance(values[0], str | bytes) else 2
    return NEW_LIST_COST + int(len(values) ** 2 * factor)


def _slice(values: list[Any], begin: int, end: int) -> list[Any]:
    if begin < 0 or end < 0:
        why = "negative indexes not supported"
    elif begin > end:
        why = "start index must be less than or equal to end index"
    elif end > len(values):
        why = f"list is length {len(values)}"
    else:
        return values[begin:end]
    raise ValueError(f"cannot slice({begin}, {end}), {why}")


def _slice_cost(values: list[Any], begin: int, end: int) -> int:
    return NEW_LIST_COST + (end - begin if 0 <= begin <= end <= len(values) else 1)


def _flatten(run: Evaluation, values: list[Any], depth: int = 1) -> list[Any]:
    if depth < 0:
        raise ValueError("level must be non-negative")
    run.work(len(values))
    if not depth:
        return list(values)
    return [
        leaf for value in values for leaf in (_flatten(run, value, depth - 1) if isinstance(value, list) else [value])
    ]


def _flatten_cost(values: list[Any], depth: int = 1) -> int:
    return NEW_LIST_COST + len(values) * max(depth, 0)


def _contains_all(run: Evaluation, values: list[Any], wanted: list[Any]) -> bool:
    return all(contains(values, member, run) for member in wanted)


def _intersects(run: Evaluation, left: list[Any], right: list[Any]) -> bool:
    return bool(right) and any(contains(right, member, run) for member in left)


def _equivalent(run: Evaluation, left: list[Any], right: list[Any]) -> bool:
    return _contains_all(run, left, right) and _contains_all(run, right, left)


def _sets_cost(passes: int) -> Callable[[list[Any], list[Any]], int]:
    return lambda left, right: 1 + len(left) * len(right) * passes


# Optionals ------------------------------------------------------------------------------------------------------------


def _of_non_zero(value: Any) -> Optional:
    """Wraps a value unless it is zero or empty. The lists and maps of custom resources never count as empty."""
    if value.__class__ is Timestamp:
        return NONE if value == _ZERO_TIME else Optional(value)
    has_zero = value is None or value.__class__ in (list, dict, *_COMPARABLE.values())
    return NONE if has_zero and not value else Optional(value)


def _value(optional: Optional) -> Any:
    if optional is NONE:
        raise ValueError("optional.none() dereference")
    check_valid(optional.value)
    return optional.value


def _unwrap(optionals: list[Any]) -> list[Any]:
    for at, optional in enumerate(optionals):
        if optional.__class__ is not Optional:
            raise ValueError(f"value {show(optional)} is not optional") if at else TypeError
    return [optional.value for optional in optionals if optional is not NONE]


def _declare_traversal(signature: str, call: Callable[..., Any]) -> Overload:
    return declare(signature, call, charged_by_call, needs_evaluation=True)


FUNCTIONS = (
    *(_declare_traversal(f"<list({type_})>.isSorted() bool", _is_sorted) for type_ in _COMPARABLE),
    *(_declare_traversal(f"<list({type_})>.min() {type_}", _min_or_max("min")) for type_ in _COMPARABLE),
    *(_declare_traversal(f"<list({type_})>.max() {type_}", _min_or_max("max")) for type_ in _COMPARABLE),
    *(_declare_traversal(f"<list({type_})>.sum() {type_}", _sum(kind)) for type_, kind in _SUMMABLE.items()),
    _declare_traversal("<list(A)>.indexOf(A) int", _index_of),
    _declare_traversal("<list(A)>.lastIndexOf(A) int", _last_index_of),
    declare("sets.contains(list(A), list(A)) bool", _contains_all, _sets_cost(1), needs_evaluation=True),
    declare("sets.equivalent(list(A), list(A)) bool", _equivalent, _sets_cost(2), needs_evaluation=True),
    declare("sets.intersects(list(A), list(A)) bool", _intersects, _sets_cost(1), needs_evaluation=True),
    declare("<list(A)>.first() optional_type(A)", lambda values: Optional(values[0]) if values else NONE),
    declare("<list(A)>.last() optional_type(A)", lambda values: Optional(values[-1]) if values else NONE),
    declare("optional.of(A) optional_type(A)", Optional),
    declare("optional.none() optional_type(A)", lambda: NONE),
    declare("optional.ofNonZeroValue(A) optional_type(A)", _of_non_zero),
    declare("optional.unwrap(list(optional_type(A))) list(A)", _unwrap, work=len),
    declare("<list(optional_type(A))>.unwrapOpt() list(A)", _unwrap, work=len),
    declare("<optional_type(A)>.hasValue() bool", lambda optional: optional is not NONE),
    declare("<optional_type(A)>.value() A", _value),
    # These declarations are only for the checker. calls.py implements them, because their argument is evaluated lazily.
    declare("<optional_type(A)>.orValue(A) A", _value),
    declare("<optional_type(A)>.or(optional_type(A)) optional_type(A)", _value),
)
EXTENSION = (
    *(
        declare(f"<list({type_})>.sort() list({type_})", lambda values: sort_by(values, values), pairwise_cost)
        for type_ in _COMPARABLE
    ),
    declare("<list(A)>.distinct() list(A)", _distinct, pairwise_cost, needs_evaluation=True),
    declare("<list(A)>.slice(int, int) list(A)", _slice, _slice_cost),
    declare("<list(A)>.reverse() list(A)", lambda values: values[::-1], lambda values: NEW_LIST_COST + len(values)),
    declare("<list(list(A))>.flatten() list(A)", _flatten, _flatten_cost, needs_evaluation=True),
    declare("<list(dyn)>.flatten(int) list(dyn)", _flatten, _flatten_cost, needs_evaluation=True),
    declare(
        "lists.range(int) list(int)", lambda count: list(range(count)), lambda count: NEW_LIST_COST + max(count, 0)
    ),
)
"""The functions of cel-go's list extension. The parser has its macro sortBy."""
