"""Runs a command in an event loop: signals stop it, and expected errors are printed as one line."""

from __future__ import annotations

import asyncio
import os
import select
import signal
import sys
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any

from kvcluster.support.concurrency.event_loop import new_fastest_loop
from kvcluster.support.concurrency.tasks import Tasks
from kvcluster.support.process import guard
from kvcluster.support.sockets.listening import raise_open_files_limit
from kvcluster.support.terminal import echo

STOP_S = 1.9
"""The default time for a command to clean up after a signal.

It is just below the two seconds within which the process must be gone. After it, the process exits with 1.
"""
STDOUT = 1
STDERR = 2
SIGPIPE_EXIT_CODE = 128 + 13
"""The exit code of a process killed by SIGPIPE."""
LoopFactory = Callable[[], asyncio.AbstractEventLoop]
Drain = Callable[[], Coroutine[Any, Any, None]]


class UsageError(ValueError):
    """An invalid flag; exit code 2."""


async def _until_stopped(
    command: Callable[[], Awaitable[int]],
    stop_s: float,
    fails_on_signal: bool,
    drain: Drain | None,
    stops_on_hangup: bool,
) -> int:
    """Runs the command until SIGINT or SIGTERM cancels it.

    running ──SIGTERM──▶ draining ──done, or a signal──▶ cancelled ──a signal, or `stop_s`──▶ the process exits at once
       └────SIGINT, the parent's exit, or no `drain`────────▶
    """
    loop = asyncio.get_running_loop()
    task = asyncio.current_task()
    assert task is not None
    drains = Tasks(on_failure=lambda error: None)  # however a drain ends, the stop follows
    stopped_by: int | None = None
    draining: asyncio.Future[None] | None = None

    def on_signal(signum: int) -> None:
        nonlocal draining
        if draining is not None and not draining.done():
            draining.cancel()
            return
        is_first = draining is None and stopped_by is None
        if drain is not None and is_first and signum == signal.SIGTERM and not guard.is_orphaned.is_set():
            draining = drains.start(drain(), "drain")
            draining.add_done_callback(lambda _: stop(signum))
        else:
            stop(signum)

    def stop(signum: int) -> None:
        nonlocal stopped_by
        if stopped_by is not None:
            os._exit(130)
        stopped_by = signum
        loop.call_later(stop_s, os._exit, 1)
        task.cancel()

    def on_hangup() -> None:
        _discard_if_closed(STDOUT)
        _discard_if_closed(STDERR)
        # A hangup never cuts the cleanup short. Both the shell and the kernel send SIGHUP when a terminal closes.
        if stopped_by is None:
            stop(signal.SIGHUP)

    if stops_on_hangup and hasattr(signal, "SIGHUP") and signal.getsignal(signal.SIGHUP) != signal.SIG_IGN:
        loop.add_signal_handler(signal.SIGHUP, on_hangup)
    for signum in (signal.SIGINT, signal.SIGTERM):
        try:
            loop.add_signal_handler(signum, on_signal, signum)
        except NotImplementedError:  # Windows
            signal.signal(signum, lambda number, _: loop.call_soon_threadsafe(on_signal, number))
    try:
        return await command()
    except asyncio.CancelledError:
        if stopped_by is None:  # a bug: the command has cancelled itself
            raise
        return 128 + stopped_by if fails_on_signal else 0


def run_command(
    command: Callable[[], Awaitable[int]],
    *errors: type[Exception],
    stop_s: float = STOP_S,
    prog: str = "kvcluster",
    new_event_loop: LoopFactory | None = None,
    error_code: int = 1,
    fails_on_signal: bool = False,
    drain: Drain | None = None,
    stops_on_hangup: bool = False,
) -> int:
    """Runs the command and returns its exit code.

    Args:
        *errors: The exception types to print as one line instead of a traceback.
        error_code: The exit code for those exceptions.
        fails_on_signal: Whether signal N gives the exit code 128 + N. By default, a signal is the normal way to stop.
        drain: Awaited after SIGTERM, while the command still runs. Another signal cuts it short.
        stops_on_hangup: Whether SIGHUP cancels the command too, unless `nohup` has disabled it. By default, it kills the process.
    """
    raise_open_files_limit()
    try:
        with asyncio.Runner(loop_factory=new_event_loop or new_fastest_loop) as runner:
            code = runner.run(_until_stopped(command, stop_s, fails_on_signal, drain, stops_on_hangup))
        return SIGPIPE_EXIT_CODE if _discard_if_closed(STDOUT) else code
    except UsageError as error:
        return fail(str(error), 2, prog)
    except errors as error:
        if _discard_if_closed(STDOUT) and isinstance(error, BrokenPipeError):
            return SIGPIPE_EXIT_CODE
        return fail(str(error) or type(error).__name__, error_code, prog)


def _discard_if_closed(descriptor: int) -> bool:
    """Redirects an output to /dev/null if its terminal or its reader, such as `head`, is gone. Returns whether it did."""
    if not hasattr(select, "poll"):  # Windows
        return False
    output = select.poll()
    output.register(descriptor, 0)
    if not output.poll(0):
        return False
    os.dup2(os.open(os.devnull, os.O_WRONLY), descriptor)  # also discards the output that is still buffered
    return True


def fail(message: str, code: int, prog: str = "kvcluster") -> int:
    """Prints the error to stderr and returns the exit code."""
    echo(f"{prog}: {message}", file=sys.stderr)
    return code
