"""Load generation: a closed loop (fixed concurrency) or an open loop (fixed request rate).

    closed loop   N callers, each with one request in flight; the next is sent after the response.
    open loop     request i is due at start + i / rate. Its latency counts from when it was due, not from when it was sent: if the
                  server stalls for a second, every request of that second shows it (no coordinated omission).

Neither creates a task or a future for a request. Both record into a Recorder and stop when `limit` operations are counted, after
`finish`, when `stop` is called, or when the last connection is lost (`on_dead`).

An open loop measures the requests that are due after `begin`, and waits for all their responses: otherwise the slowest would be
missing. A closed loop measures the responses between `begin` and `finish`, because its throughput is steady only in between.
"""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from functools import partial
from typing import Protocol

from kvcluster.bench.pacer import Pacer
from kvcluster.bench.recorder import PRECISION_BITS, Recorder
from kvcluster.wire import Outcome

Source = Callable[[int], tuple[str, bytes]]
"""A request generator: caller number → (method path, request bytes) of its next request."""
Check = Callable[[int, bytes], str | None]
"""A response validator: (caller number, response) → error message, or None."""

MAX_IN_FLIGHT = 100_000
"""The open loop's limit on requests in flight. At the limit, a due request is not sent and counts as an error.

It bounds the memory if the server stalls: ten seconds of 10,000 requests per second.
"""
NOT_SENT = "not sent: the generator has too many requests in flight"
NO_RESPONSE = "no response before the end of the run"


class UnaryConnection(Protocol):
    """The transport for requests: a kvcluster.wire.ClientConnection, or one stream of it (workloads/lease.py)."""

    @property
    def is_closed(self) -> bool: ...

    def call_unary(self, path: str, payload: bytes, done: Callable[[Outcome], object], /) -> object: ...


class Arrivals(ABC):
    """Base of both loops: counts responses and decides when the run stops.

    Attributes:
        series: Set it to record the requests of these method paths apart.
    """

    def __init__(
        self, connections: Sequence[UnaryConnection], source: Source, recorder: Recorder, check: Check | None
    ) -> None:
        self.connections = list(connections)
        self.source = source
        self.recorder = recorder
        self.check = check
        self.series: dict[str, Recorder] = {}
        self._waiting: dict[int, tuple[float, str]] = {}
        """The start and the method path of each request in flight, by the number of its caller."""
        self.completed = 0
        """Responses since the last `begin`, errors included."""
        self.limit = 0
        self.in_flight = 0
        """After `finish`, the number of requests that the loop still waits for."""
        self.is_finishing = False
        self.is_stopped = False
        self.finished = asyncio.Event()
        self.on_dead: Callable[[str], object] = lambda message: None

    def begin(self, limit: int) -> None:
        """Ends the warm-up: counts from now on, up to `limit` operations (0: no limit)."""
        self.completed = 0
        self.limit = limit

    @abstractmethod
    def start(self) -> None:
        """Starts sending requests."""

    def finish(self) -> None:
        """Sends no more requests, and stops when those in flight have their responses."""
        self.is_finishing = True
        if not self.in_flight:
            self.stop()

    def abandon(self) -> None:
        """Stops, and counts the requests that `finish` still waits for as errors."""
        if self.is_stopped:
            return
        for started_at, path in self._waiting.values():
            recorder = self.series.get(path, self.recorder)
            # A server that still works through its backlog has no outage.
            recorder.fail(NO_RESPONSE, None if recorder.has_recent_success() else started_at)
        self.stop()

    def stop(self) -> None:
        """Stops sending requests and counting responses."""
        self.is_stopped = True
        self.finished.set()

    def count_response(self, caller: int, now: float, outcome: Outcome, sent_bytes: int) -> None:
        """Records one response. Calls no helpers, because it is on the hot path."""
        started_at, path = self._waiting.pop(caller)
        if self.is_stopped:
            return
        recorder = self.series.get(path, self.recorder)
        if outcome[0]:
            recorder.fail(f"{outcome.details or 'no message'} (code {outcome.code})", started_at)
        else:
            error = self.check(caller, outcome[2]) if self.check is not None else None
            if error is not None:
                recorder.fail(error, started_at)
            else:
                counts = recorder.counts
                latency_us = int((now - started_at) * 1e6)
                if latency_us >> PRECISION_BITS > 0:
                    latency_us &= -1 << (latency_us.bit_length() - PRECISION_BITS)
                counts[latency_us] += 1
                recorder.last_success = started_at
                recorder.final_errors = 0
                self.recorder.moved_bytes += sent_bytes + len(outcome[2])
        self.completed += 1
        if self.completed == self.limit:
            self.stop()

    def on_connection_lost(self, connection: UnaryConnection, message: str) -> None:
        """Drops a lost connection. The run continues with the remaining ones, and stops if there are none."""
        self.connections.remove(connection)
        if not self.connections and not self.is_stopped:
            self.stop()
            self.on_dead(message)


