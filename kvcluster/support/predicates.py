"""Checks a user's callbacks and the results of predicates, so that a mistake in them cannot pass for success."""

from __future__ import annotations

import inspect
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from concurrent.futures import Future
from functools import partial
from types import BuiltinMethodType, FunctionType, MethodType


def check_callback(
    name: str,
    callback: object,
    arguments: Sequence[str],
    *,
    is_optional: bool = False,
    is_awaited: bool = False,
    may_yield: bool = False,
) -> None:
    """Rejects a callback that cannot be called with its arguments, or whose body would never run.

    Call it when the callback is registered. Later, the mistake might only be logged, or never be noticed.

    Args:
        name: The name of the callback, for the message.
        callback: What the user has passed.
        arguments: The names of the positional arguments that it will get.
        is_optional: Whether it may be None.
        is_awaited: Whether the caller awaits the result. A plain function passes too, because it may return an awaitable.
        may_yield: Whether the caller iterates the result, so that the callback may be a generator function.

    Raises:
        TypeError: The callback is not callable or has other parameters. Or it is defined with `async def` or has `yield`,
            and its caller does not expect that.
    """
    if callback is None and is_optional:
        return
    if not callable(callback):
        raise TypeError(f"{name} must be a function, not {callback!r}")
    flags = _read_code_flags(callback)
    if flags & (inspect.CO_COROUTINE | inspect.CO_ASYNC_GENERATOR) and not is_awaited:
        raise TypeError(f"{name} must not be defined with `async def`: it is called, but never awaited")
    if flags & (inspect.CO_GENERATOR | inspect.CO_ASYNC_GENERATOR) and not may_yield:
        raise TypeError(f"{name} must not be a generator function: it is called, but never iterated")
    if mismatch := find_parameter_mismatch(callback, arguments):
        raise TypeError(f"{name} {mismatch}")


def is_generator_function(callback: object) -> bool:
    """Returns whether a callback has `yield`. It may also be a partial function, or an object with `__call__`."""
    return bool(_read_code_flags(callback) & inspect.CO_GENERATOR)


def find_parameter_mismatch(callback: Callable[..., object], arguments: Sequence[str]) -> str:
    """Returns the predicate of a sentence if a callback cannot take these positional arguments; otherwise "".

    A callback without a signature, such as some builtins, passes.
    """
    if _surely_accepts(callback, len(arguments)):
        return ""
    try:
        # A decorator may add or remove arguments, as `mock.patch` does. So only the parameters of its wrapper count.
        signature = inspect.signature(callback, follow_wrapped=False)
    except TypeError, ValueError:
        return ""
    try:
        signature.bind(*arguments)
    except TypeError as error:
        return (
            f"is called with ({', '.join(arguments)}), but its parameters are {_format_parameters(signature)}: {error}"
        )
    return ""


def _surely_accepts(callback: object, count: int) -> bool:
    """Decides the usual cases without `inspect.signature`, which is slow: the built-in controllers have over 100 handlers."""
    if type(callback) is partial and not callback.keywords:
        count += len(callback.args)
        callback = callback.func
    if type(callback) is MethodType:
        callback = callback.__func__
        count += 1
    if type(callback) is BuiltinMethodType:  # such as `Random().random`, which each informer gets
        return count == 0 and getattr(callback, "__text_signature__", None) == "($self, /)"
    if type(callback) is not FunctionType or callback.__code__.co_kwonlyargcount:
        return False
    if callback.__code__.co_flags & inspect.CO_VARARGS:
        return count >= callback.__code__.co_argcount
    return count == callback.__code__.co_argcount


def _format_parameters(signature: inspect.Signature) -> str:
    """Returns the parameters in parentheses, without their annotations."""
    parameters = [parameter.replace(annotation=parameter.empty) for parameter in signature.parameters.values()]
    return str(signature.replace(parameters=parameters, return_annotation=signature.empty))


def _read_code_flags(callback: object) -> int:
    """Returns the flags that say whether a callback has `async def` or `yield`; 0 if it has no Python code.

    `inspect.iscoroutinefunction` would miss an object with `async def __call__`, and misjudge `Mock(spec=function)`.
    """
    while isinstance(callback, partial):
        callback = callback.func
    code = getattr(callback, "__code__", None) or getattr(type(callback).__call__, "__code__", None)
    flags = getattr(code, "co_flags", 0)
    return flags if isinstance(flags, int) else 0  # any attribute of a mock is another mock


def is_true(result: object) -> bool:
    """Returns the truth value of a predicate's result.

    Raises:
        TypeError: The result is true whatever the predicate has found, because it still has to be awaited, iterated or
            called. An example is the result of `lambda obj: check(obj)` if `check` is a coroutine function.
    """
    if isinstance(result, bool):
        return result
    if inspect.isawaitable(result) or isinstance(result, AsyncIterator):
        if inspect.iscoroutine(result):
            result.close()  # otherwise Python would also warn that it was never awaited
        remedy = "a predicate must not be asynchronous"
    elif isinstance(result, Future):
        remedy = "return its result()"
    elif isinstance(result, Iterator):
        remedy = "pass it to any() or all()"
    elif inspect.isroutine(result):
        remedy = "call it"
    else:
        return bool(result)
    raise TypeError(f"the predicate returned a {type(result).__name__}, which is always true; {remedy}")
