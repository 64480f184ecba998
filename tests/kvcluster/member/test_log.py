"""The size of the log, and snapshots: created in steps while the member works, and for a log in memory only when needed."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest

from kvcluster import pb
from kvcluster.apply import State
from kvcluster.lease import Lessor
from kvcluster.member import log_compactor, ops
from kvcluster.member.snapshot import StateDecoder, begin_snapshot, encode_state
from kvcluster.mvcc import Store
from kvcluster.raft import MessageType, SnapshotUnavailable
from kvcluster.watch import WatchHub
from tests.kvcluster.member.network import Network, put

SMALL = {"catch_up_entries": 10, "snapshot_hold_ticks": 3}


def _compact(member: Any) -> None:
    request = pb.CompactionRequest(revision=member.store.revision)
    member.propose(ops.COMPACT, request.SerializeToString(), lambda applied: None)


def _cut_off(network: Network, puts: int) -> tuple[Any, Any]:
    """Cuts a follower off, and then puts keys. Returns (leader, follower)."""
    leader = network.settle()
    follower = network.follower()
    network.hosts[follower.id].is_cut = True
    for number in range(puts):
        put(leader, b"k%d" % (number % 50), b"%d" % number)
        network.pump()
    return leader, follower


def _catch_up(network: Network, follower: Any, leader: Any) -> None:
    network.hosts[follower.id].is_cut = False
    for _ in range(100):
        network.tick()
        if follower.applied_index == leader.applied_index:
            return
    raise AssertionError("the follower does not catch up")


# ---- log in memory ----


def test_a_single_member_needs_no_snapshot() -> None:
    network = Network(1, snapshot_entries=5, **SMALL)
    network.pump()
    storage = network.hosts[1].storage
    for number in range(500):
        put(network[1], b"k%d" % number)
        network.pump()
        assert storage.last_index() - storage.first_index() <= 21
    with pytest.raises(SnapshotUnavailable):
        storage.snapshot()
    network.check()


def test_a_log_in_memory_has_a_size_limit() -> None:
    network = Network(1, catch_up_entries=1000, max_catch_up_bytes=300_000)
    network.pump()
    storage = network.hosts[1].storage
    for _ in range(100):
        for _ in range(10):
            put(network[1], b"k", b"v" * 2000)
        network.pump()
    kept = storage.entries(storage.first_index(), storage.last_index() + 1, 1 << 30)
    size_bytes = sum(len(entry.data) + log_compactor.ENTRY_OVERHEAD_BYTES for entry in kept)
    assert size_bytes <= 300_000 + log_compactor.SPAN_BYTES


def test_a_single_member_keeps_few_entries() -> None:
    network = Network(1)
    network.pump()
    for _ in range(100):
        for _ in range(10):
            put(network[1], b"k", b"v" * 1000)
        network.pump()
    storage = network.hosts[1].storage
    assert storage.last_index() - storage.first_index() < 100


def test_a_snapshot_is_created_for_a_follower_and_then_dropped() -> None:
    network = Network(3, **SMALL)
    leader, follower = _cut_off(network, 300)
    storage = network.hosts[leader.id].storage
    assert storage.first_index() > network.hosts[follower.id].storage.last_index() + 1
    assert not storage.wants_snapshot
    sent: list[Any] = []
    network.drop = lambda message: False if getattr(message, "snapshot", None) is None else bool(sent.append(message))
    _catch_up(network, follower, leader)
    assert len(sent) == 1 and follower.store.hash() == leader.store.hash()
    network.tick(10)
    with pytest.raises(SnapshotUnavailable):  # no follower needs it any more
        storage.snapshot()
    put(leader, b"after")
    network.tick(2)
    assert follower.store.hash() == leader.store.hash()
    network.check()


def test_a_lost_snapshot_is_sent_again() -> None:
    network = Network(3, **SMALL)
    leader, follower = _cut_off(network, 100)
    lost: list[Any] = []

    def drop(message: Any) -> bool:
        is_snapshot = getattr(message, "type", None) == MessageType.SNAP
        if is_snapshot and len(lost) < 1:
            lost.append(message)
            return True
        return False

    network.drop = drop
    network.hosts[follower.id].is_cut = False
    network.tick(130)  # Raft sends a snapshot again after 100 ticks
    assert len(lost) == 1 and follower.store.hash() == leader.store.hash()


def test_the_log_keeps_the_entries_after_an_unfinished_snapshot() -> None:
    """While a snapshot is being created, the entries after it are kept, keys can change, and compactions wait."""
    network = Network(3, snapshot_step_records=1, **SMALL)
    leader, follower = _cut_off(network, 200)
    host = network.hosts[leader.id]
    host.background_steps = 1
    network.hosts[follower.id].is_cut = False
    while not host.storage.wants_snapshot:
        network.tick()
    index = leader.applied_index
    for number in range(30):
        put(leader, b"k%d" % number, b"while")
        if number % 7 == 0:
            _compact(leader)
        network.pump()
        assert host.storage.wants_snapshot and host.storage.first_index() <= index + 1
    host.background_steps = None
    _catch_up(network, follower, leader)
    assert follower.store.hash() == leader.store.hash() and follower.store.snapshot() == leader.store.snapshot()
    network.tick(10)
    assert host.storage.last_index() - host.storage.first_index() <= 21
    network.check()


def test_an_unfinished_snapshot_is_dropped_if_the_log_grows_too_large() -> None:
    network = Network(3, snapshot_step_records=1, max_log_bytes=60_000, max_catch_up_bytes=30_000, **SMALL)
    leader, follower = _cut_off(network, 200)
    host = network.hosts[leader.id]
    host.background_steps = 1
    network.hosts[follower.id].is_cut = False
    while not host.storage.wants_snapshot:
        network.tick()
    network.hosts[follower.id].is_cut = True
    host.background_steps = 0
    for _ in range(30):
        put(leader, b"large", b"v" * 2000)
        network.pump()
    host.background_steps = None
    network.pump()
    assert not host.storage.wants_snapshot
    assert (host.storage.last_index() + 1 - host.storage.first_index()) * 2000 < 60_000
    _catch_up(network, follower, leader)
    assert follower.store.hash() == leader.store.hash()


def test_a_member_cannot_restart_from_a_log_in_memory() -> None:
    network = Network(1, **SMALL)
    network.pump()
    for _ in range(100):
        put(network[1], b"k")
    network.pump()
    with pytest.raises(SnapshotUnavailable):
        network.hosts[1].restart()


# ---- log on disk ----


def test_snapshots_on_disk_are_made_in_proportion_to_their_size() -> None:
    network = Network(1, on_disk=True, snapshot_entries=5, **SMALL)
    network.pump()
    snapshots = set()
    for number in range(300):
        put(network[1], b"k%d" % number, b"v" * 2000)
        network.pump()
        snapshots |= {name for name in network.hosts[1].files() if name.endswith(".snapshot")}
    assert 3 < len(snapshots) < 30


@pytest.mark.parametrize("seed", range(5))
def test_a_restart_during_a_snapshot_loses_nothing(seed: int) -> None:
    random = Random(seed)
    network = Network(1, on_disk=True, snapshot_entries=20, snapshot_step_records=3, **SMALL)
    network.pump()
    host = network.hosts[1]
    host.background_steps = 1
    restarts_in_the_middle = 0
    for number in range(400):
        put(network[1], b"k%d" % random.randrange(30), b"%d" % number)
        if random.random() < 0.05:
            _compact(network[1])
        network.pump()
        if random.random() < 0.05:
            expected = network[1].store.snapshot()
            restarts_in_the_middle += host.storage.wants_snapshot
            host.restart()
            network.pump()
            assert network[1].store.snapshot() == expected
    assert restarts_in_the_middle and any(name.endswith(".snapshot") for name in host.files())


def test_a_restart_frees_at_once_what_was_compacted_before() -> None:
    """Otherwise the store would be larger than before for a while, and might exceed its quota."""
    network = Network(1, on_disk=True)
    network.pump()
    for number in range(2000):
        put(network[1], b"k%d" % (number % 10), b"v" * 100)
    network.pump()
    _compact(network[1])
    network.pump()
    before = network[1].store.size_bytes
    network.hosts[1].background_steps = 0
    network.hosts[1].restart()
    network.pump()
    assert network[1].store.revision == 2001 and network[1].store.size_bytes == before
    assert network[1].applier.state.put_count == 0, "these are no new writes, which would activate the alarm"


# ---- encoding ----


def _filled_state() -> State:
    store = Store()
    state = State(store, Lessor(), WatchHub(store))
    state.lessor.grant(7, 60)
    for number in range(500):
        store.put(b"k%d" % (number % 200), b"v" * number)
    store.compact(300)
    state.attributes[9] = ("m", ("http://a",))
    return state


def test_changes_do_not_affect_a_state_that_is_being_encoded() -> None:
    state = _filled_state()
    expected = encode_state(state)
    encoder = begin_snapshot(state)
    while encoder.step(20):
        state.store.put(b"k1", b"later")
        state.attributes[9] = ("later", ())
    chunks = list(encoder.image().chunks())
    encoder.close()
    assert b"".join(chunks) == expected and encoder.image().size_bytes == len(expected) and len(chunks) > 20
    store = Store()
    other = State(store, Lessor(), WatchHub(store))
    decoder = StateDecoder(chunks)
    while decoder.step(7):
        pass
    assert not other.attributes and store.revision == 1, "decoding has changed the state before `adopt_into`"
    decoder.adopt_into(other)
    assert encode_state(other) == expected
