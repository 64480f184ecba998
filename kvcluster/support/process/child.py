"""A child process: it belongs to this process, and exits with it, even if this process is killed with SIGKILL.

This is the first of three ways to run a process. A daemon (daemon.py) is a child that is let go once it is ready, and a
pool of workers (pool.py) is a child that forks.

The parent holds a pipe to the child, the *lifeline*. guard.py is the child's side: it makes the child exit when the
lifeline closes. `kind create cluster` starts its child before it loads anything else, so this module imports little.

The child is not started by the event loop: a child of uvloop 0.23.0 gets second copies of its standard streams, so a reader
of a daemon's output would wait forever.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, suppress
from typing import IO, TYPE_CHECKING

from kvcluster.support.files.file_locks import LOCKS_VARIABLE
from kvcluster.support.files.own_dir import open_without_link, read_own_file
from kvcluster.support.process.guard import DETACH
from kvcluster.support.process.interpreter import python_command

if TYPE_CHECKING:
    from pathlib import Path

    from kvcluster.support.process.spares import Spare

_running: dict[int, Child] = {}
"""The children of this process that have not been reaped, by PID."""


def child_command(module: str, *arguments: str) -> list[str]:
    """Returns the command of a `Child` that runs one of our modules as `python -m` does."""
    return python_command("kvcluster.support.process.guard", module, *arguments)


def find_child(pid: int) -> Child | None:
    """Returns the running child with this PID, if this process has started it."""
    return _running.get(pid)


def open_log(path: str | Path) -> IO[bytes]:
    """Opens the log of a process for appending. Raises OSError, also if the path is a symlink."""
    return open(path, "ab", opener=open_without_link)


def read_log(path: str | Path) -> list[str]:
    """Returns the lines of a log; none if it cannot be read."""
    try:
        return read_own_file(path).decode(errors="replace").splitlines()
    except OSError:
        return []


class Child:
    """A process that this process has started. It has its own session, so Ctrl-C reaches only this process.

    Args:
        command: A command that exits when its lifeline closes, such as one of `child_command`. The lifeline is its stdin.
        log: The file to which its output is appended, or a descriptor. By default, it has the stdout and stderr of this process.
        pipes_stdout: Its stdout is the pipe `stdout`, and only its stderr goes to the log.
        env: Its whole environment; by default that of this process.
        pass_fds: The descriptors that it inherits.
        locks: Descriptors with file locks that it holds until it exits. This needs a command of `child_command`.
        is_foreground: It shares the session, the stdin and all inheritable files of this process, as the command of a
            shell does. The number of the lifeline's descriptor is then appended to its arguments.
        start_in_spare: The function of that name in spares.py, if a spare may run the command. This needs a command of
            `child_command` and a log, and allows no other argument than `locks`.

    Raises:
        OSError: The log cannot be opened, or the process cannot be started.
    """

    def __init__(
        self,
        command: Sequence[str],
        *,
        log: str | Path | int | None = None,
        pipes_stdout: bool = False,
        env: Mapping[str, str] | None = None,
        pass_fds: Sequence[int] = (),
        locks: Sequence[int] = (),
        is_foreground: bool = False,
        start_in_spare: Callable[[Sequence[str], int, int, Sequence[int]], Spare | None] | None = None,
    ) -> None:
        self._process: subprocess.Popen[bytes] | Spare
        if locks:
            env = {**(os.environ if env is None else env), LOCKS_VARIABLE: ",".join(map(str, locks))}
        with ExitStack() as inherited, ExitStack() as on_error:
            output: IO[bytes] | None = None
            if isinstance(log, int):
                output = inherited.enter_context(open(log, "wb", closefd=False))
            elif log is not None:
                output = inherited.enter_context(open_log(log))
            childs_end, own_end = os.pipe()
            inherited.callback(os.close, childs_end)
            self._lifeline = on_error.enter_context(open(own_end, "wb"))
            if start_in_spare and output and (spare := start_in_spare(command, childs_end, output.fileno(), locks)):
                self._process = spare
            elif is_foreground:
                os.set_inheritable(childs_end, True)
                self._process = subprocess.Popen([*command, str(childs_end)], env=env, close_fds=False)
            else:
                self._process = subprocess.Popen(
                    command,
                    stdin=childs_end,
                    stdout=subprocess.PIPE if pipes_stdout else output,
                    # Without a stderr, the first file that the child opens would get its error messages.
                    stderr=output or (subprocess.DEVNULL if sys.stderr is None else None),
                    env=env,
                    pass_fds=[*pass_fds, *locks],
                    start_new_session=True,
                )
            on_error.pop_all()
        self.pid = self._process.pid
        self.stdout = self._process.stdout
        self._lock = threading.Lock()
        self._exit_callbacks: list[Callable[[], object]] | None = []  # None after the exit
        _running[self.pid] = self
        self._reaper = threading.Thread(target=self._reap, daemon=True, name=f"reaper of process {self.pid}")
        self._reaper.start()

    def _reap(self) -> None:
        self._process.wait()
        _running.pop(self.pid, None)
        self.close_lifeline()
        with self._lock:
            callbacks, self._exit_callbacks = self._exit_callbacks or [], None
        for callback in callbacks:
            with suppress(RuntimeError):  # the event loop that has waited is closed
                callback()

    @property
    def exit_code(self) -> int | None:
        """The exit code, which is -N after signal N; None while the process is running."""
        return self._process.returncode

    def tell(self, message: bytes) -> None:
        """Writes to the lifeline. Does nothing if the child has exited, which `exit_code` then shows."""
        with suppress(OSError, ValueError):  # ValueError: the lifeline is closed
            self._lifeline.write(message)
            self._lifeline.flush()

    def detach(self) -> None:
        """Lets the child outlive this process. Only daemon.py's record of the child can stop it afterward."""
        self.tell(DETACH)
        self.close_lifeline()

    def close_lifeline(self) -> None:
        """Closes the lifeline, as the death of this process would. Idempotent."""
        with suppress(OSError):  # the child has left a message unread
            self._lifeline.close()

    def send_signal(self, number: int) -> None:
        """Sends a signal, unless the child has exited."""
        self._process.send_signal(number)

    def kill(self) -> None:
        """Sends SIGKILL, unless the child has exited."""
        self._process.kill()

    def join(self) -> int:
        """Blocks until the child has exited, and returns `exit_code`."""
        self._reaper.join()
        assert self.exit_code is not None
        return self.exit_code

    async def wait(self) -> int:
        """Waits until the child has exited, and returns `exit_code`."""
        import asyncio  # noqa: PLC0415 - it takes longer to load than the start of a child

        loop, exited = asyncio.get_running_loop(), asyncio.Event()
        with self._lock:
            if self._exit_callbacks is None:
                exited.set()
            else:
                self._exit_callbacks.append(lambda: loop.call_soon_threadsafe(exited.set))
        await exited.wait()
        assert self.exit_code is not None
        return self.exit_code

    async def stop(self, grace_s: float) -> None:
        """Sends SIGTERM, even to a paused child, and SIGKILL after `grace_s` seconds. Returns when it has exited."""
        import asyncio  # noqa: PLC0415 - as above

        self.send_signal(signal.SIGTERM)
        self.send_signal(signal.SIGCONT)
        try:
            await asyncio.wait_for(self.wait(), grace_s)
        except TimeoutError:
            self.kill()
            await self.wait()
