"""Checks the arguments of public functions against their annotations, so that a wrong type is never misread.

Python would take the string "admins" for six groups, True for the number 1, and "false" for true. Libraries for runtime
type checks accept the first two, because the type system does. So this check is our own, and stricter there. Elsewhere
it is lenient: any iterable is a sequence, and what it cannot decide, such as a protocol, passes. `checked` checks no values;
`check_choice` and `check_choices` do that for a `Literal`.
"""

from __future__ import annotations

import dataclasses
import functools
import inspect
import numbers
import os
import sys
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence, Set
from pathlib import Path
from types import NoneType, UnionType
from typing import Annotated, Any, Literal, TypeVar, Union, cast, get_args, get_origin, get_type_hints, is_typeddict

from kvcluster.support.configuration.arguments import check_call

F = TypeVar("F", bound=Callable[..., Any])

PLAIN_TYPES = (str, bytes, int, float, NoneType, dict, list, tuple)
"""The types whose checks are remembered. Others are not, because each mock has a class of its own."""
CONTAINERS = (Iterable, Collection, Sequence, Set, list, tuple, set, frozenset)
NAMES: dict[object, str] = {
    str: "a string", bytes: "bytes", int: "a whole number", float: "a number", bool: "true or false", NoneType: "None",
    os.PathLike: "a path", Callable: "a function", Mapping: "a dict", dict: "a dict", type: "a class",
    **dict.fromkeys(CONTAINERS, "a list"),
}  # fmt: skip
MAX_VALUE_CHARS = 60
"""The length of a value in a message, which then fits on one line. A wrong argument may be a whole manifest."""


def checked(function: F) -> F:
    """Makes a function or a coroutine function raise TypeError for an argument of the wrong type.

    The TypeError for a misspelled argument suggests the right name.
    """

    @functools.wraps(function)
    def call(*arguments: object, **options: object) -> object:
        check_types(function, arguments, options)
        try:
            return function(*arguments, **options)
        except TypeError:
            check_call(function, arguments, options)
            raise

    @functools.wraps(function)
    async def call_async(*arguments: object, **options: object) -> object:
        check_types(function, arguments, options)
        try:
            return await function(*arguments, **options)
        except TypeError:
            check_call(function, arguments, options)
            raise

    return cast(F, call_async if inspect.iscoroutinefunction(function) else call)


def checked_except(*names: str) -> Callable[[F], F]:
    """Like `checked`, for a function that has better messages of its own for some arguments."""

    def decorate(function: F) -> F:
        _read_parameters(function).update(dict.fromkeys(names, Any))
        return checked(function)

    return decorate


def check_types(function: Callable[..., object], arguments: Sequence[object], options: Mapping[str, object]) -> None:
    """Raises TypeError if an argument has the wrong type. Unknown and missing arguments are left to the call."""
    parameters = _read_parameters(function)
    names = parameters.positional
    for name, value in (*zip(names, arguments, strict=False), *options.items()):
        if (name, type(value)) not in parameters.accepted:
            parameters.check(name, value)
    if parameters.variadic:
        for value in arguments[len(names) :]:
            parameters.check(parameters.variadic, value)


def check_fields(record: Any) -> None:
    """Raises TypeError if a field of a dataclass has the wrong type."""
    for name, hint in _read_fields(record.__class__).items():
        value = getattr(record, name)
        # Most fields of a configuration have their defaults. Checking those would add 5 % to a test with a new cluster.
        if value is getattr(record.__class__, name, dataclasses.MISSING):
            continue
        if problem := find_mismatch(name, value, hint):
            raise TypeError(problem)


def check_choice(name: str, value: object, literal: Any, error: type[Exception] = ValueError) -> None:
    """Raises `error` if a value is not one of those of a `Literal`."""
    if value not in get_args(literal):
        raise error(f"{name} must be one of {', '.join(filter(None, get_args(literal)))}, not {value!r}")


def check_choices(record: Any, error: type[Exception] = ValueError) -> None:
    """Checks each field of a dataclass or NamedTuple whose type is a `Literal`, and raises `error` for the first wrong one."""
    for name, hint in _read_fields(record.__class__).items():
        if get_origin(hint) is Literal:
            check_choice(name, getattr(record, name), hint, error)


