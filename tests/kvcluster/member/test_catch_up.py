"""A follower catches up with one snapshot, however long that takes, and the leader's log stays bounded (decision 0044)."""

from __future__ import annotations

from typing import Any

import pytest

from kvcluster.lease import Lessor
from kvcluster.member import IncomingSnapshot, PeerMessage, decode_peer_message, encode_peer_message
from kvcluster.member.lease_revoker import LeaseRevoker
from kvcluster.member.snapshot_receiver import MAX_STALLED_TICKS
from kvcluster.raft import Message, MessageType, chunks_of
from tests.kvcluster.member.network import Network, put

CATCH_UP_ENTRIES = 10


class SlowLink:
    """A cluster whose follower needs a snapshot. The snapshot blocks the link to it, like a large one on a socket."""

    def __init__(self, missed_writes: int = 30, **fields: Any) -> None:
        self.network = network = Network(3, catch_up_entries=CATCH_UP_ENTRIES, **fields)
        self.leader, self.follower = network.settle(), network.follower()
        self.host = network.hosts[self.follower.id]
        self.storage = network.hosts[self.leader.id].storage
        self.snapshots = 0
        self.queue: list[PeerMessage] = []
        self.host.is_cut = True
        self.write(ticks=missed_writes)
        self.host.is_cut = False
        network.drop = self._hold

    def _hold(self, message: PeerMessage) -> bool:
        is_snapshot = isinstance(message, Message) and message.type is MessageType.SNAP
        self.snapshots += is_snapshot
        is_held = message.to == self.follower.id and (is_snapshot or bool(self.queue))
        if is_held:
            self.queue.append(message)
        return is_held

    def write(self, ticks: int, value: bytes = b"v") -> None:
        """Writes once in each tick."""
        for _ in range(ticks):
            put(self.leader, b"k", value)
            self.network.tick()

    def deliver(self) -> None:
        """Ends the transfer."""
        queue, self.queue = self.queue, []
        for message in queue:
            self.follower.receive(message)

    @property
    def log_entries(self) -> int:
        return self.storage.last_index() + 1 - self.storage.first_index()

    def check_caught_up(self, snapshots: int = 1) -> None:
        self.write(ticks=5)
        assert (self.snapshots, self.follower.store.hash()) == (snapshots, self.leader.store.hash())
        assert self.log_entries <= 2 * CATCH_UP_ENTRIES


@pytest.mark.parametrize("ticks", [50, 150], ids=["several quorum checks", "beyond the timeout of the snapshot"])
def test_one_snapshot_is_enough_for_a_slow_link(ticks: int) -> None:
    link = SlowLink()
    link.write(ticks)
    link.deliver()
    link.check_caught_up()


def test_a_newer_snapshot_for_the_disk_does_not_drop_what_the_follower_needs() -> None:
    link = SlowLink(on_disk=True, snapshot_entries=5)
    link.write(ticks=5)
    sent = link.leader.log.created_index
    link.write(ticks=80, value=bytes(1000))
    assert link.leader.log.created_index > sent + 2 * CATCH_UP_ENTRIES
    link.deliver()
    link.check_caught_up()


def test_a_follower_that_decodes_slowly_does_not_ask_for_another_snapshot() -> None:
    link = SlowLink()
    link.write(ticks=5)
    link.host.background_steps = 0
    link.deliver()
    link.write(ticks=150)
    link.host.background_steps = None
    link.check_caught_up()


def test_the_log_is_kept_after_the_snapshot_is_acknowledged() -> None:
    link = SlowLink()
    link.write(ticks=5)
    link.deliver()
    link.write(ticks=2)
    link.host.is_cut = True
    link.write(ticks=50)
    link.host.is_cut = False
    link.check_caught_up()


def test_a_snapshot_is_kept_for_a_follower_that_responds_rarely() -> None:
    link = SlowLink()
    link.network.hosts[link.leader.id].background_steps = 0
    while not link.storage.wants_snapshot:
        link.network.tick()
    link.host.is_cut = True
    link.network.tick(10)
    link.network.hosts[link.leader.id].background_steps = None
    link.write(ticks=50)
    assert not link.snapshots and link.storage.snapshot().index == link.leader.log.created_index


def test_a_snapshot_arrives_although_its_transfer_costs_the_leader_its_quorum() -> None:
    """The third member is down. The follower votes in the next term before it has decoded the snapshot."""
    link = SlowLink()
    link.write(ticks=5)
    (third,) = set(link.network.hosts) - {link.leader.id, link.follower.id}
    link.network.hosts[third].is_cut = True
    term, revision = link.leader.term, link.leader.store.revision
    link.network.tick(50)
    assert not link.leader.is_leader
    link.host.background_steps = 0
    link.deliver()
    link.network.tick(50)
    assert link.follower.term > term
    link.host.background_steps = None
    link.network.tick(5)
    assert link.follower.store.revision == revision


