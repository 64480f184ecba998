"""Test callbacks for logs and exec (PodSelection.on_logs, on_exec): their types, and how they are called."""

from __future__ import annotations

import asyncio
import logging
import threading
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from concurrent.futures import Future
from contextlib import asynccontextmanager
from copy import deepcopy
from typing import Any, TypeVar

from apiserver.client import Object, key_of
from apiserver.nodes.reports import LogQuery, RejectedError
from apiserver.nodes.simulated.container_logs import Log, LogLine, read_log

logger = logging.getLogger(__name__)

R = TypeVar("R")

LogFunction = Callable[[Object, str], str | Iterable[str]]
"""(pod, container) → the whole log, or its lines."""
ExecFunction = Callable[[Object, str, list[str], str], str | tuple[int, str, str]]
"""(pod, container, command, stdin) → stdout, or (exit code, stdout, stderr)."""


def call_in_thread(function: Callable[..., R], *arguments: Any) -> asyncio.Future[R]:
    """Calls a blocking function in a daemon thread, which keeps neither the process nor the event loop from exiting."""
    done: Future[R] = Future()
    done.set_running_or_notify_cancel()  # so that only the returned future can be cancelled, and not `done`

    def run() -> None:
        try:
            done.set_result(function(*arguments))
        except BaseException as error:
            done.set_exception(error)

    threading.Thread(target=run, name=function.__name__, daemon=True).start()
    return asyncio.wrap_future(done)


@asynccontextmanager
async def callback_log(
    callback: LogFunction, pod: Object, container: str, query: LogQuery, now_s: Callable[[], float]
) -> AsyncIterator[AsyncIterator[bytes]]:
    """Yields the log in chunks. With `follow`, each line is sent when the callback yields it; otherwise all are sent at
    the end.

    Raises RejectedError if the callback raises before it returns or yields a line.
    """
    log, loop = Log(), asyncio.get_running_loop()

    def add(lines: list[str]) -> None:
        for line in lines:
            log.append(LogLine(now_s(), line))
        log.wake()

    def copy() -> None:
        given = callback(deepcopy(pod), container)
        if isinstance(given, str):
            given = [given] if given else []
        for texts in ([text] for text in given) if isinstance(given, Iterator) else [given]:
            if log.ended:
                return  # the client has disconnected
            loop.call_soon_threadsafe(add, [line for text in texts for line in _split(text)])

    def end(copying: asyncio.Future[None]) -> None:
        if not copying.cancelled() and (error := copying.exception()) is not None:
            logger.error("the function that gives the log of %s", key_of(pod), exc_info=error)
        log.ended = True
        log.wake()

    begun = log.changed
    copying = call_in_thread(copy)
    copying.add_done_callback(end)
    try:
        await (begun.wait() if query.follow else asyncio.wait({copying}))
        if copying.done() and (error := copying.exception()) is not None and not log.lines:
            raise RejectedError(500, f"the function that gives the log raised {error!r}")
        yield read_log(log, query, log.lines)
    finally:
        copying.cancel()


def _split(text: str) -> list[str]:
    if not isinstance(text, str):
        raise TypeError(f"the log consists of text, not {text!r}")
    return text.removesuffix("\n").split("\n")