class _Parameters(dict[str, Any]):
    """The types of a function's parameters by name. Each is evaluated when it is first needed, to keep starts fast."""

    def __init__(self, function: Callable[..., object]) -> None:
        self._function = inspect.unwrap(function)
        kinds = {name: parameter.kind for name, parameter in inspect.signature(function).parameters.items()}
        self.positional = [name for name, kind in kinds.items() if kind < inspect.Parameter.VAR_POSITIONAL]
        self.variadic = next((name for name, kind in kinds.items() if kind is inspect.Parameter.VAR_POSITIONAL), "")
        self._keywords = next((name for name, kind in kinds.items() if kind is inspect.Parameter.VAR_KEYWORD), "")
        self._names = kinds.keys()
        self.accepted: set[tuple[str, type]] = set()
        """The parameters and types that have passed, and whose values have no parts to check. Later calls skip them."""

    def check(self, name: str, value: object) -> None:
        hint = self[name]
        if problem := find_mismatch(name, value, hint):
            raise TypeError(problem)
        if name in self._names and (name == "self" or _is_decided_by_type(value, hint)):
            self.accepted.add((name, type(value)))

    def __missing__(self, name: str) -> Any:
        if name not in self._names:
            unpacked = get_args(self[self._keywords]) if self._keywords else ()
            return _read_fields(unpacked[0]).get(name, Any) if unpacked and is_typeddict(unpacked[0]) else Any
        hint = self._function.__annotations__.get(name, Any)
        try:
            self[name] = eval(hint, self._function.__globals__) if isinstance(hint, str) else hint
        except NameError:  # the type is imported only for type checkers
            self[name] = Any
        return self[name]


_read_parameters = functools.cache(_Parameters)


@functools.cache
def _read_fields(record_type: type) -> dict[str, Any]:
    """Returns the types of the fields of a TypedDict, a NamedTuple or a dataclass."""
    unknown: dict[str, Any] = {}
    while True:
        try:
            hints = get_type_hints(record_type, vars(sys.modules[record_type.__module__]) | unknown)
        except NameError as error:  # the type is imported only for type checkers
            unknown[str(error.name)] = Any
        except TypeError:  # and it is generic
            return {}
        else:
            # In a compiled module, mypyc replaces a hint that it cannot keep, such as another NamedTuple, with `type`.
            return {name: Any if hint is type else hint for name, hint in hints.items()}


def find_mismatch(name: str, value: Any, hint: Any) -> str:
    """Returns a message if a value, or a part of it, does not have the type of a hint; otherwise ""."""
    choices = _list_choices(hint)
    problem = ""
    for choice in choices:
        if _has_outer_type(value, choice):
            parts = _list_parts(name, value, choice) or ()
            problem = next(filter(None, (find_mismatch(*part) for part in parts)), "")
            if not problem:
                return ""
    if problem:
        return problem
    shown = repr(value)
    shown = shown if len(shown) <= MAX_VALUE_CHARS else f"{shown[:MAX_VALUE_CHARS]}…"
    return f"{name} {shown}: expected {' or '.join(dict.fromkeys(map(_describe, choices)))}"


def _list_choices(hint: Any) -> Sequence[Any]:
    """Returns the alternatives of a hint. A literal stands for its type, since the function names the valid values."""
    origin = get_origin(hint)
    if origin is Annotated:
        return _list_choices(get_args(hint)[0])
    if origin is Literal:
        return [type(literal) for literal in get_args(hint)]
    if origin in (Union, UnionType):
        return [choice for member in get_args(hint) for choice in _list_choices(member)]
    return [NoneType if hint is None else os.PathLike if hint is Path else hint]


def _has_outer_type(value: object, hint: Any) -> bool:
    expected = get_origin(hint) or hint
    if expected in (int, float):
        return isinstance(value, numbers.Integral if expected is int else numbers.Real) and not isinstance(value, bool)
    if expected in CONTAINERS:
        return isinstance(value, Iterable) and not isinstance(value, str | bytes | Mapping)
    if expected is dict or is_typeddict(expected):
        return isinstance(value, Mapping)
    try:
        return isinstance(value, expected)
    except TypeError:  # Any, a type variable or a protocol
        return True


def _list_parts(name: str, value: Any, hint: Any) -> list[tuple[str, object, Any]] | None:
    """Returns the name, the value and the type of each element or field. An iterator is not consumed.

    Returns None if no value of this type has parts to check.
    """
    origin, types = get_origin(hint), get_args(hint)
    if is_typeddict(hint):
        return [(f"{name}[{key!r}]", field, _read_fields(hint).get(key, Any)) for key, field in value.items()]
    if origin is None and isinstance(hint, type) and issubclass(hint, tuple) and hasattr(hint, "_fields"):
        return [(f"{name}.{key}", getattr(value, key), field) for key, field in _read_fields(hint).items()]
    if origin in (Mapping, dict) and types and types[1] is not Any:
        return [(f"{name}[{key!r}]", element, types[1]) for key, element in value.items()]
    if origin in CONTAINERS and types and isinstance(value, list | tuple | set | frozenset):
        types = types if origin is tuple and types[-1] is not ... else types[:1] * len(value)
        return [(f"{name}[{index}]", *pair) for index, pair in enumerate(zip(value, types, strict=False))]
    return None


def _is_decided_by_type(value: object, hint: Any) -> bool:
    """Returns whether a hint accepts all values of this value's type, and that type is plain data."""
    return isinstance(value, PLAIN_TYPES) and any(
        _has_outer_type(value, choice) and _list_parts("", value, choice) is None for choice in _list_choices(hint)
    )


def _describe(hint: Any) -> str:
    expected = get_origin(hint) or hint
    return "a dict" if is_typeddict(expected) else NAMES.get(expected) or expected.__name__
