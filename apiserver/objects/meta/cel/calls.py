"""Dispatches calls of CEL functions and operators.

The overload is selected by the classes of the arguments, and cached for them.

Upstream: cel-go's package interpreter.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from apiserver.objects.meta.cel import nodes
from apiserver.objects.meta.cel.errors import CostError, EvaluationError
from apiserver.objects.meta.cel.functions import functions
from apiserver.objects.meta.cel.functions.declaring import Overload
from apiserver.objects.meta.cel.values import (
    Duration,
    Evaluation,
    Timestamp,
    check_valid,
    class_type,
    no_overload,
    type_name,
)

_COST_BY_OVERLOAD = frozenset(("_+_", "_<_", "_<=_", "_>_", "_>=_", "string", "bytes", "sort"))
"""Functions that cost 1 if the checker leaves several overloads, because cel-go looks their cost up by the overload."""
_CHECK_FIRST_ARGUMENT = frozenset(
    ("_+_", "_-_", "_*_", "_/_", "_%_", "_<_", "_<=_", "_>_", "_>=_", "-_", "size", "matches", "sort")
)
_CHECK_OWN_ARGUMENTS = frozenset(("!_", "contains", "startsWith", "endsWith", "find", "findAll"))
"""Functions whose "no such overload" error does not show the types of the arguments."""


class Invocation:
    """A call in an expression. It calls the overload that matches the arguments, and charges its cost."""

    __slots__ = ("_cache", "_overloads", "_simple")

    def __init__(self, node: nodes.Call) -> None:
        self._overloads: list[Overload] = node.overloads
        if len(node.overloads) > 1 and node.name in _COST_BY_OVERLOAD:
            self._overloads = [
                overload._replace(cost=None, work=overload.cost or overload.work) for overload in node.overloads
            ]
        self._cache: dict[tuple[type, ...], Overload] = {}
        self._simple: dict[tuple[type, ...], tuple[Callable[..., Any], Callable[..., int] | None]] = {}
        """The function and cost of the cached overloads that neither need the Evaluation nor charge work."""

    def call(self, run: Evaluation, *values: Any) -> Any:
        """Calls the function. `values` are the target, if there is one, and the arguments."""
        classes = tuple(map(type, values))
        overload = self._cache.get(classes) or self._find(classes, values)
        run.spend(1 if overload.cost is None else overload.cost(*values))
        if overload.work is not None:
            run.work(overload.work(*values))
        try:
            return overload.call(run, *values) if overload.needs_evaluation else overload.call(*values)
        except (TypeError, ValueError, ArithmeticError) as error:
            raise self._convert_error(error, values) from None

    def call_binary(self, run: Evaluation, left: Any, right: Any) -> Any:
        """Works like `call`, but faster, for two values. Most calls have two."""
        implementation = self._simple.get((type(left), type(right)))
        if implementation is None:
            return self.call(run, left, right)
        function, cost = implementation
        run.left -= 1 if cost is None else cost(left, right)
        if cost is not None and run.left < 0:
            raise CostError
        try:
            return function(left, right)
        except (TypeError, ValueError, ArithmeticError) as error:
            raise self._convert_error(error, (left, right)) from None

    def _find(self, classes: tuple[type, ...], values: Sequence[Any]) -> Overload:
        check_valid(*values)
        for overload in self._overloads:
            if overload.accepts(classes):
                self._cache[classes] = overload
                if overload.work is None and not overload.needs_evaluation:
                    self._simple[classes] = overload.call, overload.cost
                return overload
        raise _mismatch(self._overloads[0].name, values)

    def _convert_error(self, error: Exception, values: Sequence[Any]) -> EvaluationError:
        if isinstance(error, TypeError):
            return _mismatch(self._overloads[0].name, values)
        return error if isinstance(error, EvaluationError) else EvaluationError(str(error))


def _mismatch(name: str, values: Sequence[Any]) -> EvaluationError:
    """Returns the error for arguments that no overload accepts. Upstream: evalBinary and MaybeNoSuchOverload."""
    if name in _CHECK_OWN_ARGUMENTS:
        return no_overload()
    if name not in _CHECK_FIRST_ARGUMENT:
        return no_overload(f"{name}({', '.join(map(type_name, values))})")
    first = values[0].__class__
    is_accepted = any(overload.parameters[0].name == class_type(first).name for overload in functions()[name])
    is_unnamed = is_accepted or first in (str, Duration, Timestamp) or (name == "-_" and first is bool)
    return no_overload("" if is_unnamed else name)
