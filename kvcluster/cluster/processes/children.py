"""Spawns and reaps the child processes of a ProcessCluster."""

from __future__ import annotations

import asyncio
import subprocess
import sys
import threading
from pathlib import Path

from kvcluster.cluster.processes.state import MemberProcess, process_start_time
from kvcluster.support.process.guard import child_command


class Children:
    """The child processes of a cluster.

    With `exit_with_parent` they exit with this process, even if it is killed. Otherwise they outlive it.
    """

    def __init__(self) -> None:
        self.exit_with_parent = False
        self._by_name: dict[str, subprocess.Popen[bytes]] = {}

    def run(self, process: MemberProcess, *arguments: str) -> MemberProcess:
        """Starts `python -m ARGUMENTS`, with output to the log of `process`. Returns `process` with its PID.

        The previous process of that name must have exited, and is reaped.
        """
        if self.exit_with_parent:
            command, stdin = child_command(*arguments), subprocess.PIPE
        else:
            command, stdin = [sys.executable, "-m", *arguments], subprocess.DEVNULL
        with Path(process.log).open("ab") as out:
            child = subprocess.Popen(command, stdin=stdin, stdout=out, stderr=out, start_new_session=True)
        # without /proc, a zombie looks alive until it is reaped
        threading.Thread(target=child.wait, daemon=True).start()
        self._reap(process.name)
        self._by_name[process.name] = child
        return process._replace(pid=child.pid, started=process_start_time(child.pid))

    async def wait_exited(self, name: str) -> int:
        """Waits until a child has exited. Returns its exit code, or the negative signal number."""
        return await asyncio.to_thread(self._by_name[name].wait)

    def reap_all(self) -> None:
        """Waits until all children have exited."""
        for name in list(self._by_name):
            self._reap(name)

    def _reap(self, name: str) -> None:
        child = self._by_name.pop(name, None)
        if child is not None:
            child.wait()
            if child.stdin is not None:
                child.stdin.close()
