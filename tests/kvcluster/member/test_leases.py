"""Leases in a cluster: the leader revokes expired ones through the log, and serves keep-alive and TTL requests."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from kvcluster import pb
from kvcluster.member import LeaseRequest, LeaseResponse, ops
from kvcluster.member.lease_revoker import LeaseRevoker
from kvcluster.member.peer_messages import NOT_LEADER, RENEW
from kvcluster.raft import MessageType
from kvcluster.server.lease_clock import LeaseClock
from tests.kvcluster.member.network import Network, Results, grant, put


def call(network: Network, method: Callable[..., None], lease: int) -> LeaseResponse:
    """Returns the response to `renew` or `time_to_live` of `leader_requests`."""
    results = Results()
    method(lease, results)
    network.pump()
    assert isinstance(results.only, LeaseResponse)
    return results.only


def test_an_expired_lease_is_revoked_once_with_its_keys(single: Network) -> None:
    member = single[1]
    grant(member, 7, 3)
    put(member, b"a", lease=7)
    put(member, b"b", lease=7)
    single.pump()
    assert member.store.revision == 3
    single.tick(29)
    assert member.store.get(b"a") is not None
    single.tick(10)
    assert member.store.get(b"a") is None and member.store.get(b"b") is None and member.lessor.find(7) is None
    single.tick(100)
    assert member.store.revision == 4


def test_renewals_keep_a_lease_alive(single: Network) -> None:
    grant(single[1], 7, 3)
    single.pump()
    for _ in range(10):
        single.tick(20)
        assert call(single, single[1].leader_requests.renew, 7).ttl_s == 3
    assert call(single, single[1].leader_requests.time_to_live, 7).ttl_s == 2


def test_many_leases_that_expire_together_are_revoked_soon(single: Network) -> None:
    """Only some are revoked at a time, but the next ones follow at once, not at the next check."""
    for id in range(1, 1001):
        grant(single[1], id, 2)
    single.pump()
    single.tick(19)
    assert len(single[1].lessor) == 1000
    single.tick(1 + 2 * 5)
    assert len(single[1].lessor) == 0


def test_the_number_of_concurrent_revocations_is_limited() -> None:
    network = Network(3, max_lease_revokes=4, max_expired_leases=10)
    leader = network.settle()
    for id in range(1, 31):
        grant(leader, id, 2)
    network.pump()
    network.drop = lambda message: getattr(message, "type", None) == MessageType.APP
    for _ in range(35):
        leader.tick()
        network.pump()
    assert leader.pending_count == 4 and len(leader.lessor) == 30
    network.drop = lambda message: False
    network.tick(60)
    assert len(leader.lessor) == 0 and leader.pending_count == 0


def test_a_lease_that_is_granted_again_while_its_revocation_waits_is_kept(single: Network) -> None:
    lessor = single[1].lessor
    revoker = LeaseRevoker(check_ticks=1, max_in_flight=2, max_found=2)
    for id in (7, 8):
        grant(single[1], id, 2)
    single.pump()
    lessor.tick(30)
    revoker.find_expired(lessor)
    single[1].propose(ops.LEASE_REVOKE, pb.LeaseRevokeRequest(ID=7).SerializeToString(), Results())
    grant(single[1], 7, 2)
    single.pump()
    assert revoker.pop_due(lessor) == [8]


def test_a_rejected_revocation_is_retried() -> None:
    network = Network(1, max_pending_requests=1)
    network.pump()
    for id in range(1, 31):
        grant(network[1], id, 2)
        network.pump()
    for _ in range(25):
        put(network[1], b"k")
        network.tick()
    assert len(network[1].lessor) > 0
    network.tick(40 * 30)
    assert len(network[1].lessor) == 0


def test_a_late_renewal_fails_only_after_the_keys_are_deleted(three: Network) -> None:
    """A client may rely on a response that its lease has expired (etcd: Lessor.Renew waits for the revocation)."""
    leader, follower = three.settle(), three.follower()
    grant(leader, 7, 2)
    put(leader, b"k", lease=7)
    three.pump()
    three.drop = lambda message: getattr(message, "type", None) == MessageType.APP
    three.tick(22)
    assert leader.lessor.is_expired(7)
    results: list[tuple[int, bool]] = []
    for member in (leader, follower):
        member.leader_requests.renew(7, lambda result: results.append((result.ttl_s, leader.store.get(b"k") is None)))
    three.tick(6)
    assert results == [] and leader.lessor.find(7) is not None
    three.drop = lambda message: False
    three.tick(10)
    assert results == [(0, True)] * 2


@pytest.mark.parametrize("late_ticks", range(5))
def test_a_late_renewal_fails_within_a_tick_of_the_revocation(three: Network, late_ticks: int) -> None:
    """Until then it blocks the renewals of other leases on its stream."""
    leader, follower = three.settle(), three.follower()
    grant(leader, 7, 2)
    three.pump()
    three.tick(20 + late_ticks)
    results = Results()
    for member in (leader, follower):
        member.leader_requests.renew(7, results)
    three.pump()
    while leader.lessor.find(7) is not None:
        three.tick()
    three.tick()
    assert [result.ttl_s for result in results] == [0, 0]


def test_followers_forward_lease_requests_to_the_leader(three: Network) -> None:
    follower = three.follower()
    grant(follower, 7, 5)
    three.pump()
    three.tick(21)
    result = call(three, follower.leader_requests.time_to_live, 7)
    assert (result.ttl_s, result.granted_ttl_s) == (2, 5)
    put(follower, b"b", lease=7)
    put(follower, b"a", lease=7)
    three.pump()
    assert call(three, follower.leader_requests.renew, 7).ttl_s == 5
    result = call(three, follower.leader_requests.time_to_live, 7)
    assert result.ttl_s == 4


def test_unknown_leases_have_no_remaining_time(three: Network) -> None:
    for host in three.hosts.values():
        assert call(three, host.member.leader_requests.renew, 99).ttl_s == 0
        result = call(three, host.member.leader_requests.time_to_live, 99)
        assert (result.ttl_s, result.granted_ttl_s) == (-1, 0)


def test_a_lost_lease_request_is_retried(three: Network) -> None:
    grant(three.follower(), 7, 50)
    three.pump()
    results = Results()
    three.drop = lambda message: isinstance(message, LeaseRequest | LeaseResponse)
    three.follower().leader_requests.renew(7, results)
    three.pump()
    assert not results
    three.drop = lambda message: False
    three.tick(10)
    assert results.only.ttl_s == 50


def test_a_request_stays_with_its_member_although_an_earlier_one_responds_late(three: Network) -> None:
    follower = three.follower()
    requests = follower.leader_requests
    first, second = (id for id in three.hosts if id != follower.id)
    requests.set_leader(first)
    requests.renew(7, Results())
    requests.set_leader(second)
    requests.on_unreachable(first)
    requests.tick(follower.now_tick, follower.now_tick)
    assert [request.to for request in requests.outbox] == [first, second]

    for sender, count in ((first, 2), (second, 3)):
        requests.on_response(LeaseResponse(follower.id, sender, requests.outbox[0].number, NOT_LEADER, 0))
        requests.tick(follower.now_tick, follower.now_tick)
        assert len(requests.outbox) == count


def test_a_new_leader_extends_every_lease(three: Network) -> None:
    leader = three.settle()
    grant(leader, 7, 10)
    three.pump()
    three.tick(70)
    three.hosts[leader.id].is_cut = True
    others = [host for id, host in three.hosts.items() if id != leader.id]
    for _ in range(100):
        three.tick()
        if any(host.member.is_leader for host in others):
            break
    new = next(host.member for host in others if host.member.is_leader)
    three.tick(2)
    assert call(three, new.leader_requests.time_to_live, 7).ttl_s >= 10
    assert new.store.revision == leader.store.revision


def test_a_new_leader_knows_all_acknowledged_leases(three: Network) -> None:
    """The old leader may have acknowledged a lease that is in the new leader's log but not applied there yet."""
    leader = three.settle()
    others = [host.member for id, host in three.hosts.items() if id != leader.id]
    seen: dict[int, int] = {}

    def drop(message: Any) -> bool:
        """Delivers one message to each other member, which contains the entry, but not the next one, which commits it."""
        if message.to == leader.id:
            return False
        seen[message.to] = seen.get(message.to, 0) + 1
        return seen[message.to] > 1

    three.drop = drop
    granted = grant(leader, 7, 50)
    three.pump()
    assert granted.only.error is None
    assert [member.lessor.find(7) for member in others] == [None, None]
    three.hosts[leader.id].is_cut = True
    three.drop = lambda message: False
    results = Results()
    for member in others:
        member.report_unreachable(leader.id)
        member.leader_requests.time_to_live(7, results)
        member.leader_requests.renew(7, results)
    three.tick(60, only=[member.id for member in others])
    assert [result.granted_ttl_s for result in results] == [50] * 4


