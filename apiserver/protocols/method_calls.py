"""Calls a Python method with the JSON arguments of a request, after checking them against its type hints."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

from kvcluster.support.configuration.argument_types import find_mismatch
from kvcluster.support.configuration.arguments import list_arguments


class ApiMethod(NamedTuple):
    """A method that is called over HTTP. `signature` defines its arguments; `call` takes the same arguments, without `self`."""

    signature: Callable[..., Any]
    call: Callable[..., Any]


def call_method(method: ApiMethod, arguments: dict[str, Any]) -> Any:
    """Calls a method. Raises ValueError for an unknown, mistyped or missing argument."""
    known = list_arguments(method.signature)
    for name, value in arguments.items():
        if name not in known:
            raise ValueError(f"there is no argument {name!r}; there are: {', '.join(known) or 'none'}")
        if problem := find_mismatch(name, value, known[name]):
            raise ValueError(problem)
    positional: Sequence[Any] = ()
    for name, parameter in inspect.signature(method.signature).parameters.items():
        if parameter.kind is parameter.VAR_POSITIONAL:
            positional = arguments.pop(name, ())
        elif name in known and name not in arguments and parameter.default is parameter.empty:
            raise ValueError(f"the argument {name!r} is missing")
    return method.call(*positional, **arguments)
