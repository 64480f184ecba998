"""CEL functions for lists, sets and optionals.

Upstream: Kubernetes' list library, and cel-go's sets, lists and optional types.
"""

from __future__ import annotations

from itertools import pairwise
from typing import Any

from apiserver.objects.meta.cel.functions.declaring import declare, items, ordered
from apiserver.objects.meta.cel.values import NONE, Evaluation, Optional, Uint, equal

MAX_RANGE = 10_000


def _sum(values: list[Any]) -> Any:
    total = values[0].__class__(sum(values)) if values else 0
    if isinstance(total, int) and not -(2**63) <= total < 2 ** (64 if total.__class__ is Uint else 63):
        raise OverflowError("integer overflow")
    return total


def _extreme(name: str) -> Any:
    choose = {"min": min, "max": max}[name]

    def find(values: list[Any]) -> Any:
        if not values:
            raise ValueError(f"{name} called on empty list")
        return choose(values)

    return find


def _index_of(run: Evaluation, values: list[Any], wanted: Any) -> int:
    return next((at for at, value in enumerate(values) if equal(value, wanted, run)), -1)


def _last_index_of(run: Evaluation, values: list[Any], wanted: Any) -> int:
    return next((at for at in range(len(values) - 1, -1, -1) if equal(values[at], wanted, run)), -1)


def _distinct(run: Evaluation, values: list[Any]) -> list[Any]:
    found: list[Any] = []
    for value in values:
        if not any(equal(value, other, run) for other in found):
            found.append(value)
    return found


def _slice(values: list[Any], begin: int, end: int) -> list[Any]:
    if not 0 <= begin <= end <= len(values):
        raise ValueError(f"cannot slice({begin}, {end}), list is length {len(values)}")
    return values[begin:end]


def _flatten(values: list[Any]) -> list[Any]:
    return [inner for value in values for inner in (value if value.__class__ is list else [value])]


def _flatten_cost(values: list[Any]) -> float:
    return sum(len(value) if value.__class__ is list else 1 for value in values)


def _range(count: int) -> list[int]:
    if count > MAX_RANGE:
        raise ValueError(f"lists.range is bounded to {MAX_RANGE}")
    return list(range(count))


def _contains(run: Evaluation, values: list[Any], wanted: list[Any]) -> bool:
    return all(any(equal(each, value, run) for value in values) for each in wanted)


def _intersects(run: Evaluation, left: list[Any], right: list[Any]) -> bool:
    return any(equal(one, other, run) for one in left for other in right)


def _equivalent(run: Evaluation, left: list[Any], right: list[Any]) -> bool:
    return _contains(run, left, right) and _contains(run, right, left)


def _value(found: Optional) -> Any:
    if found is NONE:
        raise ValueError("optional.none() dereference")
    return found.value


def _unwrap(found: list[Optional]) -> list[Any]:
    if any(each.__class__ is not Optional for each in found):  # the items of a dyn list are not type-checked
        raise TypeError
    return [each.value for each in found if each is not NONE]


FUNCTIONS = (
    declare("<list(A)>.isSorted() bool", lambda values: all(one <= two for one, two in pairwise(values)), ordered),
    *(declare(f"<list({type_})>.sum() {type_}", _sum, items) for type_ in ("int", "uint", "double", "duration")),
    declare("<list(A)>.min() A", _extreme("min"), ordered),
    declare("<list(A)>.max() A", _extreme("max"), ordered),
    declare("<list(A)>.indexOf(A) int", _index_of, needs_evaluation=True),
    declare("<list(A)>.lastIndexOf(A) int", _last_index_of, needs_evaluation=True),
    declare("<list(A)>.distinct() list(A)", _distinct, needs_evaluation=True),
    declare("<list(A)>.slice(int, int) list(A)", _slice, items),
    declare("<list(A)>.sort() list(A)", sorted, ordered),
    declare("<list(A)>.reverse() list(A)", lambda values: values[::-1], items),
    declare("<list(list(A))>.flatten() list(A)", _flatten, _flatten_cost),
    declare("<list(A)>.first() optional_type(A)", lambda values: Optional(values[0]) if values else NONE),
    declare("<list(A)>.last() optional_type(A)", lambda values: Optional(values[-1]) if values else NONE),
    declare("lists.range(int) list(int)", _range, lambda count: max(count, 0)),
    declare("sets.contains(list(A), list(A)) bool", _contains, needs_evaluation=True),
    declare("sets.equivalent(list(A), list(A)) bool", _equivalent, needs_evaluation=True),
    declare("sets.intersects(list(A), list(A)) bool", _intersects, needs_evaluation=True),
    declare("optional.of(A) optional_type(A)", Optional),
    declare("optional.none() optional_type(A)", lambda: NONE),
    declare("optional.ofNonZeroValue(A) optional_type(A)", lambda value: Optional(value) if value else NONE),
    declare("optional.unwrap(list(optional_type(A))) list(A)", _unwrap, items),
    declare("<list(optional_type(A))>.unwrapOpt() list(A)", _unwrap, items),
    declare("<optional_type(A)>.hasValue() bool", lambda found: found is not NONE),
    declare("<optional_type(A)>.value() A", _value),
    declare("<optional_type(A)>.orValue(A) A", lambda found, other: other if found is NONE else found.value),
    declare(
        "<optional_type(A)>.or(optional_type(A)) optional_type(A)",
        lambda found, other: other if found is NONE else found,
    ),
)
