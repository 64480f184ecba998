"""Sends the requests of every workload, one phase at a time, and waits for their responses.

closed loop   `clients` callers, each with one request in flight; a request is due when it is sent
open loop     request i is due at start + i / rate (pacer.py), so its latency shows when the server stalls
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Sequence

from kvcluster.bench.backlog import open_loop_duration_s
from kvcluster.bench.claims import MIN_FINAL_ERRORS
from kvcluster.bench.outage_rule import find_check_interval_s
from kvcluster.bench.pacer import Pacer
from kvcluster.bench.recorder import LATENCY_MASKS, Recorder
from kvcluster.bench.workload import WorkerContext
from kvcluster.support.concurrency.tasks import race

MAX_IN_FLIGHT = 10_000
"""The open loop's limit on requests in flight. At the limit, due requests are not sent and count as failed.

It bounds the memory if the server stalls: ten seconds of 1,000 requests per second.
"""
NOT_SENT = "not sent: the generator has too many requests in flight"
NO_RESPONSE = "no response before the end of the run"
STOP_GRACE_S = 1.0
"""The grace period for responses after the run was stopped. It must be well below STOP_S (workers.py)."""


class PhaseRunner:
    """Calls `send` with the due times of the requests of a turn. The sender reports their ends with `succeed` or `fail`.

    Args:
        recorder: Gets the latencies and the errors.
        rate: The requests per second of an open loop, or 0 for a closed loop.
        offset_s: The first request of an open loop is due after this time, so that workers take turns.
        max_in_flight: The limit of an open loop.
        draw_series: For a mix of requests: returns the series of one that was not sent, or was abandoned.

    Attributes:
        sent: The number of requests of the current phase, including those that have failed.
        first_ns: When the first request of the phase was due.
        last_ns: When the last successful response of the phase arrived.
        is_abandoned: Whether the run has ended without some responses. They are ignored if they still arrive.
    """

    def __init__(
        self,
        context: WorkerContext,
        recorder: Recorder,
        send: Callable[[range], object],
        *,
        rate: float = 0.0,
        clients: int = 1,
        offset_s: float = 0.0,
        max_in_flight: int = MAX_IN_FLIGHT,
        draw_series: Callable[[], Recorder | None] = lambda: None,
    ) -> None:
        self.sent = self.failed = self.in_flight = 0
        self.first_ns = self.last_ns = 0
        self._context = context
        self._now_ns = context.now_ns
        self._recorder = recorder
        self._send = send
        self._rate = rate
        self._clients = clients
        self._offset_s = offset_s
        self._max_in_flight = max_in_flight
        self._draw_series = draw_series
        self._responses = 0
        self._limit: float = 0
        self._deadline_ns: float = 0
        self._fastest_ns: float = math.inf
        self.is_abandoned = False
        self._until_failure = False
        self._timer: asyncio.Handle | None = None
        self._finished = asyncio.Event()
        self._milestone: float = math.inf
        self._milestone_reached = asyncio.Event()

    async def run(self, *, total: float = math.inf, seconds: float = math.inf, until_failure: bool = False) -> None:
        """Sends requests until one of the limits is reached, `finish` is called or the run stops. Waits for the responses."""
        context = self._context
        self.sent = self.failed = self.last_ns = 0
        self._until_failure = until_failure
        now_ns = self._now_ns()
        self.first_ns = now_ns + round(self._offset_s * 1e9)
        self._limit = total
        self._deadline_ns = now_ns + seconds * 1e9
        self._fastest_ns = math.inf
        self._finished.clear()
        if context.stop.is_set():
            return
        if self._rate:
            self._send_due(
                Pacer(rate=self._rate, start_ns=now_ns, duration_s=seconds, total=total, offset_s=self._offset_s)
            )
        else:
            self._send_next(self._clients)

        try:
            await race(self._wait_for_end(total), context.stop.wait(), self._interrupt_after_silence())
            self.finish()
            await race(self._finished.wait(), asyncio.sleep(STOP_GRACE_S))
        finally:
            self.finish()
        for _ in range(self.in_flight):
            self.fail(NO_RESPONSE, has_response=False, series=self._draw_series())
            self.is_abandoned = not self.in_flight

    async def _wait_for_end(self, total: float) -> None:
        await self._finished.wait()
        if self._rate or self._until_failure:
            return
        # The callers of a closed loop may have spent the rest of the phase on requests that an election has lost. Only
        # further requests tell that from a server that fails them all.
        for _ in range(MIN_FINAL_ERRORS):
            if not self._recorder.ends_with_errors() or self.sent >= total or self._context.stop.is_set():
                return
            self._finished.clear()
            self.sent += 1
            self.in_flight += 1
            now_ns = self._now_ns()
            self._send(range(now_ns, now_ns + 1))
            await self._finished.wait()

    async def _interrupt_after_silence(self) -> None:
        """Interrupts the run when requests have waited for the whole timeout, and none has had a response."""
        timeout_s = self._context.plan.timeout_s
        interval_s = find_check_interval_s(timeout_s)
        silent_intervals = 0  # they are counted, so that a stall of this process is not blamed on the server
        while silent_intervals * interval_s < timeout_s:
            was_waiting, responses = self.in_flight > 0, self._responses
            await asyncio.sleep(interval_s)
            if was_waiting and self._responses == responses:
                silent_intervals += 1
            else:
                silent_intervals = 0
        self._context.interrupt(f"no response for {timeout_s:g} s")

    def finish(self) -> None:
        """Sends no more requests in this phase."""
        self._limit = 0
        self._milestone_reached.set()
        if self._timer is not None:
            self._timer.cancel()
        if not self.in_flight:
            self._finished.set()

    async def wait_until_sent(self, count: int) -> None:
        """Returns when a closed loop has sent this many requests in the current phase, or has ended."""
        if self.sent < count and self.sent < self._limit:
            self._milestone = count
            self._milestone_reached.clear()
            await self._milestone_reached.wait()

    def succeed(self, due_times_ns: Sequence[int], series: Recorder | None = None) -> None:
        """Counts the responses to the requests that were due at these times, in `series` if it is given."""
        if self.is_abandoned:
            return
        self.in_flight -= len(due_times_ns)
        self._responses += len(due_times_ns)
        now_ns = self.last_ns = self._now_ns()
        recorder = series or self._recorder
        recorder.last_success = due_times_ns[-1]
        recorder.final_errors = 0
        counts = recorder.counts
        for due_ns in due_times_ns:
            latency_us = (now_ns - due_ns) // 1000
            counts[latency_us & LATENCY_MASKS[latency_us.bit_length()]] += 1
        if not self._rate:
            self._send_next(len(due_times_ns))
            return
        self._fastest_ns = min(self._fastest_ns, now_ns - max(due_times_ns))
        if (trend := self._context.recorder.trend) is not None:
            due_ns = sum(due_times_ns) // len(due_times_ns)
            trend.add(due_ns / 1e9, (now_ns - due_ns) / 1e9, len(due_times_ns))
        if not self.in_flight and not self._limit:
            self._finished.set()

    def fail(
        self, message: str, due_ns: int | None = None, *, has_response: bool = True, series: Recorder | None = None
    ) -> None:
        """Counts a request that has failed.

        Args:
            due_ns: When it was due, if the server has rejected or ignored it.
            has_response: False if the failure does not show that the server is alive, as with a timeout.
            series: Counts the failure instead of the runner's recorder.
        """
        if self.is_abandoned:
            return
        self.in_flight -= 1
        self.failed += 1
        if has_response:
            self._responses += 1
        (series or self._recorder).fail(message, due_ns)
        if not self._limit or self._until_failure:
            self.finish()
        elif not self._rate:
            asyncio.get_running_loop().call_soon(self._send_next)  # a request that fails at once would recurse

    def duration_s(self) -> float:
        """Returns the seconds that the server has needed for the requests of the phase."""
        span_s = max(self.last_ns - self.first_ns, 0) / 1e9
        if self._rate:
            return open_loop_duration_s(span_s, fastest_s=self._fastest_ns / 1e9, sending_s=self.sent / self._rate)
        return span_s

    def _send_next(self, callers: int = 1) -> None:
        """Sends the next request of this many callers of a closed loop."""
        now_ns = self._now_ns()
        if self.sent >= self._limit or now_ns >= self._deadline_ns or self._context.stop.is_set():
            self.finish()
            return
        count = callers
        if self.sent + count > self._limit:
            count = int(self._limit - self.sent)
        self.sent += count
        self.in_flight += count
        if self.sent >= self._milestone:
            self._milestone_reached.set()
        self._send(range(now_ns, now_ns + count))

    def _send_due(self, pacer: Pacer) -> None:
        """Sends the requests of an open loop that are due, and schedules its next call."""
        now_ns = self._now_ns()
        due_times_ns = pacer.take_due(now_ns)
        allowed = due_times_ns[: self._max_in_flight - self.in_flight]
        self.sent += len(due_times_ns)
        self.in_flight += len(due_times_ns)
        if allowed:
            self._send(allowed)
        for _ in range(len(due_times_ns) - len(allowed)):
            self.fail(NOT_SENT, has_response=False, series=self._draw_series())

        if pacer.is_over or not self._limit:
            self.finish()
        else:
            self._timer = asyncio.get_running_loop().call_later(pacer.find_delay_s(now_ns), self._send_due, pacer)
