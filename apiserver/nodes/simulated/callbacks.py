"""Test callbacks for logs and exec (PodSelection.on_logs, on_exec): their types, and how they are called."""

from __future__ import annotations

import asyncio
import logging
import threading
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from concurrent.futures import CancelledError, Future
from contextlib import asynccontextmanager, suppress
from copy import deepcopy
from typing import Any, TypeVar

from apiserver.client import Object, TimerClock, key_of
from apiserver.nodes.reports.log_query import LogQuery, RejectedError
from apiserver.nodes.simulated.container_logs import Log, LogLine, read_log
from kvcluster.support.process.failed_checks import report_failed_check

logger = logging.getLogger(__name__)

R = TypeVar("R")

LogFunction = Callable[[Object, str], str | Iterable[str]]
"""A callback that takes a pod and a container name, and returns the whole log or its lines."""
ExecFunction = Callable[[Object, str, list[str], str], str | tuple[int, str, str]]
"""A callback that takes (pod, container, command, stdin), and returns stdout or (exit code, stdout, stderr)."""


def call_in_thread(function: Callable[..., R], *arguments: Any) -> asyncio.Future[R]:
    """Calls a blocking function in a daemon thread, which keeps neither the process nor the event loop from exiting."""
    done: Future[R] = Future()
    loop = asyncio.get_running_loop()
    done.set_running_or_notify_cancel()  # so that only the returned future can be cancelled, and not `done`

    def run() -> None:
        try:
            done.set_result(function(*arguments))
        except BaseException as error:
            # The caller may have stopped waiting, so it cannot be relied on to report the error.
            with suppress(RuntimeError):  # the cluster has stopped
                loop.call_soon_threadsafe(report_failed_check, error)
            done.set_exception(_as_ordinary_error(error))

    threading.Thread(target=run, name=function.__name__, daemon=True).start()
    return asyncio.wrap_future(done)


def _as_ordinary_error(error: BaseException) -> Exception:
    """Wraps an error that asyncio would treat specially: as a cancellation, as the end of a coroutine, or as an exit."""
    if isinstance(error, Exception) and not isinstance(error, StopIteration | CancelledError):
        return error
    wrapper = RuntimeError(repr(error))
    wrapper.__cause__ = error
    return wrapper


@asynccontextmanager
async def callback_log(
    callback: LogFunction, pod: Object, container: str, query: LogQuery, clock: TimerClock
) -> AsyncIterator[AsyncIterator[bytes]]:
    """Yields the log in chunks.

    With `follow`, each line is sent when the callback yields it. Otherwise all lines are sent at the end. Raises
    RejectedError if the callback raises before it returns or yields a line.
    """
    log, loop = Log(), asyncio.get_running_loop()

    def add(lines: list[str]) -> None:
        for line in lines:
            log.append(LogLine(clock.now_s(), line))
        log.wake()

    def copy() -> None:
        result = callback(deepcopy(pod), container)
        if isinstance(result, str):
            result = [result] if result else []
        for chunks in ([chunk] for chunk in result) if isinstance(result, Iterator) else [result]:
            if log.is_closed:
                return  # the client has disconnected
            loop.call_soon_threadsafe(add, [line for chunk in chunks for line in _split(chunk)])

    def finish(copying: asyncio.Future[None]) -> None:
        if not copying.cancelled() and (error := copying.exception()) is not None:
            logger.error("the on_logs callback failed for %s", key_of(pod), exc_info=error)
        log.is_closed = True
        log.wake()

    started = log.changed
    copying = call_in_thread(copy)
    copying.add_done_callback(finish)
    try:
        await (started.wait() if query.follow else asyncio.wait({copying}))
        if copying.done() and (error := copying.exception()) is not None and not log.lines:
            raise RejectedError(500, f"the on_logs callback raised {error!r}")
        yield read_log(log, query, log.lines, clock)
    finally:
        copying.cancel()


def _split(chunk: str) -> list[str]:
    if not isinstance(chunk, str):
        raise TypeError(f"the log must consist of strings, not {chunk!r}")
    return chunk.removesuffix("\n").split("\n")
