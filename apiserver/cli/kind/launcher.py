"""Starts the process of a cluster before its order is known.

Imports are most of the time of `kind create cluster`. This module imports little, so the command can use it first, and
both processes then load their modules at the same time. The process cannot inherit its lock (support/process/daemon.py),
which depends on the name of the cluster. So it gets the descriptor through a Unix socket, where the lock stays held in transit.
"""

from __future__ import annotations

import fcntl
import os
import socket
import sys
from contextlib import suppress

from kvcluster.support.files.file_locks import keep_lock
from kvcluster.support.process.child import Child
from kvcluster.support.process.interpreter import python_command

FIRST_FREE_DESCRIPTOR = 3
"""The first one after stdin, stdout and stderr."""


class Launcher:
    """Provides processes of server.py that wait for their order. Such a process exits if this one dies."""

    def __init__(self) -> None:
        self._prepared: tuple[Child, socket.socket] | None = None

    def prepare(self) -> None:
        """Starts the process that `take` will return."""
        self._prepared = _start_process()

    def take(self, lock: int) -> Child:
        """Passes a lock on to the prepared process or to a new one, and returns that process. The caller must stop it."""
        child, channel = self._prepared or _start_process()
        self._prepared = None
        with channel, suppress(ConnectionError):  # the process has exited, which the caller then sees
            socket.send_fds(channel, [b"\0"], [lock])
        return child

    def close(self) -> None:
        """Kills a process that was not taken, for example because the command line was invalid."""
        if self._prepared is not None:
            child, channel = self._prepared
            self._prepared = None
            channel.close()
            child.kill()
            child.join()


def _start_process() -> tuple[Child, socket.socket]:
    own_end, childs_end = socket.socketpair()
    with childs_end:
        # If this command has no stdin and no stdout, the socket has one of their numbers, which the child's pipes take.
        descriptor = fcntl.fcntl(childs_end, fcntl.F_DUPFD_CLOEXEC, FIRST_FREE_DESCRIPTOR)
    try:
        command = python_command("apiserver.cli.kind.server", str(descriptor))
        return Child(command, pipes_stdout=True, pass_fds=[descriptor]), own_end
    finally:
        os.close(descriptor)


def receive_lock() -> None:
    """The side of the started process: it holds the lock of `take` until it exits."""
    with socket.socket(fileno=int(sys.argv[1])) as channel:
        _, (lock,), _, _ = socket.recv_fds(channel, 1, 1)
    keep_lock(lock)
