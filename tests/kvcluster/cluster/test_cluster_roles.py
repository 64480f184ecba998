"""`leader` and `follower` can be given instead of a member's name."""

from __future__ import annotations

import pytest

from kvcluster import AsyncCluster
from kvcluster.cluster import MemberStatus, resolve_roles

ROWS = [
    MemberStatus(f"m{number}", 0, "", True, state, term=term)
    for number, (state, term) in enumerate(
        [("leader", 1), ("learner", 2), ("leader", 2), ("follower", 2), ("follower", 2), ("exited", 0), ("exited", 0)]
    )
]


@pytest.mark.parametrize(
    ("names", "down_state", "resolved"),
    [
        ("leader follower follower", "", "m2 m3 m4"),
        ("follower m3", "", "m4 m3"),
        ("leader follower", "exited", "m5 m6"),
        ("m5 leader", "exited", "m5 m6"),
    ],
)
def test_roles_are_resolved(names: str, down_state: str, resolved: str):
    assert resolve_roles(names.split(), ROWS, down_state=down_state) == resolved.split()


@pytest.mark.parametrize(
    ("names", "down_state", "error"),
    [
        ("follower follower follower", "", "there is no other follower"),
        ("leader", "exited", "leader is ambiguous, because several members are exited: m5, m6"),
        ("leader", "paused", "there is no paused member"),
    ],
)
def test_roles_without_exactly_one_member_are_rejected(names: str, down_state: str, error: str):
    with pytest.raises(ValueError, match=error):
        resolve_roles(names.split(), ROWS, down_state=down_state)


async def test_the_methods_of_a_cluster_accept_roles():
    async with AsyncCluster(members=3) as cluster:
        assert await cluster.move_leader("follower") == await cluster.wait_leader()
        old = await cluster.wait_leader()
        await cluster.faults.kill("leader")
        assert not cluster.is_running(old)
        await cluster.wait_leader()
        await cluster.start_member("leader")
        await cluster.faults.pause("follower")
        await cluster.faults.resume("follower")
        await cluster.restart_member("leader")
        old = await cluster.wait_leader()
        await cluster.faults.partition("leader")
        await cluster.wait_leader(other_than=old)
        assert all(cluster.is_running(number) and not cluster.is_paused(number) for number in range(3))
