"""`kvcluster status` promises serializable reads only if a member can serve them."""

from __future__ import annotations

import itertools

from kvcluster.cli.status import describe_quorum
from kvcluster.cluster import MemberStatus

DOWN = ("paused", "exited", "unreachable", "no response")


def describe(*states: str, alarms: tuple[str, ...] = ()) -> str:
    rows = [MemberStatus(f"m{number}", 0, "", True, state, alarms=alarms) for number, state in enumerate(states)]
    return "\n".join(describe_quorum(rows))


def test_serializable_reads_need_a_member_that_responds():
    for states in itertools.product((*DOWN, "no leader", "learner"), repeat=3):
        text = describe(*states)
        are_all_down = all(state in DOWN for state in states)
        assert ("all requests fail" in text) == are_all_down, states
        assert ("Serializable reads still work" in text) != are_all_down, states


def test_a_corrupt_store_serves_no_reads_but_a_full_one_does():
    assert "still work" not in describe("no leader", "paused", "paused", alarms=("CORRUPT",))
    assert "still work" in describe("no leader", "paused", "paused", alarms=("NOSPACE",))
