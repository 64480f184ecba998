"""Signals and terminates the processes of a state directory, which need not be children of this process."""

from __future__ import annotations

import os
import signal
from collections.abc import Sequence

from kvcluster.cluster.processes.state import ClusterError, MemberProcess, StateDir, is_alive
from kvcluster.support.timing import unpatched

GRACE_S = 3.0
"""A member exits within two seconds of SIGTERM (server/server.py). After this time it gets SIGKILL."""
KILL_TIMEOUT_S = 3.0
"""SIGKILL is only delayed by a system call that cannot be interrupted, such as an fsync. Then it is an error."""
POLL_S = 0.03
"""The processes need not be our children, so they are polled. Every stop takes up to this much longer."""


def is_running(process: MemberProcess) -> bool:
    return bool(process.pid) and is_alive(process.pid, process.started)


def send(process: MemberProcess, signum: signal.Signals) -> None:
    """Sends a signal to the process, unless it has exited. Raises ClusterError if it belongs to another user."""
    try:
        if is_running(process):
            os.kill(process.pid, signum)
    except ProcessLookupError:
        pass  # it has exited meanwhile
    except PermissionError as cause:
        raise ClusterError(f"pid {process.pid} of {process.name} belongs to another user") from cause


async def terminate_processes(processes: Sequence[MemberProcess], grace_s: float = GRACE_S) -> None:
    """Sends SIGTERM, even to paused processes, and SIGKILL after grace_s. Raises ClusterError if a process survives."""
    for process in processes:
        send(process, signal.SIGTERM)
        send(process, signal.SIGCONT)
    if not await _wait_exited(processes, grace_s):
        await kill_processes(processes)


async def kill_processes(processes: Sequence[MemberProcess]) -> None:
    """Kills the processes with SIGKILL. Raises ClusterError if one survives."""
    for process in processes:
        send(process, signal.SIGKILL)
    if not await _wait_exited(processes, KILL_TIMEOUT_S):
        survivors = ", ".join(str(process.pid) for process in processes if is_running(process))
        raise ClusterError(f"pid {survivors} cannot be terminated")


async def _wait_exited(processes: Sequence[MemberProcess], timeout_s: float) -> bool:
    """Returns whether all processes exit within the timeout. It polls, because only a parent is notified of an exit."""
    deadline_s = unpatched.monotonic() + timeout_s
    while any(map(is_running, processes)):
        if unpatched.monotonic() > deadline_s:
            return False
        await unpatched.sleep(POLL_S)
    return True


async def terminate_cluster(directory: StateDir, grace_s: float = GRACE_S, *, keep_logs: bool = False) -> int:
    """Terminates a cluster that another process started. Returns how many members were still running.

    `grace_s` is the grace period. With `keep_logs`, the logs stay in the directory until another cluster starts there.
    Raises ClusterError if there is no cluster, or if a process cannot be terminated.
    """
    running = [member for member in directory.require_members() if is_running(member)]
    proxy = directory.proxy()
    await terminate_processes(running, grace_s)
    if proxy is not None:  # after the members: leadership transfer goes through the proxy
        await kill_processes([proxy])
    directory.clear(keep_logs=keep_logs)
    return len(running)
