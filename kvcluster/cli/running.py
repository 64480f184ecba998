"""Runs a command in an event loop: signals stop it, and expected errors are printed as one line."""

from __future__ import annotations

import asyncio
import signal
import sys
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any

from kvcluster.cli.signals import Interruption, Lifetime, tracking_signals
from kvcluster.support.process import guard, stdout
from kvcluster.support.process.fast_exit import exit_now
from kvcluster.support.terminal import echo
lazy from kvcluster.support.concurrency.event_loop import new_fastest_loop
lazy from kvcluster.support.concurrency.tasks import Tasks
lazy from kvcluster.support.sockets.listening import raise_open_files_limit

STOP_S = 1.9
"""The default time for a command to clean up after a signal.

It is just below the two seconds within which the process must be gone. After it, the process exits at once.
"""
LoopFactory = Callable[[], asyncio.AbstractEventLoop]
Drain = Callable[[], Coroutine[Any, Any, None]]


class UsageError(ValueError):
    """An invalid flag; exit code 2."""


async def _until_stopped(
    command: Callable[[], Awaitable[int]],
    stop_s: float,
    drain: Drain | None,
    interruption: Interruption,
    prog: str,
) -> int:
    """Runs the command until a signal cancels it.

    running ──SIGTERM──▶ draining ──done, or a signal──▶ cancelled ──a signal, or `stop_s`──▶ the process exits at once
       └─SIGINT, SIGHUP, the parent's exit, or no `drain`───▶
    """
    loop = asyncio.get_running_loop()
    task = asyncio.current_task()
    assert task is not None
    drains = Tasks(on_failure=lambda error: None)  # however a drain ends, the stop follows
    is_stopping = False
    draining: asyncio.Future[None] | None = None

    def on_signal(signum: int, is_duplicate: bool) -> None:
        nonlocal draining
        if draining is not None and not is_stopping:  # the end of the drain starts the stop
            draining.cancel()
            return
        is_first = draining is None and not is_stopping
        if drain is not None and is_first and signum == signal.SIGTERM and not guard.is_orphaned.is_set():
            draining = drains.start(drain(), "drain")
            draining.add_done_callback(lambda _: stop())
        elif not (is_duplicate and is_stopping):
            stop()

    def stop() -> None:
        nonlocal is_stopping
        if is_stopping:
            exit_now(interruption.exit_code)
        is_stopping = True
        loop.call_later(stop_s, give_up)
        task.cancel()

    def give_up() -> None:
        exit_now(1 if interruption.lifetime is Lifetime.ENDLESS else interruption.exit_code)

    if interruption.received:  # Python drops a KeyboardInterrupt that is raised in a finalizer
        raise KeyboardInterrupt
    interruption.call_on_signal(loop, on_signal)
    try:
        return await command()
    except asyncio.CancelledError:
        if not is_stopping:  # a bug: the command has cancelled itself
            raise
        interruption.report(prog)
        return 0


def run_command(
    command: Callable[[], Awaitable[int]],
    *errors: type[Exception],
    stop_s: float = STOP_S,
    prog: str = "kvcluster",
    new_event_loop: LoopFactory | None = None,
    error_code: int = 1,
    drain: Drain | None = None,
) -> int:
    """Runs the command and returns its exit code. After a signal, `handling_signals` (signals.py) has the last word.

    Args:
        *errors: The exception types to print as one line instead of a traceback.
        stop_s: The time for the cleanup after a signal has cancelled the command.
        error_code: The exit code for those exceptions.
        drain: Awaited after SIGTERM, while the command still runs. Another signal cuts it short.
    """
    raise_open_files_limit()
    with tracking_signals() as interruption:
        try:
            with asyncio.Runner(loop_factory=new_event_loop or new_fastest_loop) as runner:
                return runner.run(_until_stopped(command, stop_s, drain, interruption, prog))
        except UsageError as error:
            return fail(str(error), 2, prog)
        except errors as error:
            return fail(str(error) or type(error).__name__, error_code, prog)
        finally:
            interruption.raise_on_signal()


def fail(message: str, code: int, prog: str = "kvcluster") -> int:
    """Prints the error to stderr and returns the exit code.

    It prints nothing if the caller is handling a failed write to stdout, because `fast_exit` reports that error.
    """
    if not stdout.is_own_error(sys.exception()):
        echo(f"{prog}: {message}", file=sys.stderr)
    return code