class ClosedLoop(Arrivals):
    """Runs `clients` concurrent callers, spread over the connections."""

    def __init__(
        self,
        connections: Sequence[UnaryConnection],
        source: Source,
        recorder: Recorder,
        *,
        clients: int,
        now: Callable[[], float],
        check: Check | None = None,
    ) -> None:
        super().__init__(connections, source, recorder, check)
        self._clients = clients
        self._now = now

    def finish(self) -> None:
        """Stops at once, unless a request has already waited longer than any other: that stall must be measured."""
        now = self._now()
        oldest = min((started_at for started_at, _ in self._waiting.values()), default=now)
        if now - oldest > self.recorder.slowest_s():
            self.in_flight = len(self._waiting)
        super().finish()

    def start(self) -> None:
        for caller in range(self._clients):
            self._start_caller(caller, self.connections[caller % len(self.connections)])

    def _start_caller(self, caller: int, connection: UnaryConnection) -> None:
        now = self._now
        source = self.source
        call_unary = connection.call_unary
        count_response = self.count_response
        waiting = self._waiting
        sent_bytes = 0

        def done(outcome: Outcome) -> None:
            count_response(caller, now(), outcome, sent_bytes)
            if self.is_finishing:
                self.in_flight -= 1
                if not self.in_flight:
                    self.stop()
            elif not connection.is_closed and not self.is_stopped and outcome.was_sent:
                send()

        def send() -> None:
            nonlocal sent_bytes
            path, payload = source(caller)
            sent_bytes = len(payload)
            waiting[caller] = (now(), path)
            call_unary(path, payload, done)

        send()


class OpenLoop(Arrivals):
    """Sends `rate` requests per second, round-robin over the connections, regardless of response latency.

    `later(seconds, function)` schedules a call. The first request is due after `offset_s`, so that workers take turns.
    """

    def __init__(
        self,
        connections: Sequence[UnaryConnection],
        source: Source,
        recorder: Recorder,
        *,
        rate: float,
        now: Callable[[], float],
        later: Callable[[float, Callable[[], object]], object],
        check: Check | None = None,
        offset_s: float = 0.0,
        max_in_flight: int = MAX_IN_FLIGHT,
    ) -> None:
        super().__init__(connections, source, recorder, check)
        self._rate = rate
        self._now = now
        self._later = later
        self._max_in_flight = max_in_flight
        self._offset_s = offset_s
        self._sent = 0
        self._first_measured = 0

    def begin(self, limit: int) -> None:
        super().begin(limit)
        self._first_measured = self._sent

    def start(self) -> None:
        self._send_due(Pacer(rate=self._rate, start_ns=round(self._now() * 1e9), offset_s=self._offset_s))

    def _send_due(self, pacer: Pacer) -> None:
        for due_ns in pacer.take_due(round(self._now() * 1e9)):
            if self.is_stopped or self.is_finishing:
                return
            self._send(due_ns / 1e9)
            if self._sent - self._first_measured == self.limit:
                self.finish()
        if not self.is_stopped and not self.is_finishing:
            self._later(pacer.find_delay_s(round(self._now() * 1e9)), partial(self._send_due, pacer))

    def _send(self, due: float) -> None:
        number = self._sent
        self._sent += 1
        path, payload = self.source(number)
        if self.in_flight >= self._max_in_flight:
            self.series.get(path, self.recorder).fail(NOT_SENT)
            return
        self._waiting[number] = (due, path)
        self.in_flight += 1
        self.connections[number % len(self.connections)].call_unary(
            path, payload, partial(self._done, number, due, len(payload))
        )

    def _done(self, number: int, due: float, sent_bytes: int, outcome: Outcome) -> None:
        self.in_flight -= 1
        if number >= self._first_measured:
            now, trend = self._now(), self.recorder.trend
            self.count_response(number, now, outcome, sent_bytes)
            if trend is not None and not outcome.code:
                trend.add(due, now - due)
        else:
            del self._waiting[number]
        if self.is_finishing:
            self.finish()
