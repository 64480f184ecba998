"""The liveness check passes only for members that keep up with a load that continues."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from tests.simulation import CatchUp, SnapshotCount, Violation

pytestmark = pytest.mark.logs_errors("the disk is full", "cannot be written")


def find_problem(member: Callable[[int], int], newest: Callable[[int], int] = lambda now: now) -> str | None:
    """Runs the check for 200 steps, with revisions as functions of the time. Returns None if it passes."""
    check = CatchUp(max_lag=10, now=0, newest=newest(0))
    has_passed = any(check.observe(now, newest(now), {"m1": member(now)}) for now in range(200))
    return None if has_passed else check.problem


def test_a_member_may_catch_up_late_and_stay_a_little_behind():
    assert find_problem(lambda now: 0 if now < 100 else now - 5) is None


@pytest.mark.parametrize(
    "member",
    [lambda now: 0, lambda now: now - 20, lambda now: now - now % 20],
    ids=["stuck", "always far behind", "current only after each snapshot"],
)
def test_a_member_that_does_not_keep_up_is_named(member: Callable[[int], int]):
    assert find_problem(member) == "no catch-up of m1"


def test_a_cluster_without_writes_does_not_pass():
    assert find_problem(lambda now: 7, newest=lambda now: 7) == "no write succeeds"


def test_a_snapshot_without_room_does_not_count_but_must_not_be_repeated():
    snapshots = SnapshotCount()
    snapshots.observe(1, 2, index=10)
    snapshots.observe_rejection(1, 2, index=10)
    snapshots.observe(1, 2, index=20)
    with pytest.raises(Violation, match="member 2 is sent 2 snapshots in term 1 for which it has no room"):
        snapshots.observe_rejection(1, 2, index=20)


def test_a_member_without_room_for_the_log_after_its_snapshot_may_be_sent_only_one_more():
    snapshots = SnapshotCount()
    snapshots.observe(1, 2, index=10)
    snapshots.observe_full_log(1, 2, applied_index=15)
    snapshots.observe(1, 2, index=20)
    snapshots.observe_full_log(1, 2, applied_index=25)
    with pytest.raises(Violation, match="second snapshot in term 1: at index 20, then at 30"):
        snapshots.observe(1, 2, index=30)


def test_a_full_log_does_not_excuse_a_snapshot_that_was_never_applied():
    snapshots = SnapshotCount()
    snapshots.observe(1, 2, index=10)
    snapshots.observe_full_log(1, 2, applied_index=5)
    with pytest.raises(Violation, match="second snapshot"):
        snapshots.observe(1, 2, index=20)


def test_each_leader_may_send_each_member_one_snapshot():
    snapshots = SnapshotCount()
    for term, to in [(1, 2), (1, 3), (2, 2)]:
        snapshots.observe(term, to, index=10)
    with pytest.raises(Violation, match="member 2 is sent a second snapshot in term 2: at index 10, then at 20"):
        snapshots.observe(2, 2, index=20)
