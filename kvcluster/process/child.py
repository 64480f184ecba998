"""Starts child processes that exit with their parent, even if it is killed with SIGKILL.

The parent holds a pipe to the stdin of a process that runs this module. Every system closes a pipe when the process that holds
it exits, so the end of the file means that the parent is gone:

    child_command   that process runs a Python module         ──end of file──▶ SIGTERM ──GRACE_S──▶ exit 1
    ProcessGroup    any executables join that process's group ──end of file──▶ SIGKILL for the group

If the parent forks without closing its files (multiprocessing's
"fork"), the forked processes hold the pipe too, and the child exits after the last of them.
"""

from __future__ import annotations

import os
import runpy
import signal
import subprocess
import sys
import threading
import time
from contextlib import suppress

import kvcluster

GRACE_S = 5.0
"""The grace period after SIGTERM.

A member needs it only to flush its WAL and close its connections. One that hangs exits with 1 afterwards.
"""


def child_command(module: str, *arguments: str) -> list[str]:
    """Returns the command `python -m module arguments`, which exits with its parent. Start it with a pipe as stdin."""
    return [sys.executable, "-m", "kvcluster.process.child", module, *arguments]


class ProcessGroup:
    """A new process group that is killed when this process exits. Children join it with `Popen(process_group=group.id)`."""

    def __init__(self) -> None:
        # Without site-packages (-S), the leader starts faster. `explore` needs one for each start of the operator.
        command = [sys.executable, "-S", "-P", "-m", __name__]
        environment = {**os.environ, "PYTHONPATH": os.path.dirname(kvcluster.__path__[0])}
        # The leader inherits this thread's mask. So it survives a member that signals the whole group, from its first moment.
        mask = signal.pthread_sigmask(signal.SIG_BLOCK, (signal.SIGHUP, signal.SIGINT, signal.SIGTERM))
        try:
            self._leader = subprocess.Popen(command, stdin=subprocess.PIPE, env=environment, process_group=0)
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, mask)
        self.id = self._leader.pid

    def kill(self) -> None:
        """Kills all processes of the group with SIGKILL. This method is idempotent."""
        if self._leader.returncode is None:  # once the leader is reaped, another group may get its ID
            with suppress(ProcessLookupError, PermissionError):  # macOS denies signals to a group of zombies
                os.killpg(self.id, signal.SIGKILL)
            self._leader.communicate()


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
    if sys.argv:
        exit_with_stdin()
        runpy.run_module(sys.argv[0], run_name="__main__", alter_sys=True)
    else:
        _wait_for_parent()
        os.killpg(os.getpid(), signal.SIGKILL)  # only a group that this process leads
