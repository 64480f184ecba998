"""Snapshots of members, catching up, restarts, background work, backups, and the encoding of states and messages."""

from __future__ import annotations

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvcluster import pb
from kvcluster.apply import State
from kvcluster.bolt import BoltWriter
from kvcluster.errors import CorruptSnapshotError
from kvcluster.lease import Lessor
from kvcluster.member import (
    LeaseRequest,
    LeaseResponse,
    Member,
    MemberRecord,
    decode_peer_message,
    encode_peer_message,
    ops,
)
from kvcluster.member.backup import Backup
from kvcluster.member.restore import convert_backup
from kvcluster.member.snapshot import encode_state, load_state
from kvcluster.mvcc import Store
from kvcluster.raft import Message, MessageType
from kvcluster.watch import Subscription, WatchHub
from tests.helpers.repetitions import more_examples
from tests.kvcluster.member.network import Host, Network, Results, grant, put


class Watcher:
    """Collects the (revision, key) of its events."""

    def __init__(self) -> None:
        self.seen: list[tuple[int, bytes]] = []

    def has_room(self, subscription: Subscription) -> bool:
        return True

    def deliver(self, subscription: Subscription, revision: int, events: bytes | tuple[bytes, ...], count: int) -> bool:
        events = events if isinstance(events, bytes) else b"".join(events)
        for event in pb.WatchResponse.FromString(events).events:
            self.seen.append((event.kv.mod_revision, event.kv.key))
        return True

    def compacted(self, subscription: Subscription, compact_revision: int) -> None:
        raise AssertionError("these tests do not compact events that the watcher needs")


def test_entries_before_a_snapshot_are_removed_from_the_log() -> None:
    """The store is compacted, so its snapshots stay small, and so does the log between two of them."""
    network = Network(1, on_disk=True, snapshot_entries=50, catch_up_entries=10)
    network.pump()
    member, storage = network[1], network.hosts[1].storage
    for number in range(1000):
        put(member, b"k", b"1")
        if number % 20 == 19:
            request = pb.CompactionRequest(revision=member.store.revision)
            member.propose(ops.COMPACT, request.SerializeToString(), lambda applied: None)
        network.pump()
        assert storage.last_index() - storage.first_index() < 200
    assert storage.snapshot().index > 800


@pytest.mark.parametrize("with_snapshot", [False, True])
def test_a_restart_loses_nothing(with_snapshot: bool) -> None:
    network = Network(1)
    network.pump()
    grant(network[1], 7, 60)
    put(network[1], b"a", b"1", lease=7)
    network.pump()
    if with_snapshot:
        network[1].log.snapshot_now()
    late = put(network[1], b"b")
    network.pump()
    old = network[1]
    host = network.hosts[1]
    host.restart()
    network.pump()
    assert late.only.error is None and len(late) == 1
    assert network[1].store.hash() == old.store.hash() and network[1].term > old.term
    assert network[1].lessor.get(7).keys == [b"a"] and network[1].members() == old.members()
    assert put(network[1], b"c") == []
    network.pump()
    assert network[1].store.revision == 4


def test_watchers_miss_nothing_if_a_follower_gets_a_snapshot() -> None:
    network = Network(3, catch_up_entries=5)
    leader = network.settle()
    follower = network.follower()
    watcher = Watcher()
    follower.hub.subscribe(b"\0", b"\0", receiver=watcher)
    for number in range(5):
        put(leader, b"early%d" % number)
        network.pump()
    network.tick(2)
    network.hosts[follower.id].is_cut = True
    for number in range(100):
        put(leader, b"k%d" % number)
        network.pump()
    storage = network.hosts[follower.id].storage
    assert network.hosts[leader.id].storage.first_index() > storage.last_index() + 1
    network.hosts[follower.id].is_cut = False
    for _ in range(100):
        network.tick()
        if follower.applied_index == network[leader.id].applied_index and follower.store.revision >= 106:
            break
    assert storage.first_index() > 100 and follower.store.hash() == leader.store.hash()
    assert [revision for revision, _ in watcher.seen] == list(range(2, 107))
    put(follower, b"after")
    network.tick(3)
    assert watcher.seen[-1] == (107, b"after")


