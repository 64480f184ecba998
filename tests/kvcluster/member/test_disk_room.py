"""A follower keeps room for a snapshot on its disk, and its leader sends one only when it fits."""

from __future__ import annotations

from itertools import pairwise

import pytest

from kvcluster import pb
from kvcluster.member import DiskUsage, Member, PeerMessage, ops
from kvcluster.raft import Message, MessageType

from .network import Network, Results, put

KIB = 1 << 10


@pytest.fixture
def cluster() -> Network:
    cluster = Network(3, max_append_bytes=16 * KIB)
    cluster.settle()
    return cluster


def set_free_space(member: Member, free_bytes: int) -> None:
    member.disk_room.usage = DiskUsage(free_bytes, 0, reserve_bytes=16 * KIB, has_reserve=True, is_saving=False)


def write(cluster: Network, leader: Member, size_kib: int) -> None:
    for number in range(size_kib // 10):
        put(leader, b"k%d" % number, bytes(10 * KIB))
        cluster.pump()


def delete_all(cluster: Network, leader: Member) -> None:
    leader.propose(ops.DELETE_RANGE, pb.DeleteRangeRequest(key=b"k", range_end=b"l").SerializeToString(), Results())
    cluster.pump()
    leader.propose(ops.COMPACT, pb.CompactionRequest(revision=leader.store.revision).SerializeToString(), Results())
    cluster.pump()


def leave_behind(cluster: Network) -> tuple[Member, Member]:
    """Writes more than a follower has room for. Returns the leader and that follower."""
    leader, follower = cluster.settle(), cluster.follower()
    set_free_space(follower, 100 * KIB)
    write(cluster, leader, 300)
    cluster.tick(2)
    assert follower.applied_index < leader.applied_index
    return leader, follower


def test_the_leader_sends_only_heartbeats_until_its_state_fits(cluster: Network) -> None:
    leader, follower = leave_behind(cluster)
    received: list[PeerMessage] = []
    cluster.drop = lambda message: bool(message.to == follower.id and received.append(message))
    cluster.tick(300)
    assert {message.type for message in received} == {MessageType.HEARTBEAT}
    assert leader.log.created_index == 0
    assert follower.leader == leader.id
    assert follower.disk_problem.startswith("no space left for the leader's entries")

    delete_all(cluster, leader)
    cluster.tick(3)
    assert follower.applied_index == leader.applied_index
    assert follower.disk_problem == ""


def test_a_follower_that_gets_more_space_continues_with_the_log(cluster: Network) -> None:
    leader, follower = leave_behind(cluster)
    set_free_space(follower, 1000 * KIB)
    cluster.tick(3)
    assert follower.applied_index == leader.applied_index
    assert leader.log.created_index == 0


def test_snapshots_that_do_not_help_are_retried_with_a_backoff(cluster: Network) -> None:
    leader, _ = leave_behind(cluster)
    sent_ticks: list[int] = []

    def drop_snapshots(message: PeerMessage) -> bool:
        is_snapshot = isinstance(message, Message) and message.snapshot is not None
        if is_snapshot:
            sent_ticks.append(leader.now_tick)
        return is_snapshot

    cluster.drop = drop_snapshots
    delete_all(cluster, leader)
    cluster.tick(2000)
    assert [round(later - earlier, -2) for earlier, later in pairwise(sent_ticks)] == [100, 200, 400, 600, 600]


def test_a_follower_gives_up_its_room_for_an_entry_that_no_quorum_can_commit_without_it(cluster: Network) -> None:
    leader, follower = cluster.settle(), cluster.follower()
    write(cluster, leader, 100)
    set_free_space(follower, 20 * KIB)
    for id, host in cluster.hosts.items():
        host.is_cut = id not in (leader.id, follower.id)

    results = put(leader, b"a", bytes(10 * KIB))
    cluster.tick(leader.config.election_ticks // 2)
    assert not results
    cluster.tick(leader.config.election_ticks)
    assert results.only.error is None


def test_a_current_follower_without_room_takes_deletes_up_to_the_size_of_its_reserve(cluster: Network) -> None:
    leader, follower = cluster.settle(), cluster.follower()
    write(cluster, leader, 100)
    set_free_space(follower, 0)
    delete = pb.DeleteRangeRequest(key=b"k0").SerializeToString()
    for used_bytes, is_accepted in [(0, True), (15 * KIB, True), (16 * KIB, False)]:
        follower.disk_room.usage = follower.disk_room.usage._replace(used_bytes=used_bytes)
        leader.propose(ops.DELETE_RANGE, delete, Results())
        cluster.pump()
        assert (follower.applied_index == leader.applied_index) is is_accepted
