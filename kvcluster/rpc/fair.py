"""Fair queuing of expensive requests: a work budget per event loop iteration (turn), shared between clients.

A request of fifty bytes may read the whole store, and one packet may contain a thousand of them. So requests that may be large
run here:

    run(call, steps, estimate) ──budget left──▶ steps, until they end or the budget is spent
                               └─the rest─────▶ waits in a lane ──step, once per turn──▶ more steps, unless the call is cancelled

Work is counted in bytes and keys, never in time (kvcluster/steps.py). Each client has a *lane* for each `Size` of request, so its
read of one key does not wait for its list of a million. A lane serves its requests one after the other. The next lane served is
the one with the lowest total cost after its next request (fair queuing), so a small request overtakes the large ones of all other
clients. Every AGING_TURNS turns, the lane that has waited longest is served first, so that new clients with small requests cannot
starve it.

Backpressure: a request starts only if `call.has_room`. Otherwise its lane leaves the order until the transport reports room. A
response that is being built takes memory too, so only MAX_LONG_REQUESTS long requests are in progress at the same time.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from enum import Enum
from functools import partial
from heapq import heapify, heappop, heappush
from operator import itemgetter
from typing import Final

from kvcluster.errors import EtcdError, InternalError, TooManyRequestsError
from kvcluster.member import Member
from kvcluster.rpc.status import status_of
from kvcluster.steps import RECORD_COST, Steps
from kvcluster.support.concurrency.failed_checks import report_bug
from kvcluster.wire import ServiceCall

AGING_TURNS: Final = 16
"""A lower value lets large requests delay small ones more often; a higher one makes them wait longer under load."""
FEW_KEYS: Final = 16
"""The most keys of a request of Size.FEW. That covers the keys of a lock."""
MAX_LONG_REQUESTS: Final = 4
"""The number of long requests in progress. Further ones wait for one of them to end.

With one, a list of 2,000 keys would wait for any list of a million. Each further one can hold another copy of the store.
"""
MAX_IDLE_CLIENTS: Final = 1000
"""The maximum number of idle clients whose cost is tracked. Beyond it, irrelevant entries are evicted.

