"""Adds members to a running in-process cluster."""

from __future__ import annotations

import asyncio
from dataclasses import replace

from kvcluster.cluster.in_process.listeners import Listeners
from kvcluster.cluster.in_process.member_control import MemberControl
from kvcluster.cluster.in_process.members import LocalMember, LocalMembers
from kvcluster.cluster.roles import name_of
from kvcluster.errors import ConfigError
from kvcluster.raft import MemoryStorage

READY_TIMEOUT_S = 10.0
"""Several default election timeouts, even on a busy host. After it, the call fails instead of hanging."""


def peer_url_of(name: str) -> str:
    """Returns the peer URL that identifies a member. Nothing listens there: messages are passed in memory."""
    return f"http://{name}:2380"


class Membership:
    """Creates and starts the members that have been added to the cluster's membership."""

    def __init__(self, members: LocalMembers, control: MemberControl, listeners: Listeners) -> None:
        self._members = members
        self._control = control
        self._listeners = listeners

    def create_member(self, id: int) -> LocalMember:
        """Gives the next number and an empty storage to a member that has been added to the membership."""
        # Not the leader, because a cluster of one member has none after a second voter was added.
        peer = self._members.find_most_recent()
        assert peer is not None
        name = name_of(self._members.next_number)
        records = tuple(record._replace(name=name) if record.id == id else record for record in peer.members())
        config = replace(peer.config, id=id, members=records, joins_cluster_id=peer.cluster_id)
        return self._members.add(config, MemoryStorage())

    async def join(self, member: LocalMember, port: int | None) -> None:
        """Starts a new member, waits until the cluster has its name, and opens its client port.

        After an error the member is stopped. It keeps its storage, because the leader may count on its entries.
        """
        driver = self._members.start(member)
        member.has_failed_to_join = False
        other_ports = [other.ports.opened[0] for other in self._members if other.ports.opened]
        try:
            try:
                async with asyncio.timeout(READY_TIMEOUT_S):
                    await driver.until(lambda: driver.member.is_published)
            except TimeoutError:
                states = self._members.describe()
                raise TimeoutError(f"member {member.name} did not join in {READY_TIMEOUT_S:g} s ({states})") from None
            if port:
                await self._control.exit_removed_members()  # the new member may replace one of them, on the same port
            if other_ports or port is not None:
                await self._listeners.open(member.number, port or 0, tls=other_ports[0].tls if other_ports else None)
        except TimeoutError, ConfigError:
            member.has_failed_to_join = True
            if member.driver is driver:
                await self._control.halt(member)
            raise
