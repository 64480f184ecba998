"""Declares CEL functions: their signatures, implementations and costs.

A signature is written as in Kubernetes' documentation:

    size(string) int                       a function
    <string>.split(string) list(string)    a method
    <list(A)>.indexOf(A) int               A stands for any type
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
    """One signature of a function. parameters: the first one of a method is its target.

    cost: returns the additional cost of a call with these arguments; None: 0. sees_run: the first argument of `call` is the
    Evaluation, which `equal` needs.
    """

    name: str
    is_method: bool
    parameters: tuple[CelType, ...]
    result: CelType
    call: Callable[..., Any]
    cost: Callable[..., float] | None
    sees_run: bool = False

    def takes(self, kinds: Iterable[type]) -> bool:
        """Whether values of these classes are valid arguments. Does not check the items of lists and maps."""
        return all(
            parameter is DYN or parameter.is_variable or parameter.name == class_type(kind).name
            for parameter, kind in zip(self.parameters, kinds, strict=True)
        )


Functions = dict[str, list[Overload]]


def declare(
    signature: str, call: Callable[..., Any], cost: Callable[..., float] | None = None, *, sees_run: bool = False
) -> Overload:
    found = _SIGNATURE.fullmatch(signature)
    assert found is not None, signature
    target, name, parameters, result = found.groups()
    types = [*([target] if target else []), *split_types(parameters)]
    return Overload(name, bool(target), tuple(map(parse_type, types)), parse_type(result), call, cost, sees_run)


def traversal(text: Any, *_: Any) -> float:
    """The cost of a function that reads its first argument, and may return a string of the same length."""
    return len(text) * 2 * CHARACTER


def parsing(text: str, *_: Any) -> float:
    """The cost of a function that parses a string, such as a time. It is higher than in Kubernetes, because Python is slower."""
    return 20 + len(text) * CHARACTER


def items(values: Any, *_: Any) -> float:
    """The cost of a function that reads each item of its first argument."""
    return sum(1 + len(each) * CHARACTER if isinstance(each, str) else 1 for each in values)


def ordered(values: Any) -> float:
    """The cost of a function that compares the items of its argument. Raises TypeError for lists, which have no order in CEL."""
    if any(each.__class__ is list for each in values):
        raise TypeError
    return items(values)


def search(text: Any, pattern: str, *_: Any) -> float:
    """The cost of a regular expression."""
    return (1 + len(text)) * CHARACTER * (1 + len(pattern) / 4)
