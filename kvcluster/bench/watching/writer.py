"""The writer for watch benchmarks: numbers its puts, adds a timestamp to each, and records which of them failed.

    closed loop   `clients` callers, each with one put in flight; the timestamp is the time of sending
    open loop     put i is due at start + i / rate; that is its timestamp, so latencies show when a server stalls

`write(number, written_ns, done)` sends one put and calls done(None) or done(error message) once, possibly immediately. Exactly
`total` puts are made, because the number of expected events is computed from it.
"""

from __future__ import annotations

import asyncio
import math
from array import array
from collections.abc import Callable
from functools import partial
from typing import Any, Protocol

from kvcluster.bench.arrivals import MIN_TIMER_S, NO_RESPONSE, NOT_SENT
from kvcluster.bench.backlog import open_loop_duration_s
from kvcluster.bench.measurements import WRITES
from kvcluster.bench.watching.phases import WriteReport, report_written, wait_for_readers
from kvcluster.bench.workloads import WorkerContext

Done = Callable[[str | None], None]
Write = Callable[[int, int, Done], object]

MAX_IN_FLIGHT = 10_000
"""The open loop's limit on puts in flight. At the limit, due puts are not sent and count as failed.

It bounds the memory if the server stalls: ten seconds of 1,000 puts per second.
"""
STOP_GRACE_S = 1.0
"""The grace period for responses after the run was stopped.

It must be well below STOP_S (workers.py), within which the results are due.
"""


class ProgressListener(Protocol):
    """Receives the progress of the measured phase (scenario.py)."""

    def advance(self, progress: float) -> None:
        """Called before each put, with the fraction of the phase that has passed."""

    async def finish(self) -> None:
        """Called after the last put. When it returns, the readers are notified that the phase has ended."""


