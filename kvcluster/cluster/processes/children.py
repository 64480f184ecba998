"""Starts the processes of a ProcessCluster."""

from __future__ import annotations

from kvcluster.cluster.processes.state import MemberProcess
from kvcluster.support.process.child import Child, child_command
from kvcluster.support.process.inspection import find_identity


class Children:
    """The members and the proxy that this process has started. They exit with this process until they are detached."""

    def __init__(self) -> None:
        self._by_name: dict[str, Child] = {}

    def run(self, process: MemberProcess, module: str, *arguments: str) -> MemberProcess:
        """Starts one of our modules, with output to the log of `process`. Returns `process` with its PID and identity."""
        child = self._by_name[process.name] = Child(child_command(module, *arguments), log=process.log)
        return process._replace(pid=child.pid, started=find_identity(child.pid))

    def detach_all(self) -> None:
        """Lets the processes outlive this one. They must be recorded in the state directory."""
        for child in self._by_name.values():
            child.detach()

    async def wait_exited(self, name: str) -> int:
        """Waits until a process has exited. Returns its exit code, or the negative signal number."""
        return await self._by_name[name].wait()

    async def kill_all(self) -> None:
        """Kills the processes that are left, such as one that could not be recorded, and waits until all have exited."""
        for child in self._by_name.values():
            child.kill()
            await child.wait()
