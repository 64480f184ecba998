"""Signature helpers: forwards a constructor's arguments, and suggests the right name for a misspelt one.

    class LocalCluster(SyncFacade[AsyncLocalCluster]):
        @with_arguments_of(AsyncLocalCluster)
        def __init__(self, **options: Any) -> None: ...

Editors, type checkers, `help` and `inspect.signature` then show the arguments of AsyncLocalCluster, which are listed only there.
"""

from __future__ import annotations

import functools
import inspect
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Concatenate, ParamSpec, TypeVar, get_args, get_type_hints

P = ParamSpec("P")
S = TypeVar("S")


def with_arguments_of(
    source: Callable[P, object],
) -> Callable[[Callable[Concatenate[S, ...], None]], Callable[Concatenate[S, P], None]]:
    """Gives an `__init__` the arguments and the documentation of another class. It may read some, and passes the others on."""

    def decorate(function: Callable[Concatenate[S, ...], None]) -> Callable[Concatenate[S, P], None]:
        @functools.wraps(source.__init__)
        def init(self: S, *arguments: P.args, **options: P.kwargs) -> None:
            try:
                function(self, *arguments, **options)
            except TypeError:
                check_call(init, (self, *arguments), options, type(self).__name__)
                raise

        return init

    return decorate


def list_arguments(function: Callable[..., Any]) -> dict[str, Any]:
    """The types of a function's arguments by name, also of those that a TypedDict describes.

    Raises TypeError for a function that accepts any name, and for one without a signature.
    """
    hints = get_type_hints(function)
    found: dict[str, Any] = {}
    for name, parameter in inspect.signature(function).parameters.items():
        if parameter.kind is parameter.VAR_KEYWORD:
            found |= get_type_hints(*get_args(hints[name]))
        elif parameter.kind is parameter.VAR_POSITIONAL:
            found[name] = Sequence[hints[name]]  # type: ignore[valid-type]
        elif name != "self":
            found[name] = hints.get(name, Any)
    return found


def check_call(
    function: Callable[..., object], arguments: Sequence[object], options: Mapping[str, object], title: str = ""
) -> None:
    """Raises a TypeError that says what is wrong with the arguments of a call; does nothing if they fit.

    For calls that have failed with a TypeError, whose message often names an inner function.
    `title` replaces the function's name in the new message.
    """
    try:
        known = list_arguments(function)
    except (NameError, TypeError, ValueError):  # any name is allowed, or the arguments cannot be found out
        return
    title = title or f"{function.__name__}()"
    for name in options:
        if name not in known:
            from difflib import get_close_matches  # lazy: few calls are wrong

            near = get_close_matches(name, known, n=1)
            hint = f"did you mean {near[0]!r}?" if near else f"it has {', '.join(known) or 'none'}"
            raise TypeError(f"{title} has no argument {name!r}; {hint}") from None
    try:
        inspect.signature(function).bind(*arguments, **options)
    except TypeError as error:
        raise TypeError(f"{title}: {error}") from None
