"""Supervises one workload on a node without namespaces, and leaves none of its processes behind.

On Linux, this process is a subreaper and adopts the workload's orphans. So it can kill all of them: when the workload
exits, on SIGQUIT, and when the pipe `lifeline` closes because the kubelet's process has exited. On other systems, only
the workload's process group can be killed.
"""

from __future__ import annotations

import json
import os
import signal
import sys
import threading
from typing import NoReturn

from apiserver.sandbox import kernel
from apiserver.sandbox.launch import AllowedPaths, LaunchFds, close_inherited_fds, run
from apiserver.sandbox.seccomp import handle_notifications, install_notify_filter
from apiserver.sandbox.usage import read_process

KILL_ALL = signal.SIGQUIT
_HANDLED = {signal.SIGCHLD, signal.SIGTERM, KILL_ALL}


def main() -> NoReturn:
    """Runs the supervisor, which must be in its own session.

    Its arguments are the descriptors `lifeline`, `spec` and `error_pipe` (see LaunchFds), and an `AllowedPaths` as JSON.
    """
    lifeline, spec, error_pipe = map(int, sys.argv[1:4])
    allowed = AllowedPaths(*json.loads(sys.argv[4]))
    kept = lifeline, spec, error_pipe, *allowed.opened
    close_inherited_fds(*kept)
    for descriptor in kept:
        os.set_inheritable(descriptor, False)
    if sys.platform == "linux":
        kernel.set_child_subreaper()
        try:
            calls = install_notify_filter()
        except OSError as error:  # for example, in a container whose manager intercepts system calls
            details = [error.errno, f"cannot isolate it from other processes: {error.strerror}", ""]
            os.write(error_pipe, json.dumps(details).encode())
            os._exit(128)
    signal.pthread_sigmask(signal.SIG_BLOCK, _HANDLED)
    process = os.fork()
    if process == 0:
        signal.pthread_sigmask(signal.SIG_UNBLOCK, _HANDLED)
        run(LaunchFds(spec, 0, 1, 2, error_pipe), {}, allowed)
    for descriptor in allowed.opened:
        os.close(descriptor)
    null = os.open(os.devnull, os.O_RDWR)
    for number in (0, 1, 2):  # The workload's streams must close when it exits.
        os.dup2(null, number)
    os.close(error_pipe)
    threading.Thread(target=_watch, args=(lifeline,), daemon=True).start()
    if sys.platform == "linux":
        threading.Thread(target=handle_notifications, args=(calls, _is_own), daemon=True).start()
    code = _wait(process)
    _kill_children(process)
    os._exit(code)


def _watch(lifeline: int) -> None:
    os.read(lifeline, 1)
    os.kill(os.getpid(), KILL_ALL)


def _wait(process: int) -> int:
    """Waits for the workload, reaps adopted children, and returns the workload's exit code."""
    while True:
        number = signal.sigwait(_HANDLED)
        if number == signal.SIGTERM:
            os.kill(process, signal.SIGTERM)
        elif number == KILL_ALL:
            os.kill(process, signal.SIGKILL)
        while True:
            exited, status = os.waitpid(-1, os.WNOHANG)
            if exited == process:
                code = os.waitstatus_to_exitcode(status)
                return code if code >= 0 else 128 - code
            if exited == 0:
                break


def _kill_children(group: int) -> None:
    """Kills and reaps children in a loop, because each kill can orphan more processes, which this subreaper adopts."""
    while True:
        try:
            os.killpg(group, signal.SIGKILL)
        except ProcessLookupError, PermissionError:
            pass
        for child in _children():
            os.kill(child, signal.SIGKILL)
        try:
            os.wait()
        except ChildProcessError:
            return


def _is_own(process: int) -> bool:
    """Returns whether a process or thread is a descendant of this one."""
    while process > 1:
        status = read_process(process)
        if status is None:  # it has exited
            return False
        process = status.parent
        if process == os.getpid():
            return True
    return False


def _children() -> list[int]:
    try:
        with open(f"/proc/self/task/{os.getpid()}/children") as file:
            return [int(child) for child in file.read().split()]
    except OSError:
        return []
