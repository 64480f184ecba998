"""Starts the processes of a ProcessCluster."""

from __future__ import annotations

from kvcluster.cluster.processes.state import MemberProcess
from kvcluster.support.files.file_locks import list_kept_locks
from kvcluster.support.process.child import Child, child_command
from kvcluster.support.process.daemon import start_daemon
from kvcluster.support.process.spares import start_in_spare


class Children:
    """The members and the proxy that this process has started. They exit with this process until they are detached."""

    def __init__(self) -> None:
        self._by_name: dict[str, Child] = {}

    def run(self, process: MemberProcess, module: str, *arguments: str) -> MemberProcess:
        """Starts one of our modules, with output to the log of `process`. Returns `process` with its PID and identity.

        Raises ClusterError if a process with that name is running.
        """

        def spawn(lock: int) -> Child:
            command = child_command(module, *arguments)
            return Child(command, log=process.log, locks=[lock, *list_kept_locks()], start_in_spare=start_in_spare)

        self._by_name[process.name], holder = start_daemon(process.name, process.log, spawn)
        return process._replace(pid=holder.pid, started=holder.started)

    def detach_all(self) -> None:
        """Lets the processes outlive this one. They must be recorded in the state directory."""
        for child in self._by_name.values():
            child.detach()

    async def wait_exited(self, name: str) -> int:
        """Waits until a process has exited. Returns its exit code, or the negative signal number."""
        return await self._by_name[name].wait()

    async def kill_all(self) -> None:
        """Kills the processes that are left, such as one that could not be recorded, and waits until all have exited."""
        children = list(self._by_name.values())
        for child in children:
            child.kill()
        for child in children:
            await child.wait()
