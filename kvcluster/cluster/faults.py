"""The faults that every kind of cluster can have: members that crash or freeze, broken links, a full database.

    await cluster.faults.partition("m0", "m1,m2")       # m0 is alone
    await cluster.faults.lose_leader()
    await cluster.faults.heal()

An AsyncCluster accepts numbers, too: partition([0], [1, 2]). `Cluster` has the same methods itself, as blocking calls.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Sequence
from contextlib import AbstractAsyncContextManager
from typing import Generic, Protocol, TypeVar

from kvcluster.client import Alarm, UnaryCalls
from kvcluster.links import Links, find_sides

Id = TypeVar("Id", bound=int | str)
"""How a cluster identifies its members in results. As arguments, all clusters accept names."""


class Electing(Protocol[Id]):
    """A cluster, as far as its faults need it."""

    async def wait_leader(self, *, other_than: Id | None = None) -> Id: ...


class Faults(ABC, Generic[Id]):
    """The faults of one cluster. Each lasts until the method that ends it, or until the cluster is stopped or restored.

    All methods for a member raise ValueError or ClusterError if there is none of that name, or if it is not running.
    """

    def __init__(self, cluster: Electing[Id]) -> None:
        self._cluster: Electing[Id] = cluster

    # -- members ------------------------------------------------------------------------------------------------------

    @abstractmethod
    async def kill(self, member: Id | str) -> None:
        """Ends a member as a crash does: it does not hand over the leadership."""

    @abstractmethod
    async def pause(self, member: Id | str) -> None:
        """Freezes a member, as SIGSTOP does: it keeps its connections, answers nobody, and gets its messages when it is
        resumed."""

    @abstractmethod
    async def resume(self, member: Id | str) -> None:
        """Continues a paused member."""

    async def lose_leader(self) -> Id:
        """Cuts the leader off until the others have elected a new one. Returns the new leader.

        Raises ValueError with fewer than three members: the others would have no quorum.
        """
        if len(self._names()) < 3:
            raise ValueError("a cluster needs three members to elect another leader")
        before = await self._cluster.wait_leader()
        await self.partition(before)
        try:
            return await self._cluster.wait_leader(other_than=before)
        finally:
            await self.heal()

    # -- the links between members ------------------------------------------------------------------------------------

    async def partition(self, *groups: Id | str | Sequence[Id | str]) -> None:
        """Cuts all links between members of different groups: partition([0], [1, 2]) or partition("m0", "m1,m2").

        Members that are not named form one more group. `heal` ends it. Raises ValueError for a member in two groups.
        """
        split = [
            group.split(",") if isinstance(group, str) else group if isinstance(group, Sequence) else [group]
            for group in groups
        ]
        sides = find_sides(self._names(), [[self._name(member) for member in group] for group in split])
        async with self._changed_links() as links:
            links.groups = sides

    async def heal(self) -> None:
        """Restores all links: ends partition, delay and drop."""
        async with self._changed_links() as links:
            links.heal()

    async def delay(self, member: Id | str, delay_s: float) -> None:
        """Lets all messages between a member and the others arrive delay_s later. 0 ends it.

        Raises ValueError for a negative delay.
        """
        if delay_s < 0:
            raise ValueError(f"messages cannot arrive {-delay_s:g} s earlier")
        name = self._name(member)
        async with self._changed_links() as links:
            links.delays_s[name] = delay_s

    async def drop(self, member: Id | str, share: float) -> None:
        """Loses this share, 0 to 1, of the messages between a member and the others, at random. 0 ends it. Raises ValueError."""
        if not 0 <= share <= 1:
            raise ValueError(f"the share of lost messages must be from 0 to 1, not {share:g}")
        name = self._name(member)
        async with self._changed_links() as links:
            links.losses[name] = share

    # -- the store ----------------------------------------------------------------------------------------------------

    async def fill_quota(self) -> None:
        """Raises the alarm NOSPACE on the leader, as a full database does: writes are rejected until `free_quota`."""
        async with self._client() as client:
            await client.arm(Alarm((await client.status()).leader, "NOSPACE"))

    async def free_quota(self) -> None:
        """Ends what `fill_quota` began."""
        async with self._client() as client:
            for alarm in await client.alarms():
                if alarm.name == "NOSPACE":
                    await client.disarm(alarm)

    async def compact(self, revision: int = 0) -> None:
        """Deletes the history before this revision; 0: before the newest. Watches from before it fail with CompactedError."""
        async with self._client() as client:
            await client.compact(revision or (await client.get(b"\0")).revision)

    async def expire(self, lease: int) -> None:
        """Ends a lease, as if its owner had stopped renewing it. Its keys are deleted. Raises LeaseNotFoundError."""
        async with self._client() as client:
            await client.revoke(lease)

    # -- what differs between kinds of clusters -----------------------------------------------------------------------

    @abstractmethod
    def _names(self) -> Sequence[str]:
        """The names of all members."""

    @abstractmethod
    def _name(self, member: Id | str) -> str:
        """Raises ValueError or ClusterError if there is no such member."""

    @abstractmethod
    def _changed_links(self) -> AbstractAsyncContextManager[Links]:
        """Lets the caller change the links; at the end of the block the changes have an effect."""

    @abstractmethod
    def _client(self) -> AbstractAsyncContextManager[UnaryCalls]:
        """A client of the members that can answer."""
