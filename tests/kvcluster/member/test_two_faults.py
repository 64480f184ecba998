"""Every pair of events while requests of all kinds wait on all members: each request gets one result, and it is true."""

from __future__ import annotations

from collections.abc import Callable
from itertools import count

import pytest

from kvcluster import pb
from kvcluster.errors import RequestTimeoutError
from kvcluster.member import LeaseResponse, Member, ops
from kvcluster.raft import Message, MessageType
from tests.kvcluster.member.network import Network, Results, grant, put

ELECTION_TICKS = 3
TIMEOUT_TICKS = 8
LEASE = 7


def find_leader(network: Network) -> Member:
    """Returns the newest leader, or any member if there is none."""
    members = [host.member for host in network.hosts.values()]
    return max(members, key=lambda member: (member.is_leader, member.term))


def cut_off_the_leader(network: Network) -> None:
    network.hosts[find_leader(network).id].is_cut = True


def cut_off_all(network: Network) -> None:
    for host in network.hosts.values():
        host.is_cut = True


def lose_acknowledgments(network: Network) -> None:
    network.drop = lambda message: isinstance(message, Message) and message.type is MessageType.APP_RESP


def transfer_the_leadership(network: Network) -> None:
    find_leader(network).leadership.move(network.follower().id, Results())


def heal(network: Network) -> None:
    network.drop = lambda message: False
    for host in network.hosts.values():
        host.is_cut = False


EVENTS = [cut_off_the_leader, cut_off_all, lose_acknowledgments, transfer_the_leadership, heal]


class Requests:
    """One request of each kind to a member. The client of one write gives up at once."""

    def __init__(self, member: Member, key: bytes, revision: int) -> None:
        self._key = key
        self.write = put(member, key)
        self.cancelled_write, self.renewal, self.read = Results(), Results(), Results()
        request = pb.PutRequest(key=key + b" cancelled").SerializeToString()
        member.propose(ops.PUT, request, self.cancelled_write, is_cancelled=lambda: True)
        member.leader_requests.renew(LEASE, self.renewal)
        member.read_barrier(lambda error: self.read(error is not None or member.store.revision >= revision))

    def check(self, member: Member) -> None:
        kv, error = member.store.get(self._key), self.write.only.error
        versions = 0 if kv is None else kv.version
        if isinstance(error, RequestTimeoutError):
            assert versions <= 1
        else:
            assert versions == (error is None)
        assert self.cancelled_write.only.error is not None and member.store.get(self._key + b" cancelled") is None
        assert not isinstance(self.renewal.only, LeaseResponse) or self.renewal.only.ttl_s == 1000
        assert self.read.only, "the read has missed an earlier write"


@pytest.mark.parametrize("first", EVENTS[:-1])
def test_each_request_gets_one_true_result(first: Callable[[Network], None]) -> None:
    network = Network(3, election_ticks=ELECTION_TICKS, request_timeout_ticks=TIMEOUT_TICKS)
    grant(network.settle(), LEASE, 1000)
    network.pump()
    members = [host.member for host in network.hosts.values()]
    numbers = count()

    def send_requests() -> list[Requests]:
        revision = max(member.store.revision for member in members)
        return [Requests(member, b"%d" % next(numbers), revision) for member in members]

    for second in EVENTS:
        # The second event comes after the members have noticed the first, and before the first requests time out.
        first(network)
        requests = send_requests()
        network.tick(2 * ELECTION_TICKS)
        requests += send_requests()
        second(network)
        network.tick(TIMEOUT_TICKS + 1)
        heal(network)
        network.tick(TIMEOUT_TICKS)
        leader = network.settle()

        for request in requests:
            request.check(leader)
        assert not any(member.pending_count for member in members)
        network.check()
