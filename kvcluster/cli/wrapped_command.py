"""Runs the user's command for `kvcluster run` and `apiserver run`, under a guard (support/process/foreground_guard.py)."""

from __future__ import annotations

import asyncio
import os
import shutil
import sys
from collections.abc import Mapping, Sequence

from kvcluster.cli.running import fail
from kvcluster.support.files.private_dir import list_private_dirs
from kvcluster.support.process.child import Child
from kvcluster.support.process.fast_exit import DIED_BY_SIGINT, exit_now
from kvcluster.support.process.foreground_guard import NOT_EXECUTABLE, build_guard_command, list_forwarded_signals
from kvcluster.support.process.guard import CANNOT_START


def check_command(command: Sequence[str], prog: str) -> int:
    """Returns 0 if the command can be started. Otherwise prints why not, and returns the exit code that a shell has."""
    if os.name != "posix":
        return fail("run: it needs Linux or macOS; on Windows, use WSL", 1, prog)
    executable = command[0]
    if shutil.which(executable) is not None:
        return 0
    if os.sep in executable and os.path.exists(executable):
        return fail(f"{executable}: not executable", NOT_EXECUTABLE, prog)
    hint = "; for shell syntax, write: -- sh -c '...'" if " " in executable or "=" in executable else ""
    return fail(f"{executable}: command not found{hint}", CANNOT_START, prog)


async def run_wrapped(command: Sequence[str], environment: Mapping[str, str], stop_s: float) -> int:
    """Runs the command in the foreground, and passes this process's signals on to it.

    Args:
        environment: The command's whole environment.
        stop_s: How long this process may go on cleaning up after a signal that arrives when the command has exited.

    Returns:
        The command's exit code; DIED_BY_SIGINT if SIGINT has terminated it, and 128 + N for another signal N.
        Its descendants have been killed by then.
    """
    loop = asyncio.get_running_loop()
    signals = list_forwarded_signals()
    sys.stdout.flush()
    guard = Child(build_guard_command(list_private_dirs(), command), env=environment, is_foreground=True)
    try:
        for number in signals:
            loop.add_signal_handler(number, guard.tell, bytes([number]))
        code = await guard.wait()
    finally:
        guard.close_lifeline()
    if code < 0 and code != DIED_BY_SIGINT:  # the guard itself was killed
        code = 128 - code
    for number in signals:
        loop.add_signal_handler(number, loop.call_later, stop_s, exit_now, code)
    return code
