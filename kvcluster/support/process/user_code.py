"""Finds the user's callbacks in the stacks of tasks and threads, so that an error can name the one that does not return."""

from __future__ import annotations

import asyncio
import sys
import traceback
from collections.abc import Iterable, Iterator
from types import FrameType
from typing import Any

_CLUSTER_PACKAGES = ("apiserver", "kvcluster", "aiohttp")
"""The packages that call the user's callbacks, apart from the standard library."""


def is_user_frame(frame: FrameType) -> bool:
    """Returns whether a frame belongs neither to a cluster nor to the standard library."""
    package = str(frame.f_globals.get("__name__")).partition(".")[0]
    if package == "unittest":  # a callback may be a mock
        return True
    return package not in _CLUSTER_PACKAGES and package not in sys.stdlib_module_names


def find_user_level() -> int:
    """Returns the `stacklevel` with which a warning of the calling function names the user's line, such as a `with` statement."""
    callers = traceback.walk_stack(sys._getframe(1))
    return next((level for level, (frame, _) in enumerate(callers, 1) if is_user_frame(frame)), 1)


def _name_callback(frames: Iterable[FrameType]) -> str:
    """Names the outermost frame of the user, such as "Gated.reconcile (gate.py, line 20)". Returns "" without one."""
    for frame in frames:
        if is_user_frame(frame):
            return f"{frame.f_code.co_qualname} ({frame.f_code.co_filename}, line {frame.f_lineno})"
    return ""


def name_calling_callback(frame: FrameType | None) -> str:
    """Names the user's callback in the stack of a thread, which ends with `frame`. Returns "" if there is none."""
    if frame is None:
        return ""
    innermost_first = [caller for caller, _ in traceback.walk_stack(frame)]
    return _name_callback(reversed(innermost_first))


def is_in_debugger(frame: FrameType | None) -> bool:
    """Returns whether the stack of a thread, which ends with `frame`, is waiting at a breakpoint of pdb."""
    return frame is not None and any(
        caller.f_globals.get("__name__") == "bdb" for caller, _ in traceback.walk_stack(frame)
    )


def name_cancelled_callbacks(ignored: Iterable[asyncio.Task[Any]] = ()) -> list[str]:
    """Names the user's callbacks in the tasks of the running loop that have been cancelled, but have not ended.

    If there is none, it names the callbacks in the tasks that a cluster has started, such as a plugin's `close` method.
    """
    cancelled, others = set(), set()
    for task in asyncio.all_tasks().difference(ignored):
        frames = list(_walk_awaits(task))
        if not (name := _name_callback(frames)):
            continue
        if task.cancelling():
            cancelled.add(name)
        elif not is_user_frame(frames[0]):
            others.add(name)
    return sorted(cancelled or others)


def _walk_awaits(task: asyncio.Task[Any]) -> Iterator[FrameType]:
    """Yields the frames of a suspended task, outermost first. `Task.get_stack` has only the first of them."""
    coroutine: Any = task.get_coro()
    while (frame := getattr(coroutine, "cr_frame", None)) is not None:
        yield frame
        coroutine = coroutine.cr_await
