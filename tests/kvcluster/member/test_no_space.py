"""Writes that the alarm NOSPACE forbids do not reach the log."""

from __future__ import annotations

from kvcluster.errors import NoSpaceError, RequestTimeoutError, StoppedError
from tests.kvcluster.member.network import Network, Results, grant, put


def test_no_member_proposes_a_forbidden_write():
    network = Network(3)
    leader = network.settle()
    index = leader.commit_index
    for _ in range(5):
        network.follower().raise_no_space()
    network.pump()
    for id in network.hosts:
        results = [put(network[id], b"k"), grant(network[id], 7, 60)]
        network.pump()
        assert [type(result.only.error) for result in results] == [NoSpaceError, NoSpaceError]
    assert leader.commit_index == index + 1


def test_a_member_that_lags_accepts_a_write_after_the_alarm_was_disarmed():
    network = Network(3)
    leader, follower = network.settle(), network.follower()
    leader.raise_no_space()
    network.pump()
    network.hosts[follower.id].is_cut = True
    leader.disarm_no_space(Results())
    network.pump()
    network.hosts[follower.id].is_cut = False
    result = put(follower, b"k")
    network.tick(3)
    assert result.only.error is None


def test_writes_that_wait_for_room_time_out_and_fail_with_the_member():
    network = Network(3, request_timeout_ticks=3)
    leader = network.settle()
    leader.disk_queue.room_bytes = 0
    network.hosts[leader.id].is_cut = True
    results = [put(leader, b"k"), put(leader, b"k")]
    network.tick(3)
    results += [put(leader, b"k"), put(leader, b"k")]
    leader.stop()
    assert [type(result.only.error) for result in results] == 2 * [RequestTimeoutError] + 2 * [StoppedError]
