"""Starts child processes that exit with their parent, even if it is killed with SIGKILL.

    parent   runs Popen(child_command("kvcluster", "serve", …), stdin=PIPE) and keeps the pipe open
        child    runs the module and reads the pipe in a thread ──end of file: the parent is gone──▶ SIGTERM ──GRACE_S──▶ exit 1

Every system closes a pipe when the process that holds it exits. If the parent forks without closing its files (multiprocessing's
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
"""The grace period after SIGTERM."""


def child_command(module: str, *arguments: str) -> list[str]:
    """Returns the command `python -m module arguments`, which exits with its parent. Start it with a pipe as stdin."""
    return [sys.executable, "-m", "kvcluster.process.child", module, *arguments]


def exit_with_stdin() -> None:
    """Terminates this process once its stdin is closed, as it is when the process at the other end of the pipe exits."""

    def wait() -> None:
        while os.read(0, 4096):
            pass
        os.kill(os.getpid(), signal.SIGTERM)
        time.sleep(GRACE_S)
        os._exit(1)

    threading.Thread(target=wait, daemon=True).start()


if __name__ == "__main__":
    exit_with_stdin()
    del sys.argv[0]
    runpy.run_module(sys.argv[0], run_name="__main__", alter_sys=True)
