"""Fair queuing of expensive requests: a work budget per event loop iteration (turn), shared between clients.

A request of fifty bytes may read the whole store, and one packet may contain a thousand of them. So requests that may be large
run here:

    run(call, work, cost) ──budget left──▶ work()
                          └─none left────▶ waits ──step, once per turn──▶ work(), unless the call is cancelled

Work is counted in bytes and keys, never in time. The next client served is the one with the lowest total cost after its next
request (fair queuing), so a small request overtakes the large ones of all other clients. Every AGING_TURNS turns, the
client that has waited longest is served first, so that new clients with small requests cannot starve it. A request is never
split, so a turn can exceed its budget by the cost of one request.

Backpressure: work starts only if `call.has_room`. Otherwise its queue leaves the order until the transport reports room. Each
client has a second queue for small requests, which have room for longer.
"""

from __future__ import annotations

import logging
from collections import deque
from collections.abc import Callable
from functools import partial
from heapq import heapify, heappop, heappush
from operator import itemgetter
from typing import Final

from kvcluster.errors import InternalError, TooManyRequestsError
from kvcluster.member import Member
from kvcluster.rpc.decoding import UnaryHandler
from kvcluster.rpc.status import status_of
from kvcluster.wire import ServiceCall

log = logging.getLogger(__name__)

TURN_COST: Final = 512 * 1024
"""Budget of a turn, equal to ten to twenty milliseconds.

That is well below a heartbeat interval (100 ms). Further work waits for the next turn.
"""
AGING_TURNS: Final = 16
"""A lower value lets large requests delay small ones more often; a higher one makes them wait longer under load."""
KEY_COST: Final = 64
"""Cost of each key that is read, whether or not it is in the response.

So a turn reads at most 8,192 keys, even for requests that return none of them.
"""
SMALL_COST: Final = 16 * KEY_COST
"""The cost of a read of a few keys, such as those of a lock. It does not wait for the large reads of its client."""
MAX_IDLE_CLIENTS: Final = 1000
"""The maximum number of idle clients whose cost is tracked. Beyond it, irrelevant entries are evicted.

Each eviction visits all entries, so it should be rare.
"""

Work = Callable[[], object]
"""A callback that replies to the call, and reports its cost to `charge`."""
Cost = Callable[[], int]
"""A callback that estimates the cost of work that has to wait."""


class FairQueue:
    """The fair queue of one member. `call.peer` identifies the client: each connection counts as one client."""

    __slots__ = ("left", "_is_due", "_limit", "_member", "_number", "_order", "_spent", "_start", "_turns", "_waiting")

    def __init__(self, member: Member) -> None:
        self.left = TURN_COST
        """The remaining budget. At 0 or below, everything that can wait must go through `run`."""
        self._limit = member.config.max_pending_requests
        self._waiting: dict[str, deque[tuple[ServiceCall, Work, int]]] = {}
        self._order: list[tuple[int, int, str]] = []
        """Heap of the waiting clients: (cost including the next request, sequence number as tie-breaker, client)."""
        self._number = 0
        self._turns = 0
        self._spent: dict[str, int] = {}
        """Client → its cost since the queue was last empty."""
        self._start = 0
        """Cost at which the last client was served. New clients begin with it, so that being idle gives no credit."""
        self._member = member
        self._is_due = False

    def run(self, call: ServiceCall, work: Work, cost: Cost = lambda: 0) -> None:
        """Calls work() now or in a later turn. Fails the call if its client has too many queued requests."""
        if not call.is_active:
            return
        if self.left > 0 and not self._order and call.has_room(True):
            work()
            return
        estimate = cost()
        client = call.peer if estimate > SMALL_COST else f"{call.peer} small"
        waiting = self._waiting.get(client)
        if waiting is None:
            self._waiting[client] = deque([(call, work, estimate)])
            self._join(client)
        elif len(waiting) < self._limit:
            waiting.append((call, work, estimate))
        else:
            call.fail(*status_of(TooManyRequestsError()))

    def charge(self, cost: int) -> None:
        """Charges a cost to the running work: bytes of its response, and KEY_COST for each key that it reads."""
        self.left -= cost
        if self.left <= 0:
            self._schedule_step()

    def _schedule_step(self) -> None:
        """Schedules a step for the next turn, which has a new budget."""
        if not self._is_due:
            self._is_due = True
            self._member.deferred_calls.append(self.step)

    def wrap_handler(self, handler: UnaryHandler, cost: Callable[[], int]) -> UnaryHandler:
        """Wraps the handler of an RPC that is always expensive, so that it runs through this queue."""

        def queued_handler(call: ServiceCall, payload: bytes) -> None:
            def work() -> None:
                self.charge(cost())
                handler(call, payload)

            self.run(call, work, cost)

        return queued_handler

    def _join(self, client: str) -> None:
        """Adds a client to the order, because it is new or may have room again."""
        self._queue(client, max(self._spent.get(client, 0), self._start))
        self._schedule_step()

    def _queue(self, client: str, spent: int) -> None:
        self._number += 1
        self._spent[client] = spent
        heappush(self._order, (spent + self._waiting[client][0][2], self._number, client))

    def step(self) -> None:
        """Runs waiting work with the budget of a new turn."""
        self._is_due = False
        self.left = TURN_COST
        self._turns += 1
        if self._order and self._turns % AGING_TURNS == 0:
            oldest = min(self._order, key=itemgetter(1))
            self._order.remove(oldest)
            self._order.append((-1, *oldest[1:]))
            heapify(self._order)
        while self._order and self.left > 0:
            client = heappop(self._order)[2]
            spent = self._spent.get(client, self._start)
            self._start = max(self._start, spent)
            waiting = self._waiting[client]
            before = self.left
            has_room = True
            while waiting and self.left == before:  # work without cost needs no turn of its own
                call, work, estimate = waiting[0]
                has_room = call.has_room(estimate > SMALL_COST)
                if not has_room:
                    break
                waiting.popleft()
                if call.is_active:
                    run_queued(call, work)
            self._spent[client] = spent = spent + before - self.left
            if not has_room:
                call.wait_for_room(partial(self._join, client))
            elif waiting:
                self._queue(client, spent)
            else:
                del self._waiting[client]
        if not self._order:
            self._spent.clear()
            self._start = 0
            return
        self._schedule_step()
        if len(self._spent) > 2 * len(self._order) + MAX_IDLE_CLIENTS:
            self._spent = {client: spent for client, spent in self._spent.items() if spent > self._start}


def run_queued(call: ServiceCall, work: Work) -> None:
    """Runs queued work. No transport catches its exceptions, so a bug is caught here and fails only this call."""
    try:
        work()
    except Exception as error:
        log.exception("bug: a queued request raised an exception")
        call.fail(*status_of(InternalError(error)))
