"""Interprets the result of a user's predicate, so that a mistake in it cannot pass for success."""

from __future__ import annotations

import inspect
from collections.abc import AsyncIterator, Iterator
from concurrent.futures import Future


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
