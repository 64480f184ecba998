"""Signature helpers: forwards a constructor's arguments, and suggests the right name for a misspelled one.

    class LocalCluster:
        @with_arguments_of(LocalBackend)
        def __init__(self, **options: Any) -> None: ...

Editors, type checkers, `help` and `inspect.signature` then show the arguments of LocalBackend, which are listed only there.
"""

from __future__ import annotations

import functools
import inspect
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from types import SimpleNamespace
from typing import Any, Concatenate, get_args, get_type_hints

EXAMPLES = {"label_selector": '"app=web"', "until": "lambda current: …"}
"""Values for the parameters whose type does not tell a user what to write."""


def with_arguments_of[**P, S](
    source: Callable[P, object],
) -> Callable[[Callable[Concatenate[S, ...], None]], Callable[Concatenate[S, P], None]]:
    """Gives an `__init__` the signature and docstring of another class, to which it forwards its arguments."""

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


def find_type_parameters(function: Callable[..., Any]) -> dict[str, object]:
    """Returns the type parameters of a function and of its class by name. Annotations use them, but they are no globals."""
    class_name = getattr(function, "__qualname__", "").partition(".")[0]
    owner = getattr(function, "__globals__", {}).get(class_name)
    parameters = (*getattr(owner, "__type_params__", ()), *getattr(function, "__type_params__", ()))
    return {parameter.__name__: parameter for parameter in parameters}


def list_arguments(function: Callable[..., Any]) -> dict[str, Any]:
    """Returns the types of a function's arguments by name, including those that a TypedDict describes.

    Raises TypeError for a function that accepts any name, and for one without a signature.
    """
    # The type of the result is left out, because its module may be imported only for type checkers.
    annotations = {name: hint for name, hint in getattr(function, "__annotations__", {}).items() if name != "return"}
    unwrapped = inspect.unwrap(function)
    namespace = getattr(unwrapped, "__globals__", {})
    hints = get_type_hints(SimpleNamespace(__annotations__=annotations), namespace, find_type_parameters(unwrapped))
    types: dict[str, Any] = {}
    for name, parameter in inspect.signature(function).parameters.items():
        if parameter.kind is parameter.VAR_KEYWORD:
            types |= get_type_hints(*get_args(hints[name]))
        elif parameter.kind is parameter.VAR_POSITIONAL:
            types[name] = Sequence[hints[name]]  # type: ignore[valid-type]
        elif name != "self":
            types[name] = hints.get(name, Any)
    return types


def check_call(
    function: Callable[..., object], arguments: Sequence[object], options: Mapping[str, object], title: str = ""
) -> None:
    """Validates the arguments of a call, and raises a descriptive TypeError if they do not match the signature.

    Call it after a TypeError, whose message often names an inner function. `title` replaces the function's name in the
    new message.
    """
    try:
        accepted = list_arguments(function)
    except NameError, TypeError, ValueError:  # any name is allowed, or the signature cannot be inspected
        return
    if function.__name__ == "__init__":
        title = title or function.__qualname__.removesuffix(".__init__")
    title = title or f"{function.__name__}()"
    signature = inspect.signature(function)
    for name in options:
        if name not in accepted:
            from difflib import get_close_matches  # noqa: PLC0415 - only invalid calls need it

            matches = get_close_matches(name, accepted, n=1)
            hint = f"it has {', '.join(accepted) or 'none'}"
            if matches:
                hint = f"did you mean {matches[0]!r}{give_example(matches[0])}?"
            if name == "name":
                hint = _suggest_reference(signature, (*arguments, options[name])) or hint
            raise TypeError(f"{title} has no argument {name!r}; {hint}") from None
    try:
        signature.bind(*arguments, **options)
    except TypeError as error:
        raise TypeError(f"{title}: {error}{_suggest_keywords(signature, accepted, arguments)}") from None


def give_example(name: str) -> str:
    """Returns the end of a message that shows a value for a parameter, if it needs an example; or else ""."""
    return f", as in {name}={EXAMPLES[name]}" if name in EXAMPLES else ""


def explain_misplaced_string(function: Callable[..., object], arguments: Sequence[object]) -> str:
    """Returns the end of a message about a positional string of the wrong type, if it may be a name or a filter; or else ""."""
    signature = inspect.signature(function)
    if hint := _suggest_reference(signature, arguments):
        return f"; {hint}"
    if any(parameter.kind is parameter.VAR_KEYWORD for parameter in signature.parameters.values()):
        with suppress(NameError, TypeError, ValueError):  # as in `check_call`
            names = [f"{name}=" for name in list_arguments(function) if name not in signature.parameters]
            return f"; these arguments need their names: {', '.join(names)}"
    return ""


def _suggest_keywords(signature: inspect.Signature, accepted: Mapping[str, Any], arguments: Sequence[object]) -> str:
    """Returns the end of a message that says what to write if there are too many positional arguments, or else ""."""
    try:
        signature.bind_partial(*arguments)
    except TypeError:
        if hint := _suggest_reference(signature, arguments):
            return f"; {hint}"
        positional = {
            name for name, parameter in signature.parameters.items() if parameter.kind < parameter.KEYWORD_ONLY
        }
        if names := [name for name in accepted if name not in positional]:
            return f"; these arguments need their names: {', '.join(names)}"
        return f"; it takes {', '.join(accepted) or 'none'}"
    return ""


def _suggest_reference(signature: inspect.Signature, arguments: Sequence[object]) -> str:
    """Returns a hint if a parameter `reference` got only a type, and a name follows it, as for kubectl; or else ""."""
    for parameter, kind, name in zip(signature.parameters, arguments, arguments[1:], strict=False):
        if parameter == "reference" and isinstance(kind, str) and isinstance(name, str) and "/" not in kind:
            return f'write the type and the name as one argument: "{kind}/{name}"'
    return ""
