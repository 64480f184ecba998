"""Runs a command with logging, and prints errors in one line. SIGINT and SIGTERM cancel it."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable
from contextlib import ExitStack
from pathlib import Path

from kvcluster.cli import running
from kvcluster.process.private_dir import try_lock
from kvcluster.terminal import log_to_terminal

LEVELS = ("debug", "info", "warning", "error")
TURN_S = 60.0
TURN_POLL_S = 0.05


def run_command(
    command: Callable[[], Awaitable[None]],
    log_level: str,
    *errors: type[Exception],
    stop_s: float = running.STOP_S,
    new_event_loop: running.LoopFactory | None = None,
) -> int:
    """Returns the exit code. errors: exceptions that are printed in one line, without a traceback.

    stop_s: how long stopping may take; commands that end other processes need more time.
    """
    if log_level not in LEVELS:
        return fail(f"--log-level {log_level}: expected one of {', '.join(LEVELS)}", 2)
    log_to_terminal(log_level.upper())

    async def run() -> int:
        await command()
        return 0

    return running.run_command(run, *errors, stop_s=stop_s, program="apiserver", new_event_loop=new_event_loop)


def fail(text: str, code: int) -> int:
    """Prints one line to stderr. Returns the exit code."""
    return running.fail(text, code, "apiserver")


async def take_turn(directory: str | Path, turn: ExitStack) -> None:
    """Waits until no other command with this directory is choosing free names, for its files or nodes. Others wait until `turn` is
    closed.

    Goes on after TURN_S: some file systems have no locks.
    """
    for _ in range(int(TURN_S / TURN_POLL_S)):
        if (lock := try_lock(directory)) is not None:
            turn.callback(os.close, lock)
            return
        await asyncio.sleep(TURN_POLL_S)
