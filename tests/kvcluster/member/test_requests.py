"""Proposals and reads: each gets exactly one result, in order, within the request timeout."""

from __future__ import annotations

from typing import Any

from kvcluster.errors import (
    LeaderChangedError,
    NoLeaderError,
    ProposalDroppedError,
    RequestTimeoutError,
    RequestTooLargeError,
    StoppedError,
    TooManyRequestsError,
)
from kvcluster.member.reads import Reads
from kvcluster.raft import MessageType
from tests.kvcluster.member.network import Network, Results, put


def test_a_single_member_is_leader_at_once_and_publishes_itself_once(single: Network) -> None:
    member = single[1]
    assert member.leader == 1 and member.is_published
    assert [(record.name, record.client_urls) for record in member.members()] == [("m1", ("http://c1",))]
    last_index = single.hosts[1].storage.last_index()
    single.tick(50)
    assert single.hosts[1].storage.last_index() == last_index


def test_proposals_of_one_turn_get_their_results_in_order(single: Network) -> None:
    results = Results()
    member = single[1]
    for number in range(5):
        one = put(member, b"k%d" % number)
        assert not one
    member.read_barrier(results)
    single.pump()
    assert results.only is None and member.store.revision == 6
    order: list[int] = []
    for number in range(5):
        member.propose(1, b"\x0a\x01k", lambda applied, number=number: order.append((number, applied.revision)))
    single.pump()
    assert order == [(n, 7 + n) for n in range(5)]


def test_a_follower_returns_the_result_of_a_forwarded_proposal(three: Network) -> None:
    results = put(three.follower(), b"k")
    three.pump()
    three.tick()
    assert results.only.error is None and results.only.revision == 2
    assert {host.member.store.revision for host in three.hosts.values()} == {2}


def test_each_member_publishes_its_attributes_once(three: Network) -> None:
    leader = three.settle()
    records = [(record.id, record.name, record.client_urls) for record in leader.members()]
    assert records == [(n, f"m{n}", (f"http://c{n}",)) for n in (1, 2, 3)]
    storage = three.hosts[leader.id].storage
    entries = storage.entries(1, storage.last_index() + 1, 1 << 30)
    assert sum(entry[3][:1] == b"\x07" for entry in entries) == 3


def test_requests_without_a_leader_time_out_and_have_no_effect() -> None:
    network = Network(3, request_timeout_ticks=20)
    for host in network.hosts.values():
        host.is_cut = True
    write, read, renewal = put(network[1], b"late"), Results(), Results()
    network[1].read_barrier(read)
    network[1].leader_requests.renew(7, renewal)
    network.tick(19)
    assert not write and not read and not renewal
    network.tick(1)
    assert str(write.only.error) == "context deadline exceeded"
    assert isinstance(read.only, RequestTimeoutError) and isinstance(renewal.only, NoLeaderError)
    for host in network.hosts.values():
        host.is_cut = False
    network.settle()
    assert network[1].store.get(b"late") is None and network[1].pending_count == 0


def test_writes_to_a_dead_leader_are_lost_and_only_its_successor_names_the_cause(three: Network) -> None:
    """If the leader is killed, its connections close at once, but the others elect a new leader only a second later."""
    leader = three.settle()
    three.hosts[leader.id].is_cut = True
    writes = {}
    for id in three.hosts.keys() - {leader.id}:
        three[id].report_unreachable(leader.id)
        writes[id] = put(three[id], b"k")
    three.tick(70, only=list(writes))
    assert {three[id].is_leader: str(write.only.error) for id, write in writes.items()} == {
        True: "etcdserver: request timed out, possibly due to previous leader failure",
        False: "etcdserver: request timed out",
    }
    assert [three[id].store.get(b"k") for id in writes] == [None, None]


def test_a_leader_rejects_writes_while_it_transfers_its_leadership(three: Network) -> None:
    leader, follower = three.settle(), three.follower()
    leader.leadership.move(follower.id, Results())
    write = put(leader, b"k")
    three.tick(10)
    assert isinstance(write.only.error, ProposalDroppedError)
    assert follower.is_leader and follower.store.get(b"k") is None


def test_a_read_without_a_leader_fails_when_a_leader_appears(three: Network) -> None:
    three.settle()
    follower = three.follower()
    three.hosts[follower.id].is_cut = True
    three.tick(20)
    read = Results()
    follower.read_barrier(read)
    three.tick()
    three.hosts[follower.id].is_cut = False
    three.tick(5)
    assert isinstance(read.only, LeaderChangedError)


def test_a_read_waits_for_the_first_leader_after_the_start() -> None:
    network = Network(3)
    read = Results()
    network[1].read_barrier(read)
    network.settle()
    assert read.only is None


def test_the_timeout_of_a_read_begins_when_the_read_before_it_has_failed() -> None:
    network = Network(3, request_timeout_ticks=20)
    network.hosts[1].is_cut = True
    first, second = Results(), Results()
    for read in (first, second):
        network[1].read_barrier(read)
        network.pump()
    network.tick(39)
    assert isinstance(first.only, RequestTimeoutError) and not second
    network.tick()
    assert isinstance(second.only, RequestTimeoutError)


def test_proposals_of_a_leader_that_is_cut_off_time_out() -> None:
    network = Network(3)
    leader = network.settle()
    network.hosts[leader.id].is_cut = True
    write = put(leader, b"k")
    network.tick(70)
    assert isinstance(write.only.error, RequestTimeoutError)
    assert leader.expired_count == 1