def test_a_snapshot_that_a_new_leader_sends_again_is_acknowledged_to_that_leader() -> None:
    # Python shares the objects of integers up to 256, so a small index could hide a wrong comparison.
    link = SlowLink(missed_writes=300)
    link.write(ticks=5)
    first = link.queue[0]
    assert isinstance(first, Message) and first.snapshot is not None
    (new_leader,) = set(link.network.hosts) - {link.leader.id, link.follower.id}
    second = first._replace(sender=new_leader, term=first.term + 1)

    # Both messages arrive before the follower has decoded the snapshot.
    for message in (first, second):
        link.follower.receive(decode_peer_message(encode_peer_message(message)))
    sent = [*link.host.turn(), *link.host.turn()]
    acknowledged = [(message.to, message.index) for message in sent if message.type is MessageType.APP_RESP]
    assert acknowledged == [(new_leader, first.snapshot.index)]


def test_the_log_is_dropped_when_the_follower_is_gone() -> None:
    link = SlowLink(max_silent_ticks=100)
    link.write(ticks=90)
    assert link.log_entries > 80
    link.network.tick(20)
    assert link.log_entries <= 2 * CATCH_UP_ENTRIES


def test_the_log_for_a_follower_has_a_size_limit() -> None:
    link = SlowLink(max_catch_up_bytes=100_000, max_log_bytes=200_000)
    link.write(ticks=5)
    for _ in range(110):
        link.write(ticks=1, value=bytes(5000))
        assert link.leader.log.log_bytes <= 200_000
    link.deliver()
    link.write(ticks=5)
    link.deliver()
    link.check_caught_up(snapshots=2)


def test_the_log_for_a_follower_may_grow_as_large_as_its_snapshot() -> None:
    link = SlowLink(max_catch_up_bytes=100_000, max_log_bytes=200_000)
    put(link.leader, b"large", bytes(500_000))
    link.write(ticks=60, value=bytes(5000))
    assert link.leader.log.log_bytes > 200_000
    link.deliver()
    link.check_caught_up()


# ---- other decisions that cannot be undone ----


def test_a_member_that_has_stopped_is_neither_promoted_nor_chosen_as_successor(three: Network) -> None:
    leader = three.settle()
    stopped, running = (id for id in three.hosts if id != leader.id)
    three.hosts[stopped].is_cut = True
    three.tick(leader.config.election_ticks + 1)
    for _ in range(2 * leader.config.election_ticks):  # at every phase of the quorum check
        leader.tick()
        assert leader.leadership.is_in_sync(running) and not leader.leadership.is_in_sync(stopped)
        assert leader.leadership.find_successor(lambda id: True) == running
        three.pump()


def test_a_new_lease_is_not_revoked_for_an_expired_one_with_its_id() -> None:
    lessor, revoker = Lessor(), LeaseRevoker(check_ticks=1, max_in_flight=1, max_found=10)
    lessor.promote(0)
    lessor.grant(7, 5)
    lessor.tick(1000)
    revoker.find_expired(lessor)
    lessor.revoke(7)
    lessor.grant(7, 5)
    assert revoker.pop_due(lessor) == []


def _begin_transfer(link: SlowLink) -> tuple[IncomingSnapshot, bytes]:
    """Delivers the leader's snapshot without its data, as the TCP transport does. Returns its queue and the data."""
    link.write(ticks=5)
    message = link.queue[0]
    assert isinstance(message, Message) and message.snapshot is not None
    incoming = IncomingSnapshot(message.snapshot.size_bytes, lambda: None)
    link.follower.receive(message._replace(snapshot=message.snapshot._replace(data=incoming)))
    link.network.drop = lambda message: False
    return incoming, b"".join(chunks_of(message.snapshot.data))


def test_a_snapshot_that_arrives_slowly_is_used_and_survives_a_restart():
    link = SlowLink(on_disk=True)
    incoming, data = _begin_transfer(link)
    applied_index = link.follower.applied_index
    assert len(data) // 8 > 2 * MAX_STALLED_TICKS
    for offset in range(0, len(data), 8):
        assert link.follower.applied_index == applied_index
        incoming.add(data[offset : offset + 8])
        link.network.tick()
    link.network.tick(3)
    assert link.follower.store.hash() == link.leader.store.hash()
    link.host.restart()
    link.network.tick(3)
    assert link.host.member.store.hash() == link.leader.store.hash()


@pytest.mark.parametrize("is_connection_closed", [True, False])
def test_a_snapshot_that_stops_arriving_is_replaced(is_connection_closed: bool):
    link = SlowLink()
    incoming, data = _begin_transfer(link)
    incoming.add(data[:500])
    link.network.tick()
    if is_connection_closed:
        incoming.discard()
    link.network.tick(MAX_STALLED_TICKS + 10)
    assert incoming.is_discarded and link.follower.store.hash() == link.leader.store.hash()