class TimestampWriter:
    def __init__(self, context: WorkerContext, write: Write) -> None:
        self.first_put_ns = self.last_put_ns = 0
        """The timestamp of the first put, and the time of the last response, in the current phase."""
        self.puts = 0
        """Number of puts since the run began."""
        self.failed: list[int] = []
        self._revisions = array("q")
        self._listener: ProgressListener | None = None
        self._context = context
        self._write = write
        self._in_flight: set[int] = set()
        self._limit = 0
        self._deadline = float("inf")
        self._timer: asyncio.TimerHandle | None = None
        self._finished = asyncio.Event()
        self._phase_puts = self._phase_failed = 0
        self._fastest_s = math.inf

    async def run(self, readers: int, listener: ProgressListener | None = None) -> None:
        """Writes the warm-up phase and then the measured phase (phases.py)."""
        context, plan = self._context, self._context.plan
        await wait_for_readers(context, readers)
        if plan.warm_up_s:
            await self._write_phase(0, plan.warm_up_s)
            report_written(context, WriteReport(self.puts, self.failed, False, self._revisions))
            await wait_for_readers(context, readers)
            if not context.stop.is_set():  # otherwise the errors of the warm-up say why the run stopped
                context.begin_measurement()
        self._listener = listener
        await self._write_phase(0 if plan.duration_s else plan.put_total, plan.duration_s)
        if listener is not None:
            await listener.finish()
        report_written(context, WriteReport(self.puts, self.failed, True, self._revisions))

    def record_revision(self, number: int, revision: int) -> None:
        """Records the revision at which the server has applied a put."""
        self._revisions.extend([0] * (number + 1 - len(self._revisions)))
        self._revisions[number] = revision

    def acknowledged_puts(self) -> tuple[int, list[int]]:
        """Returns the number of puts so far, and those that have failed or are in flight."""
        return self.puts, [*self.failed, *self._in_flight]

    def partial_result(self) -> dict[str, Any]:
        """Returns the metrics of the last phase (metrics.py)."""
        sent, rate = self.puts - self._phase_puts, self._context.plan.rate
        writing_s = max(self.last_put_ns - self.first_put_ns, 0) / 1e9
        if rate:
            writing_s = open_loop_duration_s(writing_s, fastest_s=self._fastest_s, sending_s=sent / rate)
        puts = sent - (len(self.failed) - self._phase_failed)
        return {"puts": puts, "sent": sent, "first_put_ns": self.first_put_ns, "writing_s": writing_s}

    async def _write_phase(self, total: int, seconds: float) -> None:
        """Sends `total` puts or, if that is 0, as many as possible in `seconds`."""
        context, plan = self._context, self._context.plan
        self._phase_puts, self._phase_failed = self.puts, len(self.failed)
        self._limit = self.puts + total if total else 2**63
        self._deadline = context.now() + seconds if not total else float("inf")
        self.first_put_ns = self.last_put_ns = 0
        self._fastest_s = math.inf
        self._finished.clear()
        if plan.rate:
            self._send_due(context.now_ns(), self.puts)
        else:
            for _ in range(plan.clients):
                self._run_caller()
        await self._wait_completed()
        if self._timer is not None:
            self._timer.cancel()
        for number in sorted(self._in_flight):
            self._fail(number, NO_RESPONSE)
        self._in_flight.clear()

    def _is_over(self) -> bool:
        context = self._context
        return self.puts >= self._limit or context.stop.is_set() or context.now() >= self._deadline

    def _progress(self) -> float:
        """Returns the fraction of the measured phase that has passed."""
        plan = self._context.plan
        if plan.duration_s:
            return 1 - (self._deadline - self._context.now()) / plan.duration_s
        return (self.puts - self._phase_puts) / plan.put_total

    def _run_caller(self) -> None:
        """Runs one caller of the closed loop: one put after the other."""
        if self._is_over():
            self._check_finished()
        else:
            self._send(self._context.now_ns(), self._run_caller)

    def _send_due(self, start_ns: int, first: int) -> None:
        """Runs the open loop: sends all puts that are due, then sets a timer."""
        context, rate = self._context, self._context.plan.rate
        while not self._is_over():
            due_ns = start_ns + int((self.puts - first) / rate * 1e9)
            delay_s = (due_ns - context.now_ns()) / 1e9
            if delay_s > 0:
                delay_s = min(max(delay_s, MIN_TIMER_S), max(self._deadline - context.now(), MIN_TIMER_S))
                self._timer = asyncio.get_running_loop().call_later(delay_s, self._send_due, start_ns, first)
                return
            if len(self._in_flight) < MAX_IN_FLIGHT:
                self._send(due_ns, self._check_finished)
            else:
                self._fail(self.puts, NOT_SENT)
                self.puts += 1
        self._check_finished()

    def _send(self, written_ns: int, callback: Callable[[], None]) -> None:
        self.first_put_ns = self.first_put_ns or written_ns
        if self._listener is not None:
            self._listener.advance(self._progress())
        number = self.puts
        self.puts += 1
        self._in_flight.add(number)
        self._write(number, written_ns, partial(self._done, number, written_ns, callback))

    def _done(self, number: int, written_ns: int, callback: Callable[[], None], error: str | None) -> None:
        if number not in self._in_flight:  # it was already counted as failed
            return
        self._in_flight.remove(number)
        if error is None:
            self.last_put_ns = self._context.now_ns()
            latency_s = (self.last_put_ns - written_ns) / 1e9
            self._context.recorder.series(WRITES).record(latency_s)
            if (trend := self._context.recorder.trend) is not None:
                self._fastest_s = min(self._fastest_s, latency_s)
                trend.add(written_ns / 1e9, latency_s)
            callback()
        else:
            self._fail(number, error)
            asyncio.get_running_loop().call_soon(callback)  # not directly: a put that fails at once would recurse

    def _fail(self, number: int, message: str) -> None:
        self.failed.append(number)
        self._context.recorder.series(WRITES).fail(message)

    def _check_finished(self) -> None:
        if not self._in_flight and self._is_over():
            self._finished.set()

    async def _wait_completed(self) -> None:
        """Waits until the last put completes, the run is stopped, or a put gets no response within timeout_s."""
        context, timeout_s = self._context, self._context.plan.timeout_s
        finishing = asyncio.ensure_future(self._finished.wait())
        stopping = asyncio.ensure_future(context.stop.wait())
        try:
            while not finishing.done() and not stopping.done():
                pending = set(self._in_flight)
                await asyncio.wait((finishing, stopping), timeout=timeout_s, return_when=asyncio.FIRST_COMPLETED)
                if not finishing.done() and not stopping.done() and pending & self._in_flight:
                    context.interrupt(f"no response for {timeout_s:g} s")
                    break
            if self._in_flight:
                await asyncio.wait((finishing,), timeout=STOP_GRACE_S)
        finally:
            finishing.cancel()
            stopping.cancel()
