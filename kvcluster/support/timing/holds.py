"""A call into a user's code holds the virtual clock, so that its real I/O takes no virtual time (decision 0065).

    callees = Callees()                         # one for each component that makes such calls
    with callees.hold("webhook https://…"):     # `settle`, `advance` and "auto" wait for this block
        await post(review)

`Holds` records the calls, and moves.py decides from them. All times in this module are real seconds of the event loop.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from contextvars import Context, ContextVar, copy_context
from dataclasses import dataclass

from kvcluster.support.timing.moves import Hold
from kvcluster.support.timing.progress import find_activity

log = logging.getLogger(__name__)

MAX_HOLD_S = 5.0
"""How long one call can hold the clock. It is the default timeout of a scheduler extender; a call that hangs costs it once."""
MIN_TIMEOUT_S = 0.05
"""An earlier TimeoutError, such as that of a mock, is an ordinary error. The 100 retries of a long advance then cost 5 s."""
BURST_GAP_S = 0.25
"""Calls for outside clients are one burst while they are at most this far apart. It is the default `reaction_time_s`."""

IS_OUTSIDE_REQUEST: ContextVar[bool] = ContextVar("is_outside_request", default=True)
"""Whether the server's current request has come over a socket. The pipeline sets it from the request, for its duration."""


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
        process_changes: The holds of the processes that stop or start. Their owners limit them.
    """

    def __init__(self) -> None:
        self.awaited_steps = 0
        self.process_changes: list[Hold] = []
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
        if not self._running:
            return list(self.process_changes)
        limits_s = {call: call.resumed_s + MAX_HOLD_S - call.used_s for call in self._running}
        for call, limit_s in limits_s.items():
            if limit_s <= now_s:
                self.end(call, now_s, is_in_time=False)
        return self.process_changes + [
            Hold(
                call.callee,
                until_real_s=limits_s[call],
                client_until_real_s=self._burst_deadline_s if call.is_for_outsider else math.inf,
                is_slow=call.callee in call.slow_callees,
                is_poll=call.is_poll is not None and call.is_poll(),
            )
            for call in self._running
        ]


_current_call: ContextVar[Call | None] = ContextVar("current_call", default=None)
_NOTHING = nullcontext()


def _find_holds(loop: asyncio.AbstractEventLoop) -> Holds | None:
    """Returns the holds of a virtual clock's loop, and None for any other loop."""
    return getattr(loop, "clock_holds", None)


class Callees:
    """The users' code that one component calls. It remembers which callees are slow, so a new cluster starts afresh.

    Args:
        serves_requests: Whether the component makes its calls for the current request of the API server.
    """

    def __init__(self, *, serves_requests: bool = False) -> None:
        self._serves_requests = serves_requests
        self._slow: set[str] = set()

    @contextmanager
    def hold(
        self, callee: str, timeout_s: float = math.inf, *, is_poll: Callable[[], bool] | None = None
    ) -> Iterator[Call]:
        """Holds the running loop's virtual clock during the block. It does nothing in a loop without one.

        Args:
            callee: What the block calls, as messages name it.
            timeout_s: The call's own timeout, if the block does not raise TimeoutError when that has passed.
            is_poll: See `Call`.
        """
        loop = asyncio.get_running_loop()
        holds = _find_holds(loop)
        call = self._build_call(callee, is_poll)
        if holds is None:
            yield call
            return

        find_activity(loop).on_call(callee)
        started_s = loop.time()
        deadline_s = started_s + timeout_s
        is_in_time = None
        outer_call = _current_call.get()
        # If a reconcile waits for a webhook, the webhook decides: one that hangs must not hold the clock through its caller.
        with waiting_for_clock():
            _current_call.set(call)
            holds.begin(call, loop.time())
            try:
                yield call
                is_in_time = loop.time() < deadline_s
            except Exception as error:
                has_timed_out = isinstance(error, TimeoutError) and loop.time() - started_s >= MIN_TIMEOUT_S
                is_in_time = loop.time() < deadline_s and not has_timed_out
                raise
            finally:
                holds.end(call, loop.time(), is_in_time=None if call.is_abandoned else is_in_time)
                _current_call.set(outer_call)

    def begin_hold(self, callee: str) -> Callable[[], None]:
        """Begins a hold that outlasts the calling function. Returns the function that ends it, which is idempotent."""
        loop = asyncio.get_running_loop()
        holds = _find_holds(loop)
        if holds is None:
            return lambda: None
        call = self._build_call(callee)
        holds.begin(call, loop.time())
        return lambda: holds.end(call, loop.time(), is_in_time=True)

    def _build_call(self, callee: str, is_poll: Callable[[], bool] | None = None) -> Call:
        return Call(callee, self._slow, self._serves_requests and IS_OUTSIDE_REQUEST.get(), is_poll)


def begin_process_hold(description: str) -> Callable[[], None]:
    """Begins the hold of a process that stops or starts, which has no limit. Returns the function that ends it."""
    holds = _find_holds(asyncio.get_running_loop()) or Holds()
    hold = Hold(description, until_real_s=math.inf, allows_steps=True)
    holds.process_changes.append(hold)
    return lambda: holds.process_changes.remove(hold)


def list_holding_callees(loop: asyncio.AbstractEventLoop, *, only_calls: bool = False) -> set[str]:
    """Returns what holds the clock of this loop now. With `only_calls`, it leaves out the processes that stop or start."""
    holds, now_s = _find_holds(loop), loop.time()
    if holds is None:
        return set()
    holders = [hold for hold in holds.list_running(now_s) if now_s < hold.find_end_real_s()]
    return {hold.callee for hold in holders if not (only_calls and hold.allows_steps)}


def begin_awaiting_step() -> Callable[[], None]:
    """Lets brief steps run beside calls into users' code, because a request needs them. Returns the function that ends this.

    The request may come from a webhook that calls the API server back. Over a socket, nothing shows which call it belongs to,
    so `waiting_for_clock` cannot suspend that call. Deadlines still wait for all calls.
    """
    holds = _find_holds(asyncio.get_running_loop()) or Holds()
    holds.awaited_steps += 1

    def end() -> None:
        holds.awaited_steps -= 1

    return end


def copy_context_without_call() -> Context:
    """Returns the context for a task that goes on while the current call does other work, so that its waits suspend nothing."""
    context = copy_context()
    context.run(_current_call.set, None)
    return context


def waiting_for_clock() -> AbstractContextManager[None]:
    """Suspends the hold of the current call during a wait that may not end unless the clock moves."""
    call = _current_call.get()
    if call is None or call.is_over:
        return _NOTHING
    return _suspending(call)


@contextmanager
def _suspending(call: Call) -> Iterator[None]:
    loop = asyncio.get_running_loop()
    holds = _find_holds(loop)
    if holds is None:  # `to_thread` copies the context, and that thread may run a loop of its own
        yield
        return
    holds.suspend(call, loop.time())
    try:
        yield
    finally:
        holds.resume(call, loop.time())
