"""When the operations of an open loop are due, and that no rate prolongs a run."""

from __future__ import annotations

import pytest

from kvcluster.bench.pacer import MAX_PER_TURN, Pacer

START_NS = 5_000_000_000


def follow(pacer: Pacer, turn_ns: int = 0) -> tuple[list[int], int]:
    """Plays a caller whose turns take `turn_ns`. Returns the due times, and the time of the last turn."""
    now_ns = START_NS
    due_times_ns: list[int] = []
    while True:
        taken = pacer.take_due(now_ns)
        assert len(taken) <= MAX_PER_TURN
        assert all(due_ns <= now_ns for due_ns in taken)
        due_times_ns += taken
        if pacer.is_over:
            return due_times_ns, now_ns
        now_ns += turn_ns
        now_ns += round(pacer.find_delay_s(now_ns) * 1e9)


@pytest.mark.parametrize(
    ("rate", "duration_s", "count"), [(1000, 0.03, 30), (1.5, 6.5, 10), (0.1, 1, 1), (7, 3, 21), (30_000, 0.1, 3000)]
)
def test_each_operation_is_due_at_its_place_in_the_duration(rate: float, duration_s: float, count: int):
    due_times_ns, _ = follow(Pacer(rate=rate, start_ns=START_NS, duration_s=duration_s))
    assert due_times_ns == pytest.approx([START_NS + number * 1e9 / rate for number in range(count)], abs=MAX_PER_TURN)


def test_the_offset_delays_the_operations_and_the_total_limits_them():
    due_times_ns, _ = follow(Pacer(rate=10, start_ns=START_NS, total=2, offset_s=0.05))
    assert due_times_ns == [START_NS + 50_000_000, START_NS + 150_000_000]


@pytest.mark.parametrize("rate", [1e6, 1e9, 1e18, 1e308])
def test_a_caller_that_is_behind_ends_at_the_duration(rate: float):
    pacer = Pacer(rate=rate, start_ns=START_NS, duration_s=2)
    _, last_turn_ns = follow(pacer, turn_ns=100_000_000)
    assert last_turn_ns == START_NS + 2_000_000_000
    assert not pacer.take_due(last_turn_ns + 1)
