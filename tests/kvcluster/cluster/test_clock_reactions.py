"""The rule by which a virtual clock waits for clients, with injected times."""

from __future__ import annotations

import pytest

from kvcluster.support.timing.reactions import MAX_LEAD_S, MAX_QUIET_PERIODS, Reactions

HOUR_S = 3600


@pytest.fixture
def reactions() -> Reactions:
    """A client was sent a Job at the time 0 of both clocks, and has a second to react."""
    reactions = Reactions(quiet_s=1)
    reactions.on_change("jobs", clock_s=0, real_s=0)
    return reactions


def test_short_jumps_add_up_from_the_first_change(reactions: Reactions):
    assert reactions.on_jump(MAX_LEAD_S, real_s=0) == 0
    reactions.on_change("jobs", clock_s=MAX_LEAD_S, real_s=0.5)
    assert reactions.on_jump(MAX_LEAD_S + 1, real_s=0.5) == 1
    assert reactions.on_jump(MAX_LEAD_S + 1, real_s=1.5) == 0


def test_a_request_prolongs_a_wait_once_and_starts_none(reactions: Reactions):
    reactions.on_request("list pods", real_s=0.5)
    reactions.on_request("list pods", real_s=1)
    assert reactions.on_jump(HOUR_S, real_s=1) == 0.5
    reactions.on_request("list nodes", real_s=2)
    assert reactions.on_jump(HOUR_S, real_s=2) == 0


@pytest.mark.parametrize(("resource", "pause_s", "wait_s"), [("locks", 0.5, 0), ("locks", 1, 1), ("jobs", 0.5, 1)])
def test_a_resource_that_never_rests_holds_the_clock_once(
    reactions: Reactions, resource: str, pause_s: float, wait_s: float
):
    real_s = 0.0
    while reactions.on_jump(HOUR_S, real_s):
        real_s += 0.5
        assert real_s <= MAX_QUIET_PERIODS
        reactions.on_change("locks", 0, real_s)
    reactions.on_change(resource, HOUR_S, real_s + pause_s)
    assert reactions.on_jump(2 * HOUR_S, real_s + pause_s) == wait_s
