"""Chooses the error of a write that was not applied in time.

etcd appends the likely cause to "request timed out". Its clients compare whole messages, so a program that handles only
the plain message misses the other two. A write that has only waited for a leader gets DEADLINE_EXCEEDED, which clientv3
retries.

Upstream: parseProposeCtxErr in server/etcdserver/server.go.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from kvcluster.errors import DeadlineExceededError, EtcdError, RequestTimeoutError
from kvcluster.member.config import MemberConfig
from kvcluster.raft import NO_MEMBER

LEADER_FAILURE: Final = "etcdserver: request timed out, possibly due to previous leader failure"
CONNECTION_LOST: Final = "etcdserver: request timed out, possibly due to connection lost"


class TimeoutCauses:
    """Remembers one member's changes of leader and connections. Times are ticks of its clock for timeouts.

    Attributes:
        unreachable: The IDs of the peers without a connection. Read only.
    """

    __slots__ = ("unreachable", "_config", "_leader", "_leader_changed_tick", "_elected_tick", "_connected_ticks")

    def __init__(self, config: MemberConfig) -> None:
        self.unreachable: dict[int, None] = {}
        self._config = config
        self._leader = NO_MEMBER
        self._leader_changed_tick = 0
        self._elected_tick = -1
        self._connected_ticks: dict[int, int] = {}

    def set_leader(self, leader: int, now_tick: int) -> None:
        """Records a change of the leader. `leader` is NO_MEMBER if there is none."""
        self._leader = leader
        self._leader_changed_tick = now_tick
        if leader == self._config.id:
            self._elected_tick = now_tick

    def on_unreachable(self, peer: int) -> None:
        self.unreachable[peer] = None

    def on_reachable(self, peer: int, now_tick: int) -> None:
        if peer in self.unreachable:
            del self.unreachable[peer]
            self._connected_ticks[peer] = now_tick

    def build_error(self, start_tick: int, was_proposed: bool, voters: Sequence[int]) -> EtcdError:
        """Returns the error for a write that arrived at `start_tick`."""
        leader = self._leader
        if not was_proposed and leader == NO_MEMBER and self._leader_changed_tick <= start_tick:
            return DeadlineExceededError()
        # Only the winner of an election names this cause. The other followers send the plain message.
        previous_leader_lost_tick = self._elected_tick - 2 * self._config.election_ticks
        if previous_leader_lost_tick <= start_tick < self._elected_tick:
            return RequestTimeoutError(LEADER_FAILURE)
        if leader == self._config.id:
            connected = [id for id in voters if self._is_connected_since(id, start_tick)]
            if 2 * len(connected) <= len(voters):
                return RequestTimeoutError(CONNECTION_LOST)
        elif leader != NO_MEMBER and not self._is_connected_since(leader, start_tick):
            return RequestTimeoutError(CONNECTION_LOST)
        return RequestTimeoutError()

    def _is_connected_since(self, id: int, tick: int) -> bool:
        return id not in self.unreachable and self._connected_ticks.get(id, 0) <= tick
