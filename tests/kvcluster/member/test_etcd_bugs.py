"""Bugs of watches, reads and snapshots that were found in etcd: the same situations must not cause them here."""

from __future__ import annotations

from typing import Any

from kvcluster import pb
from kvcluster.errors import CompactedError
from kvcluster.member import Member, ops
from kvcluster.raft import Message, MessageType
from kvcluster.watch import Subscription
from tests.kvcluster.member.network import Network, Results, put


class Watcher:
    """A watcher of all keys. `deliveries` has the revisions of the events of each delivery."""

    def __init__(self, member: Member, start_revision: int = 0, *, has_capacity: bool = True) -> None:
        self.hub = member.hub
        self.has_capacity = has_capacity
        self.deliveries: list[list[int]] = []
        self.compact_revision = 0
        self.subscription = self.hub.subscribe(b"\0", b"\0", start_revision, receiver=self)

    def has_room(self, subscription: Subscription) -> bool:
        return self.has_capacity

    def deliver(self, subscription: Subscription, revision: int, events: bytes | tuple[bytes, ...], count: int) -> bool:
        if isinstance(events, tuple):
            events = b"".join(events)
        if self.has_capacity:
            self.deliveries.append([event.kv.mod_revision for event in pb.WatchResponse.FromString(events).events])
        return self.has_capacity

    def compacted(self, subscription: Subscription, compact_revision: int) -> None:
        self.compact_revision = compact_revision

    @property
    def revisions(self) -> list[int]:
        return [revision for delivery in self.deliveries for revision in delivery]

    @property
    def is_synced(self) -> bool:
        return not self.hub.is_lagging and self.hub.has_reached(self.subscription, self.hub.revision)


def propose(network: Network, member: Member, op: int, request: Any) -> Any:
    results = Results()
    member.propose(op, request.SerializeToString(), results, request)
    network.pump()
    return results.only


def fill(network: Network, member: Member, count: int) -> None:
    for _ in range(count):
        put(member, b"k")
        network.pump()


def test_progress_is_not_reported_ahead_of_events(single: Network):
    """etcd#15220: a progress notification was sent before events of earlier revisions."""
    fill(single, single[1], 5)
    watcher = Watcher(single[1], 2)
    assert not watcher.is_synced
    single.pump()
    assert watcher.revisions == [2, 3, 4, 5, 6]
    assert watcher.is_synced


def watch_until_a_snapshot_arrives(start_revision: int) -> Watcher:
    """Watches at a follower with revision 11, which then receives a snapshot with revision 71."""
    network = Network(3, snapshot_entries=20, catch_up_entries=5)
    leader, follower = network.settle(), network.follower()
    fill(network, leader, 10)
    network.hosts[follower.id].is_cut = True
    watcher = Watcher(follower, start_revision)
    fill(network, leader, 60)
    network.hosts[follower.id].is_cut = False
    network.tick(30)
    assert follower.store.revision == 71
    assert network.hosts[follower.id].storage.first_index() > 20
    return watcher


def test_a_watch_of_a_later_revision_gets_no_old_events_after_a_snapshot():
    """etcd#15271: a client resumed its watch at a member that was behind. After a snapshot this member sent old events again."""
    assert watch_until_a_snapshot_arrives(50).revisions == list(range(50, 72))


def test_a_snapshot_causes_no_duplicate_events():
    """etcd#17247: watchers received an event twice after a member had crashed or was replaced."""
    assert watch_until_a_snapshot_arrives(5).revisions == list(range(5, 72))


def test_a_watcher_behind_the_compaction_is_cancelled(single: Network):
    """etcd#17529: after a compaction slow watchers continued without the events that the compaction had removed."""
    slow = Watcher(single[1], has_capacity=False)
    fill(single, single[1], 9)
    propose(single, single[1], ops.COMPACT, pb.CompactionRequest(revision=8))
    slow.has_capacity = True
    slow.hub.resume(slow.subscription)
    fill(single, single[1], 1)
    assert (slow.revisions, slow.compact_revision) == ([], 8)