def replace_a_replay_by_a_snapshot() -> tuple[Network, Member, Host]:
    """Returns a network, its leader, and the host of a restarted follower that has just received a snapshot.

    From the snapshot on, that follower does only one step of background work in each turn.
    """
    network = Network(3, on_disk=True, catch_up_entries=5, step_records=1)
    leader = network.settle()
    host = network.hosts[network.follower().id]
    for number in range(200):
        put(leader, b"old%d" % number)
    network.tick(2)
    put(leader, b"uncommitted")  # the follower's replay cannot end with this entry
    for message in network.hosts[leader.id].turn():
        network[message.to].receive(message)
    host.is_cut = True
    for number in range(100):
        put(leader, b"new%d" % number)
        network.pump()

    host.restart()
    network.pump()
    host.is_cut = False
    host.background_steps = 1
    for _ in range(100):
        network.tick()
        if host.member.applied_index == leader.applied_index:
            break
    return network, leader, host


def test_a_restarted_follower_frees_its_old_keys_in_the_background_after_a_snapshot() -> None:
    network, leader, host = replace_a_replay_by_a_snapshot()
    put(leader, b"after")
    network.tick()

    assert host.member.store.hash() == leader.store.hash()
    assert host.member.store.compact_step(1)


def test_a_restarted_follower_compacts_in_the_background_after_a_snapshot() -> None:
    network, leader, host = replace_a_replay_by_a_snapshot()
    revision = leader.store.revision
    leader.propose(ops.COMPACT, pb.CompactionRequest(revision=revision).SerializeToString(), Results())
    network.tick()

    assert host.member.store.compacted_revision == revision
    assert host.member.store.has_garbage


def test_background_work_frees_compacted_versions(single: Network) -> None:
    member, host = single[1], single.hosts[1]
    for number in range(3000):
        put(member, b"k", b"%d" % number)
    single.pump()
    size = member.store.size_bytes
    member.propose(ops.COMPACT, pb.CompactionRequest(revision=3001).SerializeToString(), lambda applied: None)
    while member.has_ready():
        ready = member.ready()
        host.storage.append(ready.entries)
        member.advance(ready)
    freed = Results()
    member.when_compacted(freed)
    assert member.background() and not freed and member.store.size_bytes < size
    while member.background():
        pass
    assert freed.only.error is None and freed.only.revision == 3001
    finished = Results()
    member.when_compacted(finished)
    member.background()
    assert finished.only.error is None


# ---- encoding ----


def new_state() -> State:
    store = Store()
    return State(store, Lessor(), WatchHub(store))


def filled_state() -> State:
    state = new_state()
    state.lessor.grant(7, 60)
    for number in range(5):
        state.store.put(b"k%d" % (number % 2), b"v", 7)
        state.lessor.attach(b"k%d" % (number % 2), 7)
    state.attributes[1 << 63] = ("käse", ("http://a", "http://b"))
    return state


def test_a_loaded_state_equals_the_encoded_one() -> None:
    state, loaded = filled_state(), new_state()
    data = encode_state(state)
    load_state(loaded, [data])
    assert encode_state(loaded) == data
    assert loaded.attributes == state.attributes and loaded.store.hash() == state.store.hash()
    assert loaded.lessor.get(7).keys == [b"k0", b"k1"] and loaded.hub.revision == 6


@more_examples(3)
@given(st.data())
def test_a_corrupt_state_is_rejected_and_changes_nothing(data: Any) -> None:
    valid = encode_state(filled_state())
    kind = data.draw(st.sampled_from(["flip", "cut", "longer", "noise"]))
    at = data.draw(st.integers(0, len(valid) - 1))
    if kind == "flip":
        corrupt = valid[:at] + bytes([valid[at] ^ data.draw(st.integers(1, 255))]) + valid[at + 1 :]
    elif kind == "cut":
        corrupt = valid[:at]
    else:
        corrupt = valid + b"x" if kind == "longer" else data.draw(st.binary(max_size=50))
    state = filled_state()
    state.store.put(b"mine", b"1")
    state.hub.publish(7, state.store.batches(7, 1)[0]) if state.hub.revision == 6 else None
    before = encode_state(state)
    try:
        load_state(state, [corrupt])
    except CorruptSnapshotError:
        assert encode_state(state) == before
    else:
        assert kind == "flip" and encode_state(state) == valid  # the flipped byte is a reserved one without meaning


