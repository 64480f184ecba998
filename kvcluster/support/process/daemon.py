"""A daemon: a process that outlives the command that has started it, and that a later command finds and stops.

A daemon begins as a `Child`. The command records it in a state directory, waits until it is ready, and only then calls
`Child.detach`. So a command that is killed on the way leaves no process that nobody knows of.

A daemon runs for as long as its lock file is locked. The command takes the lock before it starts the process, which inherits
it, and the system releases it when the process exits. So no moment exists at which the daemon runs without its lock, and
two daemons never have the same lock file.

The lock file contains the PID, which is only the address for signals. PIDs are reused, above all after a reboot. So the file
has the identity of the process too (inspection.py), and a signal is sent only to a process that is known to be that one.
"""

from __future__ import annotations

import json
import os
import signal
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import NamedTuple, Protocol

from kvcluster.support.errors import ClusterError
from kvcluster.support.files.file_locks import flock, is_flocked
from kvcluster.support.files.own_dir import open_without_link
from kvcluster.support.process import guard
from kvcluster.support.process.child import Child, find_child
from kvcluster.support.process.inspection import find_identity, is_alive, is_paused
from kvcluster.support.timing import unpatched

GRACE_S = 3.0
"""A member exits within two seconds of SIGINT (cli/running.py). After this time it gets SIGKILL."""
SIGNAL_TIMEOUT_S = 3.0
"""SIGKILL and SIGSTOP are only delayed this long by a system call that cannot be interrupted, such as an fsync."""
EXIT_TIMEOUT_S = guard.GRACE_S + SIGNAL_TIMEOUT_S
"""How long a lock can outlast a daemon that was killed. Its components share the lock, and exit within their grace period."""
LOCK_SUFFIX = ".kvcluster-lock"
"""A lock file has the name of the daemon's log, with this suffix. No user would choose it, so such a file is known to be ours."""
POLL_S = 0.03
"""The processes need not be our children, so they are polled. Every stop takes up to this much longer."""


class Daemon(Protocol):
    """The record of a process."""

    @property
    def name(self) -> str:
        """Its name in messages, such as "m0"."""

    @property
    def pid(self) -> int:
        """Its PID; 0 if it has not been started."""

    @property
    def started(self) -> str:
        """The result of `find_identity` at its start."""

    @property
    def log(self) -> str:
        """The path of its log. Its lock file is beside it."""


class Holder(NamedTuple):
    """The process that a locked lock file names.

    Attributes:
        pid: 0 if the command that starts the process has not written it yet, or was killed before it could.
        started: The result of `find_identity`.
    """

    pid: int
    started: str


def _lock_path(log: str) -> Path:
    return Path(log).with_suffix(LOCK_SUFFIX)


def start_daemon(name: str, log: str, spawn: Callable[[int], Child]) -> tuple[Child, Holder]:
    """Takes the lock of a daemon, and starts its process.

    Args:
        name: The daemon's name in messages.
        log: The path of its log.
        spawn: Starts the process. It gets the descriptor with the lock, which it must pass on to the process.

    Raises:
        ClusterError: The daemon is running. Nothing was started.
        OSError: The lock file cannot be written, or the process cannot be started.
    """
    with open(_lock_path(log), "ab", buffering=0, opener=open_without_link) as file:
        try:
            flock(file.fileno())
        except BlockingIOError:
            raise ClusterError(f"{name} is already running") from None
        file.truncate(0)
        child = spawn(file.fileno())
        holder = Holder(child.pid, find_identity(child.pid))
        try:
            file.write(json.dumps(holder).encode())
        except BaseException:
            child.kill()  # no command could stop it
            child.join()  # until then it holds the lock, and a second attempt would fail
            raise
    return child, holder


def find_holder(log: str) -> Holder | None:
    """Returns the process that holds the lock of the daemon with this log, or None if nothing holds it."""
    try:
        with open(_lock_path(log), "rb", opener=open_without_link) as file:
            if not is_flocked(file.fileno()):
                return None
            content = file.read()
    except FileNotFoundError:
        return None
    try:
        pid, started = json.loads(content)
        return Holder(int(pid), str(started))
    except ValueError, TypeError:
        return Holder(0, "")


def is_running(daemon: Daemon) -> bool:
    """Returns whether the recorded process holds its lock. A later process with the same lock file does not count."""
    if holder := find_holder(daemon.log):
        return 0 in (daemon.pid, holder.pid) or daemon.pid == holder.pid
    # A lock whose file was deleted cannot be probed, and that is no proof that the process has exited.
    return not _lock_path(daemon.log).exists() and _is_present(daemon)


