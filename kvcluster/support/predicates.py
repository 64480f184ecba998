"""Checks a user's callbacks and the results of predicates, so that a mistake in them cannot pass for success."""

from __future__ import annotations

import inspect
from collections.abc import AsyncIterator, Iterator
from concurrent.futures import Future


def check_synchronous(name: str, callback: object, *, may_yield: bool = False) -> None:
    """Rejects a callback whose body would never run, because its caller neither awaits nor iterates the result.

    Args:
        name: The name of the argument, for the message.
        callback: The callback, or None.
        may_yield: Whether the caller iterates the result, so that the callback may be a generator function.

    Raises:
        TypeError: The callback is defined with `async def`, or has `yield`.
    """
    if inspect.iscoroutinefunction(callback) or inspect.isasyncgenfunction(callback):
        raise TypeError(f"{name} must not be defined with `async def`: it is called, but never awaited")
    if inspect.isgeneratorfunction(callback) and not may_yield:
        raise TypeError(f"{name} must not be a generator function: it is called, but never iterated")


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
    raise TypeError(f"the predicate has returned a {type(result).__name__}, which is always true; {remedy}")
