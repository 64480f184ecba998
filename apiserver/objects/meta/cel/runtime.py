"""Runtime helpers for compiled CEL expressions. Those that take the Evaluation charge their cost.

Upstream: cel-go's package interpreter.
"""

from __future__ import annotations

from collections.abc import Iterable
from math import ceil
from typing import Any

from apiserver.objects.meta.cel.errors import EvaluationError
from apiserver.objects.meta.cel.functions.declaring import search
from apiserver.objects.meta.cel.functions.formatting import show
from apiserver.objects.meta.cel.functions.lists import pairwise_cost, sort_by
from apiserver.objects.meta.cel.values import (
    CHARACTER,
    KEY_TYPES,
    NONE,
    Evaluation,
    Invalid,
    LazyObject,
    Optional,
    comparison_cost,
    contains,
    equal,
    go_name,
    has_key,
    is_equal,
    no_overload,
    type_name,
)
from apiserver.objects.meta.structural.patterns import has_match

# Fields and items -----------------------------------------------------------------------------------------------------


def no_variable(name: str) -> EvaluationError:
    return EvaluationError(f"no such attribute(s): {name}")


def select_field(run: Evaluation, value: Any, name: str) -> Any:
    """Evaluates `value.name`."""
    if not isinstance(value, dict):
        return select_item(run, value, name)
    run.left -= 1
    try:
        return value[name]
    except KeyError:
        raise EvaluationError(f"no such key: {name}") from None


def has_field(run: Evaluation, value: Any, name: str) -> bool:
    """Evaluates `has(value.name)`."""
    if isinstance(value, LazyObject) and name not in value.raw and "__" not in name:
        run.left -= 1
        return False  # faster than the KeyError
    if type(value) is Optional:
        return select_optional(run, value, name) is not NONE
    run.left -= 1
    if not isinstance(value, dict):
        return find_item(value, name) is not NONE
    try:
        value[name]  # some maps compute their values, which can fail
    except KeyError:
        return False
    return True


def select_optional(run: Evaluation, values: Any, key: Any) -> Optional:
    """Evaluates `values[?key]` or `values.?key`. A missing item costs nothing."""
    selected = find_item(values, key)
    if selected is not NONE:
        run.left -= 1
    return selected


def select_item(run: Evaluation, values: Any, key: Any) -> Any:
    """Evaluates `values[key]`. If `values` is an optional, so is the result.

    Values without fields, such as null and strings, count as empty maps.
    """
    if type(values) is Optional:
        return select_optional(run, values, key)
    run.left -= 1
    if type(key) is int and isinstance(values, list) and 0 <= key < len(values) and type(values[key]) is not Invalid:
        return values[key]
    selected = find_item(values, key)
    if selected is NONE:
        raise EvaluationError(f"{'index out of bounds' if isinstance(values, list) else 'no such key'}: {show(key)}")
    return selected.value


def find_item(values: Any, key: Any) -> Optional:
    """Returns a field or item as an optional. Upstream: refQualify."""
    kind = type(key)
    if kind not in KEY_TYPES:
        raise EvaluationError(f"invalid qualifier type: {go_name(kind)}")
    if type(values) is Optional:
        values = values.value
    if isinstance(values, dict):
        try:
            return Optional(values[key]) if kind is str or has_key(values, key) else NONE
        except KeyError:
            return NONE
    if not isinstance(values, list):
        return NONE
    if kind is str or kind is bool:
        raise EvaluationError(f"unsupported index type '{type_name(key)}' in list")
    if key % 1 or not -(2**63) <= key < 2**63:
        raise EvaluationError(f"unsupported index value {show(key)} in list")
    if not 0 <= key < len(values):
        return NONE
    if kind is not int and type(values) is not list:  # a list in a custom resource
        raise EvaluationError(f"unsupported index: {show(key)}")
    item = values[int(key)]
    if type(item) is Invalid:
        raise EvaluationError(item.message)
    return Optional(item)


# Operators ------------------------------------------------------------------------------------------------------------


