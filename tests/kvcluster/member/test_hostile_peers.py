"""Invalid and malicious messages from other members. They are rejected with an error or have no effect, but never crash."""

from __future__ import annotations

import json
from typing import Any

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from kvcluster import pb
from kvcluster.errors import LostDataError
from kvcluster.member import LeaseRequest, LeaseResponse, decode_peer_message, encode_peer_message, ops
from kvcluster.raft import ConfState, Entry, EntryType, Message, MessageType, Snapshot
from kvcluster.server.event_log import EventLog
from tests.kvcluster.member.network import Network, Results, put

SMALL = st.integers(0, 12)
"""Terms and indexes close to those of the members, so that more messages are valid."""
OPERATIONS = [*range(ops.PUT, ops.ALARM + 1), *sorted(ops.AUTH_OPS), ops.DOWNGRADE, ops.MEMBERSHIP]
NUMBER = st.one_of(SMALL, SMALL, st.integers(0, 2**64 - 1))
DATA = st.one_of(
    st.binary(max_size=40),
    st.builds(lambda op, rest: bytes([op]) + bytes(16) + rest, st.integers(0, 255), st.binary(max_size=30)),
    st.builds(lambda op, rest: bytes([op]) + bytes(16) + rest, st.sampled_from(OPERATIONS), st.binary(max_size=9)),
)


SEATS = st.lists(
    st.tuples(
        st.integers(0, 4), st.lists(st.sampled_from(["http://a:1", "http://b:2", "", "x"]), max_size=2), st.booleans()
    ),
    max_size=4,
)
CHANGE = st.builds(
    lambda base, members, removed: bytes([ops.MEMBERSHIP]) + bytes(16) + json.dumps([base, members, removed]).encode(),
    st.integers(0, 2), SEATS, st.lists(st.integers(0, 4), max_size=2),
)  # fmt: skip
DATA = st.one_of(DATA, CHANGE)


@st.composite
def append_arguments(draw: Any) -> tuple[int, int, list[Entry]]:
    """Returns (term, index, entries that follow it), which Raft accepts."""
    term, index = draw(NUMBER), draw(SMALL)
    datas = draw(st.lists(DATA, max_size=4))
    types = st.sampled_from(EntryType)
    return term, index, [Entry(term, index + 1 + at, draw(types), data) for at, data in enumerate(datas)]


ENTRY = st.builds(Entry, NUMBER, NUMBER, st.sampled_from(EntryType), DATA)
IDS = st.lists(st.integers(0, 4), max_size=3).map(tuple)
SNAPSHOT = st.builds(Snapshot, NUMBER, NUMBER, st.builds(ConfState, IDS, IDS), st.binary(max_size=60))
MESSAGE = st.one_of(
    st.builds(
        Message, st.sampled_from(MessageType), st.just(1), st.just(2), NUMBER, NUMBER, NUMBER, st.lists(ENTRY, max_size=3),
        NUMBER, st.booleans(), NUMBER, st.binary(max_size=9), st.none() | SNAPSHOT,
    ),
    st.builds(
        lambda log, log_term, commit: Message(MessageType.APP, 1, 2, log[0], log_term, log[1], log[2], commit),
        append_arguments(), SMALL, NUMBER,
    ),
    st.builds(
        lambda data, type: Message(MessageType.PROP, 1, 2, entries=[Entry(0, 0, type, data)]),
        DATA, st.sampled_from(EntryType),
    ),
    st.builds(LeaseRequest, st.sampled_from([1, 3, 4]), st.just(1), st.just(2), NUMBER, st.integers(-(2**63), 2**63 - 1)),
    st.builds(LeaseResponse, st.just(1), st.just(2), NUMBER, SMALL, SMALL),
)  # fmt: skip


@st.composite
def encoded_message(draw: Any) -> bytes:
    """Returns an encoded message, possibly with some changed bytes."""
    data = bytearray(encode_peer_message(draw(MESSAGE)))
    for at, value in draw(st.lists(st.tuples(st.integers(0, len(data) - 1), st.integers(0, 255)), max_size=3)):
        data[at] = value
    return bytes(data)


@settings(max_examples=200, deadline=None, suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(leader=st.integers(1, 2), datas=st.lists(st.binary(max_size=80) | encoded_message(), min_size=1, max_size=5))
def test_no_message_crashes_a_member(leader: int, datas: list[bytes]):
    network = Network(3)
    network[leader].campaign()
    network.pump()
    host = network.hosts[1]
    host.member.on_unreadable_snapshot = lambda error: None
    for data in datas:
        try:
            host.member.receive(decode_peer_message(data))
        except ValueError:
            pass  # peer/tcp.py closes the connection
        except LostDataError:
            return  # the member stops, as it must if an honest member sends this
        for sent in host.turn():
            encode_peer_message(sent)
    for _ in range(25):
        host.member.tick()
        for sent in host.turn():
            encode_peer_message(sent)


@pytest.mark.logs_errors("stays behind")
def test_an_unreadable_snapshot_is_reported_and_dropped(three: Network, caplog: pytest.LogCaptureFixture):
    """Without a report, nobody would know why the member stays behind."""
    leader, follower = three.settle(), three.follower()
    EventLog(follower, last_index=0)
    snapshot = Snapshot(1000, leader.term, ConfState((1, 2, 3)), b"from another version")
    follower.receive(Message(MessageType.SNAP, follower.id, leader.id, leader.term, snapshot=snapshot))
    put(leader, b"a")
    three.tick()
    (message,) = caplog.messages
    assert message.endswith("cannot read the leader's snapshot: not a member snapshot")
    assert follower.store.revision == 2


def test_all_members_skip_an_unreadable_entry(three: Network):
    """Entries from a newer version, or forged ones, must not stop all members of the cluster."""
    leader = three.settle()
    results = Results()
    for op, payload in ((99, b"x"), (ops.PUT, b"\xff"), (ops.PUT + ops.AUTHORIZED, b""), (ops.MEMBERSHIP, b"[]")):
        leader.propose(op, payload, results)
    three.pump()
    assert [str(result.error) for result in results] == ["kvcluster: a log entry cannot be decoded"] * 4
    put(leader, b"a")
    three.tick()
    assert [three[id].store.revision for id in (1, 2, 3)] == [2, 2, 2]


def test_forwarded_requests_are_validated_too(three: Network):
    leader, follower = three.settle(), three.follower()
    request = bytes([ops.PUT]) + bytes(16) + pb.PutRequest(value=b"no key").SerializeToString()
    with pytest.raises(ValueError, match="key is not provided"):
        leader.receive(Message(MessageType.PROP, leader.id, follower.id, entries=[Entry(0, 0, 0, request)]))
