"""Offloads long computations to a thread pool, so that the event loop can serve other requests.

Although Python runs only one thread at a time, this helps: the interpreter switches every 5 ms, and the YAML parser lets other
threads run, too (yaml_reader.py). There are only two threads, because they compete with the event loop.
"""

from __future__ import annotations

from collections.abc import Callable
from contextvars import ContextVar
from typing import ParamSpec, TypeVar

from kvcluster.process.thread_pool import TransientThreadPool

A = TypeVar("A")
P = ParamSpec("P")
T = TypeVar("T")

LARGE_BYTES = 64 * 1024
"""The size up to which JSON is decoded and validated in a few milliseconds.

Larger objects go to a thread. A lower limit would make usual objects pay for the handover.
"""

_threads = TransientThreadPool(2, "large-object")
_is_tentative = ContextVar("is_tentative", default=False)


class TooSlowError(Exception):
    """Raised by a function that `offload_if_slow` called on the event loop, to request a retry in a thread."""


def yaml_weight(body: bytes) -> int:
    """Returns the number of bytes of JSON that take as long to parse as this YAML."""
    return 8 * len(body)


async def offload(size_bytes: int, function: Callable[P, T], *arguments: P.args, **named: P.kwargs) -> T:
    """Calls the function, in a thread if `size_bytes` exceeds LARGE_BYTES."""
    if size_bytes <= LARGE_BYTES:
        return function(*arguments, **named)
    return await _threads.run(lambda: function(*arguments, **named))


async def offload_if_slow(size_bytes: int, function: Callable[[A], T], argument: A) -> T:
    """Works like `offload`, for a function without side effects whose run time does not depend on the size alone.

    If `is_tentative()` is true, the function may raise TooSlowError. It is then called again, in a thread.
    """
    if size_bytes <= LARGE_BYTES:
        token = _is_tentative.set(True)
        try:
            return function(argument)
        except TooSlowError:
            pass
        finally:
            _is_tentative.reset(token)
    return await _threads.run(lambda: function(argument))


def is_tentative() -> bool:
    """Returns whether `offload_if_slow` has called the current function on the event loop."""
    return _is_tentative.get()
