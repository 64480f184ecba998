"""Runs the user's command for `kvcluster run` and `apiserver run`, under a guard (support/process/foreground_guard.py)."""

from __future__ import annotations

import asyncio
import os
import shutil
import subprocess
import sys
from collections.abc import Mapping, Sequence

from kvcluster.cli.running import fail
from kvcluster.support.process.foreground_guard import NOT_EXECUTABLE, build_guard_command, list_forwarded_signals
from kvcluster.support.process.guard import CANNOT_START
from kvcluster.support.process.private_dir import list_private_dirs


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


def _start_guard(pipe: int, command: Sequence[str], environment: Mapping[str, str]) -> subprocess.Popen[bytes]:
    """Starts the guard with `pipe`, and with the files that this process has inherited, such as make's jobserver."""
    os.set_inheritable(pipe, True)
    try:
        guard_command = build_guard_command(pipe, list_private_dirs(), command)
        return subprocess.Popen(guard_command, env=environment, close_fds=False)
    finally:
        os.set_inheritable(pipe, False)


async def run_wrapped(command: Sequence[str], environment: Mapping[str, str], stop_s: float) -> int:
    """Runs the command in the foreground, and passes this process's signals on to it.

    Args:
        environment: The command's whole environment.
        stop_s: How long this process may go on cleaning up after a signal that arrives when the command has exited.

    Returns:
        The command's exit code; 128 + N if signal N has terminated it. Its descendants have been killed by then.
    """
    loop = asyncio.get_running_loop()
    signals = list_forwarded_signals()
    sys.stdout.flush()
    read_end, write_end = os.pipe()  # both ends stay open here, so that no write fails when the guard has exited
    try:
        guard = _start_guard(read_end, command, environment)
        for number in signals:
            loop.add_signal_handler(number, os.write, write_end, bytes([number]))

        code = await asyncio.to_thread(guard.wait)
        if code < 0:  # the guard itself was killed
            code = 128 - code
        for number in signals:
            loop.add_signal_handler(number, loop.call_later, stop_s, os._exit, code)
        return code
    finally:
        os.close(read_end)
        os.close(write_end)
