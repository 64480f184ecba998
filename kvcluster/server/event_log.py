"""Logs the events of a member: elections, membership changes, snapshots, alarms, lost peers and slow applies.

A member is pure and cannot log. So its driver calls `EventLog`, which compares the member's state with what it saw
before: at each tick, and at once when the leader or the term changes. This adds no cost to requests.

kvcluster/cluster/status/timeline.py parses these messages.

Upstream: the log messages of raft.go, node.go and server/etcdserver/server.go.
"""

from __future__ import annotations

import logging
from collections.abc import Callable

from kvcluster import pb
from kvcluster.member import Member
from kvcluster.raft import NO_MEMBER, Role, Snapshot

log = logging.getLogger(__name__)
log.addHandler(logging.NullHandler())  # an embedded member prints no events unless its host configures logging


class EventLog:
    """Logs the changes of one member. Each message begins with the member's name.

    Args:
        last_index: The last entry of the member's log. Membership changes up to it were logged before the restart.
    """

    def __init__(self, member: Member, last_index: int) -> None:
        self.measure_silence_s: Callable[[int], float] | None = None
        """Returns the seconds since the last message of a peer. None if the transport does not count messages."""
        self._member = member
        self._is_started = False
        self._replay_end = last_index
        self._role, self._term, self._leader = Role.FOLLOWER, member.term, NO_MEMBER
        self._members = dict(member.membership.members)
        self._alarms: set[tuple[int, int]] = set()
        self._snapshot_index = 0
        member.on_membership.append(self._observe_membership)
        member.on_unreadable_snapshot = self._on_unreadable_snapshot

    def on_started(self) -> None:
        """Logs the member's identity and role. Elections are logged only from now on."""
        self._is_started = True
        member = self._member
        self._info("started as member %x at term %d, in cluster %x", member.id, member.term, member.cluster_id)
        self.observe_election()

    def on_tick(self) -> None:
        self.observe_election()
        self._observe_alarms()
        if self._member.log.created_index != self._snapshot_index:
            self._snapshot_index = self._member.log.created_index
            self._info("created a snapshot at index %d", self._snapshot_index)

    def on_snapshot_received(self, snapshot: Snapshot) -> None:
        self._info("received a snapshot at index %d from %s", snapshot.index, self._name_of(self._member.leader))

    def _on_unreadable_snapshot(self, error: Exception) -> None:
        log.error("%s stays behind, because it cannot read the leader's snapshot: %s", self._member.name, error)

    def on_slow_apply(self, entries: int, duration_s: float) -> None:
        log.warning("%s: apply request took too long: %.3f s for %d entries", self._member.name, duration_s, entries)

    def on_peer_lost(self, peer: int, reason: str) -> None:
        log.warning("%s lost peer %s: %s", self._member.name, self._name_of(peer), reason)

    def on_peer_active(self, peer: int, *, was_lost: bool) -> None:
        self._info("%s peer %s", "regained" if was_lost else "connected to", self._name_of(peer))

    def observe_election(self) -> None:
        """Logs the changes of role, term and leader since the last call."""
        if not self._is_started:
            return
        member = self._member
        role, term, leader = member.role, member.term, member.leader
        is_new_leader = (leader, term) != (self._leader, self._term)
        if is_new_leader and self._leader not in (NO_MEMBER, member.id):
            self._info("lost leader %s at term %d%s", self._name_of(self._leader), self._term, self._leader_silence())
        if self._role is Role.LEADER and role is not Role.LEADER and term == self._term and not member.is_removed:
            log.warning("%s stepped down at term %d: quorum is not active%s", member.name, term, self._quorum_silence())
        if (role, term) != (self._role, self._term):
            self._info("became %s at term %d", role.name.lower().replace("_", "-"), term)
        if is_new_leader and leader not in (NO_MEMBER, member.id):
            self._info("elected leader %s at term %d", self._name_of(leader), term)
        self._role, self._term, self._leader = role, term, leader

    def _leader_silence(self) -> str:
        return "" if self.measure_silence_s is None else _describe_silence(self.measure_silence_s(self._leader))

    def _quorum_silence(self) -> str:
        """Describes the time since this member last had contact with a quorum."""
        voters = self._member.membership.voters
        if self.measure_silence_s is None or not voters:
            return ""
        silences_s = sorted(0.0 if id == self._member.id else self.measure_silence_s(id) for id in voters)
        return _describe_silence(silences_s[len(voters) // 2])

    def _observe_membership(self) -> None:
        member = self._member
        before, self._members = self._members, dict(member.membership.members)
        if not before or member.applied_index < self._replay_end:
            return
        for id, now in self._members.items():
            urls = ",".join(now.peer_urls)
            if id not in before:
                self._info("added member %x%s at %s", id, " as a learner" if now.is_learner else "", urls)
            elif now.is_learner != before[id].is_learner:
                self._info("promoted member %x", id)
            elif now != before[id]:
                self._info("updated member %x: its peer URLs are %s", id, urls)
        for id in sorted(before.keys() - self._members.keys()):
            self._info("removed member %x", id)

    def _observe_alarms(self) -> None:
        alarms = self._member.applier.state.alarms.keys()
        if alarms == self._alarms:
            return
        for alarm in sorted(alarms ^ self._alarms):
            kind, id = alarm
            change = "raised" if alarm in alarms else "disarmed"
            log.warning("%s: alarm %s of member %x was %s", self._member.name, pb.AlarmType(kind).name, id, change)
        self._alarms = set(alarms)

    def _name_of(self, id: int) -> str:
        """Returns a member's name, or its ID if it has not published a name."""
        return self._member.find_name(id) or f"{id:x}"

    def _info(self, message: str, *arguments: object) -> None:
        log.info(f"%s {message}", self._member.name, *arguments, stacklevel=2)


def _describe_silence(silence_s: float) -> str:
    return f", last heard {silence_s:.1f} s ago"
