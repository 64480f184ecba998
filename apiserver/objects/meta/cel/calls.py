"""Dispatches calls of CEL functions and operators.

The overload is selected by the classes of the arguments, and cached for them. This module also implements the operators that
compare values or index lists and maps.

Upstream: cel-go's package interpreter.
"""

from __future__ import annotations

from collections.abc import Callable
from math import ceil
from typing import Any

from apiserver.objects.meta.cel import nodes
from apiserver.objects.meta.cel.errors import EvaluationError
from apiserver.objects.meta.cel.functions import functions
from apiserver.objects.meta.cel.functions.declaring import Overload, search
from apiserver.objects.meta.cel.functions.formatting import show
from apiserver.objects.meta.cel.values import (
    CHARACTER,
    KEY_TYPES,
    NONE,
    Duration,
    Evaluation,
    Invalid,
    Optional,
    Timestamp,
    check_valid,
    class_type,
    comparison_cost,
    contains,
    equal,
    go_name,
    has_key,
    is_equal,
    no_overload,
    type_name,
)
from apiserver.objects.meta.structural.patterns import compile_pattern, has_match

Step = Callable[[Evaluation], Any]
"""A compiled node: a closure that returns the node's value."""

_COST_BY_OVERLOAD = frozenset(("_+_", "_<_", "_<=_", "_>_", "_>=_", "string", "bytes", "sort"))
"""Functions that cost 1 if the checker leaves several overloads, because cel-go looks their cost up by the overload."""
_CHECK_FIRST_ARGUMENT = frozenset(
    ("_+_", "_-_", "_*_", "_/_", "_%_", "_<_", "_<=_", "_>_", "_>=_", "-_", "size", "matches", "sort")
)
_CHECK_OWN_ARGUMENTS = frozenset(("!_", "contains", "startsWith", "endsWith", "find", "findAll"))
"""Functions whose "no such overload" error does not show the types of the arguments."""


def build_call(node: nodes.Call, operands: list[Step]) -> Step:
    """Compiles a call. `operands` are the target, if there is one, and the arguments."""
    if node.name in _OPERATORS:
        return _OPERATORS[node.name](*operands)
    if node.name == "@in":
        return _membership(*operands, is_typed=len(node.overloads) == 1)
    overloads = node.overloads
    if len(overloads) > 1 and node.name in _COST_BY_OVERLOAD:
        overloads = [each._replace(cost=None, work=each.cost or each.work) for each in overloads]
    return {1: _unary, 2: _operation}.get(len(operands), _function)(operands, overloads)


def _function(operands: list[Step], overloads: list[Overload]) -> Step:
    invocation = _Invocation(overloads)
    return lambda run: invocation.call(run, [operand(run) for operand in operands])


def _unary(operands: list[Step], overloads: list[Overload]) -> Step:
    """Like `_function`, but faster, for one argument, as with `!` and `size`."""
    (operand,) = operands
    invocation = _Invocation(overloads)
    plain = invocation.plain

    def apply(run: Evaluation) -> Any:
        value = operand(run)
        function = plain.get((type(value),))
        if function is None:
            return invocation.call(run, [value])
        run.left -= 1
        try:
            return function(value)
        except (ValueError, ArithmeticError) as error:
            raise EvaluationError(str(error)) from None

    return apply


def _operation(operands: list[Step], overloads: list[Overload]) -> Step:
    """Like `_function`, but faster, for two arguments: most calls in loops are operators."""
    first, second = operands
    invocation = _Invocation(overloads)
    plain = invocation.plain

    def operate(run: Evaluation) -> Any:
        left, right = first(run), second(run)
        function = plain.get((type(left), type(right)))
        if function is None:
            return invocation.call(run, [left, right])
        run.left -= 1
        try:
            return function(left, right)
        except (ValueError, ArithmeticError) as error:
            raise EvaluationError(str(error)) from None

    return operate


class _Invocation:
    """Calls the overload that matches the arguments.

    Attributes:
        plain: The functions that have a constant cost and do not need the Evaluation, by argument classes.
    """

    __slots__ = ("_cache", "_overloads", "plain")

    def __init__(self, overloads: list[Overload]) -> None:
        self._overloads = overloads
        self._cache: dict[tuple[type, ...], Overload] = {}
        self.plain: dict[tuple[type, ...], Callable[..., Any]] = {}

    def call(self, run: Evaluation, values: list[Any]) -> Any:
        classes = tuple(map(type, values))
        overload = self._cache.get(classes) or self._find(classes, values)
        run.spend(1 if overload.cost is None else overload.cost(*values))
        if overload.work is not None:
            run.work(overload.work(*values))
        try:
            return overload.call(run, *values) if overload.needs_evaluation else overload.call(*values)
        except EvaluationError:
            raise
        except TypeError:
            raise _mismatch(overload.name, values) from None
        except (ValueError, ArithmeticError) as error:
            raise EvaluationError(str(error)) from None

    def _find(self, classes: tuple[type, ...], values: list[Any]) -> Overload:
        check_valid(*values)
        for overload in self._overloads:
            if overload.takes(classes):
                self._cache[classes] = overload
                if overload.cost is None and overload.work is None and not overload.needs_evaluation:
                    self.plain[classes] = overload.call
                return overload
        raise _mismatch(self._overloads[0].name, values)


