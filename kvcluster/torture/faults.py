"""The faults of the chaos test, which kill or pause members. Afterwards three members run and vote again.

A killed member comes back with its data if it has a disk; otherwise a new one replaces it.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from random import Random

from kvcluster.cluster import ProcessCluster
from kvcluster.errors import KvClusterError
from kvcluster.torture.load import LoadProgress

ELECTION_S = 0.6
"""Longer than the election timeout of the tortured members."""


class TortureCluster:
    """The cluster as faults see it. Members are identified by name."""

    def __init__(self, cluster: ProcessCluster, progress: LoadProgress, random: Random) -> None:
        self.cluster = cluster
        self.progress = progress
        self.random = random
        self.names = [member.name for member in cluster.members]

    def others(self, name: str) -> list[str]:
        """The other members, in random order."""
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
        """Kills a member with SIGKILL, waits until the others work, and starts it again."""
        await self.cluster.faults.kill(name)
        await self.progress.more(self.others(name))
        await self.cluster.start_member(name)


async def kill_leader(site: TortureCluster) -> None:
    await site.kill_and_start(await site.cluster.wait_leader())


async def kill_follower(site: TortureCluster) -> None:
    await site.kill_and_start(site.others(await site.cluster.wait_leader())[0])


async def kill_all(site: TortureCluster) -> None:
    """Kills all members at the same time, as a power cut does. Acknowledged writes are then only on their disks."""
    await asyncio.gather(*map(site.cluster.faults.kill, site.names))
    for name in site.others(""):
        await site.cluster.start_member(name)


async def pause_leader(site: TortureCluster) -> None:
    """The others elect a new leader; when the old one continues, it still believes for a moment that it leads."""
    leader = await site.cluster.wait_leader()
    async with site.paused(leader):
        await site.progress.more(site.others(leader))


async def pause_follower(site: TortureCluster) -> None:
    follower = site.others(await site.cluster.wait_leader())[0]
    async with site.paused(follower):
        await site.progress.more(site.others(follower))


async def pause_quorum(site: TortureCluster) -> None:
    """Without a quorum nothing can be written, and nothing may be acknowledged that is lost afterwards."""
    async with site.paused(*site.others(await site.cluster.wait_leader())):
        await asyncio.sleep(ELECTION_S)


async def flicker(site: TortureCluster) -> None:
    """Pauses and resumes the leader many times, each time for about an election timeout."""
    leader = await site.cluster.wait_leader()
    for _ in range(5):
        async with site.paused(leader):
            await asyncio.sleep(site.random.uniform(0.1, ELECTION_S))
        await asyncio.sleep(site.random.uniform(0, 0.1))


async def resume_alone(site: TortureCluster) -> None:
    """Resumes the old leader alone: it does not know its successor, and must not serve linearizable reads."""
    leader = await site.cluster.wait_leader()
    others = site.others(leader)
    await site.cluster.faults.pause(leader)
    await site.progress.more(others)
    async with site.paused(*others):
        await site.cluster.faults.resume(leader)
        await asyncio.sleep(ELECTION_S)


async def move_leader(site: TortureCluster) -> None:
    """Transfers the leadership, as `etcdctl move-leader` does."""
    leader = await site.cluster.wait_leader()
    try:
        await site.cluster.move_leader(site.others(leader)[0])
    except KvClusterError:
        pass  # another election came first


Fault = Callable[[TortureCluster], Awaitable[None]]

FAULTS: dict[str, Fault] = {
    "kill the leader": kill_leader,
    "pause the leader": pause_leader,
    "kill a follower": kill_follower,
    "resume the old leader alone": resume_alone,
    "pause a follower": pause_follower,
    "let the leader flicker": flicker,
    "move the leader": move_leader,
    "pause a quorum": pause_quorum,
}

DISK_FAULTS = FAULTS | {"kill all members": kill_all}
"""For members with disks."""
