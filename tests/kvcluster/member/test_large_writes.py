"""A write that takes many turns: the member goes on with Raft meanwhile, and no client sees a part of the write."""

from __future__ import annotations

import pytest

from kvcluster import pb
from kvcluster.errors import StoppedError
from kvcluster.member import ops

from .network import Network, Results, grant, put


@pytest.fixture
def network() -> Network:
    """Three members with twenty keys. They do no background work, so a large write stays paused."""
    network = Network(3, step_records=2, turn_cost=1)
    leader = network.settle()
    grant(leader, 7, 2)
    for number in range(20):
        put(leader, b"k%02d" % number)
    network.pump()
    for host in network.hosts.values():
        host.background_steps = 0
    return network


def begin_delete(network: Network) -> Results:
    results = Results()
    network.settle().propose(
        ops.DELETE_RANGE, pb.DeleteRangeRequest(key=b"k", range_end=b"l").SerializeToString(), results
    )
    network.tick()
    assert all(host.member.is_write_paused for host in network.hosts.values())
    return results


def resume(network: Network) -> None:
    for host in network.hosts.values():
        host.background_steps = None
    network.tick(2)
    network.check()


def test_a_large_write_delays_requests_but_causes_no_election_and_no_timeout(network: Network) -> None:
    leader = network.settle()
    term = leader.term
    deleted = begin_delete(network)
    later, read = put(network.follower(), b"k00"), Results()
    leader.read_barrier(read)
    network.tick(2 * leader.config.request_timeout_ticks)
    assert not deleted and not later and not read
    assert leader.store.get(b"k00") is not None and leader.store.range(b"k", b"l").count == 20

    resume(network)
    assert leader.is_leader and leader.term == term
    assert pb.DeleteRangeResponse.FromString(deleted.only.body).deleted == 20
    assert later.only.revision == deleted.only.revision + 1
    assert read.only is None


def test_a_lease_is_renewed_during_a_large_write(network: Network) -> None:
    begin_delete(network)
    renewed = Results()
    network.follower().leader_requests.renew(7, renewed)
    network.pump()
    assert renewed.only.ttl_s == 2


def test_a_lease_is_not_renewed_after_a_faster_member_has_revoked_it(network: Network) -> None:
    leader, follower = network.settle(), network.follower()
    begin_delete(network)
    network.hosts[follower.id].background_steps = None
    revoked, renewed = Results(), Results()
    follower.propose(ops.LEASE_REVOKE, pb.LeaseRevokeRequest(ID=7).SerializeToString(), revoked)
    network.tick(2)
    assert revoked.only.error is None
    for member in (leader, follower):
        member.leader_requests.renew(7, renewed)
    network.pump()
    resume(network)
    assert [response.ttl_s for response in renewed] == [0, 0]


def test_a_member_that_stops_during_a_large_write_applies_it_after_its_restart(network: Network) -> None:
    leader = network.settle()
    deleted = begin_delete(network)
    leader.log.snapshot_now()
    leader.stop()
    assert isinstance(deleted.only.error, StoppedError)
    network.hosts[leader.id].restart()
    resume(network)
    assert network[leader.id].store.range(b"k", b"l").count == 0
    assert len({host.member.store.hash() for host in network.hosts.values()}) == 1