def test_a_delete_at_the_compacted_revision_is_delivered(single: Network):
    """etcd#18089, etcd#19179: after a compaction at the revision of a delete, watchers did not receive the delete."""
    fill(single, single[1], 1)
    deleted = propose(single, single[1], ops.DELETE_RANGE, pb.DeleteRangeRequest(key=b"k"))
    propose(single, single[1], ops.COMPACT, pb.CompactionRequest(revision=deleted.revision))
    watcher = Watcher(single[1], deleted.revision)
    single.pump()
    assert watcher.revisions == [deleted.revision]


def test_a_second_snapshot_may_arrive_before_the_first_is_loaded(three: Network):
    """etcd#18055: the second snapshot removed the file of the first one, and the member crashed."""
    leader = three.settle()
    follower = three.follower()
    three.hosts[follower.id].is_cut = True
    for _ in range(2):
        fill(three, leader, 10)
        leader.log.snapshot_now()
        snapshot = three.hosts[leader.id].storage.snapshot()
        follower.receive(Message(MessageType.SNAP, follower.id, leader.id, leader.term, snapshot=snapshot))
    three.hosts[follower.id].is_cut = False
    three.tick(3)
    assert follower.store.revision == leader.store.revision == 21


def test_a_transaction_that_reads_a_compacted_revision_fails_on_all_members(three: Network):
    """etcd#18667: only the member that had received the request failed. The others executed the write, so the data differed."""
    member = three.follower()
    fill(three, member, 5)
    propose(three, member, ops.COMPACT, pb.CompactionRequest(revision=5))
    read = pb.RequestOp(request_range=pb.RangeRequest(key=b"k", revision=3))
    write = pb.RequestOp(request_put=pb.PutRequest(key=b"written"))
    result = propose(three, member, ops.TXN, pb.TxnRequest(success=[write, read]))
    assert isinstance(result.error, CompactedError)
    three.tick(2)
    assert [three[id].store.get(b"written") for id in three.hosts] == [None] * 3
    assert len({three[id].store.hash() for id in three.hosts}) == 1


def test_a_watch_of_a_future_revision_gets_no_earlier_progress(single: Network):
    """etcd#20221: the watch received progress notifications for earlier revisions, and then events from before its start."""
    watcher = Watcher(single[1], 5)
    for revision in range(2, 8):
        assert watcher.is_synced == (revision > 5)
        fill(single, single[1], 1)
    assert watcher.revisions == [5, 6, 7]


def test_a_paused_leader_never_returns_old_data(three: Network):
    """etcd#20418: the paused leader continued after another one had been elected, and still acted as leader."""
    old = three.settle()
    others = [id for id in three.hosts if id != old.id]
    three.hosts[old.id].is_cut = True
    three.tick(40, only=others)
    new = next(three[id] for id in others if three[id].is_leader)
    fill(three, new, 1)
    seen: list[int] = []
    assert old.is_leader
    old.read_barrier(lambda error: seen.append(old.store.revision if error is None else 0))
    three.pump()
    assert seen == []
    three.hosts[old.id].is_cut = False
    three.tick(60)
    assert seen in ([0], [new.store.revision])


def test_a_revision_is_never_split(single: Network):
    """All events of a transaction arrive in one delivery, also if the watcher starts later."""
    early = Watcher(single[1])
    writes = [pb.RequestOp(request_put=pb.PutRequest(key=b"%d" % number, value=bytes(100_000))) for number in range(14)]
    propose(single, single[1], ops.TXN, pb.TxnRequest(success=writes))
    fill(single, single[1], 1)
    late = Watcher(single[1], 2)
    single.pump()
    assert early.deliveries == [[2] * 14, [3]]
    assert late.deliveries[0][:14] == [2] * 14
