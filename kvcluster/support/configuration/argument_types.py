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
from typing import Annotated, Any, Literal, Union, cast, get_args, get_origin, get_type_hints, is_typeddict

from kvcluster.support.configuration.arguments import (
    check_call,
    explain_misplaced_string,
    find_type_parameters,
    give_example,
)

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


def checked[F: Callable[..., Any]](function: F) -> F:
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


def checked_except[F: Callable[..., Any]](*names: str) -> Callable[[F], F]:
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
            try:
                parameters.check(name, value)
            except TypeError as error:
                hint = give_example(name)
                if isinstance(value, str) and name in names[: len(arguments)]:
                    hint = explain_misplaced_string(function, arguments)
                raise TypeError(f"{error}{hint}") from None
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
        self._hints: dict[str, _Hint] = {}

    def check(self, name: str, value: object) -> None:
        hint = self._hints.get(name) or _Hint(self[name])
        if problem := hint.find_mismatch(value):
            raise TypeError(name + problem)
        if name in self._names:
            self._hints[name] = hint
            if name == "self" or type(value) in hint.accepted:
                self.accepted.add((name, type(value)))

    def __missing__(self, name: str) -> Any:
        if name not in self._names:
            unpacked = get_args(self[self._keywords]) if self._keywords else ()
            return _read_fields(unpacked[0]).get(name, Any) if unpacked and is_typeddict(unpacked[0]) else Any
        hint = self._function.__annotations__.get(name, Any)
        try:
            scope = find_type_parameters(self._function)
            self[name] = eval(hint, self._function.__globals__, scope) if isinstance(hint, str) else hint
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
    problem = _Hint(hint).find_mismatch(value)
    return problem and name + problem


class _Hint:
    """A hint that is taken apart only once, however many values and elements it checks.

    Attributes:
        accepted: The types that have passed, and whose values have no parts to check.
    """

    def __init__(self, hint: Any) -> None:
        self._choices = [_Choice(choice) for choice in _list_choices(hint)]
        self.accepted: set[type] = set()

    def find_mismatch(self, value: Any) -> str:
        """Returns what follows the value's name in the message, such as "[2].key 7: expected bytes"; or ""."""
        problem = ""
        for choice in self._choices:
            if not choice.has_outer_type(value):
                continue
            parts = choice.list_parts(value)
            if parts is None and isinstance(value, PLAIN_TYPES):
                self.accepted.add(type(value))
            for key, part, hint in parts or ():
                if type(part) not in hint.accepted and (problem := hint.find_mismatch(part)):
                    problem = (f".{key}" if choice.is_named_tuple else f"[{key!r}]") + problem
                    break
            else:
                return ""
        if problem:
            return problem
        shown = repr(value)
        shown = shown if len(shown) <= MAX_VALUE_CHARS else f"{shown[:MAX_VALUE_CHARS]}…"
        return f" {shown}: expected {' or '.join(dict.fromkeys(choice.describe() for choice in self._choices))}"


class _Choice:
    """One alternative of a hint. The hints of its parts are read on first use, because a type may contain itself."""

    def __init__(self, hint: Any) -> None:
        self._origin = get_origin(hint)
        self._expected = self._origin or hint
        self._arguments = get_args(hint)
        self._is_typed_dict = is_typeddict(self._expected)
        self._is_container = self._expected in CONTAINERS
        self.is_named_tuple = isinstance(hint, type) and issubclass(hint, tuple) and hasattr(hint, "_fields")

    @functools.cached_property
    def _fields(self) -> dict[str, _Hint]:
        return {name: _Hint(hint) for name, hint in _read_fields(self._expected).items()}

    @functools.cached_property
    def _elements(self) -> list[_Hint]:
        return [_Hint(hint) for hint in self._arguments]

    def has_outer_type(self, value: object) -> bool:
        expected = self._expected
        if expected is int or expected is float:
            is_number = isinstance(value, numbers.Integral if expected is int else numbers.Real)
            return is_number and not isinstance(value, bool)
        if self._is_container:
            return isinstance(value, Iterable) and not isinstance(value, str | bytes | Mapping)
        if expected is dict or self._is_typed_dict:
            return isinstance(value, Mapping)
        try:
            return isinstance(value, expected)
        except TypeError:  # Any, a type variable or a protocol
            return True

    def list_parts(self, value: Any) -> Iterable[tuple[object, object, _Hint]] | None:
        """Returns the key, the value and the hint of each element or field. An iterator is not consumed.

        Returns None if no value of this type has parts to check.
        """
        origin, types = self._origin, self._arguments
        if self.is_named_tuple:
            return [(key, getattr(value, key), hint) for key, hint in self._fields.items()]
        if self._is_typed_dict and origin is None:
            return [(key, field, self._fields[key]) for key, field in value.items() if key in self._fields]
        if origin in (Mapping, dict) and types and types[1] is not Any:
            return [(key, element, self._elements[1]) for key, element in value.items()]
        if origin in CONTAINERS and types and isinstance(value, list | tuple | set | frozenset):
            hints = self._elements if origin is tuple and types[-1] is not ... else self._elements[:1] * len(value)
            return zip(range(len(value)), value, hints, strict=False)
        return None

    def describe(self) -> str:
        return "a dict" if self._is_typed_dict else NAMES.get(self._expected) or self._expected.__name__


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
