"""Sends signals to the processes in a state directory, which need not be children of this program, and waits for their end."""

from __future__ import annotations

import asyncio
import os
import signal
import time
from collections.abc import Sequence

from kvcluster.cluster.state import ClusterError, MemberProcess, StateDir, is_alive

GRACE_S = 3.0
KILLED_S = 3.0
POLL_S = 0.03


def is_running(process: MemberProcess) -> bool:
    return bool(process.pid) and is_alive(process.pid, process.started)


def send(process: MemberProcess, number: signal.Signals) -> None:
    """Does nothing if the process has ended. Raises ClusterError if it belongs to another user."""
    try:
        if is_running(process):
            os.kill(process.pid, number)
    except ProcessLookupError:
        pass  # it has ended meanwhile
    except PermissionError as cause:
        raise ClusterError(f"pid {process.pid} of {process.name} belongs to another user") from cause


async def end_processes(processes: Sequence[MemberProcess], grace_s: float = GRACE_S) -> None:
    """Ends the processes, paused ones too: with SIGTERM, and after grace_s with SIGKILL. Raises ClusterError if one is left."""
    for process in processes:
        send(process, signal.SIGTERM)
        send(process, signal.SIGCONT)
    if not await _wait_ended(processes, grace_s):
        await kill_processes(processes)


async def kill_processes(processes: Sequence[MemberProcess]) -> None:
    """Ends the processes with SIGKILL. Raises ClusterError if one is left."""
    for process in processes:
        send(process, signal.SIGKILL)
    if not await _wait_ended(processes, KILLED_S):
        left = ", ".join(str(process.pid) for process in processes if is_running(process))
        raise ClusterError(f"pid {left} cannot be ended")


async def _wait_ended(processes: Sequence[MemberProcess], limit_s: float) -> bool:
    """Whether all have ended within that time. It has to poll, because only the parent of a process is notified of its end."""
    deadline_s = time.monotonic() + limit_s
    while any(map(is_running, processes)):
        if time.monotonic() > deadline_s:
            return False
        await asyncio.sleep(POLL_S)
    return True


async def end_cluster(directory: StateDir, grace_s: float = GRACE_S) -> int:
    """Ends the processes of a cluster that another program started. Returns how many members were still running.

    grace_s: time for an orderly end. Raises ClusterError if there is no cluster, or if a process cannot be ended.
    """
    living = [member for member in directory.check_members() if is_running(member)]
    proxy = directory.proxy()
    await end_processes(living, grace_s)
    if proxy is not None:  # after the members: a leader hands the leadership over through it
        await kill_processes([proxy])
    directory.clear()
    return len(living)
