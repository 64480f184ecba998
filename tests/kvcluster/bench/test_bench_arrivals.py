"""Closed-loop and open-loop load generation on a fake clock: when requests are sent, and what counts as latency."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from kvcluster.bench.arrivals import NOT_SENT, ClosedLoop, OpenLoop
from kvcluster.bench.recorder import Recorder
from kvcluster.wire import Outcome

pytestmark = pytest.mark.integration

RESPONSE = Outcome(0, "", b"response")


class FakeTime:
    """A clock with timers. `pass_until` runs those that are due."""

    def __init__(self) -> None:
        self.now_s = 100.0
        self.timers: list[tuple[float, Callable[[], object]]] = []

    def __call__(self) -> float:
        return self.now_s

    def call_later(self, delay_s: float, callback: Callable[[], object]) -> None:
        self.timers.append((self.now_s + delay_s, callback))

    def pass_until(self, when_s: float) -> None:
        while due := [timer for timer in self.timers if timer[0] <= when_s]:
            timer = min(due, key=lambda each: each[0])
            self.timers.remove(timer)
            self.now_s = max(self.now_s, timer[0])
            timer[1]()
        self.now_s = when_s


class FakeConnection:
    """Records calls, which the test completes in order with `respond`."""

    def __init__(self) -> None:
        self.is_closed = False
        self.calls: list[tuple[float, bytes, Callable[[Outcome], object]]] = []
        self.clock: Callable[[], float] = lambda: 0.0

    def call_unary(self, path: str, payload: bytes, done: Callable[[Outcome], object]) -> None:
        self.calls.append((self.clock(), payload, done))

    def respond(self, outcome: Outcome = RESPONSE) -> None:
        self.calls.pop(0)[2](outcome)

    def lose(self, text: str) -> None:
        self.is_closed = True
        calls, self.calls = self.calls, []
        for _, _, done in calls:
            done(Outcome(14, text))


def build_request(caller: int) -> tuple[str, bytes]:
    return "/kv/Put", b"%d" % caller


def start_closed_loop(time: FakeTime, connections: list[FakeConnection], **options: Any) -> tuple[ClosedLoop, Recorder]:
    recorder = Recorder()
    loop = ClosedLoop(connections, build_request, recorder, now=time, **options)  # type: ignore[arg-type]
    loop.start()
    return loop, recorder


async def test_each_caller_sends_its_next_request_after_the_response():
    time, connections = FakeTime(), [FakeConnection(), FakeConnection()]
    loop, recorder = start_closed_loop(time, connections, clients=5)
    assert [len(connection.calls) for connection in connections] == [3, 2]
    time.now_s += 0.002
    connections[0].respond()
    assert [len(connection.calls) for connection in connections] == [3, 2], "the caller has not sent its next request"
    assert recorder.counts == {2000: 1} or recorder.counts == {1999: 1}
    assert recorder.moved_bytes == len(b"0") + len(RESPONSE.payload)


async def test_closed_loop_stops_after_the_limit_of_operations():
    time, connections = FakeTime(), [FakeConnection()]
    loop, recorder = start_closed_loop(time, connections, clients=4)
    for _ in range(10):
        connections[0].respond()
    recorder.begin()
    loop.begin(limit=7)
    for _ in range(7):
        connections[0].respond()
    assert loop.finished.is_set()
    connections[0].respond()
    assert sum(recorder.counts.values()) == 7, "a response after the end was counted"


async def test_errors_are_counted_and_callers_continue():
    time, connections = FakeTime(), [FakeConnection()]
    _, recorder = start_closed_loop(
        time, connections, clients=1, check=lambda caller, payload: "short" if payload == b"" else None
    )
    connections[0].respond(Outcome(8, "too many requests"))
    connections[0].respond(Outcome(0, "", b""))
    connections[0].respond()
    assert recorder.error_messages == {"too many requests (code 8)": 1, "short": 1}
    assert sum(recorder.counts.values()) == 1 and len(connections[0].calls) == 1


async def test_closed_loop_stops_when_the_last_connection_is_lost():
    time, connections = FakeTime(), [FakeConnection(), FakeConnection()]
    loop, recorder = start_closed_loop(time, connections, clients=2)
    dead: list[str] = []
    loop.on_dead = dead.append
    first, second = connections
    first.lose("gone")
    loop.on_connection_lost(first, "gone")
    assert not dead and not loop.finished.is_set() and len(second.calls) == 1
    second.lose("gone too")
    loop.on_connection_lost(second, "gone too")
    assert dead == ["gone too"] and loop.finished.is_set()
    assert recorder.errors == 2


def start_open_loop(time: FakeTime, connection: FakeConnection, **options: Any) -> tuple[OpenLoop, Recorder]:
    recorder = Recorder()
    connection.clock = time
    loop = OpenLoop([connection], build_request, recorder, now=time, later=time.call_later, **options)  # type: ignore[list-item]
    loop.start()
    return loop, recorder


async def test_open_loop_sends_requests_at_the_rate():
    time, connection = FakeTime(), FakeConnection()
    start_open_loop(time, connection, rate=10.0)
    time.pass_until(101.05)
    assert len(connection.calls) == 11
    assert all(abs(sent - (100 + number / 10)) < 0.002 for number, (sent, _, _) in enumerate(connection.calls))


async def test_stall_of_the_server_delays_every_request_that_was_due():
    """There are no responses for a second, and the latencies of the hundred requests of that second show it."""
    time, connection = FakeTime(), FakeConnection()
    _, recorder = start_open_loop(time, connection, rate=100.0)
    time.pass_until(101.0)
    while connection.calls:
        connection.respond()
    waits_ms = sorted(us // 1000 for us in recorder.counts for _ in range(recorder.counts[us]))
    assert len(waits_ms) >= 100
    assert waits_ms[-1] >= 999 and sum(waits_ms) / len(waits_ms) > 450


async def test_latency_counts_from_when_a_request_was_due():
    """The timer fires half a second late. The requests that were due meanwhile are sent at once, with the delay counted."""
    time, connection = FakeTime(), FakeConnection()
    _, recorder = start_open_loop(time, connection, rate=10.0)
    time.now_s = 100.5
    time.timers[0][1]()
    assert len(connection.calls) == 6
    while connection.calls:
        connection.respond()
    assert sorted(round(us / 1e5) for us in recorder.counts) == [0, 1, 2, 3, 4, 5]


async def test_latencies_that_the_histogram_cannot_tell_apart_are_counted_together():
    """Each different value costs time in the next tick, which once stalled the generator at high rates."""
    time, connection = FakeTime(), FakeConnection()
    _, recorder = start_open_loop(time, connection, rate=100_000.0)
    time.pass_until(100.01)
    time.now_s = 101.0
    while connection.calls:
        connection.respond()
    assert len(recorder.counts) < 25 < 800 < sum(recorder.counts.values())


async def test_requests_over_the_limit_in_flight_count_as_errors():
    time, connection = FakeTime(), FakeConnection()
    _, recorder = start_open_loop(time, connection, rate=1000.0, max_in_flight=10)
    time.pass_until(100.1)
    assert len(connection.calls) == 10
    assert recorder.error_messages[NOT_SENT] >= 85
