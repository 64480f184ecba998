"""Spare processes: a command imports the modules of its children once, and forks before it does anything else. Linux only.

    command ──imports──▶ forks ──▶ parses its flags, takes locks ──▶ Child(…, start_in_spare=…)
                           └──▶ spare: waits ◀──command line, lifeline, log, locks──┘

At the fork, the command has no thread, event loop or lock. A spare closes what it has inherited, and gets the descriptors of a
`Child` through a Unix socket. From then on it runs the same code as a child in a new interpreter, and `ps` shows the same
command line. If the kernel cannot show that, the spare executes the command line instead.
"""

from __future__ import annotations

import gc
import marshal
import os
import signal
import socket
import sys
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from importlib import import_module
from typing import Never

from kvcluster.support.files.file_locks import LOCKS_VARIABLE
from kvcluster.support.process import guard

MAX_DESCRIPTORS = 253
"""Linux passes at most this many descriptors in one message. Source: SCM_MAX_FD in unix(7)."""

_spares: list[Spare] = []
"""The spares of this process that have no work yet."""


class Spare:
    """The parent's side of a forked process. It has those attributes and methods of `Popen` that `Child` uses."""

    def __init__(self, pid: int, channel: socket.socket) -> None:
        self.pid = pid
        self.returncode: int | None = None
        self.stdout = None
        self.channel = channel
        self._reaping = threading.Lock()

    def start(self, command: Sequence[str], descriptors: Sequence[int]) -> None:
        """Sends the spare its work. Raises OSError if it has exited."""
        with self.channel:
            socket.send_fds(self.channel, [b"\0"], descriptors)
            self.channel.sendall(marshal.dumps(list(command)))

    def discard(self) -> None:
        self.channel.close()
        self.kill()
        self.wait()

    def wait(self) -> int:
        # The process stays a zombie until the lock is held, so that no signal goes to a later process with its PID.
        os.waitid(os.P_PID, self.pid, os.WEXITED | os.WNOWAIT)
        with self._reaping:
            self.returncode = os.waitstatus_to_exitcode(os.waitpid(self.pid, 0)[1])
        return self.returncode

    def send_signal(self, number: int) -> None:
        with self._reaping:
            if self.returncode is None:
                os.kill(self.pid, number)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)


def start_in_spare(command: Sequence[str], lifeline: int, output: int, locks: Sequence[int]) -> Spare | None:
    """Runs a command of `child_command` in a spare, with these descriptors. Returns None if no spare is left."""
    while _spares:
        spare = _spares.pop(0)
        try:
            spare.start(command, [lifeline, output, *locks])
        except OSError:
            spare.discard()
        else:
            return spare
    return None


@contextmanager
def forking_spares(count: int, modules: Sequence[str]) -> Iterator[None]:
    """Provides spares inside the block, if this process can fork safely. Only the entry point of a command may use it.

    A spare never enters the block: SystemExit, or the error that has ended its work, is raised in its place.

    Args:
        count: The largest number of children that may need one. An unused spare costs about 2 ms of CPU time.
        modules: The modules that the children need. They must start no thread and open no file when they are imported.
    """
    if _can_fork():
        _import_and_fork(count, modules)
    try:
        yield
    finally:
        while _spares:
            _spares.pop().discard()


def _can_fork() -> bool:
    if sys.platform != "linux" or None in (sys.stdin, sys.stdout, sys.stderr):
        return False
    if signal.getsignal(signal.SIGCHLD) != signal.SIG_DFL:  # the exit codes would be lost
        return False
    try:
        return len(os.listdir("/proc/self/task")) == 1  # a debugger or a profiler may have started a thread
    except OSError:
        return False


def _import_and_fork(count: int, modules: Sequence[str]) -> None:
    search_path = list(sys.path)
    if not sys.flags.safe_path:
        del sys.path[0]  # a child imports nothing from the working directory (interpreter.py)
    gc.disable()  # imports leave little garbage
    # A child does without an optional module, and reports any other that is missing.
    with suppress(ImportError):
        for module in (*modules, "runpy", "kvcluster.support.process.process_title"):
            import_module(module)
    gc.freeze()  # a collection writes to each object that it visits, which would copy the shared memory
    gc.enable()
    sys.stdout.flush()
    sys.stderr.flush()

    while len(_spares) < count and _can_fork():
        own_end, spares_end = socket.socketpair()
        try:
            pid = os.fork()
        except OSError:
            own_end.close()
            spares_end.close()
            break
        if pid == 0:
            own_end.close()
            _run_spare(spares_end)
        spares_end.close()
        _spares.append(Spare(pid, own_end))
    sys.path[:] = search_path


def _run_spare(channel: socket.socket) -> Never:
    # Leave the command's session, and close its files, including those that it has inherited itself.
    os.setsid()
    while _spares:
        _spares.pop().channel.close()
    for descriptor in map(int, os.listdir("/proc/self/fd")):
        if descriptor > 2 and descriptor != channel.fileno():
            with suppress(OSError):  # one of them was the directory itself
                os.close(descriptor)

    # Wait for work.
    with channel, channel.makefile("rb") as reader:
        _, descriptors, _, _ = socket.recv_fds(channel, 1, MAX_DESCRIPTORS)
        try:
            command = marshal.loads(reader.read())
        except EOFError:  # the command is gone
            os._exit(0)

    # Take the descriptors that `Child` gives to a new process.
    lifeline, output, *locks = descriptors
    os.dup2(lifeline, 0)
    os.dup2(output, 1)
    os.dup2(output, 2)
    os.close(lifeline)
    os.close(output)
    os.environ[LOCKS_VARIABLE] = ",".join(map(str, locks))

    try:
        from kvcluster.support.process.process_title import set_command_line  # noqa: PLC0415 - ctypes is optional

        set_command_line(command)
    except ImportError, OSError:
        for lock in locks:
            os.set_inheritable(lock, True)
        os.execv(command[0], command)
    sys.argv[:] = command[command.index(guard.__name__) :]
    guard.run_module()
    sys.exit(0)
