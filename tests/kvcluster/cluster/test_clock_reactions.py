"""The rule by which a virtual clock waits for clients, with injected times."""

from __future__ import annotations

import pytest

from kvcluster.support.timing.holds import MAX_HOLD_S
from kvcluster.support.timing.reactions import MAX_QUIET_PERIODS, Reactions


@pytest.fixture
def reactions() -> Reactions:
    """A client was sent a Job at the time 0, and has a second to react."""
    reactions = Reactions(quiet_s=1)
    reactions.on_change("jobs", real_s=0)
    return reactions


def keep_busy(reactions: Reactions, interval_s: float) -> float:
    """Changes a resource again and again while the clock waits. Returns the time at which the clock jumps."""
    real_s = 0.0
    while real_s < reactions.end_s:
        reactions.on_wait(real_s)
        real_s += interval_s
        reactions.on_change("locks", real_s)
    reactions.on_jump(real_s)
    return real_s


def test_each_change_prolongs_a_wait(reactions: Reactions):
    reactions.on_change("jobs", real_s=0.5)
    assert reactions.end_s == 1.5


def test_a_request_prolongs_a_wait_once_and_starts_none(reactions: Reactions):
    reactions.on_request("list pods", real_s=0.5)
    reactions.on_request("list pods", real_s=1)
    reactions.on_request("list nodes", real_s=2)
    assert reactions.end_s == 1.5


@pytest.mark.parametrize(("resource", "pause_s", "wait_s"), [("locks", 0.5, 0), ("locks", 1, 1), ("jobs", 0.5, 1)])
def test_a_resource_that_never_rests_holds_the_clock_once(
    reactions: Reactions, resource: str, pause_s: float, wait_s: float
):
    assert keep_busy(reactions, 0.5) == MAX_QUIET_PERIODS
    real_s = MAX_QUIET_PERIODS + pause_s
    reactions.on_change(resource, real_s)
    assert max(reactions.end_s - real_s, 0) == wait_s


def test_a_busy_client_gets_five_seconds_also_with_a_short_reaction_time():
    reactions = Reactions(quiet_s=1 / 16)
    reactions.on_change("locks", real_s=0)
    assert keep_busy(reactions, 1 / 32) == MAX_HOLD_S
