"""Linearizable reads: all reads of one turn share one ReadIndex request to the leader (Raft thesis 6.4).

    add ──▶ waiting ──ask──▶ asked ──index──▶ kept until applied ≥ index ──▶ released
               ▲               │ no response in time (retry)
               └───────────────┘

While a request is in flight, new reads wait for the next one, which will include everything written before it. If the leader
changes, the reads in flight fail with "leader changed", and clients retry them.

Upstream: linearizableReadLoop in server/etcdserver.
"""

from __future__ import annotations

from collections.abc import Callable

from kvcluster.errors import EtcdError

Done = Callable[[EtcdError | None], object]


class Reads:
    """The reads of one member. At most one request is in flight.

    incarnation: part of every context. A response to a request of an earlier run may still arrive, and its index does not include
    what was written since.
    """

    __slots__ = ("_waiting", "_asked", "_retry_tick", "_context", "_held", "_number", "_incarnation")

    def __init__(self, incarnation: int = 0) -> None:
        self._incarnation = incarnation
        self._waiting: list[tuple[Done, int]] = []
        self._asked: list[tuple[Done, int]] = []
        """The reads that share the request in flight, each with its deadline. _retry_tick: when to retry the request."""
        self._retry_tick = 0
        self._context = b""
        self._held: list[tuple[int, list[tuple[Done, int]]]] = []
        self._number = 0

    def __len__(self) -> int:
        held = sum(len(reads) for _, reads in self._held)
        return len(self._waiting) + held + len(self._asked)

    @property
    def waiting_count(self) -> int:
        """Number of reads that are not part of a request yet."""
        return len(self._waiting)

    @property
    def wants_to_ask(self) -> bool:
        return bool(self._waiting) and not self._asked

    def add(self, done: Done, deadline_tick: int) -> None:
        self._waiting.append((done, deadline_tick))

    def next_context(self) -> bytes:
        """The context of the next request; call `ask` if it could be sent."""
        self._number += 1
        self._context = b"%d %d" % (self._incarnation, self._number)
        return self._context

    def ask(self, retry_tick: int) -> None:
        """The request with the last context was sent, for all waiting reads."""
        self._asked, self._waiting = self._waiting, []
        self._retry_tick = retry_tick

    def on_response(self, context: bytes, index: int) -> None:
        """The leader's response: reads are safe once `index` is applied. Responses to older requests are ignored."""
        if self._asked and context == self._context:
            self._held.append((index, self._asked))
            self._asked = []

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

    def pop_asked(self) -> list[Done]:
        """The leader changed: removes and returns the reads whose request may be lost."""
        asked, self._asked = self._asked, []
        return [done for done, _ in asked]

    def retry(self, now_tick: int) -> None:
        """Retries a request that got no response in time, together with the reads added since."""
        if self._asked and self._retry_tick <= now_tick:
            self._waiting = [*self._asked, *self._waiting]
            self._asked = []

    def expire(self, now_tick: int) -> list[Done]:
        """Removes and returns the reads whose deadline has passed."""
        if not (self._waiting or self._asked or self._held):
            return []
        expired = [done for done, deadline in self._waiting if deadline <= now_tick]
        self._waiting = [read for read in self._waiting if read[1] > now_tick]
        expired += [done for done, deadline in self._asked if deadline <= now_tick]
        self._asked = [read for read in self._asked if read[1] > now_tick]
        held = []
        for index, reads in self._held:
            expired += [done for done, deadline in reads if deadline <= now_tick]
            held.append((index, [read for read in reads if read[1] > now_tick]))
        self._held = [(index, reads) for index, reads in held if reads]
        return expired

    def abandon(self) -> list[Done]:
        dones = [done for done, _ in self._waiting] + self.pop_asked()
        dones += [done for _, reads in self._held for done, _ in reads]
        self._waiting, self._held = [], []
        return dones
