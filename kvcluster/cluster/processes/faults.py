"""Fault injection for a ProcessCluster: signals to its members, and changes of the peer proxy's links."""

from __future__ import annotations

import signal
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from typing import TYPE_CHECKING, Protocol

from kvcluster.cluster.faults import ClusterFaults, HasLeader
from kvcluster.cluster.processes.links import edit_links
from kvcluster.cluster.processes.state import ClusterError, MemberProcess, StateDir
from kvcluster.cluster.roles import MemberRef
from kvcluster.cluster.status.members import MemberStatus
from kvcluster.links import Links
from kvcluster.support.files.own_dir import read_own_file
from kvcluster.support.process.daemon import is_running, kill_processes, send_signal, wait_paused

if TYPE_CHECKING:
    from kvcluster.client import RemoteClient


class HasProcesses(HasLeader[str], Protocol):
    """The subset of a ProcessCluster's interface that fault injection needs."""

    @property
    def members(self) -> list[MemberProcess]: ...

    def process(self, name: MemberRef) -> MemberProcess: ...

    async def resolve(self, *members: MemberRef) -> list[str]: ...

    async def status(self) -> list[MemberStatus]: ...


class ProcessFaults(ClusterFaults[str]):
    """Fault injection for a ProcessCluster. Network faults raise ClusterError unless it was started with `faults`."""

    _cluster: HasProcesses
    _timeout_error = ClusterError

    def __init__(
        self, cluster: HasProcesses, directory: StateDir, connect: Callable[[], Awaitable[RemoteClient]]
    ) -> None:
        super().__init__(cluster)
        self._directory = directory
        self._connect = connect

    @property
    def links(self) -> Links | None:
        """The current network faults: partitions, delays and losses. None if there is no peer proxy."""
        return (
            None
            if self._directory.proxy() is None
            else Links.from_json(read_own_file(self._directory.links_file).decode())
        )

    async def kill(self, name: str) -> None:
        """Kills a member with SIGKILL."""
        await kill_processes([self._find_running(name)])

    async def pause(self, name: str) -> None:
        """Freezes a member with SIGSTOP. It keeps its connections but does not respond."""
        process = self._find_running(name)
        send_signal(process, signal.SIGSTOP)
        await wait_paused(process.pid)

    async def resume(self, name: str) -> None:
        """Resumes a paused member with SIGCONT."""
        send_signal(self._find_running(name), signal.SIGCONT)

    def _find_running(self, name: str) -> MemberProcess:
        return check_running(self._cluster.process(name))

    def _names(self) -> list[str]:
        return [member.name for member in self._cluster.members]

    async def _resolve(self, *members: MemberRef) -> list[str]:
        return await self._cluster.resolve(*members)

    async def _describe_roles(self) -> list[MemberStatus]:
        return await self._cluster.status()

    def _edit_links(self) -> AbstractAsyncContextManager[Links]:
        return edit_links(self._directory)

    @asynccontextmanager
    async def open_client(self) -> AsyncIterator[RemoteClient]:
        from kvcluster.client.leader import confirm_leader  # noqa: PLC0415 - `kvcluster env` needs no client

        async with await self._connect() as client:
            await confirm_leader(client)  # the caller may just have killed the leader
            yield client


def check_running(member: MemberProcess) -> MemberProcess:
    """Returns the member. Raises ClusterError if it has exited."""
    if not is_running(member):
        raise ClusterError(f"member {member.name} is not running")
    return member
