"""The guard of a user's command, such as the test suite of `apiserver run -- pytest`.

    wrapper ──pipe──▶ guard ──▶ command ──▶ its children, in any process group or session

Like the guard in guard.py, it kills all descendants when the command exits or the wrapper is gone. But the command stays
in the foreground: it has the wrapper's standard input and process group, so a debugger, Ctrl-C and Ctrl-Z work as usual.

The command must get each signal once, because a second SIGINT makes pytest skip its teardown. A terminal signals the whole
process group, whereas `kill PID` signals only the wrapper. So the wrapper writes the number of each signal to the pipe, and
the guard passes it on unless the guard has got that signal too.
"""

from __future__ import annotations

import os
import select
import signal
import sys
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress

from kvcluster.support.process.fast_exit import DIED_BY_SIGINT, exit_now
from kvcluster.support.process.guard import CANNOT_START, adopt_orphans, kill_children, shell_exit_code
from kvcluster.support.process.interpreter import python_command

FORWARDED_SIGNALS = ("SIGHUP", "SIGINT", "SIGQUIT", "SIGTERM", "SIGUSR1", "SIGUSR2")
NOT_EXECUTABLE = 126
"""The exit code if the command exists but cannot be executed, as in a shell."""
READ_BYTES = 4096


def build_guard_command(directories: Sequence[str], command: Sequence[str]) -> list[str]:
    """Returns the command line of a guard, for a `Child` in the foreground. The command gets the guard's environment.

    Args:
        directories: The wrapper's temporary directories, as absolute paths. The guard removes them if the wrapper is killed.
    """
    return python_command(__name__, *directories, "--", *command)


def list_forwarded_signals() -> list[signal.Signals]:
    """Returns the signals to pass on. Those that this process ignores, as after `nohup`, stay ignored in the command."""
    signals = [signal.Signals[name] for name in FORWARDED_SIGNALS]
    return [number for number in signals if signal.getsignal(number) != signal.SIG_IGN]


def report_start_failure(executable: str, error: OSError) -> int:
    """Prints why a command cannot be started, and returns the exit code that a shell has."""
    os.write(2, f"{executable} cannot be started: {error.strerror}\n".encode(errors="replace"))
    return CANNOT_START if isinstance(error, FileNotFoundError) else NOT_EXECUTABLE


def _guard(pipe: int, directories: Sequence[str], command: Sequence[str]) -> int:
    """Runs the command. Returns its exit code."""
    os.set_inheritable(pipe, False)
    adopt_orphans()
    own_signals, wakeup = os.pipe()
    os.set_blocking(own_signals, False)
    os.set_blocking(wakeup, False)
    signal.set_wakeup_fd(wakeup, warn_on_full_buffer=False)
    for handled in (signal.SIGCHLD, *list_forwarded_signals()):
        signal.signal(handled, lambda *_: None)
    try:
        # Python ignores these two signals, and the command would inherit that.
        pid = os.posix_spawnp(command[0], list(command), os.environ, setsigdef=(signal.SIGPIPE, signal.SIGXFSZ))
    except OSError as error:
        return report_start_failure(command[0], error)

    status = _wait(pid, pipe, own_signals)
    if status is not None:
        kill_children()
        has_died_by_sigint = os.waitstatus_to_exitcode(status) == DIED_BY_SIGINT
        return DIED_BY_SIGINT if has_died_by_sigint else shell_exit_code(status)

    from kvcluster.support.files.private_dir import remove_private_dir  # noqa: PLC0415 - it would delay the command

    os.kill(pid, signal.SIGKILL)
    kill_children()
    for directory in directories:
        remove_private_dir(directory)
    return 128 + signal.SIGKILL


def _wait(pid: int, pipe: int, own_signals: int) -> int | None:
    """Passes signals on until the command exits. Returns its wait status, or None if the wrapper has exited first."""
    sent_to_group: Counter[int] = Counter()
    sources = select.poll()
    sources.register(pipe, select.POLLIN)
    sources.register(own_signals, select.POLLIN)
    while True:
        is_pipe_readable = pipe in dict(sources.poll())
        # The guard's own signals are read first, because they arrive before the wrapper reports its copies of them.
        with suppress(BlockingIOError):
            sent_to_group.update(os.read(own_signals, READ_BYTES))

        while (exited := os.waitpid(-1, os.WNOHANG))[0]:  # this also reaps adopted orphans
            if exited[0] == pid:
                return exited[1]

        if is_pipe_readable:
            reported = os.read(pipe, READ_BYTES)
            if not reported:
                return None
            for number in reported:
                if sent_to_group[number]:
                    sent_to_group[number] -= 1
                else:
                    os.kill(pid, number)


if __name__ == "__main__":
    _separator = sys.argv.index("--")
    exit_now(_guard(int(sys.argv[-1]), sys.argv[1:_separator], sys.argv[_separator + 1 : -1]))
