"""Cancels the start and the stop of an `async with` block at every turn of the event loop, and looks for what is left."""

from __future__ import annotations

import asyncio
import gc
import itertools
import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractAsyncContextManager, contextmanager, suppress
from typing import Any, Literal

import psutil

from tests.helpers.waiting import WAIT_S

Phase = Literal["start", "stop"]
PHASES: tuple[Phase, ...] = ("start", "stop")
Create = Callable[[], AbstractAsyncContextManager[Any]]


def list_children() -> set[object]:
    """Returns the processes that this one has started, and their descendants."""
    return set(psutil.Process().children(recursive=True))


def list_open_files() -> set[object]:
    """Returns the sockets and the open files of this process, which include its locks."""
    process = psutil.Process()
    sockets = [(connection.fd, connection.laddr) for connection in process.net_connections("all")]
    files = [(file.fd, file.path) for file in process.open_files()]
    return {*sockets, *files}


def list_resources() -> set[object]:
    """Returns the tasks, threads, open files (with sockets and locks) and children of this process.

    The threads of the loop's default executor are left out, because they belong to the host process.
    """
    threads = [thread for thread in threading.enumerate() if not thread.name.startswith("asyncio_")]
    return {*asyncio.all_tasks(), *threads, *list_open_files(), *list_children()}


@contextmanager
def _without_collector() -> Iterator[None]:
    """The garbage collector would close a socket that has leaked."""
    gc.disable()
    try:
        yield
    finally:
        gc.enable()


async def _count_turns(count: int) -> None:
    """Returns after so many turns of the loop. Unlike `sleep(0)`, it lets the loop wait for sockets, threads and timers."""
    loop = asyncio.get_running_loop()
    reached = loop.create_future()
    selector = loop._selector  # each turn begins with one call of `select`
    select = selector.select
    turns = itertools.count(1)

    def counting_select(timeout: float | None) -> Any:
        if next(turns) == count and not reached.done():
            reached.set_result(None)
            timeout = 0
        return select(timeout)

    selector.select = counting_select
    try:
        await reached
    finally:
        del selector.select


async def _cancel_after(create: Create, phase: Phase, turns: int) -> bool:
    """Runs one block, and cancels it so many turns after the phase has begun. Returns false if the phase had ended by then."""
    has_begun, has_ended = asyncio.Event(), asyncio.Event()
    was_in_time = False

    async def use() -> None:
        if phase == "start":
            has_begun.set()
        async with create():
            if phase == "start":
                has_ended.set()
            else:
                has_begun.set()
        has_ended.set()

    async def cancel() -> None:
        nonlocal was_in_time
        await has_begun.wait()
        if turns:
            await _count_turns(turns)
        was_in_time = not has_ended.is_set()
        while was_in_time and using.cancel():  # again and again, as nested timeouts and Ctrl-C can
            await asyncio.wait([using], timeout=0.001)

    cancelling = asyncio.create_task(cancel())
    using = asyncio.create_task(use())
    await asyncio.wait([using], timeout=WAIT_S)
    assert using.done(), f"the block has not ended after a cancellation in turn {turns} of the {phase}"
    cancelling.cancel()
    await asyncio.wait([cancelling])
    if was_in_time:
        assert using.cancelled(), f"the cancellation in turn {turns} of the {phase} got lost: {using!r}"
    else:
        with suppress(asyncio.CancelledError):
            using.result()
    return was_in_time


async def cancel_at_every_turn(
    create: Create, phase: Phase, *, stride: int = 1, list_resources: Callable[[], set[object]] = list_resources
) -> int:
    """Runs one `async with create()` for each turn of its start or stop, and cancels it in that turn.

    When a block has ended, nothing of it may be left, without any further wait.

    Args:
        create: Returns a new object to start.
        phase: What to cancel.
        stride: The distance between the turns that are tried, for an object whose start takes long.
        list_resources: Returns what the block must not leave behind.

    Returns:
        The number of blocks that were cancelled.
    """
    async with create():  # the first start imports modules, which may keep files open
        pass
    for cancelled, turns in enumerate(itertools.count(0, stride)):
        with _without_collector():
            before = list_resources()
            was_in_time = await _cancel_after(create, phase, turns)
            left = list_resources() - before
        assert not left, f"a cancellation in turn {turns} of the {phase} has left {left}"
        if not was_in_time:
            return cancelled
    raise AssertionError("unreachable")