def _mismatch(name: str, values: list[Any]) -> EvaluationError:
    """Returns the error for arguments that no overload accepts. Upstream: evalBinary and MaybeNoSuchOverload."""
    if name in _CHECK_OWN_ARGUMENTS:
        return no_overload()
    if name not in _CHECK_FIRST_ARGUMENT:
        return no_overload(f"{name}({', '.join(map(type_name, values))})")
    first = values[0].__class__
    is_accepted = any(each.parameters[0].name == class_type(first).name for each in functions()[name])
    is_unnamed = is_accepted or first in (str, Duration, Timestamp) or (name == "-_" and first is bool)
    return no_overload("" if is_unnamed else name)


def get_item(values: Any, key: Any) -> Any:
    """Returns a field or item. Values without fields, such as null and strings, count as empty maps."""
    found = find_item(values, key)
    if found is NONE:
        raise EvaluationError(f"{'index out of bounds' if isinstance(values, list) else 'no such key'}: {show(key)}")
    return found.value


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


# Operators ----------------------------------------------------------------------------------------------------------------


def _comparison(is_negated: bool) -> Callable[[Step, Step], Step]:
    """Returns the builder of `==` or `!=`. For incomparable values, `==` raises an error and `!=` is true."""
    compare = is_equal if is_negated else equal

    def build(left: Step, right: Step) -> Step:
        def step(run: Evaluation) -> bool:
            one, other = left(run), right(run)
            if type(one) is str and type(other) is str:
                run.left -= ceil(min(len(one), len(other)) * CHARACTER)
                return (one == other) is not is_negated
            if type(one) is int and type(other) is int:
                run.left -= 1
                return (one == other) is not is_negated
            run.spend(comparison_cost(one, other))
            return compare(one, other, run) is not is_negated

        return step

    return build


def _membership(left: Step, right: Step, *, is_typed: bool) -> Step:
    def is_in(run: Evaluation) -> bool:
        value, values = left(run), right(run)
        if isinstance(values, list):
            run.spend(len(values) if is_typed else 1)
            return contains(values, value, run)
        run.left -= 1
        if not isinstance(values, dict):
            raise no_overload()
        return has_key(values, value)

    return is_in


def build_constant_membership(left: Step, values: list[Any]) -> Step | None:
    """Compiles `in` for a constant list of scalars, which costs nothing. Upstream: maybeOptimizeSetMembership."""
    if not values:
        return lambda run: False
    if any(type(each) not in KEY_TYPES for each in values):
        return None
    members = {(type(each) is bool, each) for each in values}

    def is_member(run: Evaluation) -> bool:
        value = left(run)
        return type(value) in KEY_TYPES and (type(value) is bool, value) in members

    return is_member


def build_constant_match(target: Step, pattern: str, *, is_method: bool) -> Step:
    """Compiles `matches` for a constant pattern. Raises PatternError. Upstream: MatchesRegexOptimization."""
    compiled, size = compile_pattern(pattern), len(pattern)

    def matches(run: Evaluation) -> bool:
        text = target(run)
        if type(text) is not str:
            raise no_overload()
        cost = search(text, size)
        run.spend(cost if is_method else 1)
        run.work(cost)
        return has_match(compiled, text)

    return matches


def _alternative(unwraps: bool) -> Callable[[Step, Step], Step]:
    """Returns the builder of `orValue` or `or`. They cost nothing, and evaluate their argument only if it is needed."""

    def build(left: Step, right: Step) -> Step:
        def step(run: Evaluation) -> Any:
            found = left(run)
            if type(found) is not Optional:
                raise no_overload()
            return right(run) if found is NONE else found.value if unwraps else found

        return step

    return build


_OPERATORS: dict[str, Callable[[Step, Step], Step]] = {
    "_==_": _comparison(is_negated=False),
    "_!=_": _comparison(is_negated=True),
    "orValue": _alternative(unwraps=True),
    "or": _alternative(unwraps=False),
}
