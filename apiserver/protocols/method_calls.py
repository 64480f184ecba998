"""Calls a Python method with the JSON arguments of a request, after checking them against its type hints."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Sequence
from types import UnionType
from typing import Any, Literal, NamedTuple, Union, get_args, get_origin

from kvcluster.configuration.arguments import list_arguments

TYPES = {str: "a string", int: "a whole number", float: "a number", bool: "true or false"}


class ApiMethod(NamedTuple):
    """A method that is called over HTTP. `signature` defines its arguments; `call` takes the same arguments, without `self`."""

    signature: Callable[..., Any]
    call: Callable[..., Any]


def _matches_hint(value: object, hint: Any) -> bool:
    """Whether a JSON value matches a type hint."""
    expected_type = get_origin(hint) or hint
    if expected_type in (Union, UnionType):
        return any(_matches_hint(value, choice) for choice in get_args(hint))
    if expected_type is Any or not isinstance(expected_type, type):
        return True  # the method validates the value
    if isinstance(value, bool | int | str):
        return expected_type is type(value) or (expected_type is float and type(value) is int)
    try:
        return isinstance(value, expected_type)
    except TypeError:  # a Protocol, such as that of the models of other clients; no JSON value has its methods
        return False


def call_method(method: ApiMethod, arguments: dict[str, Any]) -> Any:
    """Calls a method. Raises ValueError for an unknown, mistyped or missing argument."""
    hints = list_arguments(method.signature)
    known = {
        name: str if get_origin(hint) is Literal else hint for name, hint in hints.items()
    }  # each method validates its Literal values
    for name, value in arguments.items():
        if name not in known:
            raise ValueError(f"there is no argument {name!r}; there are: {', '.join(known) or 'none'}")
        if not _matches_hint(value, known[name]):
            raise ValueError(f"{name} {value!r}: expected {TYPES.get(known[name], known[name])}")
    positional: Sequence[Any] = ()
    for name, parameter in inspect.signature(method.signature).parameters.items():
        if parameter.kind is parameter.VAR_POSITIONAL:
            positional = arguments.pop(name, ())
        elif name in known and name not in arguments and parameter.default is parameter.empty:
            raise ValueError(f"the argument {name!r} is missing")
    return method.call(*positional, **arguments)