def is_exiting(daemon: Daemon) -> bool:
    """Returns whether a daemon that holds its lock is about to release it without a signal.

    Either its process was killed and only its components are left, or its command was killed and its lifeline is closed.
    """
    return daemon.pid <= 0 or not is_alive(daemon.pid, daemon.started)


def is_identified(daemon: Daemon) -> bool:
    """Returns whether the process that has the recorded PID now is known to be the recorded process."""
    if daemon.pid <= 0:  # `kill` would signal a whole group
        return False
    if daemon.started:
        return find_identity(daemon.pid) == daemon.started
    return find_child(daemon.pid) is not None  # the PID of a child is not reused until it is reaped


def _is_present(daemon: Daemon) -> bool:
    """Returns whether the system is known to have the recorded process, and not only its zombie."""
    return is_identified(daemon) and is_alive(daemon.pid, daemon.started)


def _is_unknown(daemon: Daemon) -> bool:
    """Returns whether a daemon needs a signal, but its PID may belong to another process."""
    return not is_identified(daemon) and not is_exiting(daemon) and is_running(daemon)


def send_signal(daemon: Daemon, number: signal.Signals) -> None:
    """Sends a signal to the process, unless it has exited.

    Raises:
        ClusterError: No signal was sent, because the identity of the process is unknown, or it belongs to another user.
    """
    try:
        if is_identified(daemon):
            os.kill(daemon.pid, number)
        elif _is_unknown(daemon):
            raise _build_unknown_error([daemon])
    except ProcessLookupError:
        pass  # it has exited meanwhile
    except PermissionError as cause:
        raise ClusterError(f"pid {daemon.pid} of {daemon.name} belongs to another user") from cause


def _build_unknown_error(daemons: Sequence[Daemon]) -> ClusterError:
    listed = ", ".join(f"{daemon.name} (pid {daemon.pid})" for daemon in daemons)
    return ClusterError(
        f"no signal was sent, because the identity of these processes is unknown: {listed}. The system does not report "
        "their start times, so a PID may belong to another process now. Check them with `ps`, and use `kill` yourself"
    )


async def terminate_processes(
    daemons: Sequence[Daemon], grace_s: float = GRACE_S, number: signal.Signals = signal.SIGINT
) -> None:
    """Sends the signal `number`, even to paused processes, and SIGKILL after `grace_s` seconds.

    The default is SIGINT, because after SIGTERM a member waits for its clients.

    Raises:
        ClusterError: A process survives. Or the identity of one is unknown; none has got a signal then.
    """
    if unknown := [daemon for daemon in daemons if _is_unknown(daemon)]:
        raise _build_unknown_error(unknown)
    for daemon in daemons:
        send_signal(daemon, number)
        send_signal(daemon, signal.SIGCONT)
    if not await wait_exited(daemons, grace_s):
        await kill_processes(daemons)


async def kill_processes(daemons: Sequence[Daemon]) -> None:
    """Kills the processes with SIGKILL. Raises ClusterError if one survives, or if its identity is unknown."""
    for daemon in daemons:
        send_signal(daemon, signal.SIGKILL)
    if not await wait_exited(daemons, EXIT_TIMEOUT_S):
        survivors = ", ".join(
            f"{daemon.name} (pid {daemon.pid}, lock file {_lock_path(daemon.log)})"
            for daemon in daemons
            if not _has_exited(daemon)
        )
        raise ClusterError(f"{survivors} cannot be terminated; it may run in another container")


async def wait_paused(pid: int) -> None:
    """Waits until a process that was sent SIGSTOP has stopped or exited.

    A process only stops when it is next scheduled. Until then, a status would show it as running. The wait ends without an
    error after SIGNAL_TIMEOUT_S, because the signal stays pending.
    """
    if identity := find_identity(pid):  # a system that reports no identity reports no state either
        await _poll(lambda: is_paused(pid) or not is_alive(pid, identity), SIGNAL_TIMEOUT_S)


async def wait_exited(daemons: Sequence[Daemon], timeout_s: float) -> bool:
    """Returns whether all processes exit within the timeout."""
    return await _poll(lambda: all(map(_has_exited, daemons)), timeout_s)


def _has_exited(daemon: Daemon) -> bool:
    """The system closes the files of a process one by one, so its ports may outlast its lock by a moment."""
    return not is_running(daemon) and not _is_present(daemon)


async def _poll(is_done: Callable[[], bool], timeout_s: float) -> bool:
    """Returns whether the condition holds within the timeout. Only a parent is notified when a process stops or exits."""
    deadline_s = unpatched.monotonic() + timeout_s
    while not is_done():
        if unpatched.monotonic() > deadline_s:
            return False
        await unpatched.sleep(POLL_S)
    return True
