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
from typing import Any, NamedTuple

from apiserver.objects.meta.cel.types import DYN, CelType, parse_type, split_types
from apiserver.objects.meta.cel.values import class_type

_SIGNATURE = re.compile(r"(?:<(?P<target>.+?)>\.)?(?P<name>[^ (]+)\((?P<parameters>.*)\) (?P<result>[^ ].*)")

CHARACTER = 0.1
"""The cost of reading one character. Most other operations cost 1."""


class Overload(NamedTuple):
    """One signature of a function.

    Attributes:
        parameters: The parameter types. The first one of a method is its target.
        cost: A function that returns the additional cost of a call with these arguments. None means 0.
        needs_evaluation: Whether the first argument of `call` is the Evaluation, which `equal` needs.
    """

    name: str
    is_method: bool
    parameters: tuple[CelType, ...]
    result: CelType
    call: Callable[..., Any]
    cost: Callable[..., float] | None
    needs_evaluation: bool = False

    def takes(self, classes: Iterable[type]) -> bool:
        """Whether values of these classes are valid arguments. Does not check the items of lists and maps."""
        return all(
            parameter is DYN or parameter.is_variable or parameter.name == class_type(kind).name
            for parameter, kind in zip(self.parameters, classes, strict=True)
        )


Functions = dict[str, list[Overload]]


def declare(
    signature: str,
    call: Callable[..., Any],
    cost: Callable[..., float] | None = None,
    *,
    needs_evaluation: bool = False,
) -> Overload:
    found = _SIGNATURE.fullmatch(signature)
    assert found is not None, signature
    target, name, parameters, result = found.groups()
    types = [*([target] if target else []), *split_types(parameters)]
    return Overload(name, bool(target), tuple(map(parse_type, types)), parse_type(result), call, cost, needs_evaluation)


def traversal(text: Any, *_: Any) -> float:
    """Returns the cost of a function that reads its first argument, and may return a string of the same length."""
    return len(text) * 2 * CHARACTER


def parsing(text: str, *_: Any) -> float:
    """Returns the cost of parsing a string, such as a time. It is higher than upstream, because Python is slower."""
    return 20 + len(text) * CHARACTER


def items(values: Any, *_: Any) -> float:
    """Returns the cost of a function that reads each item of its first argument."""
    return sum(1 + len(each) * CHARACTER if isinstance(each, str) else 1 for each in values)


def ordered(values: Any) -> float:
    """Returns the cost of comparing the items of a list. Raises TypeError for nested lists, which CEL cannot order."""
    if any(each.__class__ is list for each in values):
        raise TypeError
    return items(values)


def search(text: Any, pattern: str, *_: Any) -> float:
    """Returns the cost of matching a regular expression."""
    return (1 + len(text)) * CHARACTER * (1 + len(pattern) / 4)
