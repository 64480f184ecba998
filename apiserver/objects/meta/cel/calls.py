"""Dispatches calls of CEL functions and operators.

The overload is selected by the classes of the arguments, and cached for them. This module also implements the operators that
compare values or index lists and maps.

Upstream: cel-go's package interpreter.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from apiserver.objects.meta.cel import nodes
from apiserver.objects.meta.cel.errors import EvaluationError
from apiserver.objects.meta.cel.functions.declaring import Overload
from apiserver.objects.meta.cel.values import NONE, Evaluation, Optional, Uint, class_type, equal, no_overload

Step = Callable[[Evaluation], Any]
"""A compiled node: a closure that returns the node's value."""


def build_call(node: nodes.Call, operands: list[Step]) -> Step:
    """Compiles a call. `operands` are the target, if there is one, and the arguments."""
    if node.name in _OPERATORS:
        return _OPERATORS[node.name](*operands)
    return _operation(operands, node.overloads) if len(operands) == 2 else _function(operands, node.overloads)


def _function(operands: list[Step], overloads: list[Overload]) -> Step:
    invoke = _Invocation(overloads)
    return lambda run: invoke(run, [operand(run) for operand in operands])


def _operation(operands: list[Step], overloads: list[Overload]) -> Step:
    """Like `_function`, but faster, for two arguments: most calls in loops are operators."""
    first, second = operands
    invoke = _Invocation(overloads)
    plain = invoke.plain

    def operate(run: Evaluation) -> Any:
        left, right = first(run), second(run)
        function = plain.get((left.__class__, right.__class__))
        if function is None:
            return invoke(run, [left, right])
        run.left -= 1
        try:
            return function(left, right)
        except TypeError:
            raise no_overload() from None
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

    def __call__(self, run: Evaluation, values: list[Any]) -> Any:
        classes = tuple([value.__class__ for value in values])
        overload = self._cache.get(classes) or self._find(classes)
        run.left -= 1
        try:
            if overload.cost is not None:
                run.spend(overload.cost(*values))
            return overload.call(run, *values) if overload.needs_evaluation else overload.call(*values)
        except EvaluationError:
            raise
        except TypeError:
            raise no_overload() from None
        except (ValueError, ArithmeticError) as error:
            raise EvaluationError(str(error)) from None

    def _find(self, classes: tuple[type, ...]) -> Overload:
        for overload in self._overloads:
            if overload.takes(classes):
                self._cache[classes] = overload
                if overload.cost is None and not overload.needs_evaluation:
                    self.plain[classes] = overload.call
                return overload
        raise no_overload()


def check_key(value: Any) -> Any:
    """Returns the value. Raises EvaluationError if it cannot be the key of a map."""
    if not isinstance(value, str | int | float):
        raise EvaluationError(f"unsupported key type: {class_type(value.__class__)}")
    return value


def no_item(value: Any, key: Any) -> EvaluationError:
    """Returns the error for a failed lookup. Values without fields, such as null and strings, count as empty maps."""
    if value.__class__ is list:
        return EvaluationError(f"unsupported index type '{class_type(key.__class__)}' in list")
    return EvaluationError(f"no such key: {key}")


def find_item(value: Any, key: Any) -> Optional:
    """Returns the field or item as an optional."""
    if value.__class__ is Optional:
        if value is NONE:
            return NONE
        value = value.value
    if isinstance(value, dict):
        try:
            return Optional(value[key])
        except KeyError:
            return NONE
    if value.__class__ is not list:
        return NONE
    if key.__class__ is not int:
        raise no_item(value, key)
    return Optional(value[key]) if 0 <= key < len(value) else NONE


# Operators ----------------------------------------------------------------------------------------------------------------


def _equality(left: Step, right: Step) -> Step:
    return lambda run: equal(left(run), right(run), run)


def _inequality(left: Step, right: Step) -> Step:
    return lambda run: not equal(left(run), right(run), run)


def _membership(left: Step, right: Step) -> Step:
    def is_in(run: Evaluation) -> bool:
        value, values = left(run), right(run)
        if isinstance(values, dict):
            run.left -= 1
            return check_key(value) in values
        if values.__class__ is not list:
            raise no_overload()
        return any(equal(value, each, run) for each in values)

    return is_in


def _index(target: Step, key: Step) -> Step:
    def index(run: Evaluation) -> Any:
        values, wanted = target(run), key(run)
        run.left -= 1
        if values.__class__ is Optional:
            return find_item(values, wanted)
        if isinstance(values, dict):
            try:
                return values[check_key(wanted)]
            except KeyError:
                raise EvaluationError(f"no such key: {wanted}") from None
        if values.__class__ is not list or wanted.__class__ not in (int, Uint, float):
            raise no_item(values, wanted)
        if wanted % 1:
            raise no_overload()
        if not 0 <= wanted < len(values):
            raise EvaluationError(f"index out of bounds: {int(wanted)}")
        return values[int(wanted)]

    return index


def _optional_index(target: Step, key: Step) -> Step:
    def index(run: Evaluation) -> Optional:
        run.left -= 1
        return find_item(target(run), key(run))

    return index


_OPERATORS: dict[str, Callable[[Step, Step], Step]] = {
    "_==_": _equality, "_!=_": _inequality, "@in": _membership, "_[_]": _index, "_[?_]": _optional_index,
}  # fmt: skip