Each eviction visits all entries, so it should be rare.
"""


class Size(Enum):
    """The class of a request, by the number of keys that it is expected to read."""

    FEW = "few"
    PAGE = "page"  # up to two steps
    LONG = "long"
    CHUNK = "chunk"  # of a stream, which holds history, and so must not wait behind a call that waits for room


Lane = tuple[str, Size]
"""The client and the size of a request. `call.peer` identifies the client: each connection counts as one client."""


class QueuedRequest:
    """A request in a lane. `cost` is its estimated cost, up to that of a page."""

    __slots__ = ("call", "steps", "cost", "has_started")

    def __init__(self, call: ServiceCall, steps: Steps[None], cost: int, has_started: bool) -> None:
        self.call = call
        self.steps = steps
        self.cost = cost
        self.has_started = has_started


class FairQueue:
    """The fair queue of one member."""

    __slots__ = (
        "left",
        "_is_due",
        "_member",
        "_number",
        "_order",
        "_spent",
        "_start",
        "_turns",
        "_waiting",
        "_long_count",
        "_held_lanes",
    )

    def __init__(self, member: Member) -> None:
        self.left = member.config.turn_cost
        """The remaining budget. At 0 or below, everything that can wait must go through `run`."""
        self._waiting: dict[Lane, deque[QueuedRequest]] = {}
        self._order: list[tuple[int, int, Lane]] = []
        """Heap of the waiting lanes: (cost including the next request, sequence number as tie-breaker, lane)."""
        self._number = 0
        self._turns = 0
        self._spent: dict[Lane, int] = {}
        """Lane → its cost since the queue was last empty."""
        self._start = 0
        """Cost at which the last lane was served. New lanes begin with it, so that being idle gives no credit."""
        self._long_count = 0
        """The number of long requests that have started, and not ended."""
        self._held_lanes: deque[Lane] = deque()
        """The lanes that have left the order because of MAX_LONG_REQUESTS."""
        self._member = member
        self._is_due = False

    def run(self, call: ServiceCall, steps: Steps[None], estimate_keys: Callable[[], int] | None) -> None:
        """Runs a request now, or over later turns. Fails the call if its client has too many queued requests.

        Args:
            call: If it is cancelled, the remaining steps are closed.
            steps: They respond to the call. An EtcdError that they raise fails the call.
            estimate_keys: Returns how many keys the request reads. It is called only if the request has to wait.
                None for the chunk of a stream.
        """
        if not call.is_active:
            return
        has_started = self.left > 0 and not self._order and not self._held_lanes and call.has_room(True)
        if has_started and self._advance(call, steps):
            return

        config = self._member.config
        key_count = config.step_records if estimate_keys is None else estimate_keys()
        page_keys = 2 * config.step_records
        if estimate_keys is None:
            size = Size.CHUNK
        elif key_count > page_keys:
            size = Size.LONG
        elif key_count > FEW_KEYS:
            size = Size.PAGE
        else:
            size = Size.FEW
        lane = (call.peer, size)
        request = QueuedRequest(call, steps, RECORD_COST * min(key_count, page_keys), has_started)
        if has_started and size is Size.LONG:
            self._long_count += 1

        waiting = self._waiting.get(lane)
        if waiting is None:
            self._waiting[lane] = deque([request])
            self._join(lane)
        elif has_started:
            waiting.appendleft(request)
        elif len(waiting) < config.max_pending_requests:
            waiting.append(request)
        else:
            call.fail(*status_of(TooManyRequestsError()))

    def charge(self, cost: int) -> None:
        """Subtracts the cost of work that was done outside of `run` from the budget of this turn."""
        self.left -= cost
        if self.left <= 0:
            self._schedule_step()

    def _advance(self, call: ServiceCall, steps: Steps[None]) -> bool:
        """Runs steps until the budget is spent. Returns whether the request has ended."""
        try:
            for cost in steps:
                # One step more than the budget allows, because it may be the last one, which only responds. Otherwise a
                # complete response would wait for the next turn, where backpressure cannot see it.
                was_spent = self.left <= 0
                self.charge(cost)
                if was_spent:
                    return False
        except EtcdError as rejection:
            call.fail(*status_of(rejection))
        except Exception as error:
            fail_with_bug(call, error)
        return True

    def _schedule_step(self) -> None:
        """Schedules a step for the next turn, which has a new budget."""
        if not self._is_due:
            self._is_due = True
            self._member.deferred_calls.append(self.step)

    def _join(self, lane: Lane) -> None:
        """Adds a lane to the order, because it is new or its next request may be able to start."""
        self._queue(lane, max(self._spent.get(lane, 0), self._start))
        self._schedule_step()

    def _queue(self, lane: Lane, spent: int) -> None:
        self._number += 1
        self._spent[lane] = spent
        heappush(self._order, (spent + self._waiting[lane][0].cost, self._number, lane))

    def step(self) -> None:
        """Runs waiting requests with the budget of a new turn."""
        self._is_due = False
        self.left = self._member.config.turn_cost
        self._turns += 1
        if self._order and self._turns % AGING_TURNS == 0:
            oldest = min(self._order, key=itemgetter(1))
            self._order.remove(oldest)
            self._order.append((-1, *oldest[1:]))
            heapify(self._order)
        while self.left > 0:
            if self._held_lanes and self._long_count < MAX_LONG_REQUESTS:
                self._serve(self._held_lanes.popleft())
            elif self._order:
                self._serve(heappop(self._order)[2])
            else:
                break
        if not self._order and not self._held_lanes:
            self._spent.clear()
            self._start = 0
            return
        self._schedule_step()
        if len(self._spent) > 2 * len(self._order) + MAX_IDLE_CLIENTS:
            self._spent = {lane: spent for lane, spent in self._spent.items() if spent > self._start}

    def _serve(self, lane: Lane) -> None:
        """Starts or continues the first request of a lane that is not in the order, and decides where the lane waits next."""
        waiting = self._waiting[lane]
        request = waiting[0]
        call = request.call
        is_long = lane[1] is Size.LONG

        if call.is_active and not request.has_started:
            if not call.has_room(lane[1] is not Size.FEW):
                call.wait_for_room(partial(self._join, lane))
                return
            if is_long and self._long_count >= MAX_LONG_REQUESTS:
                self._spent.pop(lane, None)  # like an idle lane, it gets no credit for the wait
                self._held_lanes.append(lane)
                return
            request.has_started = True
            if is_long:
                self._long_count += 1

        spent = self._spent.get(lane, self._start)
        self._start = max(self._start, spent)
        left_before = self.left
        waiting.popleft()
        if call.is_active and not self._advance(call, request.steps):
            waiting.appendleft(request)
        else:
            request.steps.close()  # a cancelled read unpins its view
            if is_long and request.has_started:
                self._long_count -= 1

        spent += left_before - self.left
        if waiting:
            self._queue(lane, spent)
        else:
            self._spent[lane] = spent
            del self._waiting[lane]


def fail_with_bug(call: ServiceCall, error: Exception) -> None:
    """Handles an exception of queued work. No transport catches it in a later turn, and it must fail only this call."""
    report_bug("queued request", error)
    call.fail(*status_of(InternalError(error)))