def test_reads_of_one_turn_share_a_read_index_request(three: Network) -> None:
    follower = three.follower()
    host = three.hosts[follower.id]
    before = host.read_indexes
    results = Results()
    for _ in range(10):
        follower.read_barrier(results)
    three.pump()
    assert results == [None] * 10 and host.read_indexes == before + 1


def test_a_read_sees_all_writes_acknowledged_before_it(three: Network) -> None:
    leader, follower = three.settle(), three.follower()
    for number in range(5):
        write = put(leader, b"k%d" % number)
        while not write:
            three.pump()
        read = Results()
        follower.read_barrier(lambda error, read=read: read(follower.store.revision))
        three.pump()
        assert read.only >= write.only.revision


def test_waiting_reads_fail_if_the_leader_changes() -> None:
    network = Network(3, read_retry_ticks=1000, request_timeout_ticks=1000)
    leader, follower, read = network.settle(), network.follower(), Results()
    network.hosts[leader.id].is_cut = True
    follower.read_barrier(read)
    network.pump()
    assert not read
    network.tick(60)
    assert isinstance(read.only, LeaderChangedError)


def test_a_lost_read_index_request_is_retried(three: Network) -> None:
    follower, read = three.follower(), Results()
    three.drop = lambda message: True
    follower.read_barrier(read)
    three.pump()
    three.drop = lambda message: False
    three.tick(6)
    assert read.only is None


def test_a_read_waits_for_the_index_of_its_own_batch() -> None:
    """The response to a batch that has timed out has an index from before the next batch."""
    reads, done = Reads(), Results()
    reads.add(Results())
    reads.begin_batch(deadline_tick=1)
    expired_context = reads.context
    assert len(reads.expire(now_tick=1)) == 1

    reads.add(done)
    reads.begin_batch(deadline_tick=2)
    reads.on_response(expired_context, index=5)
    reads.on_response(reads.context, index=7)
    assert reads.release(applied_index=6) == []
    assert reads.release(applied_index=7) == [done]


def test_too_large_requests_and_too_many_are_rejected() -> None:
    network = Network(1, max_request_bytes=100, max_pending_requests=3)
    network.pump()
    member = network[1]
    assert isinstance(put(member, b"k", b"x" * 100).only.error, RequestTooLargeError)
    waiting = [put(member, b"%d" % number) for number in range(3)]
    assert isinstance(put(member, b"k").only.error, TooManyRequestsError)
    network.pump()
    assert [results.only.error for results in waiting] == [None] * 3
    reads = [Results() for _ in range(4)]
    renewals = [Results() for _ in range(4)]
    for read in reads:
        member.read_barrier(read)
    assert isinstance(reads[3].only, TooManyRequestsError) and not reads[0]
    network.pump()
    assert [read.only for read in reads[:3]] == [None] * 3
    without_leader = Network(3, max_pending_requests=3)
    for renewal in renewals:
        without_leader[1].leader_requests.renew(1, renewal)
    assert isinstance(renewals[3].only, TooManyRequestsError) and not renewals[0]


def test_all_requests_fail_when_the_member_stops_and_afterward(three: Network) -> None:
    follower = three.follower()
    three.hosts[follower.id].is_cut = True
    results = [Results() for _ in range(5)]

    def send_all() -> None:
        follower.propose(1, b"\x0a\x01k", results[0])
        follower.read_barrier(results[1])
        follower.leader_requests.renew(1, results[2])
        follower.leader_requests.time_to_live(1, results[3])
        follower.when_compacted(results[4])

    def messages() -> list[list[str]]:
        return [[str(getattr(result, "error", result)) for result in each] for each in results]

    send_all()
    follower.stop()
    stopped = str(StoppedError())
    assert messages() == [[stopped]] * 5
    follower.stop()
    follower.tick()
    assert messages() == [[stopped]] * 5
    send_all()
    assert messages() == [[stopped] * 2] * 5
    assert follower.pending_count == 0


def test_a_done_callback_may_propose_and_read(single: Network) -> None:
    later = Results()
    single[1].propose(1, b"\x0a\x01k", lambda applied: (single[1].read_barrier(later), put(single[1], b"next")))
    single.pump()
    assert later.only is None and single[1].store.get(b"next") is not None


def test_responses_to_requests_from_before_a_restart_are_ignored(three: Network) -> None:
    """The read index in such a response is too old for writes that were acknowledged since then.

    The simulator found this (tests/simulation).
    """
    leader, follower = three.settle(), three.follower()
    held: list[Any] = []

    def hold(message: Any) -> bool:
        """Holds back the leader's responses to read index requests."""
        if message.to == follower.id and getattr(message, "type", None) == MessageType.READ_INDEX_RESP:
            held.append(message)
            return True
        return False

    three.drop = hold
    follower.read_barrier(Results())
    three.pump()
    assert len(held) == 1
    late = held[0]
    three.hosts[follower.id].restart()
    follower = three[follower.id]
    write = put(leader, b"new")
    three.tick(3)
    assert write.only.error is None
    read = Results()
    follower.read_barrier(read)
    three.pump()
    assert len(held) == 2 and held[1].context != late.context
    follower.receive(late._replace(term=follower.term))
    three.drop = lambda message: True
    three.pump()
    assert not read
    follower.receive(held[1])
    three.pump()
    assert read.only is None and follower.store.get(b"new") is not None