def test_a_leader_that_has_not_applied_a_grant_delays_its_response(three: Network) -> None:
    """Followers may apply an entry first, while the leader's disk is slow."""
    leader, follower = three.settle(), three.follower()
    three.hosts[leader.id].is_syncing = True
    granted = grant(follower, 7, 50)
    attached = put(follower, b"k", lease=7)
    three.pump()
    assert granted.only.error is attached.only.error is None
    assert leader.lessor.find(7) is None
    renewed, looked = Results(), Results()
    for member in (leader, follower):
        member.leader_requests.renew(7, renewed)
        member.leader_requests.time_to_live(7, looked)
    three.pump()
    assert not renewed and not looked
    three.hosts[leader.id].is_syncing = False
    three.pump()
    assert [response.ttl_s for response in renewed] == [50, 50]
    assert [response.granted_ttl_s for response in looked] == [50, 50]


def test_a_leader_that_has_not_applied_a_revocation_delays_its_response(three: Network) -> None:
    leader, follower = three.settle(), three.follower()
    grant(follower, 7, 50)
    three.pump()
    three.hosts[leader.id].is_syncing = True
    revoked, renewed = Results(), Results()
    follower.propose(ops.LEASE_REVOKE, pb.LeaseRevokeRequest(ID=7).SerializeToString(), revoked)
    three.pump()
    assert revoked.only.error is None
    follower.leader_requests.renew(7, renewed)
    three.pump()
    three.hosts[leader.id].is_syncing = False
    three.pump()
    assert renewed.only.ttl_s == 0


