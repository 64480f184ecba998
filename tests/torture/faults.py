"""The faults of the chaos test, which kill or pause members. Afterwards three members run and vote again.

A killed member restarts with its data if it has a disk; otherwise a new one replaces it.

Upstream: etcd's tests/robustness/failpoint.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from random import Random

from kvcluster.cluster import ProcessCluster
from kvcluster.errors import KvClusterError
from tests.torture.load import LoadProgress

ELECTION_S = 0.6
"""A wait that is longer than the members' election timeout."""


class TortureCluster:
    """The cluster that faults act on. Members are identified by name."""

    def __init__(self, cluster: ProcessCluster, progress: LoadProgress, random: Random) -> None:
        self.cluster = cluster
        self.progress = progress
        self.random = random
        self.names = [member.name for member in cluster.members]

    def others(self, name: str) -> list[str]:
        """Returns the other members, in random order."""
        others = [other for other in self.names if other != name]
        return self.random.sample(others, len(others))

    @asynccontextmanager
    async def paused(self, *names: str) -> AsyncIterator[None]:
        """Pauses members until the end of the block."""
        for name in names:
            await self.cluster.faults.pause(name)
        try:
            yield
        finally:
            for name in names:
                await self.cluster.faults.resume(name)

    async def kill_and_start(self, name: str) -> None:
        """Kills a member with SIGKILL, waits until its peers serve requests, and restarts it."""
        await self.cluster.faults.kill(name)
        await self.progress.wait_for_calls(self.others(name))
        await self.cluster.start_member(name)


async def kill_leader(target: TortureCluster) -> None:
    await target.kill_and_start(await target.cluster.wait_leader())


async def kill_follower(target: TortureCluster) -> None:
    await target.kill_and_start(target.others(await target.cluster.wait_leader())[0])


async def kill_all(target: TortureCluster) -> None:
    """Kills all members at the same time, as a power failure does. Acknowledged writes are then only on their disks."""
    await asyncio.gather(*map(target.cluster.faults.kill, target.names))
    for name in target.others(""):
        await target.cluster.start_member(name)


async def pause_leader(target: TortureCluster) -> None:
    """Pauses the leader until its peers elect a new one. Once resumed, it briefly acts as a stale leader."""
    leader = await target.cluster.wait_leader()
    async with target.paused(leader):
        await target.progress.wait_for_calls(target.others(leader))


async def pause_follower(target: TortureCluster) -> None:
    follower = target.others(await target.cluster.wait_leader())[0]
    async with target.paused(follower):
        await target.progress.wait_for_calls(target.others(follower))


async def pause_quorum(target: TortureCluster) -> None:
    """Pauses both followers. Without a quorum, no write may be acknowledged and then lost."""
    async with target.paused(*target.others(await target.cluster.wait_leader())):
        await asyncio.sleep(ELECTION_S)


async def pause_leader_repeatedly(target: TortureCluster) -> None:
    """Pauses and resumes the leader many times, each time for about an election timeout."""
    leader = await target.cluster.wait_leader()
    for _ in range(5):
        async with target.paused(leader):
            await asyncio.sleep(target.random.uniform(0.1, ELECTION_S))
        await asyncio.sleep(target.random.uniform(0, 0.1))


async def resume_alone(target: TortureCluster) -> None:
    """Resumes a deposed leader while its peers are paused. It must not serve linearizable reads."""
    leader = await target.cluster.wait_leader()
    others = target.others(leader)
    await target.cluster.faults.pause(leader)
    await target.progress.wait_for_calls(others)
    async with target.paused(*others):
        await target.cluster.faults.resume(leader)
        await asyncio.sleep(ELECTION_S)


async def move_leader(target: TortureCluster) -> None:
    """Transfers the leadership, as `etcdctl move-leader` does."""
    leader = await target.cluster.wait_leader()
    try:
        await target.cluster.move_leader(target.others(leader)[0])
    except KvClusterError:
        pass  # a concurrent election has changed the leader


Fault = Callable[[TortureCluster], Awaitable[None]]

FAULTS: dict[str, Fault] = {
    "kill the leader": kill_leader,
    "pause the leader": pause_leader,
    "kill a follower": kill_follower,
    "resume the old leader alone": resume_alone,
    "pause a follower": pause_follower,
    "let the leader flicker": pause_leader_repeatedly,
    "move the leader": move_leader,
    "pause a quorum": pause_quorum,
}

DISK_FAULTS = FAULTS | {"kill all members": kill_all}
"""The faults for members with disks."""
