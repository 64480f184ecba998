"""A small init process for an executable, so that none of its descendants outlives it or the parent of the guard.

    parent ──stdin──▶ guard ──▶ executable ──▶ its children, in any process group or session

The guard kills all descendants when the executable exits, on SIGTERM, and when its own stdin is closed, as it is even if
the parent is killed with SIGKILL. Then it exits with the code of the executable; 128 + N stands for signal N.

On Linux, the guard adopts the orphans among its descendants (PR_SET_CHILD_SUBREAPER of prctl(2)), so a daemon cannot
escape. On other systems, it kills only the executable's process group.

This file runs as a script, before each start of an operator, so it imports only small modules of the standard library.
"""

from __future__ import annotations

import marshal
import os
import select
import signal
import sys

PR_SET_CHILD_SUBREAPER = 36
CANNOT_START = 127
"""The exit code if the executable cannot be started, as in a shell."""
STOP_SIGNALS = ("SIGHUP", "SIGINT", "SIGTERM")
COMMAND = (sys.executable, "-I", "-S", __file__)
"""Starts a guard. Write `encode_order` to its stdin."""


def encode_order(executable: str, arguments: list[str], env: dict[str, str], leftovers: tuple[str, ...] = ()) -> bytes:
    """Returns what a guard reads first.

    Args:
        executable: The path of the executable.
        arguments: Its arguments, beginning with its name.
        env: Its whole environment.
        leftovers: Files that a killed process leaves behind, with `{pid}` for its ID. The guard removes them.
    """
    return marshal.dumps((executable, arguments, env, leftovers))


def main() -> int:
    """Runs the guard in this process, and returns its exit code."""
    try:
        executable, arguments, env, leftovers = marshal.load(sys.stdin.buffer)
    except EOFError:  # the parent is gone
        return CANNOT_START
    if sys.platform == "linux":
        import ctypes  # noqa: PLC0415 - the parent need not load it

        ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, *map(ctypes.c_ulong, (1, 0, 0, 0)))
    signals, wakeup = os.pipe()
    os.set_blocking(wakeup, False)
    signal.set_wakeup_fd(wakeup, warn_on_full_buffer=False)
    for name in ("SIGCHLD", *STOP_SIGNALS):
        signal.signal(getattr(signal, name), lambda *_: None)
    signal.pthread_sigmask(signal.SIG_SETMASK, ())  # the mask of the parent's thread is inherited
    try:
        pid = os.posix_spawn(
            executable,
            arguments,
            env,
            file_actions=[(os.POSIX_SPAWN_OPEN, 0, os.devnull, os.O_RDONLY, 0)],
            setpgroup=0,
            setsigdef=(signal.SIGPIPE, signal.SIGXFSZ),  # Python ignores these
        )
    except (OSError, ValueError) as error:
        os.write(2, f"{arguments[0]} cannot be started: {error}\n".encode(errors="replace"))
        return CANNOT_START
    status = None
    while status is None and 0 not in select.select([0, signals], [], [])[0]:
        if set(os.read(signals, 4096)) != {signal.SIGCHLD}:
            break
        while status is None and (exited := os.waitpid(-1, os.WNOHANG))[0]:
            _remove_leftovers(exited[0], leftovers)
            status = exited[1] if exited[0] == pid else None
    _kill(-pid)
    if status is None:
        _kill(pid)  # it may have left its group
        status = _reap(pid, leftovers)
    # The children of a killed child become those of the guard.
    while killed := [child for child in _find_children() if _kill(child)]:
        for child in killed:
            _reap(child, leftovers)
    code = os.waitstatus_to_exitcode(status)
    return code if code >= 0 else 128 - code


def _kill(pid: int) -> bool:
    try:
        os.kill(pid, signal.SIGKILL)
    except (ProcessLookupError, PermissionError):
        return False
    return True


def _reap(pid: int, leftovers: tuple[str, ...]) -> int:
    status = os.waitpid(pid, 0)[1]
    _remove_leftovers(pid, leftovers)
    return status


def _remove_leftovers(pid: int, leftovers: tuple[str, ...]) -> None:
    for leftover in leftovers:
        if os.access(path := leftover.format(pid=pid), os.W_OK):
            os.unlink(path)


def _find_children() -> list[int]:
    """Returns the children of this process; none without Linux's /proc. Source of the format: proc(5)."""
    try:
        os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)  # fails without children, which saves the search
        entries = os.listdir("/proc")
    except (OSError, AttributeError):  # macOS has no waitid before Python 3.13
        return []
    children = []
    for entry in filter(str.isdecimal, entries):
        try:
            with open(f"/proc/{entry}/stat", "rb") as stat:
                parent = stat.read().rpartition(b") ")[2].split()[1]
        except (OSError, IndexError):  # the process has exited
            continue
        if int(parent) == os.getpid():
            children.append(int(entry))
    return children


if __name__ == "__main__":
    sys.exit(main())
