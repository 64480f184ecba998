"""The record of the calls into users' code that hold a virtual clock. callees.py reports them, and moves.py decides from them.

It reads no clock. All times in this module are real seconds of the event loop.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Callable
from dataclasses import dataclass

from kvcluster.virtual_time.moves import Hold

log = logging.getLogger(__name__)

MAX_HOLD_S = 5.0
"""How long one call can hold the clock. It is the default timeout of a scheduler extender; a call that hangs costs it once."""
BURST_GAP_S = 0.25
"""Calls for outside clients are one burst while they are at most this far apart. It is the default `reaction_time_s`."""


@dataclass(eq=False)
class Call:
    """A call into a user's code.

    Attributes:
        callee: What is called, as messages name it.
        slow_callees: The callees of the same component that do not hold the clock at present.
        is_for_outsider: Whether it serves the request of a client outside the cluster.
        is_poll: Returns whether the call only polls at present.
        used_s: The time for which it ran before `resumed_s`, without its suspensions.
        suspensions: The number of its waits for the clock, which several of its tasks may be in.
        is_abandoned: Whether its client has left. However the call then ends, that says nothing about the callee.
    """

    callee: str
    slow_callees: set[str]
    is_for_outsider: bool = False
    is_poll: Callable[[], bool] | None = None
    used_s: float = 0.0
    resumed_s: float = 0.0
    suspensions: int = 0
    is_over: bool = False
    is_abandoned: bool = False


class Holds:
    """The calls into users' code in one event loop.

    Attributes:
        awaited_steps: The number of requests that cannot be served before a brief step ends.
        process_changes: The holds of the processes that stop or start, each with its `is_waiting`. Their owners limit them.
    """

    def __init__(self) -> None:
        self.awaited_steps = 0
        self.process_changes: list[tuple[Hold, Callable[[], bool]]] = []
        self._running: dict[Call, None] = {}
        """The calls that are neither suspended nor over."""
        self._outside_calls = 0
        self._outside_ended_s = -math.inf
        self._burst_deadline_s = 0.0
        """A burst of calls for outside clients shares one MAX_HOLD_S. Otherwise a busy client would stop the clock for good."""

    def begin(self, call: Call, now_s: float) -> None:
        if call.is_for_outsider:
            if not self._outside_calls and now_s - self._outside_ended_s > BURST_GAP_S:
                self._burst_deadline_s = now_s + MAX_HOLD_S
            self._outside_calls += 1
        self._run(call, now_s)

    def suspend(self, call: Call, now_s: float) -> None:
        call.suspensions += 1
        self._pause(call, now_s)

    def resume(self, call: Call, now_s: float) -> None:
        call.suspensions -= 1
        if not call.suspensions and not call.is_over:
            self._run(call, now_s)

    def end(self, call: Call, now_s: float, *, is_in_time: bool | None) -> None:
        """Ends a hold, unless it is over. `is_in_time` is None for a cancelled call, which says nothing about its callee."""
        if call.is_over:
            return
        self._pause(call, now_s)
        call.is_over = True
        if call.is_for_outsider:
            self._outside_calls -= 1
            self._outside_ended_s = now_s
        if is_in_time is False or call.used_s >= MAX_HOLD_S:
            if call.callee not in call.slow_callees:
                log.warning("%s did not respond in time; `settle` and the clock ignore it until it does", call.callee)
            call.slow_callees.add(call.callee)
        elif is_in_time:
            call.slow_callees.discard(call.callee)

    def _run(self, call: Call, now_s: float) -> None:
        call.resumed_s = now_s
        self._running[call] = None

    def _pause(self, call: Call, now_s: float) -> None:
        if call in self._running:
            del self._running[call]
            call.used_s += now_s - call.resumed_s

    def list_running(self, now_s: float) -> list[Hold]:
        """Ends the holds that have used up their time, and describes the calls that are still running."""
        processes = [hold._replace(is_waiting=is_waiting()) for hold, is_waiting in self.process_changes]
        if not self._running:
            return processes
        limits_s = {call: call.resumed_s + MAX_HOLD_S - call.used_s for call in self._running}
        for call, limit_s in limits_s.items():
            if limit_s <= now_s:
                self.end(call, now_s, is_in_time=False)
        return processes + [
            Hold(
                call.callee,
                until_real_s=limits_s[call],
                client_until_real_s=self._burst_deadline_s if call.is_for_outsider else math.inf,
                is_slow=call.callee in call.slow_callees,
                is_poll=call.is_poll is not None and call.is_poll(),
            )
            for call in self._running
        ]
