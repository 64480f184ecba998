"""A daemon: a process that outlives the command that has started it, and that a later command finds and stops.

A daemon begins as a `Child`. The command records it in a state directory, waits until it is ready, and only then calls
`Child.detach`. So a command that is killed on the way leaves no process that nobody knows of.

PIDs are reused, above all after a reboot. So the record has the identity of the process too (inspection.py), and a signal
is sent only to a process that is known to be the recorded one.
"""

from __future__ import annotations

import os
import signal
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Protocol

from kvcluster.support.errors import ClusterError
from kvcluster.support.process.child import find_child
from kvcluster.support.process.inspection import find_identity, is_alive, is_paused
from kvcluster.support.process.private_dir import is_locked
from kvcluster.support.timing import unpatched

GRACE_S = 3.0
"""A member exits within two seconds of SIGTERM (server/server.py). After this time it gets SIGKILL."""
SIGNAL_TIMEOUT_S = 3.0
"""SIGKILL and SIGSTOP are only delayed this long by a system call that cannot be interrupted, such as an fsync."""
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
        """The path of its log, which it has opened with `open_log`."""


def is_running(daemon: Daemon) -> bool:
    """Returns whether the recorded process is running. A zombie is not."""
    if daemon.pid <= 0 or not is_alive(daemon.pid, daemon.started):
        return False
    return is_identified(daemon) or is_locked(Path(daemon.log))


def is_identified(daemon: Daemon) -> bool:
    """Returns whether the process that has the recorded PID now is known to be the recorded process."""
    if daemon.started:
        return find_identity(daemon.pid) == daemon.started
    return find_child(daemon.pid) is not None  # the PID of a child is not reused until it is reaped


def send_signal(daemon: Daemon, number: signal.Signals) -> None:
    """Sends a signal to the process, unless it has exited.

    Raises:
        ClusterError: No signal was sent, because the identity of the process is unknown, or it belongs to another user.
    """
    try:
        if is_identified(daemon):
            os.kill(daemon.pid, number)
        elif is_running(daemon):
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


async def terminate_processes(daemons: Sequence[Daemon], grace_s: float = GRACE_S) -> None:
    """Sends SIGTERM, even to paused processes, and SIGKILL after `grace_s` seconds.

    Raises:
        ClusterError: A process survives. Or the identity of one is unknown; none has got a signal then.
    """
    if unknown := [daemon for daemon in daemons if not is_identified(daemon) and is_running(daemon)]:
        raise _build_unknown_error(unknown)
    for daemon in daemons:
        send_signal(daemon, signal.SIGTERM)
        send_signal(daemon, signal.SIGCONT)
    if not await _wait_exited(daemons, grace_s):
        await kill_processes(daemons)


async def kill_processes(daemons: Sequence[Daemon]) -> None:
    """Kills the processes with SIGKILL. Raises ClusterError if one survives, or if its identity is unknown."""
    for daemon in daemons:
        send_signal(daemon, signal.SIGKILL)
    if not await _wait_exited(daemons, SIGNAL_TIMEOUT_S):
        survivors = ", ".join(str(daemon.pid) for daemon in daemons if is_running(daemon))
        raise ClusterError(f"pid {survivors} cannot be terminated")


async def wait_paused(pid: int) -> None:
    """Waits until a process that was sent SIGSTOP has stopped or exited.

    A process only stops when it is next scheduled. Until then, a status would show it as running. The wait ends without an
    error after SIGNAL_TIMEOUT_S, because the signal stays pending.
    """
    if identity := find_identity(pid):  # a system that reports no identity reports no state either
        await _poll(lambda: is_paused(pid) or not is_alive(pid, identity), SIGNAL_TIMEOUT_S)


async def _wait_exited(daemons: Sequence[Daemon], timeout_s: float) -> bool:
    """Returns whether all processes exit within the timeout."""
    return await _poll(lambda: not any(map(is_running, daemons)), timeout_s)


async def _poll(is_done: Callable[[], bool], timeout_s: float) -> bool:
    """Returns whether the condition holds within the timeout. Only a parent is notified when a process stops or exits."""
    deadline_s = unpatched.monotonic() + timeout_s
    while not is_done():
        if unpatched.monotonic() > deadline_s:
            return False
        await unpatched.sleep(POLL_S)
    return True