uint64s = st.integers(0, 2**64 - 1)
int64s = st.integers(-(2**63), 2**63 - 1)
lease_requests = st.builds(LeaseRequest, st.sampled_from([1, 3, 4]), uint64s, uint64s, uint64s, int64s)
lease_responses = st.builds(LeaseResponse, uint64s, uint64s, uint64s, int64s, int64s)


@given(lease_requests | lease_responses)
def test_a_decoded_lease_message_equals_the_encoded_one(message: Any) -> None:
    assert decode_peer_message(encode_peer_message(message)) == message


def test_a_decoded_raft_message_equals_the_encoded_one() -> None:
    message = Message(MessageType.HEARTBEAT, to=2, sender=1, term=3, entries=[])
    assert decode_peer_message(encode_peer_message(message)) == message


@given(
    st.binary(max_size=120) | st.tuples(st.sampled_from([b"\0", b"\1", b"\2"]), st.binary(max_size=120)).map(b"".join)
)
def test_random_bytes_are_rejected_or_give_a_valid_message(data: bytes) -> None:
    try:
        message = decode_peer_message(data)
    except ValueError:
        return
    assert decode_peer_message(encode_peer_message(message)) == message


@given(lease_requests | lease_responses, st.data())
def test_truncated_and_extended_messages_are_rejected(message: Any, data: Any) -> None:
    encoded = encode_peer_message(message)
    with pytest.raises(ValueError):
        decode_peer_message(encoded[: data.draw(st.integers(0, len(encoded) - 1))])
    with pytest.raises(ValueError):
        decode_peer_message(encoded + b"x")


def test_a_backup_restores_everything_except_the_members(single: Network) -> None:
    """Alarms are restored too, as by etcdutl: a cluster that has run out of space must first free some."""
    member = single[1]
    grant(member, 7, 60)
    single.pump()
    for number in range(9):
        put(member, b"k%d" % (number % 3), b"%d" % number, lease=7)
    requests = [
        (ops.COMPACT, pb.CompactionRequest(revision=5)),
        (ops.ROLE_ADD, pb.AuthRoleAddRequest(name="some")),
        (ops.ALARM, pb.AlarmRequest(action=pb.AlarmRequest.ACTIVATE, memberID=1, alarm=1)),
    ]
    for op, request in requests:
        member.propose(op, request.SerializeToString(), Results())
    single.pump()
    backup = Backup(member.applier.state, member.applied_index, member.applied_term)
    while backup.step(1000):
        pass
    restored = new_state()
    load_state(restored, convert_backup(b"".join(backup.chunks), (MemberRecord(5, "new", ("http://new:1",)),)).chunks())
    before = member.applier.state
    assert restored.store.snapshot() == before.store.snapshot()
    assert restored.alarms == before.alarms == {(1, 1): None}
    assert restored.auth.to_json() == before.auth.to_json()
    assert [(lease.id, lease.ttl_s, list(lease.keys)) for lease in restored.lessor.leases()] == [
        (7, 60, [b"k0", b"k1", b"k2"])
    ]
    assert (list(restored.membership.members), restored.attributes) == ([5], {})


def test_backup_with_an_impossible_lease_is_corrupt() -> None:
    writer = BoltWriter()
    for name, item in ((b"lease", (b"\0", b"")), (b"meta", (b"term", b""))):
        for _ in writer.write(name, [item]):
            pass
    writer.finish()
    with pytest.raises(CorruptSnapshotError, match="not an etcd snapshot"):
        convert_backup(b"".join(writer.chunks), ())
