"""Starts child processes that exit with their parent, even if it is killed with SIGKILL.

The parent holds a pipe to the stdin of a process that runs this module. Every system closes a pipe when the process that holds
it exits, so the end of the file means that the parent is gone:

    end of file ──▶ SIGTERM ──GRACE_S──▶ exit 1

That process runs a Python module. guard.py does the same for any executable.

If the parent forks without closing its files (multiprocessing's
"fork"), the forked processes hold the pipe too, and the child exits after the last of them.
"""

from __future__ import annotations

import os
import runpy
import signal
import sys
import threading
import time

GRACE_S = 5.0
"""The grace period after SIGTERM.

A member needs it only to flush its WAL and close its connections. One that hangs exits with 1 afterwards.
"""


def child_command(module: str, *arguments: str) -> list[str]:
    """Returns the command `python -m module arguments`, which exits with its parent. Start it with a pipe as stdin."""
    return [sys.executable, "-m", "kvcluster.support.process.child", module, *arguments]


def _wait_for_parent() -> None:
    """Returns when stdin is closed."""
    while os.read(0, 4096):
        pass


def exit_with_stdin() -> None:
    """Terminates this process once its stdin is closed, as it is when the process at the other end of the pipe exits."""

    def wait() -> None:
        _wait_for_parent()
        os.kill(os.getpid(), signal.SIGTERM)
        time.sleep(GRACE_S)
        os._exit(1)

    threading.Thread(target=wait, daemon=True).start()


if __name__ == "__main__":
    del sys.argv[0]
    exit_with_stdin()
    runpy.run_module(sys.argv[0], run_name="__main__", alter_sys=True)