def test_a_leader_that_was_replaced_reports_no_lease_as_missing(three: Network) -> None:
    """Its successor may have granted the lease. Clients spread their calls over all members."""
    old = three.settle()
    three.hosts[old.id].is_cut = True
    others = [id for id in three.hosts if id != old.id]
    while not any(three[id].lessor.is_primary for id in others):
        three.tick(only=others)
    granted, renewed = grant(three[others[0]], 7, 50), Results()
    three.pump()
    assert granted.only.error is None and old.is_leader
    old.leader_requests.renew(7, renewed)
    three.pump()
    assert not renewed
    three.hosts[old.id].is_cut = False
    three.tick(30)
    assert renewed.only.ttl_s == 50


@pytest.mark.parametrize(("lease", "is_stalled"), [(8, False), (7, True)], ids=["an unknown lease", "after a freeze"])
def test_a_leader_in_doubt_does_not_respond_even_when_its_read_barrier_times_out(lease: int, is_stalled: bool) -> None:
    network = Network(3, request_timeout_ticks=3)
    leader, follower = network.settle(), network.follower()
    grant(leader, 7, 60)
    network.pump()
    sent: list[object] = []
    network.drop = lambda message: sent.append(message) is None
    leader.leader_requests.is_stalled = lambda: is_stalled
    leader.receive(LeaseRequest(RENEW, leader.id, follower.id, 1, lease))
    network.tick(5, only=[leader.id])
    assert leader.is_leader and not leader.pending_count
    assert not any(isinstance(message, LeaseResponse) for message in sent)


def test_a_paused_leader_does_not_revoke_a_renewed_lease(three: Network) -> None:
    """The old leader finds the lease expired, and learns in the same turn that there is a new leader (etcd#15247)."""
    old = three.settle()
    grant(old, 7, 3)
    three.pump()
    others = [id for id in three.hosts if id != old.id]
    three.tick(28)
    three.hosts[old.id].is_cut = True  # it is paused as well: only the others get ticks
    held: list[Any] = []
    for _ in range(100):
        three.tick(only=others)
        if any(three[id].lessor.is_primary for id in others):
            break
    new = next(three[id] for id in others if three[id].is_leader)
    assert call(three, new.leader_requests.renew, 7).ttl_s == 3

    def hold(message: Any) -> bool:
        if message.to == old.id:
            held.append(message)
            return True
        return False

    three.drop = hold
    three.hosts[old.id].is_cut = False
    three.tick(1, only=[new.id])
    assert held and old.is_leader
    for _ in range(8):
        old.tick()
    assert old.is_leader and old.lessor.is_expired(7) and old.pending_count == 1
    for message in held:
        old.receive(message)
    three.drop = lambda message: False
    three.pump()
    three.tick(3)
    assert not old.is_leader and old.leader == new.id
    assert new.lessor.find(7) is not None and old.lessor.find(7) is not None
    assert old.pending_count == 0


@pytest.mark.parametrize("is_renewed", [False, True])
@pytest.mark.parametrize("busy_ms", [0, 60, 250])
@pytest.mark.parametrize("tick_ms", [100, 300])
def test_a_lease_never_expires_before_its_ttl(tick_ms: int, busy_ms: int, is_renewed: bool) -> None:
    """Also if the lease begins between two ticks, or while the server is busy and some ticks are not counted yet."""
    for phase_ms in range(0, tick_ms, 10):
        network = Network(1, tick_ms=tick_ms, lease_check_ticks=1)
        network.pump()
        now_ms = 0
        member, clock = network[1], LeaseClock(lambda: now_ms / 1000, tick_ms)  # noqa: B023 - it follows the variable
        member.lessor.since_tick_us = clock.since_tick_us
        if is_renewed:
            grant(member, 7, 2)
            network.pump()
        responded_ms = now_ms = phase_ms + busy_ms
        if is_renewed:
            member.leader_requests.renew(7, Results())
        else:
            grant(member, 7, 2)
        network.pump()
        due_ms, ttl_ms = tick_ms, member.lessor.get(7).ttl_s * 1000
        while member.lessor.find(7) is not None:
            now_ms = max(due_ms, now_ms)
            due_ms = max(due_ms + tick_ms, now_ms)  # like the ticks of server/driver.py
            member.tick(clock.take_ticks())
            network.pump()
        assert ttl_ms <= now_ms - responded_ms <= ttl_ms + tick_ms, f"{phase_ms} ms after a tick"
