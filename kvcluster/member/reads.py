"""Linearizable reads: concurrent reads share one ReadIndex request to the leader (Raft thesis 6.4).

    add ──▶ waiting ──on_sent──▶ in flight ──index──▶ held until applied ≥ index ──▶ released
               ▲                     │ no response in time (retry)
               └─────────────────────┘

While a request is in flight, new reads wait for the next one, which will include everything written before it. If the
leader changes, the reads in flight fail with "leader changed", and clients retry them.

Upstream: linearizableReadLoop in server/etcdserver.
"""

from __future__ import annotations

from collections.abc import Callable

from kvcluster.errors import EtcdError

Done = Callable[[EtcdError | None], object]


class Reads:
    """The pending reads of one member. At most one request is in flight.

    Every request context contains `incarnation`: a response to a request from before a restart may still arrive, and its
    index does not include what was written since.
    """

    __slots__ = ("_waiting", "_in_flight", "_retry_tick", "_context", "_held", "_number", "_incarnation")

    def __init__(self, incarnation: int = 0) -> None:
        self._incarnation = incarnation
        self._waiting: list[tuple[Done, int]] = []
        self._in_flight: list[tuple[Done, int]] = []
        """The reads that share the request in flight, each with its deadline. It is retried at `_retry_tick`."""
        self._retry_tick = 0
        self._context = b""
        self._held: list[tuple[int, list[tuple[Done, int]]]] = []
        self._number = 0

    def __len__(self) -> int:
        held = sum(len(reads) for _, reads in self._held)
        return len(self._waiting) + held + len(self._in_flight)

    @property
    def waiting_count(self) -> int:
        """Number of reads that are not part of a request yet."""
        return len(self._waiting)

    @property
    def needs_request(self) -> bool:
        return bool(self._waiting) and not self._in_flight

    def add(self, done: Done, deadline_tick: int) -> None:
        self._waiting.append((done, deadline_tick))

    def next_context(self) -> bytes:
        """Returns the context of the next ReadIndex request. Call `on_sent` once the request has been sent."""
        self._number += 1
        self._context = b"%d %d" % (self._incarnation, self._number)
        return self._context

    def on_sent(self, retry_tick: int) -> None:
        """Records that the request with the last context was sent, for all waiting reads."""
        self._in_flight, self._waiting = self._waiting, []
        self._retry_tick = retry_tick

    def on_response(self, context: bytes, index: int) -> None:
        """Handles the leader's response: reads are safe once `index` is applied. Stale responses are ignored."""
        if self._in_flight and context == self._context:
            self._held.append((index, self._in_flight))
            self._in_flight = []

    def hold(self, index: int, done: Done, deadline_tick: int) -> None:
        """Adds a read that needs no request: it is safe once `index` is applied."""
        self._held.append((index, [(done, deadline_tick)]))

    def release(self, applied_index: int) -> list[Done]:
        """Removes and returns the reads that can be served now, in order."""
        if not self._held:
            return []
        ready = [done for index, reads in self._held if index <= applied_index for done, _ in reads]
        self._held = [(index, reads) for index, reads in self._held if index > applied_index]
        return ready

    def pop_in_flight(self) -> list[Done]:
        """Removes and returns the reads in flight, whose request may be lost after a change of leader."""
        in_flight, self._in_flight = self._in_flight, []
        return [done for done, _ in in_flight]

    def retry(self, now_tick: int) -> None:
        """Retries a request that got no response in time, together with the reads added since."""
        if self._in_flight and self._retry_tick <= now_tick:
            self._waiting = [*self._in_flight, *self._waiting]
            self._in_flight = []

    def expire(self, now_tick: int) -> list[Done]:
        """Removes and returns the reads whose deadline has passed."""
        if not (self._waiting or self._in_flight or self._held):
            return []
        expired = [done for done, deadline in self._waiting if deadline <= now_tick]
        self._waiting = [read for read in self._waiting if read[1] > now_tick]
        expired += [done for done, deadline in self._in_flight if deadline <= now_tick]
        self._in_flight = [read for read in self._in_flight if read[1] > now_tick]
        held = []
        for index, reads in self._held:
            expired += [done for done, deadline in reads if deadline <= now_tick]
            held.append((index, [read for read in reads if read[1] > now_tick]))
        self._held = [(index, reads) for index, reads in held if reads]
        return expired

    def pop_all(self) -> list[Done]:
        dones = [done for done, _ in self._waiting] + self.pop_in_flight()
        dones += [done for _, reads in self._held for done, _ in reads]
        self._waiting, self._held = [], []
        return dones
