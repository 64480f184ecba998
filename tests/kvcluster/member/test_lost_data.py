"""A member's storage is replaced by an older copy. The member that notices must stop instead of serving other data."""

from __future__ import annotations

from copy import deepcopy

import pytest

from kvcluster.errors import LostDataError
from tests.kvcluster.member.network import Network, put


def test_a_member_with_an_older_copy_notices_that_the_leader_knows_more(three: Network):
    leader, follower = three.settle(), three.follower()
    host = three.hosts[follower.id]
    older = deepcopy(host.storage)
    put(leader, b"a")
    three.tick()
    host.storage = older
    host.restart()
    with pytest.raises(
        LostDataError, match=r"this member had acknowledged entry \d+ .*, and its log ends at entry \d+\."
    ):
        three.tick()


@pytest.mark.parametrize("is_compacted", [False, True])
def test_a_member_notices_that_the_others_have_lost_what_it_has_committed(is_compacted: bool):
    """A write is acknowledged by two of three members. One of them loses it, and continues with the third."""
    network = Network(3)
    leader = network.settle()
    forgetful, absent = (id for id in network.hosts if id != leader.id)
    older = deepcopy(network.hosts[forgetful].storage)
    network.hosts[absent].is_cut = True
    for number in range(5):
        assert put(leader, b"%d" % number) == []
    network.tick()
    assert leader.store.revision == 6
    if is_compacted:
        network.hosts[leader.id].storage.compact(leader.applied_index)
    network.hosts[absent].is_cut, network.hosts[leader.id].is_cut = False, True
    network.hosts[forgetful].storage = older
    network.hosts[forgetful].restart()
    network.tick(40, only=[forgetful, absent])
    put(next(network[id] for id in (forgetful, absent) if network[id].is_leader), b"other")
    network.tick()
    network.hosts[leader.id].is_cut = False
    with pytest.raises(
        LostDataError, match=r"entry \d+ of the leader [0-9a-f]+ differs from the one that is committed here"
    ):
        network.tick(40)
