"""Declares CEL functions: their signatures, implementations and costs.

A signature is written as in Kubernetes' documentation:

    size(string) int                       a function
    <string>.split(string) list(string)    a method
    <list(A)>.indexOf(A) int               A stands for any type

Upstream: cel-go's package common/decls.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from math import ceil
from typing import Any, NamedTuple

from apiserver.objects.meta.cel.types import DYN, CelType, parse_type, split_types
from apiserver.objects.meta.cel.values import CHARACTER, class_type

_SIGNATURE = re.compile(r"(?:<(?P<target>.+?)>\.)?(?P<name>[^ (]+)\((?P<parameters>.*)\) (?P<result>[^ ].*)")

PATTERN = 0.25
"""The cost of each character of a regular expression.

It is multiplied by the cost of reading the string. The value is cel-go's RegexStringLengthCostFactor.
"""


class Overload(NamedTuple):
    """One signature of a function.

    Attributes:
        parameters: The parameter types. The first one of a method is its target.
        call: The implementation. It raises ValueError or ArithmeticError, or TypeError if items have the wrong type.
        cost: A function that returns Kubernetes' runtime cost of a call with these arguments. None means 1.
        work: A function that returns the work of a call that `cost` does not cover. See `Evaluation.work`.
        needs_evaluation: Whether the first argument of `call` is the Evaluation, which `equal` needs.
    """

    name: str
    is_method: bool
    parameters: tuple[CelType, ...]
    result: CelType
    call: Callable[..., Any]
    cost: Callable[..., int] | None
    work: Callable[..., float] | None = None
    needs_evaluation: bool = False

    def accepts(self, classes: Iterable[type]) -> bool:
        """Whether values of these classes are valid arguments. Does not check the items of lists and maps."""
        return all(
            parameter is DYN or parameter.is_variable or parameter.name == class_type(kind).name
            for parameter, kind in zip(self.parameters, classes, strict=True)
        )


Functions = dict[str, list[Overload]]


def declare(
    signature: str,
    call: Callable[..., Any],
    cost: Callable[..., int] | None = None,
    *,
    work: Callable[..., float] | None = None,
    needs_evaluation: bool = False,
) -> Overload:
    match = _SIGNATURE.fullmatch(signature)
    assert match is not None, signature
    target, name, parameters, result = match.groups()
    types = [*([target] if target else []), *split_types(parameters)]
    return Overload(
        name, bool(target), tuple(map(parse_type, types)), parse_type(result), call, cost, work, needs_evaluation
    )


def parse_predicate(parse: Callable[..., Any]) -> Callable[..., bool]:
    """Returns a predicate that is true if a string can be parsed."""

    def is_valid(*arguments: Any) -> bool:
        try:
            parse(*arguments)
        except ValueError:
            return False
        return True

    return is_valid


def charged_by_call(*_: Any) -> int:
    """Returns 0, as the cost of a function that charges its cost to the Evaluation itself."""
    return 0


def traversal(text: Any, *_: Any) -> int:
    """Returns the cost of a function that reads its first argument."""
    return ceil(len(text) * CHARACTER)


def double_traversal(text: Any, *_: Any) -> int:
    """Returns the cost of a function that reads its first argument, and writes a result of the same length."""
    return ceil(len(text) * 2 * CHARACTER)


def search(text: str, pattern_size: int) -> int:
    """Returns the cost of matching a regular expression of this many characters."""
    return ceil((1 + len(text)) * CHARACTER) * ceil(pattern_size * PATTERN)


def scalar_traversal(value: Any, *_: Any) -> int:
    """Returns the cost of reading a scalar in Kubernetes' list library. Upstream: traversalCost."""
    if isinstance(value, str):
        return int((len(value) if value.isascii() else len(value.encode())) * CHARACTER)
    return int(len(value) * CHARACTER) if isinstance(value, bytes) else 1


def parsing(text: str, *_: Any) -> float:
    """Returns the work (see `Evaluation.work`) of parsing a string, such as a timestamp."""
    return 20 + len(text)
