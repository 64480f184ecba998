"""Runs the command of an exec inside a pod that has the host's file system (host_pod_init.py).

    the pod's guard ──▶ a fork, which reports on the command ──▶ the command

So the command has the namespaces and the working directory of the container, and the guard kills it with the container. The guard
reaps all its children, so only the fork can learn the exit code.

The host writes the order to a socket, and reads two lines from it: an error or nothing, and then the exit code. When the host
closes that socket, the command is killed.
"""

from __future__ import annotations

import marshal
import os
import signal
import socket
import threading
from collections.abc import Mapping, Sequence
from contextlib import suppress

from apiserver.sandbox.terminal import send_terminal
from kvcluster.support.process import guard


def encode_order(command: Sequence[str], env: Mapping[str, str], *, has_terminal: bool) -> bytes:
    """With `has_terminal`, the descriptor of stdin is a unix socket, through which the terminal is sent."""
    return marshal.dumps((list(command), dict(env), has_terminal))


def serve_exec(control: int, streams: Sequence[int]) -> None:
    """Runs in the fork, until the command has exited."""
    signal.set_wakeup_fd(-1)  # the guard would take our signals for its own
    for name in ("SIGCHLD", "SIGUSR1", *guard.STOP_SIGNALS):
        signal.signal(getattr(signal, name), signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
    host = socket.socket(fileno=control)
    command, env, has_terminal = marshal.load(host.makefile("rb"))

    # The fork leads the command's session, and must survive the keys of its terminal.
    if has_terminal:
        os.login_tty(send_terminal(streams[0]))
    else:
        os.setsid()
        for number, descriptor in enumerate(streams):
            os.dup2(descriptor, number)
    ignored = (signal.SIGINT, signal.SIGQUIT, signal.SIGTSTP, signal.SIGPIPE, signal.SIGXFSZ)
    for number in ignored:
        signal.signal(number, signal.SIG_IGN)
    os.environ["PATH"] = env.get("PATH", os.defpath)  # the search for the executable reads this one
    try:
        child = os.posix_spawnp(command[0], command, env, setsigdef=ignored)
    except (OSError, ValueError) as error:
        is_missing = isinstance(error, FileNotFoundError) and "/" not in command[0]
        reason = "executable file not found in $PATH" if is_missing else str(error)
        host.sendall(f'exec: "{command[0]}": {reason}'.replace("\n", " ").encode(errors="replace") + b"\n")
        return
    for descriptor in (0, 1, 2, *streams):
        os.close(descriptor)

    has_exited = False

    def kill_at_close() -> None:
        with suppress(OSError):
            host.recv(1)
            if not has_exited:  # what the command has left in the background goes on
                os.killpg(0, signal.SIGKILL)

    threading.Thread(target=kill_at_close, daemon=True).start()
    host.sendall(b"\n")
    status = os.waitpid(child, 0)[1]
    has_exited = True
    host.sendall(b"%d\n" % guard.shell_exit_code(status))
