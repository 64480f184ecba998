"""The limits of a call's hold on the virtual clock."""

from __future__ import annotations

import asyncio
from contextlib import suppress

import pytest

from kvcluster.support.timing.holds import Call, Callees, Holds
from kvcluster.support.timing.virtual_clock import VirtualClock


def begin(holds: Holds, slow: set[str], now_s: float, callee: str = "a", *, is_for_outsider: bool = False) -> Call:
    call = Call(callee, slow, is_for_outsider)
    holds.begin(call, now_s)
    return call


def test_a_hold_lasts_five_seconds_without_its_suspensions():
    holds = Holds()
    call = begin(holds, set(), 0)
    holds.suspend(call, 2)
    holds.suspend(call, 3)
    holds.resume(call, 50)
    assert not holds.find_holders(50)
    holds.resume(call, 100)
    assert holds.find_holders(100) == {call: 103}
    assert not holds.find_holders(103)


def test_a_slow_callee_holds_nothing_until_it_responds_in_time():
    holds, slow = Holds(), set()
    late = begin(holds, slow, 0)
    cancelled, quick, last = (begin(holds, slow, 4) for _ in range(3))
    other = begin(holds, slow, 4, "b")
    assert holds.find_holders(5) == {other: 9}
    holds.end(late, 6, is_in_time=True)
    holds.end(cancelled, 6, is_in_time=None)
    assert holds.find_holders(6) == {other: 9}
    holds.end(quick, 6, is_in_time=True)
    assert holds.find_holders(6) == {last: 9, other: 9}


@pytest.mark.parametrize("is_for_outsider", [False, True])
def test_a_busy_outside_client_cannot_stop_the_clock(is_for_outsider: bool):
    holds = Holds()
    unheld = []
    for second in (0, 1, 2, 3, 4, 5, 6, 8):
        call = begin(holds, set(), second, is_for_outsider=is_for_outsider)
        if not holds.find_holders(second):
            unheld.append(second)
        holds.end(call, second + 0.9, is_in_time=True)
    assert unheld == ([5, 6] if is_for_outsider else [])


@pytest.mark.parametrize("between", ["nothing", "an idle loop", "a suspension", "another key"])
def test_calls_about_one_key_share_their_bound_if_the_clock_cannot_move_between_them(between: str):
    holds = Holds()
    unheld = []
    for second in range(7):
        call = Call("a", set(), key=second if between == "another key" else "key")
        holds.begin(call, second)
        if between == "a suspension":
            holds.suspend(call, second)
            holds.resume(call, second)
        if not holds.find_holders(second):
            unheld.append(second)
        holds.end(call, second + 1, is_in_time=True)
        if between == "an idle loop":
            holds.find_holders(second + 1)
    assert unheld == ([5, 6] if between == "nothing" else [])


@pytest.mark.parametrize(
    ("error", "timeout_s", "min_timeout_s", "expected"),
    [
        (TimeoutError, 1000, 0, []),
        (TimeoutError, 1000, 500, ["webhook"]),
        (OSError, 0, 500, []),
        (OSError, 1000, 0, ["webhook"]),
    ],
)
def test_after_its_own_timeout_a_callee_holds_nothing_even_through_its_caller(
    error, timeout_s, min_timeout_s, expected, monkeypatch
):
    monkeypatch.setattr("kvcluster.support.timing.holds.MIN_TIMEOUT_S", min_timeout_s)
    clock, callees = VirtualClock("manual"), Callees()

    async def test() -> None:
        with suppress(error), callees.hold("webhook", timeout_s):
            raise error
        with callees.hold("reconcile"), callees.hold("webhook"):
            assert [call.callee for call in clock.loop.clock_holds.find_holders(0)] == expected

    with asyncio.Runner(loop_factory=clock.new_event_loop) as runner:
        runner.run(test())
