"""Detects lost and regained peers, from the state of their connections and the byte counters of the transport.

A partitioned or paused peer keeps its connection for some seconds, so missing messages count too. They count only between
the leader and a follower, because followers exchange no heartbeats. A peer is regained only when both directions work again.

Upstream: server/etcdserver/api/rafthttp/peer_status.go.
"""

from __future__ import annotations

from dataclasses import dataclass

from kvcluster.member import Member
from kvcluster.peer.tcp import TcpPeerTransport
from kvcluster.server.event_log import EventLog
from kvcluster.support.timing import unpatched


@dataclass(slots=True)
class _Peer:
    last_contact_s: float
    """The monotonic time at which `message_bytes` was last seen to grow."""
    message_bytes: int = 0
    missed_ticks: int = 0
    """The number of consecutive ticks in which a message was expected, and none arrived."""
    is_active: bool = False
    was_lost: bool = False
    bytes_at_loss: int = 0
    responses_at_loss: int = 0
    """The transport's counters for the two directions, when the peer was last lost."""


class PeerMonitor:
    """Samples the peer transport of one member at each tick, and logs the changes."""

    def __init__(self, member: Member, transport: TcpPeerTransport, events: EventLog) -> None:
        self._member = member
        self._transport = transport
        self._events = events
        self._peers: dict[int, _Peer] = {}

    def tick(self) -> None:
        member = self._member
        ids = [id for id in member.membership.members if id != member.id]
        self._peers = {id: self._peers.get(id) or _Peer(unpatched.monotonic()) for id in ids}
        for id, peer in self._peers.items():
            self._observe(id, peer)

    def measure_silence_s(self, id: int) -> float:
        """Returns the seconds since the last message of a peer, to within one tick. 0 for an unknown peer."""
        peer = self._peers.get(id)
        if peer is None or peer.message_bytes != self._count_message_bytes(id):
            return 0.0
        return unpatched.monotonic() - peer.last_contact_s

    def _count_message_bytes(self, id: int) -> int:
        return self._transport.received_bytes[id] - self._transport.received_probe_bytes[id]

    def _observe(self, id: int, peer: _Peer) -> None:
        member, transport = self._member, self._transport
        message_bytes = self._count_message_bytes(id)
        has_received = message_bytes != peer.message_bytes
        if has_received:
            peer.message_bytes, peer.last_contact_s = message_bytes, unpatched.monotonic()
        is_expected = member.leader in (id, member.id)
        peer.missed_ticks = peer.missed_ticks + 1 if is_expected and not has_received else 0
        is_up = transport.is_up(id)
        is_healthy = is_up and peer.missed_ticks < member.config.election_ticks

        if peer.is_active and not is_healthy:
            peer.is_active, peer.was_lost = False, True
            peer.bytes_at_loss, peer.responses_at_loss = transport.received_bytes[id], transport.responses[id]
            reason = f"no message for {self.measure_silence_s(id):.1f} s" if is_up else transport.describe_failure(id)
            self._events.on_peer_lost(id, reason)
        elif not peer.is_active and is_healthy and self._works_both_ways(id, peer):
            peer.is_active = True
            self._events.on_peer_active(id, was_lost=peer.was_lost)

    def _works_both_ways(self, id: int, peer: _Peer) -> bool:
        """A peer that hears nothing from its leader still sends requests for votes, so its messages alone prove nothing."""
        transport = self._transport
        return transport.received_bytes[id] > peer.bytes_at_loss and transport.responses[id] > peer.responses_at_loss