def equals(run: Evaluation, left: Any, right: Any, is_strict: bool) -> bool:
    """Compares two values. If they are incomparable, a strict comparison (`==`) raises an error, and `!=` does not."""
    if type(left) is str and type(right) is str:
        run.left -= ceil(len(left if len(left) < len(right) else right) * CHARACTER)
        return left == right
    if type(left) is int and type(right) is int:
        run.left -= 1
        return left == right
    run.spend(comparison_cost(left, right))
    return equal(left, right, run) if is_strict else is_equal(left, right, run)


def is_in(run: Evaluation, value: Any, values: Any, is_typed: bool) -> bool:
    """Evaluates `value in values`. `is_typed` says whether the checker has selected one overload."""
    if isinstance(values, list):
        run.spend(len(values) if is_typed else 1)
        return contains(values, value, run)
    run.left -= 1
    if not isinstance(values, dict):
        raise no_overload()
    return has_key(values, value)


def matches(run: Evaluation, text: Any, regex: Any, pattern_size: int, is_method: bool) -> bool:
    """Evaluates `matches` for a constant pattern. Upstream: MatchesRegexOptimization."""
    if type(text) is not str:
        raise no_overload()
    cost = search(text, pattern_size)
    run.spend(cost if is_method else 1)
    run.work(cost)
    run.check_search(regex, text)
    return has_match(regex, text)


# Lists, maps and objects ----------------------------------------------------------------------------------------------


def append_item(items: list[Any], value: Any, is_optional: bool) -> None:
    """Adds an item to a list literal, unless it is optional and empty."""
    if not is_optional:
        items.append(value)
    elif value is not NONE:
        items.append(_unwrap(value, "list element"))


def set_entry(entries: dict[Any, Any], key: Any, value: Any, is_optional: bool) -> None:
    """Sets an entry of a map or object literal, or removes it if it is optional and empty."""
    if not is_optional:
        entries[key] = value
    elif value is NONE:
        entries.pop(key, None)
    else:
        entries[key] = _unwrap(value, f"entry '{show(key)}'")


def _unwrap(value: Any, what: str) -> Any:
    if type(value) is not Optional:
        raise EvaluationError(f"cannot initialize optional {what} from non-optional value {show(value)}")
    return value.value


# Macros ---------------------------------------------------------------------------------------------------------------


def has_value(run: Evaluation, optional: Any, value_cost: int) -> bool:
    """Tests the target of optMap or optFlatMap. `value_cost` is charged if it has a value."""
    if type(optional) is not Optional:
        raise no_overload(f"hasValue({type_name(optional)})")
    if optional is NONE:
        run.left -= 2
        return False
    run.spend(value_cost)
    return True


def iterate(values: Any) -> Iterable[Any]:
    """Returns the items or keys for a macro with one variable."""
    if isinstance(values, (list, dict)):
        return values
    raise EvaluationError(f"got '{go_name(type(values))}', expected iterable type")


def iterate_pairs(values: Any) -> Iterable[tuple[Any, Any]]:
    """Returns the indexes or keys, and the values, for a macro with two variables."""
    if isinstance(values, list):
        return enumerate(values)
    if isinstance(values, dict):
        return values.items()
    raise EvaluationError(f"unsupported comprehension range type: {go_name(type(values))}")


def merge_entries(run: Evaluation, entries: dict[Any, Any], more: Any) -> None:
    """Adds the result of one iteration of transformMapEntry."""
    if not isinstance(more, dict):
        raise no_overload(f"cel.@mapInsert(map, {type_name(more)})")
    run.work(len(more))
    for key, value in more.items():
        if key in entries:
            raise EvaluationError(f"insert failed: key {show(key)} already exists")
        entries[key] = value


def sort_pairs(run: Evaluation, pairs: list[tuple[Any, Any]]) -> list[Any]:
    """Returns the result of sortBy for pairs of an item and its key."""
    keys = [key for _, key in pairs]
    run.spend(2 + pairwise_cost(keys))
    try:
        return sort_by([value for value, _ in pairs], keys)
    except ValueError as error:
        raise EvaluationError(str(error)) from None
