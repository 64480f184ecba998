"""Phase synchronization between the writer and the readers of a watch benchmark, also after failures."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import replace
from itertools import pairwise

import pytest

from kvcluster.bench import Plan
from kvcluster.bench.recorder import Recorder
from kvcluster.bench.watching import (
    Batch,
    Deliveries,
    Done,
    TimestampWriter,
    Watchers,
    WriteReport,
    reader_partial_result,
    run_reader_phases,
)
from kvcluster.bench.workloads import WorkerContext
from tests.waiting import WAIT_S

pytestmark = pytest.mark.integration

PLAN = Plan(workload="watch", clients=3, put_total=20, warm_up_s=0.0, timeout_s=WAIT_S)


class Run:
    """A writer and some readers in one event loop, without a server.

    `write(number, done)` completes a put with done(None) or done(error message). By default, all succeed.
    """

    def __init__(self, plan: Plan, readers: int = 1, write: Callable[[int, Done], object] | None = None) -> None:
        self.contexts = [
            WorkerContext(plan, index, readers + 1, Recorder(), self._broadcaster(index))
            for index in range(readers + 1)
        ]
        self.deliveries = [Deliveries(context.recorder, context.now_ns) for context in self.contexts[:-1]]
        self.watchers = [Watchers(1, lambda number: lambda key: True) for _ in range(readers)]
        self.losing: set[int] = set()
        """Numbers of puts whose events do not reach the first reader."""
        self.numbers: list[int] = []
        self.write_times_ns: list[int] = []
        self.resets: list[WriteReport] = []
        self.respond = write or (lambda number, done: done(None))
        self.writer = TimestampWriter(self.contexts[-1], self._write)

    def _broadcaster(self, index: int) -> Callable[[object], None]:
        def broadcast(data: object) -> None:
            for context in self.contexts:
                if context.index != index:
                    context.inbox.put_nowait(data)

        return broadcast

    def _write(self, number: int, written_ns: int, done: Done) -> None:
        self.numbers.append(number)
        self.write_times_ns.append(written_ns)

        def finish(error: str | None) -> None:
            if error is None:
                for reader, deliveries in enumerate(self.deliveries):
                    if reader or number not in self.losing:
                        batch = deliveries.register_batch(Batch((number + 2,), (b"",), (written_ns,)))
                        assert batch is not None
                        deliveries.deliver(self.watchers[reader], 1, batch)
                        deliveries.end_turn()
            done(error)

        asyncio.get_running_loop().call_soon(self.respond, number, finish)

    def missing(self, reader: int, written: WriteReport) -> int:
        return written.puts - len(written.failed) - self.watchers[reader].counts[1]

    def reset(self, reader: int, written: WriteReport) -> None:
        self.resets.append(written)
        self.contexts[reader].recorder.begin()
        self.deliveries[reader].begin()

    async def run(self) -> list[WriteReport | None]:
        following = [
            run_reader_phases(
                self.contexts[reader],
                self.deliveries[reader],
                lambda written, reader=reader: self.missing(reader, written),
                lambda written, reader=reader: self.reset(reader, written),
            )
            for reader in range(len(self.deliveries))
        ]
        written = await asyncio.gather(*following, self.writer.run(len(self.deliveries)))
        return list(written[:-1])


async def test_writer_makes_exactly_the_planned_puts():
    run = Run(PLAN, readers=2)
    assert await run.run() == [WriteReport(20, [], True)] * 2
    assert run.numbers == list(range(20))
    assert [reader_partial_result(deliveries)["delivered"] for deliveries in run.deliveries] == [20, 20]
    partial_result = run.writer.partial_result()
    assert (
        partial_result["puts"] == 20
        and partial_result["first_put_ns"] == run.write_times_ns[0]
        and partial_result["writing_s"] >= 0
    )


async def test_warm_up_ends_when_all_readers_have_its_events():
    run = Run(replace(PLAN, warm_up_s=0.01), readers=2)
    (first, second) = await run.run()
    assert first == second and first is not None
    warm_up = run.resets[0].puts
    assert run.resets == [WriteReport(warm_up, [], False)] * 2 and first.puts == warm_up + 20
    assert run.numbers == list(range(warm_up + 20))
    assert [deliveries.events for deliveries in run.deliveries] == [20, 20]
    assert run.writer.partial_result()["puts"] == 20
    assert run.writer.partial_result()["first_put_ns"] == run.write_times_ns[warm_up]


async def test_missing_events_are_lost():
    run = Run(replace(PLAN, timeout_s=0.05))
    run.losing = {3, 19}
    (written,) = await run.run()
    assert written is not None and run.missing(0, written) == 2


async def test_events_of_failed_puts_are_not_expected():
    run = Run(PLAN, write=lambda number, done: done("no space" if number in (3, 4) else None))
    assert await run.run() == [WriteReport(20, [3, 4], True)]
    assert run.contexts[-1].recorder.error_messages == {"no space": 2}
    assert run.writer.partial_result()["puts"] == 18


async def test_put_without_a_response_stops_the_run():
    run = Run(replace(PLAN, timeout_s=0.05), write=lambda number, done: number == 5 or done(None))
    (written,) = await run.run()
    assert run.contexts[-1].interrupted == "no response for 0.05 s"
    assert written is not None and 5 in written.failed and run.missing(0, written) == 0


async def test_readers_of_a_stopped_run_get_the_number_of_puts():
    run = Run(replace(PLAN, put_total=10**9))

    def stop_after_30(number: int, done: Done) -> None:
        if number == 30:
            for context in run.contexts:
                context.stop.set()
        done(None)

    run.respond = stop_after_30
    (written,) = await run.run()
    assert written is not None and written.is_last and 31 <= written.puts <= 34
    assert run.missing(0, written) == 0


async def test_writer_does_not_wait_for_a_lost_reader():
    run = Run(replace(PLAN, warm_up_s=0.01), readers=2)
    run.contexts[0].interrupt("connection lost")
    lost, written = await run.run()
    assert lost is None or not lost.is_last or lost == written
    assert written is not None and written.is_last


async def test_open_loop_stamps_puts_with_the_time_when_they_were_due():
    run = Run(replace(PLAN, rate=10_000.0, put_total=50))
    await run.run()
    steps = {later - earlier for earlier, later in pairwise(run.write_times_ns)}
    assert run.numbers == list(range(50)) and steps == {100_000}


async def test_open_loop_stops_after_its_duration():
    run = Run(replace(PLAN, rate=1000.0, duration_s=0.03, warm_up_s=0.02))
    (written,) = await run.run()
    assert written is not None
    measured = run.write_times_ns[run.resets[0].puts :]
    assert 0 < len(measured) <= 31, "the timer of the warm-up is still sending"
    assert {later - earlier for earlier, later in pairwise(measured)} <= {1_000_000}
