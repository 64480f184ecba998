"""A follower with little disk space receives snapshots."""

from __future__ import annotations

from collections.abc import AsyncIterator
from dataclasses import replace

import pytest

from kvcluster import pb
from kvcluster.member import Member, ops
from kvcluster.raft import Message, MessageType
from kvcluster.server.driver import Driver
from kvcluster.wal import DiskStorage
from tests.kvcluster.member.network import Network, Results, put
from tests.kvcluster.wal.conftest import MemoryFiles

MIB = 1 << 20


@pytest.fixture
def cluster() -> Network:
    cluster = Network(3)
    cluster.settle()
    return cluster


@pytest.fixture
async def follower(cluster: Network) -> AsyncIterator[Driver]:
    """An empty copy of one of the cluster's followers, on a disk of 12 MiB."""
    files = MemoryFiles()
    files.free_bytes = 12 * MIB
    storage = DiskStorage(files, [1, 2, 3])
    driver = Driver(Member(replace(cluster.follower().config, election_ticks=10_000), storage), storage)
    driver.start()
    yield driver
    driver.stop()
    await driver.close_disk()


def send_snapshot(cluster: Network, follower: Driver, size_mib: int) -> int:
    """Replaces the keys of the cluster by this much data, and delivers a snapshot of it. Returns the snapshot's index."""
    leader = cluster.settle()
    leader.propose(ops.DELETE_RANGE, pb.DeleteRangeRequest(key=b"k", range_end=b"l").SerializeToString(), Results())
    for number in range(size_mib):
        put(leader, b"k%d" % number, bytes(MIB))
    cluster.pump()
    leader.propose(ops.COMPACT, pb.CompactionRequest(revision=leader.store.revision).SerializeToString(), Results())
    cluster.pump()
    leader.log.snapshot_now()
    snapshot = cluster.hosts[leader.id].storage.snapshot()
    follower.deliver(Message(MessageType.SNAP, follower.member.id, leader.id, leader.term, snapshot=snapshot))
    return snapshot.index


async def test_a_snapshot_that_does_not_fit_does_not_block_a_smaller_one(cluster: Network, follower: Driver) -> None:
    send_snapshot(cluster, follower, 14)
    assert "no space left for the leader's snapshot" in follower.member.disk_problem
    index = send_snapshot(cluster, follower, 1)
    await follower.until(lambda: follower.member.applied_index == index)
    assert not follower.member.disk_problem


async def test_the_disk_is_not_full_while_one_snapshot_replaces_another(cluster: Network, follower: Driver) -> None:
    index = send_snapshot(cluster, follower, 4)
    await follower.until(lambda: follower.member.applied_index == index)
    # The state between the Ready with the next snapshot and the end of its write.
    storage = follower.storage
    storage.apply_snapshot(cluster.hosts[cluster.settle().id].storage.snapshot()._replace(index=index + 10))
    storage.free_bytes = MIB
    follower._disk_space.observe()
    assert follower.member.disk.has_space
